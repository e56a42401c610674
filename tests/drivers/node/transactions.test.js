// Tests the ways in which mongoose runs transactions. Needs PSDB_URI.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import mongoose from 'mongoose';
import { shard } from './shards.js';

mongoose.set('transactionAsyncLocalStorage', true);
const connection = mongoose.createConnection(process.env.PSDB_URI, { dbName: `transactions_${Date.now()}` });
const Seat = connection.model('Seat', new mongoose.Schema({ row: Number, guest: String }));

before(async () => {
  await Seat.init();
  await shard(connection.getClient(), connection.name, Seat.collection.name);
});
beforeEach(() => Seat.deleteMany());
after(async () => {
  await connection.dropDatabase();
  await connection.close();
});

test('an aggregation sees the inserts of its transaction, and others see them after the commit', async () => {
  await connection.withSession((session) => session.withTransaction(async () => {
    await Seat.insertMany([{ row: 1 }, { row: 2 }, { row: 2 }], { session });
    const rows = await Seat.aggregate().sortByCount('row').session(session);
    assert.deepEqual(rows, [{ _id: 2, count: 2 }, { _id: 1, count: 1 }]);
    assert.equal(await Seat.countDocuments(), 0);
  }));
  assert.equal(await Seat.countDocuments(), 3);
});

test('a document is saved in the transaction that has read it', async () => {
  await Seat.create({ row: 1 });
  for (const [end, booked] of [['abortTransaction', 0], ['commitTransaction', 1]]) {
    await connection.withSession(async (session) => {
      session.startTransaction();
      const seat = await Seat.findOne({ row: 1 }).session(session);
      await seat.set({ guest: 'Ada' }).save();
      await session[end]();
    });
    assert.equal(await Seat.countDocuments({ guest: 'Ada' }), booked);
  }
});

test('an exception undoes writes with explicit and implicit sessions, and a save can be repeated', async () => {
  const seat = new Seat({ row: 7 });
  await assert.rejects(connection.transaction(async (session) => {
    await seat.save({ session });
    await Seat.create({ row: 8 });
    throw new Error('not paid');
  }), /not paid/);
  assert.equal(await Seat.countDocuments(), 0);
  await connection.transaction(() => seat.save());
  assert.equal(await Seat.countDocuments(), 1);
});
