//! Whether the history reaches as far back as its retention says.

use base::words::duration;
use bson::Document;

use super::evidence::{Evidence, documents};
use super::finding::Finding;

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let reach = &evidence.reach;
    let (Ok(seconds), Ok(retention_s)) = (reach.get_i64("seconds"), reach.get_i64("retentionSeconds")) else {
        return Vec::new();
    };
    let (reached, retention) = (duration(seconds), duration(retention_s));
    vec![match reach.get_str("collection") {
        Ok(name) => Finding::warning(
            format!(
                "The history of {name} reaches back only {reached} instead of {retention}. Older writes cannot be undone."
            ),
            remedy(evidence),
        ),
        Err(_) if reach.get_bool("complete").unwrap_or(false) => Finding::ok(format!(
            "The history reaches back up to {reached}, and no limit of size has shortened it."
        )),
        Err(_) => Finding::unknown(
            "Some shards did not say how far back their history reaches.",
            "Start the nodes that are down.",
        ),
    }]
}

fn remedy(evidence: &Evidence) -> &'static str {
    // Trimming leaves a margin below the limit.
    let is_full = |logs: &Document| {
        logs.get_i64("logBytes")
            .is_ok_and(|bytes| logs.get_i64("logBytesMax").is_ok_and(|max| bytes >= max - max / 4))
    };
    let mut logs =
        documents(&evidence.health, "nodes").filter_map(|node| node.get_document("changeStreams").ok());
    match logs.any(is_full) {
        true => "The change logs of a node are at their limit. Raise changeLogNodeMiB with `setParameter`.",
        false => {
            "Raise changeLogShardMiB with `setParameter`, and changeLogNodeMiB if `psdb status` shows a node's change logs near their limit."
        }
    }
}
