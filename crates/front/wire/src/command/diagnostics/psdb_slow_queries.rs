//! `psdbSlowQueries`: the slow queries of all nodes by shape, each with its current plan and the index that would help.

use std::collections::BTreeMap;

use access::action;
use base::Result;
use bson::{Document, doc};
use monitoring::profiler::slow_queries::LISTED_MAX;
use monitoring::summary::{keep_largest, long};
use monitoring::survey::{self};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbSlowQueries",
        "Slow queries by shape, with suggested indexes. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let mut survey = call.state.backend.survey(None, ClientRequest::ListSlowQueries).await?;
    let mut by_shape: BTreeMap<String, Document> = BTreeMap::new();
    for query in survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..)) {
        let key = ["ns", "shape"].map(|field| query.get_str(field).unwrap_or_default()).join(" ");
        by_shape.entry(key).and_modify(|sum| merge(sum, &query)).or_insert(query);
    }
    let mut queries = Vec::from_iter(by_shape.into_values());
    keep_largest(&mut queries, "totalMillis", LISTED_MAX);
    queries.iter_mut().for_each(|query| survey::replace_age(query, "lastSeen", call.state.clock.wall_ms()));
    let advised = call.state.monitor.add_plans(&mut queries).await;
    let slow_ms = long(call.state.monitor.profiler.slow_ms());
    Ok(survey::reply(doc! { "slowMs": slow_ms, "queries": queries }, survey, advised))
}

/// Adds what another node has recorded for the same shape.
fn merge(sum: &mut Document, other: &Document) {
    let mut combine = |field: &str, combine: fn(i64, i64) -> i64| {
        sum.insert(field, combine(sum.get_i64(field).unwrap_or(0), other.get_i64(field).unwrap_or(0)));
    };
    for field in ["count", "totalMillis", "returned"] {
        combine(field, i64::saturating_add);
    }
    combine("maxMillis", i64::max);
    combine("ageMillis", i64::min);
}
