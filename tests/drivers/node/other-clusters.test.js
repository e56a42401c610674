// Tests that the driver never spreads its writes over separate nodes unnoticed. Starts its own nodes, and needs PSDB_PROGRAM.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { MongoClient } from 'mongodb';

const folder = await mkdtemp(join(tmpdir(), 'psdb-'));
const nodes = [];
let addresses;

async function start(name) {
  const portFile = join(folder, `${name}.port`);
  const options = ['--data', join(folder, name), '--listen', '127.0.0.1:0', '--admin', 'off', '--port-file', portFile];
  const node = spawn(process.env.PSDB_PROGRAM, ['start', ...options], { stdio: 'ignore' });
  nodes.push({ node, closed: once(node, 'close') });
  for (;;) {
    const port = (await readFile(portFile, 'utf8').catch(() => '')).trim().split(':').at(-1);
    if (port) return `127.0.0.1:${port}`;
    assert.equal(node.exitCode, null);
    await setTimeout(50);
  }
}

async function withClient(hosts, work) {
  const client = await MongoClient.connect(`mongodb://${hosts.join(',')}/shop`, { localThresholdMS: 10_000, monitorCommands: true });
  return work(client).finally(() => client.close());
}

before(async () => {
  addresses = await Promise.all(['a', 'b'].map(start));
});
after(async () => {
  nodes.forEach(({ node }) => node.kill('SIGKILL'));
  await Promise.all(nodes.map(({ closed }) => closed));
  await rm(folder, { recursive: true });
});

test('writes to separate nodes are refused, and a refused write changes nothing', async () => {
  const refusals = [];
  await withClient(addresses, async (client) => {
    for (let n = 0; n < 100; n++) await client.db().collection('orders').insertOne({}).catch((error) => refusals.push(error));
  });
  assert.ok(refusals.length > 50, `${refusals.length} refusals`);
  refusals.forEach((error) => assert.match(error.message, /a node of another cluster/));
  const counts = await Promise.all(addresses.map((it) => withClient([it], (client) => client.db().collection('orders').countDocuments())));
  assert.equal(counts[0] + counts[1], 100 - refusals.length);
});

test('a client of one node may skip transaction numbers', async () => {
  const [address] = addresses;
  await withClient([address, address.replace('127.0.0.1', 'localhost')], (client) => client.withSession(async (session) => {
    const counters = client.db().collection('counters');
    // The first write of a connection is never sent back, so both get one first.
    const used = new Set();
    client.on('commandSucceeded', (event) => used.add(event.serverConnectionId));
    while (used.size < 2) await counters.deleteOne({ _id: 1 }, { session });
    let retries = 0;
    client.on('commandFailed', () => retries++);
    for (let n = 0; n < 10; n++) {
      await counters.updateOne({ _id: 1 }, { $inc: { n: 1 } }, { session, upsert: true });
      await session.withTransaction(async () => {});
    }
    assert.deepEqual(await counters.findOne(), { _id: 1, n: 10 });
    assert.equal(retries, 9);
  }));
});
