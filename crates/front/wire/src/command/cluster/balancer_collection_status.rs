//! `balancerCollectionStatus`: whether a collection is balanced.

use access::action;
use base::{Code, Error, Namespace, Result};
use bson::Document;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use super::list_shards::config_documents;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::FullNamespace(action("enableSharding")),
    audit: Audit::Never,
    ..Spec::asynchronous("balancerCollectionStatus", "Whether the balancer has any work to do.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    sharded(call, &full_namespace(call)?).await?;
    let settings = call.state.backend.balancer_settings().await?;
    let proposals = call.state.backend.explain_balancer().await?;
    let mut reply = Reply::new();
    reply.count("chunkSize", settings.split_bytes >> 20);
    // The balancer considers all collections together, so there is no result for a single one.
    reply.bool("balancerCompliant", proposals.is_empty());
    if let Some(first) = proposals.first() {
        reply.str("firstComplianceViolation", "chunksImbalance");
        reply.str("details", first);
    }
    Ok(reply.ok())
}

/// The document of a collection in `config.collections`. Fails with `NamespaceNotSharded` (118).
pub(crate) async fn sharded(call: &Call<'_>, namespace: &Namespace) -> Result<Document> {
    let name = namespace.to_string();
    let documents = config_documents(call, "collections").await?;
    let found =
        documents.into_iter().find(|document| document.get_str("_id").is_ok_and(|known| known == name));
    found.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_SHARDED, format!("Collection {name} is not sharded")))
}
