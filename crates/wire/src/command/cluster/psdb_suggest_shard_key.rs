//! `psdbSuggestShardKey`: which shard key fits the recent operations of a collection. It changes nothing.

use access::action;
use base::{Code, Error, Namespace, Result};
use bson::doc;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;
use router::command::{AggregateCommand, CursorReply, GetMoreCommand, ReadSpec};

use super::full_namespace::full_namespace;
use crate::call::{Call, Needs, Spec};
use crate::key_advice::{Analysis, DOCUMENTS_MIN, Layout};
use crate::monitor::workload;

/// The size of the sample. One of large documents is smaller.
const SAMPLED_MAX: u64 = 1_000;
const SAMPLED_BYTES: u64 = 16 << 20;

pub(crate) const SPEC: Spec = Spec {
    fields: &[workload::SECONDS],
    admin_only: true,
    needs: Needs::FullNamespace(action("analyzeShardKey")),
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
        sample(call, namespace, &mut analysis).await?;
        let mut report = analysis.report();
        report.extend(doc! { "seconds": period_s, "silent": survey.silent });
        Ok(Reply::from_document(&report).ok())
    }
    .boxed()
}

/// Shows random documents to the analysis.
async fn sample(call: &Call<'_>, namespace: Namespace, analysis: &mut Analysis) -> Result<()> {
    let (backend, cx) = (&call.state.backend, &call.context);
    let stats = backend.collection_stats(cx, namespace.clone()).await?;
    let mean_bytes = stats.data_bytes.checked_div(stats.documents).unwrap_or(0).max(1);
    let size = (SAMPLED_BYTES / mean_bytes).clamp(DOCUMENTS_MIN, SAMPLED_MAX).cast_signed();
    let pipeline =
        vec![doc! { "$sample": { "size": size } }.into(), doc! { "$project": analysis.projection() }.into()];
    let command = AggregateCommand {
        namespace,
        pipeline,
        read: ReadSpec::default(),
        batch_size: Some(SAMPLED_MAX + 1),
    };
    let mut reply = backend.aggregate(cx, command).await?;
    loop {
        let CursorReply { batch, cursor, namespace, .. } = reply;
        batch.iter().for_each(|document| analysis.observe(document.as_doc()));
        let Some(cursor) = cursor else { return Ok(()) };
        reply = backend.get_more(cx, GetMoreCommand { cursor, namespace, batch_size: None }).await?;
    }
}
