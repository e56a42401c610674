//! The search indexes that have documents only in part, because these exceed a limit.
//!
//! Always holds: the reports and the reply are bounded, however many documents and indexes there are.

use std::collections::BTreeMap;

use bson::{Document, doc};
use cluster::OperationContext;
use cluster::omissions::ShownOmissions;
use cluster::peer::IndexOmissions;
use cluster::search_indexes::SearchIndexes;
use fulltext::Omissions;

use super::verdict::Problem;
use super::{Picture, Sightings};

/// In the report of a node.
const SHARDS_MAX: usize = 100;
const INDEXES_MAX: usize = 10;

/// The part of this node's report.
pub(super) fn report(search: &SearchIndexes) -> Option<Vec<IndexOmissions>> {
    let noted = Vec::from_iter(search.omissions.lock().iter().take(SHARDS_MAX).cloned());
    (!noted.is_empty()).then_some(noted)
}

/// The first such indexes of the cluster, each with its collection and its name.
pub(super) struct IncompleteIndexes {
    listed: Vec<(String, String, ShownOmissions)>,
    count: usize,
}

impl IncompleteIndexes {
    pub(super) fn of(picture: &Picture<'_>, cx: &OperationContext) -> IncompleteIndexes {
        let mut indexes = BTreeMap::<_, Omissions>::new();
        for seen in &picture.nodes {
            for IndexOmissions { shard, index, omissions } in
                seen.report.iter().flat_map(|report| report.omissions.iter().flatten())
            {
                // The targets of a reshard have the same documents as its sources, and a former primary may still report.
                if let Some((record, _)) = picture.catalog.placement(*shard)
                    && record.shard_map.shards.iter().any(|serving| serving.shard == *shard)
                    && record.search_index(index).is_some()
                    && picture.primaries.get(shard).is_some_and(|(node, _)| *node == seen.record.id)
                {
                    indexes.entry((&record.namespace, index)).or_default().merge(omissions);
                }
            }
        }
        let count = indexes.len();
        let listed = indexes.into_iter().take(INDEXES_MAX).map(|((namespace, index), omissions)| {
            (
                namespace.to_string(),
                index.clone(),
                ShownOmissions::new(omissions, picture.catalog, cx, namespace),
            )
        });
        IncompleteIndexes { listed: listed.collect(), count }
    }

    pub(super) fn problem(&self, sightings: &mut Sightings) -> Option<Problem> {
        let sentence = |(collection, index, omissions): &(String, String, ShownOmissions)| {
            format!("The search index '{index}' of {collection} has {}", omissions.summary())
        };
        let mut what = sentence(self.listed.first()?);
        let mut advice = "Searches can miss such a document, and find all others. Change or delete it, or leave its field out of the \
                          mappings. getSearchIndexes() names the documents to users who may read the collection."
            .to_owned();
        if self.count > 1 {
            what += &format!(". {} search indexes have such documents", self.count);
            self.listed[1..].iter().for_each(|other| advice.extend([" ", &sentence(other), "."]));
        }
        let duration = sightings.see("incomplete search indexes", 0).0;
        Some(Problem { is_critical: false, what, duration, advice, command: None })
    }

    /// `incompleteSearchIndexes` of `psdbHealth`, unless there are none.
    pub(super) fn describe(&self) -> Document {
        let describe = |(collection, index, omissions): &(String, String, ShownOmissions)| {
            let mut described = doc! { "collection": collection, "index": index };
            described.extend(omissions.describe());
            described
        };
        match self.listed.is_empty() {
            true => Document::new(),
            false => doc! { "incompleteSearchIndexes": Vec::from_iter(self.listed.iter().map(describe)) },
        }
    }
}
