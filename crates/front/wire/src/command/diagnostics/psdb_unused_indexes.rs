//! `psdbUnusedIndexes`: the indexes that no node has read, and since when.
//!
//! Always holds: an index is listed only if every node that answers lists it, and with the shortest of their times.

use std::collections::BTreeMap;
use std::time::Duration;

use access::action;
use base::Result;
use bson::{Document, doc};
use monitoring::summary::keep_largest;
use monitoring::survey::{self, number};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::{ClientRequest, UnusedIndex};

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::state::WireState;
use crate::request::period;

/// Most indexes in the answer of a node, and in the reply.
const ANSWERED_MAX: usize = 5_000;
const LISTED_MAX: usize = 500;

pub(crate) const SPEC: Spec = Spec {
    fields: &[period::SECONDS],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous("psdbUnusedIndexes", "Indexes that no node has read. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let period_s = period::seconds(&call.fields)?;
    call.state.backend.offload(&call.context).await;
    let mut survey = call.state.backend.survey(None, ClientRequest::ListUnusedIndexes { period_s }).await?;
    let mut by_index: BTreeMap<_, Vec<Document>> = BTreeMap::new();
    for index in survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..)) {
        let names = ["ns", "name"].map(|field| index.get_str(field).unwrap_or_default().to_owned());
        by_index.entry(names).or_default().push(index);
    }
    let everywhere = by_index.into_values().filter(|answers| answers.len() == survey.answers.len());
    let shortest =
        |answers: Vec<Document>| answers.into_iter().min_by_key(|index| number(index, "ageMillis"));
    let mut indexes = Vec::from_iter(everywhere.filter_map(shortest));
    keep_largest(&mut indexes, "ageMillis", LISTED_MAX);
    indexes.iter_mut().for_each(|index| survey::replace_age(index, "since", call.state.clock.wall_ms()));
    Ok(survey::reply(doc! { "indexes": indexes }, survey, 0))
}

/// The answer of this node.
pub(crate) fn answer(state: &WireState, period_s: u32) -> Vec<Document> {
    let describe = |index: UnusedIndex| {
        doc! { "ns": index.namespace, "name": index.name, "key": index.key, "ageMillis": index.idle.as_millis() as i64 }
    };
    let unused = state.backend.unused_indexes(Duration::from_secs(period_s.into()));
    unused.into_iter().take(ANSWERED_MAX).map(describe).collect()
}
