//! `getShardMap`: the data nodes with their addresses.

use access::action;
use base::Result;
use bson::{Bson, Document};
use protocol::reply::Reply;

use super::list_shards::config_documents;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Cluster(action("getShardMap")),
    audit: Audit::Never,
    ..Spec::asynchronous("getShardMap", "The data nodes with their addresses.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (mut map, mut hosts) = (Document::new(), Document::new());
    for node in config_documents(call, "shards").await? {
        let text = |name: &str| node.get_str(name).unwrap_or_default().to_owned();
        let (name, host) = (text("_id"), text("host"));
        let address = host.split_once('/').map_or(host.as_str(), |(_, address)| address).to_owned();
        hosts.insert(address, name.clone());
        map.insert(name, host);
    }
    let mut reply = Reply::new();
    reply.value("map", &Bson::Document(map));
    reply.value("hosts", &Bson::Document(hosts));
    Ok(reply.ok())
}
