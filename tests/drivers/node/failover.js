// The worker of tests/replica_set/workers.py for the Node.js driver.
import { MongoClient } from 'mongodb';

const [uri, language, once] = process.argv.slice(2);
let hasEnded = false;
process.stdin.on('end', () => { hasEnded = true; }).resume();

async function work(name) {
  // Of the connections that one killed server closes, the driver retries only on the first, also with MongoDB: see
  // docs/use/GUARANTEES.md. So each client has one operation at a time, and no monitor that waits.
  const client = await MongoClient.connect(uri, once ? {} : { serverMonitoringMode: 'poll' });
  const add = (collection, session) => client.db('failover').collection(collection).updateOne({ _id: name }, { $inc: { n: 1 } }, { session });
  async function transfer(session) {
    await add('left', session);
    await add('right', session);
  }
  while (!hasEnded) {
    await client.withSession(async session => {
      if (once) {
        await client.db('failover').collection('single').updateMany({ _id: name }, { $inc: { n: 1 } });
        session.startTransaction();
        await transfer(session);
        await session.commitTransaction();
      } else {
        await add('single');
        await session.withTransaction(transfer);
      }
    });
    console.log(name);
  }
  await client.close();
}

await Promise.all([0, 1, 2, 3].map(number => work(`${language} ${number}`)));
