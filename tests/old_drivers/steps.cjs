// The steps of test_old_drivers.py with the Node.js driver.
const { MongoClient } = require('mongodb');

MongoClient.connect(process.argv[2], { useNewUrlParser: true }).then(async client => {
  const orders = client.db('shop').collection('orders');
  await orders.createIndex({ n: 1 });
  await orders.insertMany(Array.from({ length: 10 }, (_, n) => ({ n })));
  await orders.updateOne({ n: 1 }, { $inc: { n: 10 } });
  await orders.deleteOne({ n: 2 });
  for (const found of await orders.find().sort({ n: 1 }).batchSize(2).toArray()) console.log(String(found.n));
  await client.close();
});
