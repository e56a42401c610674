// Code from other files.
const { slug } = require(`${__dirname}/lib/slug`);
print(load("scripts/lib/mark.js"), load(`${__dirname}/lib/mark.js`));
db.marks.insertOne({ _id: slug("crème brûlée"), items: require(`${__dirname}/lib/items.json`).length });
