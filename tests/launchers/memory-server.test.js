// mongodb-memory-server starts, restarts and stops PSDB, without a warning. `run` sets its variables.

import assert from "node:assert/strict";
import { test } from "node:test";

import { MongoClient } from "mongodb";
import { MongoMemoryReplSet, MongoMemoryServer } from "mongodb-memory-server-core";

const auth = { enable: true, customRootName: "root", customRootPwd: "secret" };

/** @type {[string, boolean, () => Promise<MongoMemoryServer | MongoMemoryReplSet>][]} */
const kinds = [
  ["a server", false, () => MongoMemoryServer.create()],
  ["a server with users", true, () => MongoMemoryServer.create({ auth })],
  ["a replica set", false, () => MongoMemoryReplSet.create()],
  ["a replica set with users", true, () => MongoMemoryReplSet.create({ replSet: { auth } })],
];

for (const [name, hasUsers, create] of kinds) {
  test(`${name} keeps a transaction over a restart`, async (t) => {
    const warn = t.mock.method(console, "warn");
    const server = await create();
    t.after(() => server.stop());
    for (const round of [1, 2]) {
      if (round > 1) await server.start();
      const client = new MongoClient(server.getUri(), hasUsers ? { auth: { username: "root", password: "secret" } } : {});
      t.after(() => client.close());
      const orders = client.db("shop").collection("orders");
      await client.withSession((session) => session.withTransaction(() => orders.insertOne({ round }, { session })));
      assert.equal(await orders.countDocuments(), round);
      assert.ok((await client.db().admin().serverStatus()).psdb);
      await client.close();
      await server.stop({ doCleanup: false });
    }
    assert.equal(warn.mock.callCount(), 0);
  });
}

test("a refusal reaches the user with its reason", async (t) => {
  t.mock.method(console, "warn", () => {});
  await assert.rejects(MongoMemoryServer.create({ instance: { args: ["--shardsvr"] } }), /--shardsvr: this is not supported/);
  const pair = new MongoMemoryReplSet({ replSet: { count: 2 } });
  t.after(() => pair.stop());
  await assert.rejects(pair.start(), /a replica set of one member/);
});
