//! `psdbErrors`: the errors that the clients of all nodes have got in a period, by collection and code.

use std::collections::BTreeMap;

use access::action;
use base::Result;
use bson::{Document, doc};
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Audit, Call, Needs, Spec};
use crate::metrics::LatencyKind;
use crate::monitor::{self, number, workload};
use crate::summary::keep_largest;

/// Rarer kinds count among the others.
const LISTED_MAX: usize = 200;

pub(crate) const SPEC: Spec = Spec {
    fields: &[workload::SECONDS],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous("psdbErrors", "Errors by collection and code. Specific to PSDB.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let period_s = workload::period_s(call)?;
        let mut survey = call.state.backend.survey(None, ClientRequest::ListErrors { period_s }).await?;
        let mut listed =
            Vec::from_iter(survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..)));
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
        errors.iter_mut().for_each(|kind| monitor::replace_age(kind, "lastSeen", call.state.clock.wall_ms()));
        let others = all.saturating_sub(total(&errors));
        Ok(monitor::reply(doc! { "seconds": period_s, "errors": errors, "others": others }, survey, 0))
    }
    .boxed()
}

fn total<'d>(kinds: impl IntoIterator<Item = &'d Document>) -> i64 {
    kinds.into_iter().fold(0, |sum, kind| sum.saturating_add(number(kind, "count")))
}
