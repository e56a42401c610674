//! Writes the line of a command to the audit log, as its [`Audit`] declares.
//!
//! `dispatch` begins an [`AuditedCommand`] when a command was allowed, and the line is written when that is dropped. A required log also
//! gets a line before the command runs.
//!
//! Always holds: an audited command has a line however it ends, and only one that has succeeded has its own kind.

mod arguments;

use std::collections::BTreeSet;

use access::audit::AuditLog;
use access::audit_filter::{DataAccess, Operation};
use base::{Code, Error, Namespace, Result};
use bson::{Document, doc};
use document::{ArrayRef, Value};
use futures::future::try_join_all;
use monitoring::summary::long;
use protocol::reply::{Effects, Reply};
use router::config_database::CONFIG_DATABASE;

use crate::call::{Audit, Call};
use crate::checks::audit::{self, LINE_COLLECTIONS_MAX};
use crate::checks::authorization::pipeline;

/// They free what other clients wait for, so a required log only queues their lines. The statements of a transaction can be refused.
const NEVER_REFUSED: [&str; 7] = [
    "abortTransaction",
    "commitTransaction",
    "fsyncUnlock",
    "killAllSessions",
    "killAllSessionsByPattern",
    "killOp",
    "killSessions",
];

/// A running command that may need a line.
pub(crate) struct AuditedCommand<'c, 'r> {
    call: &'c Call<'r>,
    /// What a command on data names. `None` for administration.
    named: Option<Vec<DataAccess>>,
    outcome: Result<Effects, Code>,
}

impl<'c, 'r> AuditedCommand<'c, 'r> {
    /// Fails with `OperationFailed` (96) if the command needs a line that a required log cannot take.
    pub(crate) fn begin(call: &'c Call<'r>) -> Result<Option<Box<AuditedCommand<'c, 'r>>>> {
        let Some(log) = call.state.audit_log() else { return Ok(None) };
        let named = match call.spec.audit {
            Audit::Undeclared | Audit::Always => None,
            Audit::When(applies) if applies(call) => None,
            Audit::When(_) | Audit::Never => return Ok(None),
            Audit::Data(accesses) => Some(accesses(call)),
        };
        if log.is_blocking()
            && !NEVER_REFUSED.contains(&call.spec.name)
            && named.clone().is_none_or(|named| !selected(call, named).is_empty())
        {
            return Err(refuse(call));
        }
        Ok(Some(Box::new(AuditedCommand { call, named, outcome: Err(Code::INTERRUPTED) })))
    }

    /// Waits until a required log has a line that announces the command. Fails like [`AuditedCommand::begin`].
    pub(crate) async fn announce(&self) -> Result<()> {
        let call = self.call;
        // The command that has opened a cursor was announced, and an idle change stream asks every second.
        if !call.state.audit_log().is_some_and(AuditLog::is_required)
            || call.spec.name == "getMore"
            || NEVER_REFUSED.contains(&call.spec.name)
        {
            return Ok(());
        }
        let may_write = |named: &Vec<DataAccess>| named.iter().any(|each| each.operation == Operation::Write);
        let needs_sync = self.named.as_ref().is_none_or(may_write);
        let lines = Vec::from_iter(self.subjects(self.named.clone()).into_iter().map(|subject| {
            audit::announce(call, self.detail(doc! { "command": call.spec.name }, subject), needs_sync)
        }));
        match tokio::time::timeout(audit::ANNOUNCE_WAIT_MAX, try_join_all(lines)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(refuse(call)),
        }
    }

    pub(crate) fn set_outcome(&mut self, result: &Result<Reply>) {
        self.outcome = result.as_ref().map(|reply| reply.effects).map_err(|error| error.code);
    }

    /// What the command is about, for each of its lines.
    fn subjects(&self, named: Option<Vec<DataAccess>>) -> Vec<Document> {
        let Some(named) = named else {
            let mut subject = doc! { "args": arguments::shown(self.call) };
            // The operands of a view's stages are hidden, and with them the collections that it shows.
            if let Some(Value::Array(stages)) = self.call.body().get("pipeline") {
                let source = self.call.body().get("viewOn").and_then(|name| name.as_str());
                let read = BTreeSet::from_iter(pipeline::accesses(self.call.database, source, stages));
                subject.insert("reads", Vec::from_iter(read.iter().map(full_name)));
            }
            return vec![subject];
        };
        let subject = |accesses: &[DataAccess]| {
            let names = |operation| {
                Vec::from_iter(accesses.iter().filter(|access| access.operation == operation).map(full_name))
            };
            doc! { "reads": names(Operation::Read), "writes": names(Operation::Write) }
        };
        selected(self.call, named).chunks(LINE_COLLECTIONS_MAX).map(subject).collect()
    }

    /// Completes the detail of a line.
    fn detail(&self, mut detail: Document, subject: Document) -> Document {
        let call = self.call;
        detail.insert("db", call.database);
        detail.extend(subject);
        if let (Some(session), Ok(Some(number))) =
            (call.context.client_session, call.generic.integer("txnNumber"))
        {
            detail.insert("transaction", format!("{}:{number}", uuid::Uuid::from_bytes(session.0)));
        }
        detail
    }

    fn record(&self, subject: Document) {
        let call = self.call;
        let (mut kind, detail) =
            call.audit_event.get().map_or((call.spec.name, Document::new()), |event| (**event).clone());
        let mut detail = self.detail(detail, subject);
        // The messages of errors may have values.
        match self.outcome {
            Ok(Effects { returned, written, write_error, .. }) => {
                let counts = [("returned", returned), ("written", written)].into_iter();
                detail
                    .extend(counts.filter_map(|(name, count)| Some((name.to_owned(), long(count?).into()))));
                detail.extend(write_error.map(|code| ("writeError".to_owned(), code.name().into())));
            }
            Err(code) => {
                kind = "commandFailed";
                detail.extend(doc! { "command": call.spec.name, "error": code.name() });
            }
        }
        audit::record(call.state, call.client, kind, detail);
    }
}

impl Drop for AuditedCommand<'_, '_> {
    fn drop(&mut self) {
        // An idle change stream asks every second.
        if self.call.spec.name == "getMore" && self.outcome.is_ok_and(|effects| effects.returned == Some(0)) {
            return;
        }
        // By now this node knows the views that the command has used, however new they are.
        let named = self.named.take();
        self.subjects(named).into_iter().for_each(|subject| self.record(subject));
    }
}

fn refuse(call: &Call<'_>) -> Error {
    call.state.audit_log().inspect(|log| log.note_refusal());
    let message = "this command must be audited, and the node cannot write its audit log: repair that, or use another node";
    Error::new(Code::OPERATION_FAILED, message)
}

/// Whether the node's filter matches one of these accesses of a client.
pub(crate) fn is_filtered<'a>(call: &Call<'_>, accesses: impl IntoIterator<Item = &'a DataAccess>) -> bool {
    let filter = &call.state.settings.access.audit_filter;
    if filter.is_empty() {
        return false;
    }
    let users = Vec::from_iter(call.client.identity.current().users.iter().map(|user| user.name.to_string()));
    accesses.into_iter().any(|access| filter.matches(&users, access))
}

/// All that a command accesses, also through views, if it needs a line. Otherwise nothing.
fn selected(call: &Call<'_>, mut waiting: Vec<DataAccess>) -> Vec<DataAccess> {
    let mut all = BTreeSet::new();
    while let Some(access) = waiting.pop() {
        let name = Namespace { database: access.database.clone(), collection: access.collection.clone() };
        if all.insert(access)
            && let Some(view) = call.state.backend.known_view(&name)
        {
            waiting.extend(pipeline::accesses(
                &name.database,
                Some(&view.view_on),
                ArrayRef::Tree(&view.pipeline),
            ));
        }
    }
    let is_administration = |access: &DataAccess| match access.operation {
        Operation::Read => access.database == "admin" && access.collection == "system.users",
        // `$out` and `$merge` replace or copy whole collections.
        Operation::Write => {
            access.database == CONFIG_DATABASE || matches!(call.spec.name, "aggregate" | "mapReduce")
        }
    };
    if all.iter().any(is_administration) || is_filtered(call, &all) {
        Vec::from_iter(all)
    } else {
        Vec::new()
    }
}

fn full_name(access: &DataAccess) -> String {
    [&access.database, &access.collection].map(|name| if name.is_empty() { "*" } else { name }).join(".")
}
