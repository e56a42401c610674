//! `psdbNode`: drains a node, removes it from the cluster, or returns the progress; invites nodes. For `psdb node`.

use base::{Code, Error, Result};
use catalog::{LostWrites, NodeState};
use document::Value;
use protocol::reply::Reply;
use router::Shrink;

use super::invitation;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{Accepts, Field, field};

/// The actions, and their [`OPTIONS`]. The value of an action is the name of a node, except that
/// `invite` has the number of nodes that may join, and `drain` may have several names, as may `remove` in a dry run.
/// `keepAddress` is about the node that answers.
const FIELDS: &[Field] = &[
    field("authorities", Accepts::Bool),
    field("cancelDrain", Accepts::String),
    field("dismissLoss", Accepts::String),
    field("drain", Accepts::StringOrArray),
    field("dryRun", Accepts::Bool),
    field("expireAfterSeconds", Accepts::Integer),
    field("force", Accepts::Bool),
    field("invite", Accepts::Integer),
    field("keepAddress", Accepts::Bool),
    field("keepQuorums", Accepts::Bool),
    field("progress", Accepts::String),
    field("remove", Accepts::StringOrArray),
    field("replaceAuthority", Accepts::Bool),
];

/// Each option with its action.
const OPTIONS: [(&str, &str); 3] =
    [("expireAfterSeconds", "invite"), ("force", "replaceAuthority"), ("keepQuorums", "remove")];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Rule(rules::psdb_node),
    audit: Audit::When(audited::has_setting),
    ..Spec::asynchronous("psdbNode", "Invites, drains or removes a node. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let is_given = |name: &&str| call.fields.value(name).is_some();
    let is_action = |name: &&str| *name != "dryRun" && OPTIONS.iter().all(|(option, _)| option != name);
    let wanted = FIELDS.iter().map(|field| field.name).filter(is_action).filter(is_given);
    let wanted: Vec<&str> = wanted.collect();
    let [action] = wanted.as_slice() else {
        let message = "psdbNode requires exactly one of: drain, cancelDrain, remove, progress, invite, authorities, \
                           replaceAuthority, keepAddress, dismissLoss";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    };
    if let Some((option, of)) = OPTIONS.iter().find(|(option, of)| is_given(option) && of != action) {
        return Err(Error::new(Code::INVALID_OPTIONS, format!("psdbNode: {option} is only for '{of}'")));
    }
    let node = call.fields.str(action).unwrap_or_default();
    let backend = &call.state.backend;
    let listed = listed_names(call, action)?;
    if call.fields.bool("dryRun") == Some(true) {
        let names = listed.unwrap_or_else(|| vec![node.to_owned()]);
        return match *action {
            "drain" => preview(call, Shrink::Drain(names)).await,
            "remove" => preview(call, Shrink::Remove(names)).await,
            _ => Err(Error::new(Code::INVALID_OPTIONS, "psdbNode: dryRun is only for 'drain' and 'remove'")),
        };
    }
    match *action {
        "drain" if listed.is_some() => {
            backend.drain_nodes(&listed.unwrap_or_default()).await?;
            return Ok(Reply::new().ok());
        }
        "drain" => backend.drain_nodes(&[node.to_owned()]).await?,
        "remove" if listed.is_some() => {
            return Err(Error::bad_value("psdbNode: remove takes one node at a time"));
        }
        "cancelDrain" => backend.cancel_drain(node).await?,
        "remove" => {
            backend.remove_node(&call.context, node, call.fields.bool("keepQuorums") == Some(true)).await?;
            return Ok(Reply::new().ok());
        }
        "keepAddress" => return keep_address(call),
        "dismissLoss" => return dismiss_loss(call, node).await,
        "invite" => return invitation::invite(call).await,
        "authorities" => return invitation::authorities(call).await,
        "replaceAuthority" => return invitation::replace_authority(call).await,
        _ => {}
    }
    progress(call, node).await
}

/// Lets this node serve clients although other clusters list its address.
fn keep_address(call: &Call<'_>) -> Result<Reply> {
    if call.fields.bool("keepAddress") != Some(true) {
        return Err(Error::bad_value("psdbNode: keepAddress must be true"));
    }
    let Some(claims) =
        call.state.settings.address_claim.as_ref().filter(|claims| claims.open_claim().is_some())
    else {
        let message = "no other cluster claims the address of this node: connect only to the node that refuses its clients";
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    };
    let clusters = claims.reject()?;
    let mut reply = Reply::new();
    reply.strings("clusters", clusters.iter().map(String::as_str));
    Ok(reply.ok())
}

/// Removes the reports of the lost writes that a node has set aside. The data stays.
async fn dismiss_loss(call: &Call<'_>, node: &str) -> Result<Reply> {
    let settings = call.state.backend.settings();
    let reports = Vec::from_iter(LostWrites::all(&settings).filter(|lost| lost.node == node));
    if reports.is_empty() {
        return Err(Error::bad_value(format!("no lost writes are reported for a node named '{node}'")));
    }
    call.state.change_settings(reports.iter().map(LostWrites::dismiss).collect()).await?;
    let mut reply = Reply::new();
    reply.strings("folders", reports.iter().flat_map(|lost| &lost.data).map(|data| data.folder.as_str()));
    Ok(reply.ok())
}

/// The reply to a dry run: `harms` has a clause for each lasting harm that the change would do.
pub(super) async fn preview(call: &Call<'_>, change: Shrink<String>) -> Result<Reply> {
    let harms = call.state.backend.preview_shrink(change).await?;
    let mut reply = Reply::new();
    reply.strings("harms", harms.iter().map(String::as_str));
    Ok(reply.ok())
}

/// The names of an action, if they are an array.
fn listed_names(call: &Call<'_>, action: &str) -> Result<Option<Vec<String>>> {
    let Some(Value::Array(names)) = call.fields.value(action) else { return Ok(None) };
    let names: Option<Vec<String>> = names.iter().map(|name| name.as_str().map(str::to_owned)).collect();
    let wrong = || Error::bad_value(format!("psdbNode: {action} needs the names of one or more nodes"));
    names.filter(|names| !names.is_empty()).map(Some).ok_or_else(wrong)
}

/// The reply to every action on one node except `remove`: the state of the node and the replicas that it still has.
async fn progress(call: &Call<'_>, node: &str) -> Result<Reply> {
    let progress = call.state.backend.node_progress(node).await?;
    let mut reply = Reply::new();
    reply.str("node", node);
    reply.str(
        "state",
        match progress.state {
            NodeState::InUse => "inUse",
            NodeState::Draining => "draining",
            NodeState::Removed => "removed",
        },
    );
    reply.bool("dead", progress.is_dead);
    reply.count("replicas", progress.replicas as u64);
    reply.count("replicasTotal", progress.replicas_total as u64);
    reply.bool("votesInCatalog", progress.votes_in_catalog);
    Ok(reply.ok())
}
