//! `collStats`: the size of a collection and of its indexes.

use std::collections::BTreeMap;

use access::action;
use base::{Error, Result};
use bson::{Bson, Document};
use monitoring::summary::{long, narrow};
use protocol::reply::Reply;
use router::command::CollectionStats;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("scale", Accepts::Integer)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["collstats"],
    fields: FIELDS,
    needs: Needs::Collection(action("collStats")),
    audit: Audit::Never,
    ..Spec::asynchronous("collStats", "The size of a collection and of its indexes.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let namespace = call.namespace()?;
    let name = namespace.to_string();
    let scale = scale(call)?;
    let Some(nodes) = call.state.backend.statistics_by_node(&call.context, &namespace).await? else {
        let stats = call.state.backend.collection_stats(&call.context, namespace).await?;
        return Ok(reply(&name, &stats, scale, None));
    };
    let mut total = CollectionStats::default();
    nodes.values().for_each(|part| total.add(part.clone()));
    Ok(reply(&name, &total, scale, Some(&nodes)))
}

/// The unit of the sizes in the reply, in bytes.
pub(crate) fn scale(call: &Call<'_>) -> Result<u64> {
    match call.fields.integer("scale")? {
        None => Ok(1),
        Some(scale) => u64::try_from(scale).ok().filter(|scale| *scale > 0).ok_or_else(|| {
            Error::bad_value(format!("BSON field 'scale' value must be >= 1, actual value '{scale}'"))
        }),
    }
}

/// The statistics of a sharded collection for each node.
type ByNode = BTreeMap<String, CollectionStats>;

fn reply(namespace: &str, stats: &CollectionStats, scale: u64, nodes: Option<&ByNode>) -> Reply {
    let mut reply = Reply::new();
    reply.bool("sharded", nodes.is_some());
    sizes(&mut reply, namespace, stats, scale);
    if let Some(nodes) = nodes {
        reply.begin_document("shards");
        for (name, part) in nodes {
            reply.begin_document(name);
            sizes(&mut reply, namespace, part, scale);
            reply.end();
        }
        reply.end();
    }
    reply.ok()
}

fn sizes(reply: &mut Reply, namespace: &str, stats: &CollectionStats, scale: u64) {
    reply.str("ns", namespace);
    reply.bool("capped", stats.capped.is_some());
    if let Some(limits) = stats.capped {
        reply.count("max", limits.documents_max.unwrap_or(0));
        reply.count("maxSize", limits.size_bytes / scale);
    }
    if let Some(series) = stats.series {
        reply.value("timeseries", &series.to_document().into());
    }
    reply.count("size", stats.data_bytes / scale);
    reply.count("count", stats.documents);
    reply.count("numOrphanDocs", 0);
    if let Some(average) = stats.data_bytes.checked_div(stats.documents) {
        reply.count("avgObjSize", average);
    }
    reply.count("storageSize", stats.document_bytes() / scale);
    reply.count("nindexes", stats.indexes.len() as u64);
    let sizes: Document =
        stats.indexes.iter().map(|(name, bytes)| (name.clone(), narrow(long(bytes / scale)))).collect();
    reply.value("indexSizes", &Bson::Document(sizes));
    reply.count("totalIndexSize", stats.index_bytes() / scale);
    reply.count("totalSize", stats.storage_bytes / scale);
    reply.count("psdbChangeLogSize", stats.log_bytes.unwrap_or(0) / scale);
    if let Some(compressor) = &stats.compressor {
        reply.str("psdbCompressor", compressor);
    }
    if let Some(columns) = stats.columns_document(scale) {
        reply.value("psdbColumns", &Bson::Document(columns));
    }
    reply.count("nchunks", stats.shards as u64);
    reply.count("scaleFactor", scale);
}
