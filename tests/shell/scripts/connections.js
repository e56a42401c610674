// Copies a sharded collection and its indexes through other connections.
const source = connect(`mongodb://${process.env.ADDRESS}/source`);
const target = new Mongo(process.env.ADDRESS).getDB("target");
sh.enableSharding("source");
sh.shardCollection("source.events", { _id: "hashed" }, false, { numInitialChunks: 2 });
source.events.insertMany([0, 1, 2].map((_id) => ({ _id, at: Date.UTC(2024, _id), tags: { 2024: true, all: null } })));
source.events.createIndex({ at: 1 }, { sparse: true });
for (const { key, name, sparse } of source.events.getIndexes()) if (sparse) target.events.createIndex(key, { name, sparse });
target.events.insertMany(source.events.find().toArray());
print(db.getMongo().getDBNames().includes("target"));
