//! `psdbErrors`: the errors that the clients of all nodes have got in a period, by collection and code.

use std::collections::BTreeMap;

use access::action;
use base::Result;
use bson::{Document, doc};
use monitoring::summary::keep_largest;
use monitoring::survey::{self, number};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::period;

/// Rarer kinds count among the others.
const LISTED_MAX: usize = 200;

pub(crate) const SPEC: Spec = Spec {
    fields: &[period::SECONDS],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous("psdbErrors", "Errors by collection and code. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let period_s = period::seconds(&call.fields)?;
    let mut survey = call.state.backend.survey(None, ClientRequest::ListErrors { period_s }).await?;
    let mut listed = Vec::from_iter(survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..)));
    let all = total(&listed);
    // The newest of each kind says when it was last seen, and in which command.
    listed.sort_by_cached_key(|kind| number(kind, "ageMillis"));
    let mut by_kind: BTreeMap<_, Document> = BTreeMap::new();
    for kind in listed {
        let (Ok(namespace), Ok(code)) = (kind.get_str("ns"), kind.get_i32("code")) else { continue };
        let add = |sum: &mut Document| drop(sum.insert("count", total([&*sum, &kind])));
        by_kind.entry((namespace.to_owned(), code)).and_modify(add).or_insert(kind);
    }
    let mut errors = Vec::from_iter(by_kind.into_values());
    keep_largest(&mut errors, "count", LISTED_MAX);
    errors.iter_mut().for_each(|kind| survey::replace_age(kind, "lastSeen", call.state.clock.wall_ms()));
    let others = all.saturating_sub(total(&errors));
    Ok(survey::reply(doc! { "seconds": period_s, "errors": errors, "others": others }, survey, 0))
}

fn total<'d>(kinds: impl IntoIterator<Item = &'d Document>) -> i64 {
    kinds.into_iter().fold(0, |sum, kind| sum.saturating_add(number(kind, "count")))
}
