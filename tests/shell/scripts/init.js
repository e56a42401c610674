// What a container runs at its first start.
db = db.getSiblingDB(process.env.APP_DATABASE || "app");
db.createUser({ user: "app", pwd: "secret", roles: [{ role: "readWrite", db: db.getName() }] });
for (const name of ["users", "orders"]) {
  if (!db.getCollectionNames().includes(name)) db.createCollection(name, { collation: { locale: "en", strength: 2 } });
  db[name].createIndex({ created: -1 }, { expireAfterSeconds: 50 * 365 * 86400 });
}
db.createCollection("log", { capped: true, size: 1e6, max: 100 });
for (let i = 1; i <= 20; i++) {
  db.users.insertOne({ _id: i, mail: `user${i}@example.com`, credit: i * 2.5, created: new Date(2024, 0, i) });
}
print(`created ${db.users.countDocuments()} users`);
