// Removes duplicates until a unique index can be built.
db.people.insertMany([..."abacbda"].map((mail, _id) => ({ _id, mail })));
let index;
do {
  try {
    index = db.people.createIndex({ mail: 1 }, { unique: true });
  } catch (error) {
    if (error.code !== 11000) throw error;
    const bulk = db.people.initializeUnorderedBulkOp();
    db.people
      .aggregate([{ $group: { _id: "$mail", first: { $min: "$_id" } } }], { allowDiskUse: true })
      .forEach(({ _id, first }) => bulk.find({ mail: _id, _id: { $ne: first } }).delete());
    print(bulk.execute().deletedCount);
  }
} while (!index);
