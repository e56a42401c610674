// Two servers of ShareDB edit one document at the same time. Only the database orders their edits.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { promisify } from 'node:util';
import ShareDB from 'sharedb';
import adapter from 'sharedb-mongo';

const call = (object, method, ...values) => promisify(object[method]).apply(object, values);

test('no edit is lost, and each version can be read', async context => {
  const servers = [1, 2].map(() => new ShareDB({ db: adapter(process.env.PSDB_URI) }));
  context.after(() => Promise.all(servers.map(server => call(server, 'close'))));
  const copies = servers.map(server => server.connect().get('polls', 'lunch'));
  await call(copies[0], 'create', { votes: 0 });
  await call(copies[1], 'fetch');
  await Promise.all(copies.map(async copy => {
    for (let vote = 0; vote < 10; vote++) await call(copy, 'submitOp', [{ p: ['votes'], na: 1 }]);
  }));

  const reader = servers[0].connect();
  const found = await call(reader, 'createFetchQuery', 'polls', { votes: { $gt: 5 }, $sort: { votes: 1 } }, null);
  assert.deepEqual(found.map(poll => [poll.version, poll.data]), [[21, { votes: 20 }]]);
  assert.deepEqual((await call(reader, 'fetchSnapshot', 'polls', 'lunch', 8)).data, { votes: 7 });
});
