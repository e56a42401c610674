//! `psdbHistory`: the largest statements of a period, the versions of a document, or the unfinished undos. Also removes a history.

use access::{Authority, actions};
use base::{Code, Error, Result};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::Scope;
use router::command::history::{HistoryCommand, HistoryReply};

use super::choice::{self, APPLICATION, LIMIT, SINCE, UNTIL, USER};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    APPLICATION,
    field("dropped", Accepts::Bool),
    field("forget", Accepts::Bool),
    field("id", Accepts::Any),
    LIMIT,
    SINCE,
    field("unfinished", Accepts::Bool),
    UNTIL,
    USER,
];

const LIMIT_DEFAULT: u64 = 20;
const LIMIT_MAX: u64 = 1_000;

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Rule(is_allowed),
    // A running undo asks for its progress every second.
    audit: Audit::When(|call| call.fields.bool("unfinished") != Some(true)),
    ..Spec::asynchronous(
        "psdbHistory",
        "The statements that have changed documents, with their authors. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

/// The router checks each collection.
fn is_allowed(_: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.privileges.allow_one_somewhere(const { actions("psdbHistory") }))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let command = parse(call)?;
    let HistoryReply { mut fields, versions, earlier, memory } =
        call.state.backend.history(&call.context, command.clone(), call.authority.clone()).await?;
    if matches!(command, HistoryCommand::Forget { .. }) {
        fields.insert("notErased", call.state.backend.await_erasure(&call.context).await?);
        let health = call.state.backend.health(&call.context, false).await?;
        fields.insert("setAside", advice::doctor::NodeSetup::with_former_data(&health));
    }
    // Half of the memory is for the message, which must not double its buffer.
    let mut reply = Reply::with_capacity(memory.used() / 2);
    if let Some(versions) = versions {
        reply.begin_array("versions");
        for (index, (described, document)) in versions.into_iter().enumerate() {
            reply.begin_document(&index.to_string());
            reply.fields(&described);
            document.iter().for_each(|document| reply.document("document", document));
            reply.end();
        }
        reply.end();
    }
    earlier.iter().for_each(|earlier| reply.document("earlier", earlier));
    reply.fields(&fields);
    reply.memory = memory;
    Ok(reply.ok())
}

fn parse(call: &Call<'_>) -> Result<HistoryCommand> {
    let choice = choice::read(call, call.target.decode())?;
    let limit = choice::limit(call, LIMIT_DEFAULT, LIMIT_MAX)? as usize;
    let invalid = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
    let is_set = |name| call.fields.bool(name) == Some(true);
    let given =
        FIELDS.iter().filter(|field| field.name != "dropped" && call.fields.element(field.name).is_some());
    let is_alone = given.count() == 1;
    match (choice.scope.clone(), call.fields.value("id")) {
        _ if is_set("dropped") && !is_set("forget") => invalid("'dropped' needs 'forget'"),
        _ if (is_set("forget") || is_set("unfinished")) && !is_alone => {
            invalid("'forget' and 'unfinished' take no other option")
        }
        (Scope::Everything, _) if is_set("unfinished") => Ok(HistoryCommand::Unfinished),
        _ if is_set("unfinished") => invalid("'unfinished' is for the whole cluster: {psdbHistory: 1}"),
        (Scope::Collection(namespace), _) if is_set("forget") => {
            Ok(HistoryCommand::Forget { namespace, only_dropped: is_set("dropped") })
        }
        (Scope::Collection(namespace), Some(id)) => {
            Ok(HistoryCommand::Versions { namespace, id: id.to_bson(), choice, limit })
        }
        (_, id) if id.is_some() || is_set("forget") => {
            invalid("'id' and 'forget' need the full name of a collection")
        }
        _ => Ok(HistoryCommand::Statements(choice, limit)),
    }
}
