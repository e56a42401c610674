// The Node.js driver for tests/security/test_sign_on.py: tokens expire inside a transaction and a cursor, for a service and a person.
import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';
import { MongoClient } from 'mongodb';

const [address, issuer, lifetimeS] = process.argv.slice(2);

async function withExpiry(flow, work) {
  let expiryS = 0;
  let tokens = 0;
  const callback = async ({ idpInfo }) => {
    if (flow === 'OIDC_HUMAN_CALLBACK') assert.deepEqual(idpInfo, { issuer, clientId: 'shell', requestScopes: ['groups'] });
    expiryS = Date.now() / 1000 + Number(lifetimeS);
    tokens += 1;
    return { accessToken: await (await fetch(`${issuer}/token/${expiryS}`)).json() };
  };
  const client = await MongoClient.connect(`mongodb://${address}`, { authMechanism: 'MONGODB-OIDC', authMechanismProperties: { [flow]: callback } });
  await work(client, () => setTimeout(expiryS * 1000 - Date.now() + 50), flow);
  assert.ok(tokens > 1);
  await client.close();
}

async function transaction(client, expire, flow) {
  const orders = client.db('shop').collection('orders');
  const session = client.startSession();
  session.startTransaction();
  await orders.insertOne({ flow }, { session });
  await expire();
  await orders.insertOne({ flow }, { session });
  await session.commitTransaction();
  assert.equal(await orders.countDocuments({ flow }), 2);
}

async function firstStatement(client, expire, flow) {
  const orders = client.db('shop').collection('orders');
  const session = client.startSession();
  await expire();
  session.startTransaction();
  await orders.insertOne({ first: flow }, { session });
  await session.commitTransaction();
  assert.equal(await orders.countDocuments({ first: flow }), 1);
}

async function cursor(client, expire) {
  const items = client.db('shop').collection('items').find({}, { batchSize: 2 });
  await items.next();
  await expire();
  assert.equal((await items.toArray()).length, 5);
}

await Promise.all(['OIDC_CALLBACK', 'OIDC_HUMAN_CALLBACK'].flatMap(flow => [transaction, firstStatement, cursor].map(work => withExpiry(flow, work))));
