//! Keeps an explanation within the size of a reply. It repeats the filter and its bounds for each plan and each shard, so it can be many
//! times as large as its command.
//!
//! Always holds: every shard keeps its counters and the chain of its winning stages. An explanation that lacks anything has a `warning`.

use base::limits::DOCUMENT_BYTES_MAX;
use bson::{Bson, Document, bson};
use document::memory::memory_bytes;

/// The size of an explanation that leaves room for the other fields of a reply.
pub const EXPLANATION_BYTES_MAX: usize = DOCUMENT_BYTES_MAX - 16 * 1024;

/// The fields that repeat a part of the command.
const QUOTED: [&str; 5] = ["command", "filter", "parsedQuery", "sortPattern", "transformBy"];
/// Smaller parts are never left out.
const PART_BYTES_MIN: usize = 256;
const WARNING: &str =
    "The explanation is too large for a reply: long filters and the ends of long lists are left out";

/// Leaves out the largest parts of an explanation until it has at most this size.
pub fn shorten(explanation: &mut Document, bytes_max: usize) {
    let mut part_bytes = bytes_max / 2;
    while part_bytes >= PART_BYTES_MIN && !explanation.to_vec().is_ok_and(|bytes| bytes.len() <= bytes_max) {
        limit_parts(explanation, part_bytes);
        explanation.insert("warning", WARNING);
        part_bytes /= 4;
    }
}

fn limit_parts(document: &mut Document, bytes_max: usize) {
    for (name, value) in document.iter_mut().filter(|(_, value)| memory_bytes(value) > bytes_max) {
        match value {
            Bson::Document(_) if QUOTED.contains(&name.as_str()) => *value = bson!({ "$truncated": true }),
            Bson::Document(inner) => limit_parts(inner, bytes_max),
            Bson::Array(items) => {
                items
                    .iter_mut()
                    .filter_map(Bson::as_document_mut)
                    .for_each(|item| limit_parts(item, bytes_max));
                let mut bytes = 0;
                items.retain(|item| {
                    bytes += memory_bytes(item);
                    bytes <= bytes_max || item.as_document().is_some_and(describes_shard)
                });
            }
            _ => {}
        }
    }
}

fn describes_shard(item: &Document) -> bool {
    ["$cursor", "shard", "shardName"].iter().any(|name| item.contains_key(name))
}
