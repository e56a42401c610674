// Payload CMS through its local interface: accounts, unique fields, drafts with versions, languages and relationships.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { mongooseAdapter } from '@payloadcms/db-mongodb';
import { buildConfig, getPayload } from 'payload';

let payload;

before(async () => {
  const config = await buildConfig({
    secret: 'secret',
    db: mongooseAdapter({ url: process.env.PSDB_URI }),
    localization: { locales: ['en', 'de'], defaultLocale: 'en', fallback: true },
    telemetry: false,
    typescript: { autoGenerate: false },
    collections: [
      { slug: 'users', auth: { maxLoginAttempts: 3 }, fields: [{ name: 'name', type: 'text' }] },
      { slug: 'tags', fields: [{ name: 'name', type: 'text', unique: true, required: true }] },
      {
        slug: 'posts',
        versions: { drafts: true, maxPerDoc: 5 },
        indexes: [{ fields: ['slug', 'rating'], unique: true }],
        fields: [
          { name: 'title', type: 'text', localized: true, required: true },
          { name: 'slug', type: 'text', index: true },
          { name: 'rating', type: 'number' },
          { name: 'place', type: 'point' },
          { name: 'author', type: 'relationship', relationTo: 'users' },
          { name: 'tags', type: 'relationship', relationTo: 'tags', hasMany: true },
          { name: 'about', type: 'relationship', relationTo: ['tags', 'users'] },
          { name: 'parts', type: 'blocks', blocks: [{ slug: 'quote', fields: [{ name: 'text', type: 'text', localized: true }] }] },
        ],
      },
    ],
    globals: [{ slug: 'menu', versions: true, fields: [{ name: 'items', type: 'array', fields: [{ name: 'label', type: 'text' }] }] }],
  });
  payload = await getPayload({ config, disableOnInit: true });
});

after(async () => {
  await payload.db.connection.dropDatabase();
  await payload.destroy();
});

test('a user signs in, and is locked out after wrong passwords', async () => {
  const data = { email: 'ada@example.org', password: 'secret', name: 'Ada' };
  await payload.create({ collection: 'users', data });
  await assert.rejects(payload.create({ collection: 'users', data }), { name: 'ValidationError' });
  const { user, token } = await payload.login({ collection: 'users', data });
  assert.equal(user.name, 'Ada');
  assert.ok(token);
  for (let attempt = 0; attempt < 3; attempt += 1) {
    await assert.rejects(payload.login({ collection: 'users', data: { ...data, password: 'wrong' } }));
  }
  await assert.rejects(payload.login({ collection: 'users', data }), { name: 'LockedAuth' });
  await payload.unlock({ collection: 'users', data, overrideAccess: true });
  await payload.login({ collection: 'users', data });
});

test('unique fields and indexes refuse duplicates', async () => {
  await payload.create({ collection: 'tags', data: { name: 'unique' } });
  await assert.rejects(payload.create({ collection: 'tags', data: { name: 'unique' } }), { name: 'ValidationError' });
  await payload.create({ collection: 'posts', data: { title: 'a', slug: 'same', rating: 1 } });
  await assert.rejects(payload.create({ collection: 'posts', data: { title: 'b', slug: 'same', rating: 1 } }));
});

test('drafts are saved beside the published version, and versions are restored', async () => {
  const { id } = await payload.create({ collection: 'posts', data: { title: 'first', slug: 'drafts', _status: 'published' } });
  for (let n = 1; n <= 7; n += 1) {
    await payload.update({ collection: 'posts', id, data: { title: `draft ${n}` }, draft: true });
  }
  assert.equal((await payload.findByID({ collection: 'posts', id })).title, 'first');
  assert.equal((await payload.findByID({ collection: 'posts', id, draft: true })).title, 'draft 7');
  const drafts = await payload.find({ collection: 'posts', draft: true, where: { title: { equals: 'draft 7' } } });
  assert.equal(drafts.totalDocs, 1);
  const versions = await payload.findVersions({ collection: 'posts', where: { parent: { equals: id } }, sort: '-updatedAt' });
  assert.equal(versions.totalDocs, 5);
  const old = versions.docs.find(({ version }) => version.title === 'draft 5');
  await payload.restoreVersion({ collection: 'posts', id: old.id });
  assert.equal((await payload.findByID({ collection: 'posts', id, draft: true })).title, 'draft 5');
});

test('fields have a value for each language', async () => {
  const data = { title: 'Tree', slug: 'tree', parts: [{ blockType: 'quote', text: 'green' }] };
  const { id } = await payload.create({ collection: 'posts', data });
  const read = async locale => (await payload.findByID({ collection: 'posts', id, locale, fallbackLocale: 'en' })).title;
  assert.equal(await read('de'), 'Tree');
  await payload.update({ collection: 'posts', id, locale: 'de', data: { title: 'Baum' } });
  assert.deepEqual([await read('de'), await read('en')], ['Baum', 'Tree']);
  assert.deepEqual((await payload.findByID({ collection: 'posts', id, locale: 'all' })).title, { en: 'Tree', de: 'Baum' });
  const found = await payload.find({ collection: 'posts', locale: 'de', where: { title: { like: 'bau' } } });
  assert.deepEqual(found.docs.map(post => post.id), [id]);
});

test('queries follow relationships, sort and return pages', async () => {
  const author = await payload.create({ collection: 'users', data: { email: 'bob@example.org', password: 'secret', name: 'Bob' } });
  const tags = [];
  for (const name of ['red', 'green', 'blue']) {
    tags.push(await payload.create({ collection: 'tags', data: { name } }));
  }
  for (let n = 0; n < 25; n += 1) {
    const data = { title: `Post ${n}`, slug: `post-${n}`, rating: n % 5, author: author.id, tags: [tags[n % 3].id, tags[(n + 1) % 3].id],
      about: { relationTo: 'tags', value: tags[n % 3].id }, place: [10 + n / 100, 50] };
    await payload.create({ collection: 'posts', data });
  }
  const find = (where, options) => payload.find({ collection: 'posts', where, sort: ['-rating', 'slug'], ...options });
  const page = await find({ 'author.name': { equals: 'Bob' } }, { limit: 10, page: 3 });
  assert.deepEqual([page.totalDocs, page.totalPages, page.docs.length, page.hasNextPage], [25, 3, 5, false]);
  assert.equal(page.docs[0].author.name, 'Bob');
  assert.deepEqual(page.docs[0].tags.map(tag => typeof tag.name), ['string', 'string']);
  assert.equal((await find({ 'tags.name': { equals: 'red' } })).totalDocs, 17);
  assert.equal((await find({ 'about.value': { equals: tags[0].id } })).totalDocs, 9);
  assert.equal((await find({ or: [{ rating: { greater_than: 3 } }, { slug: { in: ['post-0', 'post-1'] } }] })).totalDocs, 7);
  assert.equal((await find({ tags: { exists: true }, rating: { not_equals: 0 } })).totalDocs, 20);
  assert.equal((await find({ place: { near: '10, 50, 3600, 0' } }, { sort: undefined })).docs.length, 6);
  assert.deepEqual((await payload.count({ collection: 'posts', where: { title: { contains: 'post 1' } } })), { totalDocs: 11 });
  const sorted = await payload.find({ collection: 'posts', where: { 'author.name': { exists: true } }, sort: 'author.name', limit: 2 });
  assert.equal(sorted.docs.length, 2);
  const ratings = await payload.findDistinct({ collection: 'posts', field: 'rating', where: { rating: { exists: true } } });
  assert.deepEqual(ratings.values.map(({ rating }) => rating), [0, 1, 2, 3, 4]);
  const changed = await payload.update({ collection: 'posts', where: { rating: { equals: 4 } }, data: { rating: 5 } });
  assert.equal(changed.docs.length, 5);
  const removed = await payload.delete({ collection: 'posts', where: { 'author.name': { equals: 'Bob' } } });
  assert.equal(removed.docs.length, 25);
});

test('a global has versions', async () => {
  await payload.updateGlobal({ slug: 'menu', data: { items: [{ label: 'Home' }] } });
  await payload.updateGlobal({ slug: 'menu', data: { items: [{ label: 'Home' }, { label: 'Shop' }] } });
  assert.deepEqual((await payload.findGlobal({ slug: 'menu' })).items.map(item => item.label), ['Home', 'Shop']);
  assert.equal((await payload.findGlobalVersions({ slug: 'menu' })).totalDocs, 2);
});

test('transactions work if they are turned on', async () => {
  // Payload turns them off unless the connection string names a replica set, as it does for a sharded MongoDB cluster.
  if (!process.env.PSDB_URI.includes('replicaSet=')) {
    const { beginTransaction } = payload.config.db.init({ payload });
    Object.assign(payload.db, { beginTransaction, transactionOptions: {} });
  }
  const count = async req => (await payload.count({ collection: 'posts', where: { slug: { equals: 'atomic' } }, req })).totalDocs;
  for (const [end, expected] of [['rollbackTransaction', 0], ['commitTransaction', 1]]) {
    const req = { transactionID: await payload.db.beginTransaction() };
    const tag = await payload.create({ collection: 'tags', data: { name: 'atomic' }, req });
    await payload.create({ collection: 'posts', data: { title: 'Atomic', slug: 'atomic', tags: [tag.id] }, req });
    assert.deepEqual([await count(req), await count()], [1, 0]);
    await payload.db[end](req.transactionID);
    assert.equal(await count(), expected);
  }
});
