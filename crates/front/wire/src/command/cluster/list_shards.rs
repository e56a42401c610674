//! `listShards`: lists the data nodes. A shard in MongoDB is a group of servers that store data, which corresponds to a
//! node here.

use access::action;
use base::{Namespace, Result};
use bson::{Bson, Document};
use protocol::reply::Reply;
use router::command::{FindCommand, ReadSpec};
use router::config_database::CONFIG_DATABASE;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["listshards"],
    admin_only: true,
    needs: Needs::Cluster(action("listShards")),
    audit: Audit::Never,
    ..Spec::asynchronous("listShards", "Lists the data nodes.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let shards: Vec<Bson> = config_documents(call, "shards").await?.into_iter().map(Bson::Document).collect();
    let mut reply = Reply::new();
    reply.values("shards", &shards);
    Ok(reply.ok())
}

/// All documents of a collection in `config`.
pub(crate) async fn config_documents(call: &Call<'_>, collection: &str) -> Result<Vec<Document>> {
    let namespace = Namespace::new(CONFIG_DATABASE, collection)?;
    let read = ReadSpec::default();
    let command =
        FindCommand { batch_size: Some(u64::MAX), single_batch: true, ..FindCommand::new(namespace, read) };
    let found = call.state.backend.find(&call.context, command).await?;
    Ok(found.batch.iter().map(|document| document.to_document()).collect())
}
