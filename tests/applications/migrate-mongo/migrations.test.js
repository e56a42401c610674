// migrate-mongo applies migrations under its lock, records them, and takes them back.
import assert from 'node:assert/strict';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { config, database, down, status, up } from 'migrate-mongo';

const MIGRATIONS = {
  '1-people.mjs': `
    export async function up(db) {
      await db.createCollection('people', { validator: { $jsonSchema: { required: ['name'] } } });
      await db.collection('people').createIndex({ name: 1 }, { unique: true });
      await db.collection('people').insertOne({ _id: 1, name: 'Ada King' });
    }
    export const down = db => db.dropCollection('people');`,
  '2-names.mjs': `
    export const up = (db, client) => client.withSession(session => session.withTransaction(() =>
      db.collection('people').updateMany({}, [{ $set: { parts: { $split: ['$name', ' '] } } }], { session })));
    export const down = db => db.collection('people').updateMany({}, { $unset: { parts: 1 } });`,
};

test('up and down', async context => {
  const migrationsDir = mkdtempSync(join(process.env.PSDB_WORK, 'migrations'));
  for (const [name, text] of Object.entries(MIGRATIONS)) writeFileSync(join(migrationsDir, name), text);
  config.set({
    mongodb: { url: process.env.PSDB_URI },
    migrationsDir,
    migrationFileExtension: '.mjs',
    moduleSystem: 'esm',
    changelogCollectionName: 'changelog',
    lockCollectionName: 'lock',
    lockTtl: 600,
  });
  const { db, client } = await database.connect();
  context.after(() => client.close());

  assert.deepEqual(await up(db, client), Object.keys(MIGRATIONS));
  assert.deepEqual(await up(db, client), []);
  assert.deepEqual((await db.collection('people').findOne()).parts, ['Ada', 'King']);
  assert.deepEqual(await down(db, client), ['2-names.mjs']);
  assert.deepEqual(await db.collection('people').findOne(), { _id: 1, name: 'Ada King' });
  assert.deepEqual((await status(db)).map(migration => migration.appliedAt === 'PENDING'), [false, true]);
});
