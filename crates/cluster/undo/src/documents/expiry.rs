//! Recognises an old version that a TTL index would delete as soon as it is back.

use catalog::settings::TTL_MONITOR_ENABLED;
use catalog::{CollectionRecord, IndexSpec, IndexState};
use cluster::Cluster;
use document::filter::Filter;
use document::{DocBuf, EvalContext};
use query::execute::expiry_filter;
use query::state::ShardIndex;
use shard::writes::expire::ExpiryRule;

/// The reason of such a conflict.
pub(crate) const EXPIRED: &str = "expired";

/// The indexes by which the documents of a collection expire, each with the filter for those that have expired now.
#[derive(Default)]
pub(crate) struct Expiry(Vec<(IndexSpec, Filter)>);

impl Expiry {
    pub(crate) fn of(cluster: &Cluster, record: &CollectionRecord) -> Expiry {
        let is_on = cluster.catalog.copy().settings().flag(TTL_MONITOR_ENABLED);
        let with_filter = |(rule, seconds): (ExpiryRule, i64)| {
            let spec = match rule {
                ExpiryRule::Index(id) => record.indexes.iter().find(|(spec, _)| spec.id == id)?.0.clone(),
                ExpiryRule::Collection => IndexSpec::id_index(),
            };
            let until_ms = cluster.clock.state().expiry_ms().saturating_sub(seconds.saturating_mul(1_000));
            Some((spec.clone(), expiry_filter(&ShardIndex::new(spec, IndexState::Ready), until_ms)))
        };
        Expiry(ExpiryRule::all_of(record).filter(|_| is_on).filter_map(with_filter).collect())
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = &IndexSpec> {
        self.0.iter().map(|(spec, _)| spec)
    }

    /// The index that would delete a document.
    pub(crate) fn deleter(&self, document: &DocBuf, cx: &EvalContext) -> Option<&IndexSpec> {
        self.0
            .iter()
            .find(|(_, filter)| filter.matches(document.as_doc(), cx).unwrap_or(false))
            .map(|(spec, _)| spec)
    }
}
