//! `top`: the time that commands have spent on each collection, on all nodes. See `usage`.

use std::collections::BTreeMap;

use access::action;
use base::Result;
use bson::{Bson, Document};
use monitoring::summary::narrow_fields;
use monitoring::usage::add;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Cluster(action("top")),
    audit: Audit::Never,
    ..Spec::asynchronous("top", "The time that commands have spent on each collection.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let listed = call.state.backend.client_operations(None, ClientRequest::ListUsage).await?;
    let mut collections: BTreeMap<String, Document> = BTreeMap::new();
    for mut usage in listed {
        let Some(Bson::String(name)) = usage.remove("ns") else { continue };
        usage.remove("histograms");
        match collections.get_mut(&name) {
            Some(total) => add(total, &usage),
            None => drop(collections.insert(name, usage)),
        }
    }
    let mut reply = Reply::new();
    reply.begin_document("totals");
    reply.str("note", "all times in microseconds");
    for (name, mut usage) in collections {
        usage.iter_mut().filter_map(|(_, kind)| kind.as_document_mut()).for_each(narrow_fields);
        reply.value(&name, &Bson::Document(usage));
    }
    reply.end();
    Ok(reply.ok())
}
