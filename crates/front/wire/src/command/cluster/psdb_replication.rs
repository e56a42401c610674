//! `psdbReplication`: changes the replication factor, and returns how far the shards have followed. For `psdb node replication`.

use base::{Error, Result};
use protocol::reply::Reply;
use router::Shrink;

use super::psdb_node::preview;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("dryRun", Accepts::Bool), field("factor", Accepts::Integer)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Rule(rules::psdb_replication),
    audit: Audit::When(audited::has_setting),
    ..Spec::asynchronous(
        "psdbReplication",
        "Reads or changes the replication factor. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let backend = &call.state.backend;
    if let Some(factor) = call.fields.non_negative("factor")? {
        let factor = u32::try_from(factor).map_err(|_| Error::bad_value("factor is too large"))?;
        if call.fields.bool("dryRun") == Some(true) {
            return preview(call, Shrink::Factor(factor)).await;
        }
        backend.set_replication_factor(factor).await?;
    }
    let progress = backend.replication_progress().await?;
    let mut reply = Reply::new();
    reply.count("factor", u64::from(progress.factor));
    reply.count("copies", progress.copies as u64);
    if progress.has_witness {
        reply.bool("witness", true);
    }
    reply.count("shards", progress.shards as u64);
    reply.count("pending", progress.pending as u64);
    Ok(reply.ok())
}
