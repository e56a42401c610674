//! Ordered inserts and updates of several documents, usually into several shards.
//!
//! Invariants: the statements before the first error are executed once, and those behind it never are, however often the command is sent.

use base::Code;
use bson::doc;
use router::command::{WriteCommand, WriteStatement};

use super::client::{Client, THINGS, Write, Written, encode, namespace, update_statement};

/// Most documents of a command.
const BATCH_MAX: u64 = 6;

impl Client {
    /// Inserts new documents. Half of the commands have an old one among them.
    pub(super) async fn insert_batch(&mut self) {
        let length = 2 + self.world.choose(BATCH_MAX - 1);
        let failing = self.world.chance(50).then(|| self.world.choose(length));
        let first_seat = -(i64::from(self.number) * 1_000_000 + (self.txn + 1) * 10);
        let mut documents: Vec<(String, i64)> = Vec::new();
        for (position, seat) in (0..length).zip(first_seat..) {
            documents.push(match failing == Some(position) {
                true => self.old_document(),
                false => (self.new_name("batch"), seat),
            });
        }
        let insertion = |(id, seat): &(String, i64)| {
            WriteStatement::Insert(encode(&doc! { "_id": id, "alias": id, "tag": 0_i64, "seat": seat }))
        };
        let command = WriteCommand::new(namespace(THINGS), documents.iter().map(insertion).collect());
        let Written { reply, .. } = self.write(Write::Write(command)).await;
        let errors: Vec<_> = reply.write_errors.iter().map(|(at, error)| (*at as u64, error.code)).collect();
        let inserted = failing.unwrap_or(length);
        if reply.n != inserted || errors != Vec::from_iter(failing.map(|at| (at, Code::DUPLICATE_KEY))) {
            self.world.violation(format!("insert {documents:?}: {reply:?}"));
        }
        // At the end, any other document is a violation.
        documents.truncate(usize::try_from(inserted).expect("a few"));
        self.world.history.lock().documents.extend(documents);
    }

    /// Increments counters, most of them several times. In some commands a statement fails, and one more follows it.
    pub(super) async fn increment_batch(&mut self) {
        let (field, fails) = (self.world.pick(&["_id", "alias"]), self.world.chance(30));
        let names = Vec::from_iter((0..2 * BATCH_MAX).map(|_| self.pick("counter")));
        let change = |name: &String, operator: &str| {
            update_statement(doc! { field: name }, doc! { operator: { "n": 1_i64 } }, false)
        };
        let mut statements = Vec::from_iter(names.iter().map(|name| change(name, "$inc")));
        if fails {
            statements.extend(["$push", "$inc"].map(|operator| change(&names[0], operator)));
        }
        let begun = Vec::from_iter(names.iter().map(|name| self.world.history.lock().begin_increment(name)));
        let Written { reply, .. } =
            self.write(Write::Write(WriteCommand::new(namespace(THINGS), statements))).await;
        let errors = reply.write_errors.iter().map(|(at, _)| *at);
        if reply.n_modified != names.len() as u64 || errors.ne(fails.then_some(names.len())) {
            self.world.violation(format!("increment {names:?}: {reply:?}"));
        }
        names.iter().zip(begun).for_each(|(name, at)| self.world.history.lock().end_increment(name, at));
    }

    /// The name and the seat of a document that always exists. Its tag is 0, so a copy has the same shard with any shard key.
    fn old_document(&self) -> (String, i64) {
        let name = self.pick("register");
        let seat = *self.world.history.lock().documents.get(&name).expect("it was inserted first");
        (name, seat)
    }
}
