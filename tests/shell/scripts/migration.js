// Numbered steps, each of which runs once.
const steps = [
  () => db.b.insertMany(["red apple", "green pear"].map((name, _id) => ({ _id, name, cents: NumberLong("250") }))),
  () => {
    db.b.find().forEach((item) => {
      [item.colour, item.kind] = item.name.split(" ");
      item.price = NumberDecimal((item.cents / 100).toFixed(2));
      delete item.name;
      db.b.replaceOne({ _id: item._id }, item);
    });
  },
  () => db.b.updateMany({}, { $rename: { kind: "fruit" }, $mul: { cents: 2.0 } }),
];
for (const round of [1, 2]) {
  for (const [_id, step] of steps.entries()) {
    if (db.steps.findOne({ _id })) continue;
    step();
    db.steps.insertOne({ _id, round });
  }
}
printjson(db.b.find().sort({ _id: 1 }).toArray());
