//! `psdbSuggestShardKey`: which shard key fits the recent operations of a collection. It changes nothing.

use access::action;
use base::{Code, Error, Result};
use bson::doc;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::key_advice::sample::sample;
use crate::key_advice::{Analysis, Layout};
use crate::monitor::workload;

pub(crate) const SPEC: Spec = Spec {
    fields: &[workload::SECONDS],
    admin_only: true,
    needs: Needs::FullNamespace(action("analyzeShardKey")),
    audit: Audit::Data(audited::read_by_full_name),
    ..Spec::asynchronous(
        "psdbSuggestShardKey",
        "Compares shard keys by recent operations. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let (namespace, period_s) = (full_namespace(call)?, workload::period_s(call)?);
        let record = call.state.backend.collection_record(&namespace).await?;
        if record.options.capped.is_some() {
            let message = format!("{namespace} is capped, so it has one shard under any key");
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        let (workload, survey) =
            workload::collect(call.state, &call.context, Some(&namespace), period_s).await?;
        let mut analysis = Analysis::new(Layout::of(&record), &workload);
        let wanted = (namespace, analysis.projection());
        sample(call.state.backend.as_ref(), &call.context, wanted, &mut |document| {
            analysis.observe(document)
        })
        .await?;
        let mut report = analysis.report();
        report.extend(doc! { "seconds": period_s, "silent": survey.silent });
        Ok(Reply::from_document(&report).ok())
    }
    .boxed()
}
