//! Makes the entries of `system.profile` for a command that has ended.
//!
//! As in MongoDB, each statement of an `update` or a `delete` has an entry, and every other command has one. The first entry of a
//! command has its duration and its plans. Always holds: [`Entry::public`] has no values of the statements that it describes.

use bson::{Bson, DateTime, Document, doc};
use protocol::reply::Effects;
use router::PlanStatistics;

use super::Ended;
use super::shape::statements;
use super::shown_command::ShownCommand;
use crate::summary::kind;

/// The most statements of one command that get an entry.
const STATEMENTS_MAX: usize = 1_000;
/// The longest command that a reader of the collection sees as a document, as in MongoDB.
const FULL_BYTES_MAX: usize = 50 * 1024;

/// An entry of `system.profile`.
pub(super) struct Entry {
    /// What every reader of `system.profile` sees.
    pub(super) public: Document,
    /// The fields with the values of its `command`.
    withheld: Document,
}

impl Entry {
    /// The entry as it is kept. The router shows or removes the full command.
    pub(super) fn into_document(mut self) -> Document {
        self.public.extend(self.withheld);
        self.public
    }
}

/// The entries of a command. There is at least one.
pub(super) fn entries<'e>(ended: &'e Ended<'_>, now: DateTime) -> impl Iterator<Item = Entry> + 'e {
    let effects = ended.reply.map(|reply| reply.effects).unwrap_or_default();
    // The statements of a command that has failed as a whole may be invalid.
    let all = match (ended.name, ended.reply, effects.failure) {
        ("update", Some(_), None) => statements::documents(ended.request, "updates"),
        ("delete", Some(_), None) => statements::documents(ended.request, "deletes"),
        _ => smallvec::SmallVec::new(),
    };
    let counted = ended.reply.map(|reply| &reply.statements[..]).filter(|counted| !counted.is_empty());
    let executed = counted.into_iter().flatten().copied().chain(counted.is_none().then_some((0, effects)));
    executed.take(STATEMENTS_MAX).enumerate().map(move |(number, (at, effects))| {
        let body = ended.request.body.as_raw();
        let ShownCommand { public: command, withheld } = match all.get(at) {
            Some(statement) => ShownCommand::of_statement(ended.name, body, *statement, FULL_BYTES_MAX),
            None => ShownCommand::of(ended.name, body, FULL_BYTES_MAX),
        };
        let mut public = doc! { "op": kind(ended.name), "ns": &ended.namespace, "command": command };
        public.extend(ended.plans.iter().filter(|_| number == 0).flat_map(plan_fields));
        public.extend(effect_fields(ended.name, &effects));
        if let Some(reply) = ended.reply {
            public.insert("responseLength", long(reply.bytes_len() as u64));
        }
        let millis =
            if number == 0 { u64::try_from(ended.elapsed.as_millis()).unwrap_or(u64::MAX) } else { 0 };
        public.extend(doc! { "protocol": "op_msg", "millis": long(millis), "ts": now });
        public.extend(client_fields(ended));
        Entry { public, withheld }
    })
}

/// The fields of an entry about its plans. As in MongoDB, `hasSortStage` is never false.
fn plan_fields(plans: &PlanStatistics) -> Document {
    let mut fields = doc! {
        "planSummary": plans.summary(),
        "keysExamined": long(plans.keys_examined),
        "docsExamined": long(plans.docs_examined),
    };
    if plans.has_sort_stage() {
        fields.insert("hasSortStage", true);
    }
    fields
}

fn effect_fields(command: &str, effects: &Effects) -> Document {
    let Effects { returned, written, modified, upserted, .. } = *effects;
    let removes = command == "delete" || (command == "findAndModify" && upserted.is_none());
    let counts = [
        ("nreturned", returned),
        ("ninserted", written.filter(|_| command == "insert")),
        ("ndeleted", written.filter(|_| removes)),
        (
            "nMatched",
            written.zip(upserted.or(modified.and(Some(0)))).map(|(all, new)| all.saturating_sub(new)),
        ),
        ("nModified", modified),
        ("nUpserted", upserted),
    ];
    let mut fields: Document =
        counts.into_iter().filter_map(|(name, count)| Some((name.to_owned(), long(count?)))).collect();
    match effects.cursor {
        Some(0) => fields.insert("cursorExhausted", true),
        Some(id) => fields.insert("cursorid", id),
        None => None,
    };
    if let Some(code) = effects.failure.or(effects.write_error) {
        fields.extend(doc! { "ok": 0, "errCode": code.0, "errName": code.name() });
    }
    fields
}

fn client_fields(ended: &Ended<'_>) -> Document {
    let users = &ended.client.users;
    let user = users.first().and_then(Bson::as_document).map(|first| {
        format!("{}@{}", first.get_str("user").unwrap_or_default(), first.get_str("db").unwrap_or_default())
    });
    doc! {
        "client": ended.client.address.to_string(),
        "appName": ended.client.application.as_deref().unwrap_or_default(),
        "allUsers": users,
        "user": user.unwrap_or_default(),
    }
}

fn long(number: u64) -> Bson {
    i32::try_from(number).map_or_else(|_| Bson::Int64(i64::try_from(number).unwrap_or(i64::MAX)), Bson::Int32)
}
