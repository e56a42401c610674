// Two workers of Agenda share the jobs of one collection, and hear of new jobs through a change stream.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { MongoBackend, MongoChangeStreamNotificationChannel } from '@agendajs/mongo-backend';
import { Agenda } from 'agenda';
import { MongoClient } from 'mongodb';

const client = await MongoClient.connect(process.env.PSDB_URI);
const db = client.db();
const jobs = db.collection('agendaJobs');
const sent = [];
const workers = [1, 2].map(() => new Agenda({
  backend: new MongoBackend({ mongo: db }),
  notificationChannel: new MongoChangeStreamNotificationChannel({ db }),
  processEvery: '1 second',
  // A timer of Agenda keeps the process alive for half of this time.
  defaultLockLifetime: 30_000,
}));
for (const worker of workers) {
  worker.define('send', async job => void sent.push(job.attrs.data.n));
  worker.define('fail', () => Promise.reject(new Error('no paper')));
  await worker.start();
}

after(async () => {
  for (const worker of workers) await worker.stop();
  await client.close();
});

async function finished(name, count) {
  while (await jobs.countDocuments({ name, lastFinishedAt: { $ne: null } }) < count) await setTimeout(50);
}

test('each job runs once', async () => {
  const numbers = Array.from({ length: 20 }, (_, n) => n);
  for (const n of numbers) await workers[0].now('send', { n });
  await finished('send', numbers.length);
  assert.deepEqual(sent.toSorted((a, b) => a - b), numbers);
});

test('a failure is recorded', async () => {
  await workers[0].now('fail');
  await finished('fail', 1);
  assert.equal((await jobs.findOne({ name: 'fail' })).failReason, 'no paper');
});

test('a repeated job exists once, and can be cancelled', async () => {
  for (const worker of workers) await worker.every('1 hour', 'report');
  assert.equal(await workers[0].cancel({ name: 'report' }), 1);
});
