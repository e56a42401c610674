// More bytes than one command holds, and a backfill in batches.
db.large.insertMany(Array.from({ length: 18 }, (_, _id) => ({ _id, text: "x".repeat(1 << 20) })));
db.b.insertMany(Array.from({ length: 700 }, (_, _id) => ({ _id })));
const operations = [];
for (const { _id } of db.b.find().batchSize(150)) {
  operations.push({ updateOne: { filter: { _id }, update: { $set: { power: _id ** 4, third: _id / 3 } } } });
  if (operations.length === 350) print(db.b.bulkWrite(operations.splice(0), { ordered: false }).modifiedCount);
}
