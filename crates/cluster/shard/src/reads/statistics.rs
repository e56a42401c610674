//! One shard's part of `collStats` and `validate`.

use base::{Code, Error, IndexId, Namespace, Result, StepCounter};
use bson::{Document, doc};
use catalog::{CollectionRecord, CompressorName};
use cluster::OperationContext;
use cluster::command::{CollectionStats, number};
use cluster::resolve::{ShardRef, live_indexes};
use document::Variables;
use query::change_log::stored_bytes;
use query::encoding::{Count, document_range, index_range};
use query::execute::{ValidationReport, collection_count, count_non_compliant};
use query::series::{Statistics, source_index};
use storage::{Direction, View};

use super::Reader;
use crate::views::undecided::Footprint;

/// Number of documents that are sampled for the length of their keys.
const SAMPLED_DOCUMENTS: usize = 16;

impl Reader {
    /// `collStats` of this node's replica of a shard.
    pub(crate) async fn collection_stats_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
    ) -> Result<CollectionStats> {
        // Statistics are never those of a snapshot, but they may be those of a secondary.
        let now = OperationContext { reads: cx.reads.clone(), ..OperationContext::default() };
        let Some(shard_ref) = shard_ref else { return Ok(CollectionStats::default()) };
        let Some((view, state)) = self.views.view(&now, shard_ref, Footprint::Everything).await? else {
            return Ok(CollectionStats::default());
        };
        let count = self.cluster.replicas.step(shard_ref.shard, collection_count(view.as_ref()))?;
        self.cluster.threads.offload(cx).await;
        let mut series = None;
        if state.options.time_series.is_some() {
            series = Some(
                self.cluster
                    .replicas
                    .step(shard_ref.shard, Statistics::of(&state, view.as_ref()).map_err(Into::into))?,
            );
        }
        let indexes = live_indexes(&shard_ref.record).map(|spec| {
            let bytes = match state.has_buckets() {
                true => view.size_bytes(&source_index::range(spec.id)),
                false if spec.id == IndexId(0) => id_index_bytes(view.as_ref(), count),
                false => view.size_bytes(&index_range(spec.id)),
            };
            Ok((spec.name.clone(), self.cluster.replicas.step(shard_ref.shard, bytes.map_err(Into::into))?))
        });
        let log_bytes =
            self.cluster.replicas.step(shard_ref.shard, stored_bytes(view.as_ref()).map_err(Into::into))?;
        let compressor = CompressorName::from(self.cluster.catalog.copy().compressor(shard_ref.shard));
        Ok(CollectionStats {
            documents: count.documents,
            data_bytes: count.bytes,
            storage_bytes: self.cluster.replicas.shard_of(shard_ref)?.size_bytes()?.saturating_sub(log_bytes),
            log_bytes: Some(log_bytes).filter(|bytes| *bytes > 0),
            indexes: indexes.collect::<Result<_>>()?,
            shards: 1,
            columns: self.cluster.columns.stats(self.cluster.replicas.shard_of(shard_ref)?.keyspace()),
            compressor: Some(compressor.as_str().to_owned()),
            series,
            index_uses: self.executor.index_uses.of(shard_ref.shard, live_indexes(&shard_ref.record)),
            capped: shard_ref.record.options.capped,
        })
    }

    /// `validate` of this node's replica of a shard.
    pub(crate) async fn validate_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        namespace: &Namespace,
    ) -> Result<Document> {
        let missing = || {
            let message = format!("Collection '{namespace}' does not exist to validate.");
            Error::new(Code::NAMESPACE_NOT_FOUND, message)
        };
        let shard_ref = shard_ref.ok_or_else(missing)?;
        self.cluster.threads.offload(cx).await;
        let (view, state) =
            self.views.view(cx, shard_ref, Footprint::Everything).await?.ok_or_else(missing)?;
        let steps = StepCounter::new(cx.interrupt.clone());
        let report = self
            .cluster
            .replicas
            .step(shard_ref.shard, query::execute::validate(&state, view.as_ref(), &steps))?;
        let variables = Variables::default().with_collation(state.options.collation.clone());
        let context = self.cluster.contexts.for_eval(cx, variables);
        let non_compliant = self
            .cluster
            .replicas
            .step(shard_ref.shard, count_non_compliant(&state, view.as_ref(), &context))?;
        Ok(validation_reply(&shard_ref.record, &report, non_compliant))
    }

    /// Bytes on disk of a collection's shards on this node.
    pub fn size_on_disk_bytes(&self, record: &CollectionRecord) -> Result<u64> {
        let sizes =
            record.shard_map.shards.iter().filter_map(|placement| self.cluster.host.shard(placement.shard));
        sizes.map(|shard| shard.size_bytes()).sum()
    }
}

fn validation_reply(record: &CollectionRecord, report: &ValidationReport, non_compliant: u64) -> Document {
    let warning = (non_compliant > 0).then_some(
        "Some documents do not match the collection's validator. Find them with {$nor: [<validator>]}.",
    );
    let keys: Document =
        report.keys_per_index.iter().map(|(name, keys)| (name.clone(), number(*keys))).collect();
    let details: Document = report
        .keys_per_index
        .iter()
        .map(|(name, _)| (name.clone(), doc! { "valid": report.is_valid() }.into()))
        .collect();
    doc! {
        "ns": record.namespace.to_string(),
        "uuid": bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: record.uuid.to_vec() },
        "nInvalidDocuments": number(report.invalid_documents),
        "nNonCompliantDocuments": number(non_compliant),
        "nrecords": number(report.documents),
        "nIndexes": number(report.keys_per_index.len() as u64),
        "keysPerIndex": keys,
        "indexDetails": details,
        "valid": report.is_valid(),
        "repaired": false,
        "warnings": Vec::from_iter(warning),
        "errors": &report.errors,
        "extraIndexEntries": [],
        "missingIndexEntries": [],
        "corruptRecords": [],
    }
}

/// The index on `_id` consists of the keys of the documents. So it gets their share of the documents' bytes on disk.
fn id_index_bytes(view: &dyn View, count: Count) -> storage::Result<u64> {
    let Some(mean_document_bytes) = count.bytes.checked_div(count.documents) else { return Ok(0) };
    let (mut key_bytes, mut document_bytes) = (0, 0);
    for pair in view.scan(document_range(), Direction::Forward).take(SAMPLED_DOCUMENTS) {
        key_bytes += pair?.0.len() as u64;
        document_bytes += mean_document_bytes;
    }
    Ok(view
        .size_bytes(&document_range())?
        .saturating_mul(key_bytes)
        .div_ceil((key_bytes + document_bytes).max(1)))
}
