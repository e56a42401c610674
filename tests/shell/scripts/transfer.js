// Transactions that commit, that throw, and that are left open.
db.b.insertMany([1, 2, 3].map((_id) => ({ _id, balance: 100 })));
const session = db.getMongo().startSession();
const accounts = session.getDatabase("test").b;
for (const amount of [60, 60, 0.5]) {
  try {
    session.withTransaction(() => {
      accounts.updateOne({ _id: 2 }, { $inc: { balance: amount } });
      const { balance } = accounts.findOneAndUpdate({ _id: 1 }, { $inc: { balance: -amount } }, { returnDocument: "after" });
      if (balance < 0) throw new RangeError("overdrawn");
    });
  } catch (error) {
    print(error.message);
  }
}
session.startTransaction();
accounts.deleteOne({ _id: 3 });
