// Fills a collection from each JSON file of a folder.
const fs = require("fs");
const path = require("node:path");
const folder = path.join(__dirname, "lib");
for (const file of fs.readdirSync(folder).filter((name) => path.extname(name) === ".json")) {
  db.getCollection(path.basename(file, ".json")).insertMany(EJSON.parse(fs.readFileSync(`${folder}/${file}`, "utf8")));
}
try {
  fs.readFileSync("missing");
} catch (error) {
  print(error.code, fs.existsSync("missing"));
}
