// The probe of probes.py for `psdb shell`, which has one client.
/* global db, print, sleep, name, pauseMs */
const add = database => database.counters.updateOne({ _id: name }, { $inc: { n: 1 } });
const session = db.getMongo().startSession();

for (;;) {
  const began = Date.now();
  let failure = '';
  try {
    if (name.startsWith('read')) db.counters.findOne({ _id: name });
    else if (name.startsWith('write')) add(db);
    else session.withTransaction(() => add(session.getDatabase('hung')));
  } catch (error) {
    failure = String(error);
  }
  print(`${name} ${Date.now() - began} ${failure}`);
  sleep(pauseMs);
}
