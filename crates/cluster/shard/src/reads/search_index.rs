//! This node's part of `$search` and `$vectorSearch`, on the segments of one replica, or of several as one.
//!
//! Always holds: a search gets its view as any other read does, and segments that fit this view. So it is as fresh as a `find`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result};
use catalog::{Catalog, SearchIndexKind, SearchIndexRecord};
use cluster::OperationContext;
use cluster::command::ReadSource;
use cluster::context::plan_statistics::PlanStage;
use cluster::peer::{
    BuildProgress, HitPage, PageRequest, RankedHit, SearchCommand, SearchQuery, SearchReply, SearchWork,
};
use cluster::resolve::ShardRef;
use cluster::search_indexes::Definition;
use document::pipeline::{Pipeline, Stage};
use document::{DocRef, EvalContext};
use futures::FutureExt;
use query::execute::collection_count;
use replica::bugs::Bug;
use segments::{DefinitionHash, Failure, Index, Kind, Snapshot};
use storage::View;

use super::Reader;
use crate::views::members::Members;
use crate::views::open::{for_primaries, gone};
use crate::views::undecided::Footprint;

/// How long a search without a deadline waits for a build.
const BUILD_WAIT: Duration = Duration::from_secs(60);
/// A shard with no more bytes of documents is indexed at once, instead of being reported as unfinished.
const AT_ONCE_BYTES_MAX: u64 = 256 << 10;
/// How many damaged segments of a shard one search replaces.
const REPAIRS_MAX: usize = 16;
/// Most steps of a search are postings, which take less time than the steps of other reads.
const POSTINGS_PER_STEP: u64 = 4;
/// The cost of fetching a document.
const HIT_STEPS: usize = 256;
const HIT_BYTES_PER_STEP: usize = 16;

/// A search index on one view of its shard.
struct Opened {
    kind: Arc<dyn Kind>,
    index: Arc<Index>,
    view: Arc<dyn View>,
}

impl Reader {
    /// Fails with `QueryPlanKilled` (175) if the index was dropped or changed.
    pub(crate) async fn search_index_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &SearchCommand,
    ) -> Result<SearchReply> {
        let (hash, definition) = self.definition_for(cx, shard_ref, command).await?;
        let footprint = match command.work {
            SearchWork::Progress => Footprint::OWN,
            SearchWork::Page(..) if self.cluster.host.has_bug(Bug::SearchWithoutPrepared) => Footprint::OWN,
            SearchWork::Statistics(_) if self.cluster.host.has_bug(Bug::TermsWithoutPrepared) => {
                Footprint::OWN
            }
            // Statistics have the terms that a fuzzy one stands for, so they too decide what matches.
            SearchWork::Page(..) | SearchWork::Statistics(_) => Footprint::Everything,
        };
        let mut members = Members::new(shard_ref, Some(&command.others));
        let first =
            self.views.view(cx, shard_ref, footprint).boxed().await?.ok_or_else(|| gone(shard_ref))?;
        let views = self.views.views_with_others(cx, &mut members, first, footprint).boxed().await?;
        if matches!(command.work, SearchWork::Page(_, PageRequest { after: Some(_), .. })) {
            self.views.note_position(cx, &members)?;
        }
        // Segments know nothing of buckets.
        if matches!(command.work, SearchWork::Page(..)) && views.iter().any(|(_, state)| state.has_buckets())
        {
            return Ok(SearchReply::NeedsScan);
        }
        let (mut shards, mut repairs) = (Vec::new(), 0);
        for (shard_ref, (view, _)) in members.shard_refs()?.iter().zip(views) {
            let index = self
                .cluster
                .search
                .segments
                .index(self.cluster.replicas.shard_of(shard_ref)?.keyspace(), hash);
            // The primary may be further with the build.
            if shard_ref.source == ReadSource::Leased
                && !self.cluster.replicas.leads(shard_ref)
                && !index.status().is_ready
            {
                return Err(for_primaries());
            }
            shards.push(Opened { kind: definition.kind(), index, view });
        }
        loop {
            let was_serving = cx.offload.is_serving();
            let mut work = std::pin::pin!(self.work_on(cx, &definition, &shards, &command.work));
            let outcome =
                std::future::poll_fn(|task| self.executor.timed(&members, || work.as_mut().poll(task))).await;
            return match outcome {
                Ok(SearchReply::Page(page)) => {
                    Ok(SearchReply::Page(HitPage { others_applied: members.applied, ..page }))
                }
                Ok(reply) => Ok(reply),
                Err(Failure::Store(fault)) => self.views.step_of(&members, Err(fault.into())),
                Err(_) if shards.iter().any(|shard| shard.index.has_ended()) => {
                    Err(Error::new(Code::STALE_CONFIG, "this replica has given up the search index"))
                }
                Err(Failure::Damage(_)) if repairs < REPAIRS_MAX * shards.len() => {
                    repairs += 1;
                    continue;
                }
                Err(Failure::Damage(message)) => Err(Error::new(Code::OPERATION_FAILED, message)),
                Err(Failure::Error(Error { code: Code::STEP_LIMIT_EXCEEDED, .. })) if was_serving => {
                    self.cluster.threads.offload(cx).await;
                    continue;
                }
                Err(Failure::Error(error)) => Err(error),
            };
        }
    }

    /// Also moves all but light searches to the query threads.
    async fn definition_for(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &SearchCommand,
    ) -> Result<(DefinitionHash, Definition)> {
        let mut catalog = self.cluster.catalog.copy();
        if index_in(&catalog, shard_ref, command).is_err() {
            catalog = self.cluster.catalog.now().await?;
        }
        let index = &index_in(&catalog, shard_ref, command)?;
        let is_light = match &command.work {
            SearchWork::Statistics(query) | SearchWork::Page(query, _) => {
                index.kind == SearchIndexKind::Text
                    && fulltext::is_light_index(DocRef::Tree(&index.definition))
                    && fulltext::is_light_search(query.stage.as_doc())
            }
            SearchWork::Progress => false,
        };
        if !is_light {
            self.cluster.threads.offload(cx).await;
        }
        self.cluster.search.definition(&catalog, shard_ref.record.id, index)
    }

    async fn work_on(
        &self,
        cx: &OperationContext,
        definition: &Definition,
        shards: &[Opened],
        work: &SearchWork,
    ) -> segments::Result<SearchReply> {
        let (query, request) = match work {
            SearchWork::Progress => {
                let mut each = Vec::new();
                for shard in shards {
                    each.push(self.full_progress(cx, definition, shard).await?);
                }
                return Ok(SearchReply::Progress(each));
            }
            SearchWork::Statistics(query) => (query, None),
            SearchWork::Page(query, request) => (query, Some(request)),
        };
        let can_scan = matches!(definition, Definition::Vector(_))
            && request.is_some_and(|request| request.after.is_none());
        for shard in shards {
            if can_scan && !shard.index.status().is_ready && self.progress(cx, shard).await?.passed.is_some()
            {
                return Ok(SearchReply::NeedsScan);
            }
        }
        let eval = self.cluster.contexts.for_read(cx, None, &query.read);
        let snapshot = self.union_of(cx, shards).await;
        eval.steps.set_limit(cx.offload.steps_allowed().map(|steps| steps * POSTINGS_PER_STEP));
        let outcome = snapshot.and_then(|snapshot| match (definition, request) {
            (Definition::Text(definition), _) => search_text(definition, &snapshot, query, request, &eval),
            (Definition::Vector(definition), Some(request)) => {
                search_vectors(definition, &snapshot, query, request, &eval)
            }
            (Definition::Vector(_), None) => Err(Error::bad_value("a vector index has no statistics").into()),
        });
        match &outcome {
            Ok(SearchReply::Page(page)) => {
                cx.offload.record(|plans| plans.add_stage(PlanStage::SearchIndex));
                self.executor.counters.count_examined(cx, (0, page.hits.len() as u64));
            }
            Err(Failure::Error(Error {
                code: Code::OUT_OF_DISK_SPACE | Code::EXCEEDED_MEMORY_LIMIT | Code::OPERATION_FAILED,
                ..
            })) if can_scan => {
                return Ok(SearchReply::NeedsScan);
            }
            _ => {}
        }
        outcome
    }

    async fn union_of(&self, cx: &OperationContext, shards: &[Opened]) -> segments::Result<Snapshot> {
        let mut snapshots = Vec::with_capacity(shards.len());
        for shard in shards {
            snapshots.push(self.segments_for(cx, shard).await?);
        }
        Ok(snapshots.remove(0).union(snapshots))
    }

    async fn segments_for(
        &self,
        cx: &OperationContext,
        Opened { kind, index, view }: &Opened,
    ) -> segments::Result<Snapshot> {
        if let Some(snapshot) = index.current(view)? {
            return Ok(snapshot);
        }
        self.cluster.threads.offload(cx).await;
        let clock = &self.cluster.clock;
        tokio::select! {
            biased;
            snapshot = index.snapshot(kind.as_ref(), view, &cx.interrupt).boxed() => snapshot,
            reason = cx.interrupt.raised() => Err(reason.error().into()),
            () = tokio::time::sleep(cx.deadline.map_or(BUILD_WAIT, |deadline| deadline.since(clock.monotonic()))) => {
                cx.check(clock.monotonic())?;
                let message = "The search index is still being built. $listSearchIndexes shows its progress, and maxTimeMS lets a search wait longer";
                Err(Error::new(Code::OPERATION_FAILED, message).into())
            }
        }
    }

    async fn progress(&self, cx: &OperationContext, opened: &Opened) -> segments::Result<BuildProgress> {
        let count = collection_count(opened.view.as_ref())?;
        if count.bytes <= AT_ONCE_BYTES_MAX {
            self.segments_for(cx, opened).await?;
        }
        let status = opened.index.status();
        Ok(BuildProgress {
            documents: count.documents,
            passed: (!status.is_ready && count.bytes > AT_ONCE_BYTES_MAX)
                .then_some(status.documents.min(count.documents)),
            segments: status.segments,
            bytes: status.bytes,
            failure: status.failure.map(|failure| failure.to_string()),
            ..BuildProgress::default()
        })
    }

    /// The progress with all that `$listSearchIndexes` shows.
    async fn full_progress(
        &self,
        cx: &OperationContext,
        definition: &Definition,
        opened: &Opened,
    ) -> segments::Result<BuildProgress> {
        let Opened { kind, index, view } = opened;
        // Whoever has just repaired a document should see that. If this fails, the latest segments must do.
        if matches!(definition, Definition::Text(_))
            && index.is_nearly_current(view)?
            && let Err(fault @ Failure::Store(_)) = self.segments_for(cx, opened).await
        {
            return Err(fault);
        }
        let progress = self.progress(cx, opened).await?;
        let eval = self.cluster.contexts.for_eval(cx, Default::default());
        let omissions = match definition.omissions(index, &|| Ok(Arc::clone(view)), &eval) {
            Err(fault @ Failure::Store(_)) => return Err(fault),
            // The background work replaces a damaged segment.
            found => found.ok().filter(|omissions| omissions.documents > 0),
        };
        let outdated =
            index.latest_segments().iter().filter(|segment| segment.revision() < kind.revision()).count();
        Ok(BuildProgress {
            omissions,
            outdated_segments: (outdated > 0).then_some(outdated as u64),
            ..progress
        })
    }
}

fn index_in<'c>(
    catalog: &'c Catalog,
    shard_ref: &ShardRef,
    command: &SearchCommand,
) -> Result<Cow<'c, SearchIndexRecord>> {
    let indexes =
        catalog.collection(shard_ref.record.id).into_iter().flat_map(|record| &record.search_indexes);
    let mut indexes =
        indexes.filter(|index| command.index.starts_with(&index.id)).flat_map(SearchIndexRecord::parts);
    indexes.find(|index| index.id == command.index && index.version == command.version).ok_or_else(|| {
        let message = format!(
            "a search index of {} was dropped or changed during the search",
            shard_ref.record.namespace
        );
        Error::new(Code::QUERY_PLAN_KILLED, message)
    })
}

/// Without a request, it returns the statistics.
fn search_text(
    definition: &fulltext::Definition,
    snapshot: &Snapshot,
    query: &SearchQuery,
    request: Option<&PageRequest>,
    eval: &EvalContext,
) -> segments::Result<SearchReply> {
    let (search, mut own) = (fulltext::Search::parse(definition, query.stage.as_doc(), eval)?, None);
    let statistics = match &query.statistics {
        Some(given) => given,
        None => own.insert(search.statistics(definition, &query.synonyms, snapshot, eval)?),
    };
    let Some(request) = request else { return Ok(SearchReply::Statistics(own.unwrap_or_default())) };
    let limit = usize::try_from(request.size.documents_max).unwrap_or(usize::MAX);
    let wanted =
        fulltext::Page { after: request.after.as_deref(), limit, wants_totals: request.wants_totals };
    let found = search.run(definition, &query.synonyms, statistics, snapshot, wanted, eval)?;
    let is_full = found.hits.len() >= limit;
    let mut hits = found.hits.into_iter().map(|hit| {
        let document = snapshot.document(&snapshot.segments()[hit.segment], &hit.key)?;
        Ok(RankedHit { rank: hit.rank.into(), score: hit.score.into(), document })
    });
    let page = page_of(&mut hits, request, eval)?;
    Ok(SearchReply::Page(HitPage {
        has_more: page.has_more || is_full,
        totals: found.totals,
        statistics: own,
        ..page
    }))
}

fn search_vectors(
    definition: &vectors::Definition,
    snapshot: &Snapshot,
    query: &SearchQuery,
    request: &PageRequest,
    eval: &EvalContext,
) -> segments::Result<SearchReply> {
    let Some(Stage::VectorSearch(search)) =
        Pipeline::parse_stage(query.stage.as_doc(), &eval.variables)?.pop()
    else {
        return Err(Error::bad_value("a vector index serves only $vectorSearch").into());
    };
    let hits = definition.search(&search, snapshot, eval)?.into_iter().map(|hit| {
        // No score is negative, so their bits compare like the numbers.
        let rank = [&(!hit.score.abs().to_bits()).to_be_bytes()[..], &hit.key].concat().into();
        RankedHit { rank, score: hit.score, document: hit.document }
    });
    let later =
        Vec::from_iter(hits.filter(|hit| request.after.as_ref().is_none_or(|after| hit.rank > *after)));
    page_of(&mut later.into_iter().map(Ok), request, eval).map(SearchReply::Page)
}

fn page_of(
    hits: &mut dyn ExactSizeIterator<Item = segments::Result<RankedHit>>,
    request: &PageRequest,
    eval: &EvalContext,
) -> segments::Result<HitPage> {
    let (mut page, memory, found) = (HitPage::default(), eval.memory.clone(), hits.len());
    for hit in hits {
        let hit = hit?;
        eval.step(HIT_STEPS + hit.document.bytes().len() / HIT_BYTES_PER_STEP)?;
        memory.grow(hit.rank.len() + hit.document.bytes().len())?;
        if memory.used() as u64 > request.size.bytes_max && !page.hits.is_empty() {
            break;
        }
        // The original keeps its whole block in memory.
        page.hits.push(RankedHit {
            document: document::DocBuf::from_validated(hit.document.bytes().to_vec().into()),
            ..hit
        });
    }
    page.has_more = page.hits.len() < found;
    Ok(page)
}
