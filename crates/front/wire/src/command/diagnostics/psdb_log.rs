//! `psdbLog`: the recent log of all nodes, or of one, newest first.
//!
//! `next` has the time of the newest entry of each node, by that node's clock. A client that passes it as `since` gets no entry
//! twice, and still gets those of a node that was silent for a while.

use std::collections::BTreeMap;

use access::action;
use base::{Error, NodeId, Result};
use bson::{DateTime, Document, doc};
use monitoring::summary::keep_largest;
use monitoring::survey;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::ClientRequest;
use tracing::Level;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::state::WireState;
use crate::request::fields::{Accepts, Field, field};

const LIMIT_DEFAULT: u64 = 200;
const LIMIT_MAX: u64 = 1_000;
/// Most text in the answer of one node, in bytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// Most nodes in `since`, which is sent to every node.
const POSITIONS_MAX: usize = 4_096;
const FIELDS: &[Field] = &[
    field("level", Accepts::String),
    field("limit", Accepts::Integer),
    field("node", Accepts::String),
    field("since", Accepts::String),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("getLog")),
    audit: Audit::Never,
    ..Spec::asynchronous("psdbLog", "The recent log of all nodes. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let level = call.fields.str("level").unwrap_or("trace").to_owned();
    if level.parse::<Level>().is_err() {
        return Err(Error::bad_value("'level' must be error, warn, info, debug or trace"));
    }
    let limit = call.fields.non_negative("limit")?.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX) as u32;
    let mut newest = positions(call.fields.str("since").unwrap_or_default())
        .ok_or_else(|| Error::bad_value("'since' must be the 'next' of an earlier reply"))?;
    let request = ClientRequest::ListLog { level, limit, after: newest.clone().into_iter().collect() };
    let mut survey = call.state.backend.survey(call.fields.str("node"), request).await?;
    for answer in &survey.answers {
        if let Some(time_us) = answer.documents.first().and_then(|entry| entry.get_i64("time").ok()) {
            newest.insert(answer.node, time_us);
        }
    }
    let mut entries = survey::with_nodes(&mut survey);
    keep_largest(&mut entries, "time", limit as usize);
    for entry in &mut entries {
        entry.insert("time", DateTime::from_millis(entry.get_i64("time").unwrap_or(0) / 1_000));
    }
    let next: String = newest.iter().map(|(node, time_us)| format!("{}:{time_us},", node.get())).collect();
    Ok(survey::reply(doc! { "entries": entries, "next": next }, survey, 0))
}

fn positions(since: &str) -> Option<BTreeMap<NodeId, i64>> {
    let mut positions = BTreeMap::new();
    for position in since.split_terminator(',').take(POSITIONS_MAX) {
        let (node, time_us) = position.split_once(':')?;
        positions.insert(NodeId(node.parse().ok()?), time_us.parse().ok()?);
    }
    Some(positions)
}

/// This node's answer: its entries after a time in microseconds, newest first.
pub(crate) fn entries(state: &WireState, level: &str, limit: u32, after_us: i64) -> Vec<Document> {
    let (mut listed, mut bytes) = (Vec::new(), 0);
    for entry in
        state.facts.log_entries(level.parse().unwrap_or(Level::TRACE), after_us).iter().take(limit as usize)
    {
        bytes += entry.message.len() + entry.fields.len();
        if bytes > ANSWER_BYTES_MAX {
            break;
        }
        let level = entry.level.as_str().to_ascii_lowercase();
        listed.push(doc! { "time": entry.time_us, "level": level, "message": &entry.message, "fields": &entry.fields });
    }
    listed
}
