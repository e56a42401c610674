// Splits a new collection into PSDB_TEST_SHARDS shards by its _id. The tests in this directory use it.
const shards = Number(process.env.PSDB_TEST_SHARDS ?? 0);

// `client` is a client of the driver, `collection` the name of a collection.
export async function shard(client, database, collection) {
  if (shards > 0) {
    const shardCollection = `${database}.${collection}`;
    await client.db('admin').command({ shardCollection, key: { _id: 'hashed' }, numInitialChunks: shards });
  }
}
