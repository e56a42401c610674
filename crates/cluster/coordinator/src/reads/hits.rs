//! The exchange of a search: merges the hits of all shards by their ranks, page by page.
//!
//! Its position is one rank, and scores depend on statistics that stay fixed. So any replica can serve the next page. Always holds: no
//! document is returned twice. One that changes between two pages could be missed, which `whole_join` prevents.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Code, Error, Reservation, Result};
use bytes::Bytes;
use catalog::{CollectionRecord, SearchIndexRecord};
use cluster::OperationContext;
use cluster::command::ScanSize;
use cluster::peer::{
    Operation, OperationReply, PageRequest, RankedHit, SearchCommand, SearchQuery, SearchReply, SearchWork,
};
use cluster::resolve::{mapped_shards, shards_matching};
use document::batch::Batch;
use document::filter::Filter;
use document::metadata::{Metadata, MetadataField};
use document::pipeline::Row;
use document::pipeline::operator::{Flow, NextBatch, Operator};
use document::{EvalContext, ShardKey, Value, key};
use fulltext::{Statistics, Totals};
use futures::future::BoxFuture;
use replica::bugs::Bug;
use shard::client::unexpected;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::Reads;
use super::context::RouterContext;
use crate::route::{Kind, Request};

/// Each page searches again, so each is this many times as large as the last.
const GROWTH: u64 = 4;
const PAGE_HITS_MAX: u64 = 32_768;
const PAGE_BYTES_MAX: u64 = 12 << 20;
/// A shard is asked for its share of a page, a half of that, and so many more.
const SPARE_HITS: u64 = 6;
/// The memory of a returned document in the set of these.
const SEEN_BYTES: usize = 32;

/// The shards of a search index.
pub(super) struct IndexShards {
    record: Arc<CollectionRecord>,
    id: String,
    version: i64,
    /// A condition of all hits, which may spare some shards.
    pub(super) filter: Option<Arc<Filter>>,
}

impl IndexShards {
    pub(super) fn new(record: &Arc<CollectionRecord>, index: &SearchIndexRecord) -> IndexShards {
        IndexShards { record: Arc::clone(record), id: index.id.clone(), version: index.version, filter: None }
    }

    /// The replies of all shards of one shard map. Those that a node leads reply as one, if they can. `work` gets the number of replies.
    pub(super) fn ask<'a>(
        &'a self,
        reads: &'a Reads,
        cx: &'a OperationContext,
        kind: Kind,
        work: &'a (dyn Fn(u64) -> SearchWork + Sync),
    ) -> BoxFuture<'a, Result<Vec<SearchReply>>> {
        let namespace = &self.record.namespace;
        let dropped = move || {
            Error::new(
                Code::QUERY_PLAN_KILLED,
                format!("{namespace} was dropped or renamed during the search"),
            )
        };
        let attempt = move |record: Arc<CollectionRecord>| async move {
            (record.id == self.record.id).then_some(()).ok_or_else(dropped)?;
            let shards = self
                .filter
                .as_ref()
                .map_or_else(|| mapped_shards(&record), |filter| shards_matching(&record, filter));
            let search = |targets: usize| {
                let (index, work) = (self.id.clone(), work(targets as u64));
                Operation::Search(Box::new(SearchCommand {
                    index,
                    version: self.version,
                    work,
                    others: Vec::new(),
                }))
            };
            let request = Request::of_shards(kind, shards);
            match kind {
                Kind::Search => reads.dispatcher.scatter_whole(cx, request, &search).await,
                _ => reads.dispatcher.scatter(cx, request, &search).await,
            }
        };
        Box::pin(async move {
            let replies =
                reads.dispatcher.on_collection(cx, namespace, attempt).await?.ok_or_else(dropped)?;
            replies.into_iter().map(|reply| search_reply(reply.reply)).collect()
        })
    }
}

fn search_reply(reply: OperationReply) -> Result<SearchReply> {
    match reply {
        OperationReply::Search(reply) => Ok(*reply),
        other => Err(unexpected(&other)),
    }
}

/// The kind of a search.
pub(super) enum Wanted {
    Text(Arc<fulltext::Definition>, Arc<fulltext::Search>),
    /// With its limit.
    Vectors(u64),
}

/// The operator that merges the shards' search results by rank.
pub(super) struct Hits {
    shards: IndexShards,
    query: SearchQuery,
    wanted: Wanted,
    page_hits: u64,
    /// The rank up to which all hits have arrived.
    after: Option<Bytes>,
    has_more: bool,
    waiting: VecDeque<RankedHit>,
    /// Hashes of the documents so far. One that was changed may have a later rank now.
    seen: BTreeSet<u128>,
    /// `_id` is unique only together with it.
    shard_key: ShardKey,
    memory: Reservation,
}

impl Hits {
    /// `expected` is the number of hits that will probably be needed.
    pub(super) fn new(
        shards: IndexShards,
        query: SearchQuery,
        wanted: Wanted,
        expected: u64,
        eval: &EvalContext,
    ) -> Hits {
        Hits {
            shard_key: shards.record.shown_fields().into(),
            shards,
            query,
            wanted,
            page_hits: expected.min(PAGE_HITS_MAX),
            after: None,
            has_more: true,
            waiting: VecDeque::new(),
            seen: BTreeSet::new(),
            memory: eval.memory.clone(),
        }
    }

    /// Gets the next page. `None` if a shard needs a scan instead.
    pub(super) async fn fetch(&mut self, cx: &RouterContext, wants_totals: bool) -> Result<Option<Totals>> {
        let mut pages = Vec::new();
        while pages.is_empty() {
            let Hits { shards, query, wanted, page_hits, after, .. } = self;
            let needs_statistics = query.statistics.is_none()
                && matches!(wanted, Wanted::Text(_, search) if search.needs_statistics());
            let work = |shards: u64| {
                // Whoever searches all shards has the statistics of the collection.
                if needs_statistics && shards > 1 {
                    return SearchWork::Statistics(query.clone());
                }
                let size = ScanSize {
                    documents_max: (*page_hits * 3 / 2 / shards + SPARE_HITS).min(*page_hits),
                    bytes_max: PAGE_BYTES_MAX / shards,
                };
                SearchWork::Page(query.clone(), PageRequest { after: after.clone(), size, wants_totals })
            };
            for reply in shards.ask(&cx.reads, &cx.operation, Kind::Search, &work).await? {
                match reply {
                    SearchReply::Statistics(part) => query.statistics.get_or_insert_default().merge(part),
                    SearchReply::Page(page) => pages.push(page),
                    SearchReply::NeedsScan => return Ok(None),
                    other => return Err(unexpected(&other)),
                }
            }
        }
        let ends = pages
            .iter()
            .filter(|page| page.has_more)
            .filter_map(|page| page.hits.last())
            .map(|hit| &hit.rank);
        let end = if cx.reads.cluster.host.has_bug(Bug::PageEndsTooLate) { ends.max() } else { ends.min() };
        self.after = end.map(|rank| Bytes::copy_from_slice(rank));
        let (mut totals, mut hits) = (Totals::default(), Vec::new());
        for page in pages {
            totals.merge(page.totals);
            self.query.statistics = self.query.statistics.take().or(page.statistics);
            hits.extend(
                page.hits
                    .into_iter()
                    .take_while(|hit| self.after.as_ref().is_none_or(|after| hit.rank <= *after)),
            );
        }
        hits.sort_by(|one, other| one.rank.cmp(&other.rank));
        self.page_hits = (hits.len() as u64 * GROWTH).min(PAGE_HITS_MAX);
        if cx.reads.cluster.host.has_bug(Bug::ChangedHitRepeated) && matches!(self.wanted, Wanted::Text(..)) {
            self.seen.clear();
        }
        self.accept(hits).map(|()| Some(totals))
    }

    fn accept(&mut self, hits: Vec<RankedHit>) -> Result<()> {
        let limit = if let Wanted::Vectors(limit) = self.wanted { limit } else { u64::MAX };
        let (mut id, mut bytes) = (Vec::new(), 0);
        for hit in hits {
            let document = hit.document.as_doc();
            id.clear();
            key::encode(&document.get("_id").unwrap_or(Value::Null), &mut id);
            // Measurements may have equal `_id`s.
            if self.shards.record.options.time_series.is_some() {
                id.extend_from_slice(&hit.rank);
            }
            if (self.seen.len() as u64) < limit
                && self
                    .seen
                    .insert(xxh3_128_with_seed(&id, self.shard_key.hash(document).unwrap_or_default()))
            {
                bytes += hit.rank.len() + hit.document.bytes().len();
                self.waiting.push_back(hit);
            }
        }
        self.has_more = self.after.is_some() && (self.seen.len() as u64) < limit;
        self.memory.set(bytes + self.seen.len() * SEEN_BYTES)
    }

    fn row(&self, RankedHit { rank, score, document }: RankedHit, eval: &EvalContext) -> Result<Row> {
        let (document, metadata) = match &self.wanted {
            Wanted::Text(definition, search) => {
                let none = Statistics::default();
                search.present(
                    definition,
                    &self.query.synonyms,
                    self.query.statistics.as_ref().unwrap_or(&none),
                    document,
                    &rank,
                    score as f32,
                    eval,
                )?
            }
            Wanted::Vectors(_) => (
                document,
                Metadata::default()
                    .with(MetadataField::VectorSearchScore, score)
                    .with(MetadataField::Score, score),
            ),
        };
        Ok(Row::Raw(document).with_metadata(Some(&Arc::new(metadata))))
    }
}

impl Operator<RouterContext> for Hits {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, wanted: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            if self.waiting.is_empty() && self.has_more {
                self.fetch(cx, false).await?.ok_or_else(|| unexpected(&SearchReply::NeedsScan))?;
            }
            let mut batch = Batch::default();
            while let Some(hit) = self.waiting.pop_front_if(|_| batch.len() < wanted && !batch.is_full()) {
                cx.admit(hit.document.bytes().len()).await;
                batch.push(self.row(hit, &cx.eval)?);
            }
            Ok((batch, Flow::done_if(self.waiting.is_empty() && !self.has_more)))
        })
    }

    fn suspend(&mut self) {}
}
