db.marks.updateOne({ _id: require("path").basename(__filename) }, { $inc: { loads: 1 } }, { upsert: true });
