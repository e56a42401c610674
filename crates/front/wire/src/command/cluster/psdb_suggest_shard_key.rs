//! `psdbSuggestShardKey`: which shard key fits the recent operations of a collection. It changes nothing.

use access::action;
use advice::keys::sample::sample;
use advice::keys::{Analysis, Layout};
use base::{Code, Error, Result};
use bson::doc;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::request::period;

pub(crate) const SPEC: Spec = Spec {
    fields: &[period::SECONDS],
    admin_only: true,
    needs: Needs::FullNamespace(action("analyzeShardKey")),
    audit: Audit::Data(audited::read_by_full_name),
    ..Spec::asynchronous(
        "psdbSuggestShardKey",
        "Compares shard keys by recent operations. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (namespace, period_s) = (full_namespace(call)?, period::seconds(&call.fields)?);
    let record = call.state.backend.collection_record(&namespace).await?;
    if record.options.capped.is_some() {
        let message = format!("{namespace} is capped, so it has one shard under any key");
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let (workload, survey) = call.state.monitor.workload(&call.context, Some(&namespace), period_s).await?;
    let mut analysis = Analysis::new(Layout::of(&record), &workload);
    let wanted = (namespace, analysis.projection());
    sample(call.state.backend.as_ref(), &call.context, wanted, &mut |document| analysis.observe(document))
        .await?;
    let mut report = analysis.report();
    report.extend(doc! { "seconds": period_s, "silent": survey.silent });
    Ok(Reply::from_document(&report).ok())
}
