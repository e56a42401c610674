// The probe of bench/hung_bench/probes.py for the Node.js driver.
import { setTimeout } from 'node:timers/promises';
import { MongoClient } from 'mongodb';

const [uri, pauseMs, ...names] = process.argv.slice(2);
const client = await MongoClient.connect(uri);
const counters = client.db('hung').collection('counters');

function operate(name) {
  const add = session => counters.updateOne({ _id: name }, { $inc: { n: 1 } }, { session });
  if (name.startsWith('read')) return counters.findOne({ _id: name });
  return name.startsWith('write') ? add() : client.withSession(session => session.withTransaction(add));
}

await Promise.all(names.map(async name => {
  for (;;) {
    const began = performance.now();
    const failure = await operate(name).then(() => '', String);
    console.log(`${name} ${Math.round(performance.now() - began)} ${failure}`);
    await setTimeout(Number(pauseMs));
  }
}));
