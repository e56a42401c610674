// The style of a program for the Node.js driver.
async function main() {
  await Promise.all([1, 2, 3].map(async (_id) => await db.b.insertOne({ _id })));
  await new Promise((resolve) => setTimeout(resolve, 20));
  for await (const item of db.b.find().sort({ _id: 1 })) print(item);
  await db.b.insertOne({ _id: 1 });
}
main().catch((error) => db.errors.insertOne({ _id: error.code }));
