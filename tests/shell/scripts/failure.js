// An error ends the script. What it has written before stays.
try {
  db.kept.insertMany([{ _id: 1 }, { _id: 1 }, { _id: 2 }]);
} finally {
  db.kept.insertOne({ _id: "finally" });
}
db.kept.drop();
