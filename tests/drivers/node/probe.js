// The probe of bench/benchmarks/hung/probes.py for the Node.js driver.
import { setTimeout } from 'node:timers/promises';
import { MongoClient, MongoNetworkError } from 'mongodb';

const [uri, pauseMs, ...names] = process.argv.slice(2);
const hasWorkaround = 'WORKAROUND' in process.env;
const client = await MongoClient.connect(uri, { monitorCommands: hasWorkaround });
const counters = client.db('hung').collection('counters');

function label(error, name) {
  if (error instanceof MongoNetworkError) error.addErrorLabel(name);
  return error;
}
client.on('commandFailed', event => label(event.failure, 'RetryableWriteError'));
const repeatable = work => session => work(session).catch(error => { throw label(error, 'TransientTransactionError'); });

function operate(name) {
  const add = session => counters.updateOne({ _id: name }, { $inc: { n: 1 } }, { session });
  if (name.startsWith('read')) return counters.findOne({ _id: name });
  return name.startsWith('write') ? add() : client.withSession(session => session.withTransaction(hasWorkaround ? repeatable(add) : add));
}

await Promise.all(names.map(async name => {
  for (;;) {
    const began = performance.now();
    const failure = await operate(name).then(() => '', String);
    console.log(`${name} ${Math.round(performance.now() - began)} ${failure}`);
    await setTimeout(Number(pauseMs));
  }
}));
