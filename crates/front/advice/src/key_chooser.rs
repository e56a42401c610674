//! Chooses placement keys by itself, and takes them back (`docs/decisions/095-placement-keys.md`). It works on the node of the catalog's
//! leader. It also tells the balancer which key a collection should get while it is split for its load.
//!
//! Always holds: after each key that a collection has given up, it waits twice as long for the next one.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{CollectionId, MonoTime, Result};
use bson::doc;
use catalog::CollectionRecord;
use catalog::balance::{KeyAdvice, KeyQuestion};
use document::{DocRef, ShardKey};
use monitoring::Monitor;
use monitoring::profiler::shape_statistics::Workload;
use router::{KeyRequest, OperationContext};

use crate::keys::cost::{Fit, Forecast, fit};
use crate::keys::pattern::AccessPattern;
use crate::keys::sample::{sample, sample_ends};
use crate::keys::skew::Skew;
use crate::keys::{DOCUMENTS_MIN, Layout};

const INTERVAL: Duration = Duration::from_secs(10);
/// A key must pay in the recent operations of each round for [`STEADY`], and in those of the long period.
const RECENT_S: u32 = 20;
const STEADY: Duration = Duration::from_secs(70);
const LONG_S: u32 = 600;
/// After this time the workload has changed for good, and what came before it does not count.
const LASTING: Duration = Duration::from_mins(2);
/// A workload is expected to last this many times as long as it has.
const FUTURE: f64 = 4.0;
/// A key is first judged after this time, and then as often.
const TRIAL: Duration = Duration::from_mins(3);
/// The wait after the first key that was given up, and the longest one.
const BACKOFF_MIN: Duration = Duration::from_mins(10);
const BACKOFF_MAX: Duration = Duration::from_hours(7 * 24);

/// The balancer asks after a load has lasted for longer than this period.
const QUESTION_S: u32 = 60;
/// A random sample reads all documents, which a busy node cannot afford for more than these.
const SCANNED_MAX: u64 = 100_000;

/// What is known of a collection since its last choice.
struct Watched {
    choice: u32,
    /// The key that has paid in each round since a time.
    steady: Option<(String, MonoTime)>,
    /// It is not judged before.
    due: MonoTime,
}

/// A choice of a path and of the values to spread, or else of `_id`, with its reason.
type Verdict = Option<(Option<(String, Vec<u64>)>, String)>;

/// The control loop for placement keys, with the monitor that has the workload.
pub struct KeyChooser<'m>(pub &'m Monitor);

impl KeyChooser<'_> {
    /// Watches the workload of collections without a shard key. Does not end.
    pub async fn run(self) {
        let mut watched = BTreeMap::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            for (record, question) in self.0.backend.key_questions() {
                match self.advise_split(&record, question).await {
                    Ok(advice) => self.0.backend.answer_key_question(question, advice),
                    Err(error) => tracing::debug!(%error, "the key of a split could not be judged"),
                }
            }
            if let Err(error) = self.judge_keys(&mut watched).await {
                tracing::debug!(%error, "placement keys could not be judged");
            }
        }
    }

    /// The key that would pay after a split. It need not earn a copy, because the split makes that anyway.
    async fn advise_split(
        &self,
        record: &CollectionRecord,
        question: KeyQuestion,
    ) -> Result<Option<KeyAdvice>> {
        if !wait_of(record, self.0.clock.wall_ms()).is_zero() {
            return Ok(None);
        }
        let cx = &OperationContext::default();
        let layout =
            Layout { shards: question.shards.into(), nodes: question.nodes.into(), ..Layout::of(record) };
        let (recent, _) = self.0.workload(cx, Some(&record.namespace), QUESTION_S).await?;
        let Some(best) = Forecast::best(&layout, &patterns_of(&recent, &layout)) else { return Ok(None) };
        let fit = self.sampled_fit(cx, (record, &layout), &best.path, None).await?;
        let fit = fit.inspect_err(|reason| {
            tracing::info!("{} is not placed by {}: {reason}", record.namespace, best.path)
        });
        Ok(fit.ok().map(|spread| best.advice(spread)))
    }

    async fn judge_keys(&self, watched: &mut BTreeMap<CollectionId, Watched>) -> Result<()> {
        let (candidates, now, cx) =
            (self.0.backend.key_candidates(), self.0.clock.monotonic(), &OperationContext::default());
        let (mut known, mut due) = (std::mem::take(watched), Vec::new());
        for record in &candidates.records {
            let (layout, choice) =
                (Layout::of(record), record.key_choice.as_ref().map_or(0, |choice| choice.number));
            let own = known.remove(&record.id).filter(|own| own.choice == choice);
            let own = own.unwrap_or_else(|| Watched {
                choice,
                steady: None,
                due: now + wait_of(record, self.0.clock.wall_ms()),
            });
            // Nodes that have all shards read their own replicas.
            let can_gain = layout.nodes > candidates.replicas as u64;
            due.extend(
                (own.due <= now && (can_gain || record.placement_key().is_some()))
                    .then_some((record, layout, can_gain)),
            );
            watched.insert(record.id, own);
        }
        if due.is_empty() {
            return Ok(());
        }
        let (recent, _) = self.0.workload(cx, None, RECENT_S).await?;
        for (record, layout, can_gain) in due {
            let Some(own) = watched.get_mut(&record.id) else { continue };
            let judged = self.judge_collection(cx, (record, &layout, can_gain), own, &recent).await;
            // One collection that cannot be read must not keep the others from their turn.
            let verdict = judged
                .inspect_err(|error| tracing::debug!(%error, "a placement key could not be judged"))
                .unwrap_or_default();
            if let Some((key, reason)) = verdict {
                let (path, spread) = key.unzip();
                let request = KeyRequest {
                    namespace: record.namespace.clone(),
                    path,
                    spread: spread.unwrap_or_default(),
                    reason,
                    is_pinned: is_pinned(record),
                    judged: Some(own.choice),
                };
                // One at a time, because each builds an index.
                return self.0.backend.choose_key(cx, request).await;
            }
        }
        Ok(())
    }

    async fn judge_collection(
        &self,
        cx: &OperationContext,
        (record, layout, can_gain): (&CollectionRecord, &Layout, bool),
        own: &mut Watched,
        recent: &Workload,
    ) -> Result<Verdict> {
        let now = self.0.clock.monotonic();
        match record.placement_key() {
            Some(path) if is_pinned(record) => {
                own.due = now + TRIAL;
                let verdict = self.judge_key(cx, record, layout, path).await?;
                return Ok(verdict.filter(|(key, _)| key.is_some()));
            }
            // A busy collection has just lost nodes, and can least afford a copy. It keeps its key unless that causes more work.
            Some(_) if !can_gain && record.load_split.is_none() => {
                return Ok(Some((None, "its nodes have all shards".to_owned())));
            }
            Some(path) => {
                own.due = now + TRIAL;
                return self.judge_key(cx, record, layout, path).await;
            }
            None => {}
        }
        let best = Forecast::best(layout, &patterns_of(recent, layout)).map(|best| best.path);
        let since =
            own.steady.take().filter(|(path, _)| Some(path) == best.as_ref()).map_or(now, |(_, since)| since);
        own.steady = best.map(|path| (path, since));
        let lasted = now.since(since);
        let Some((path, _)) = own.steady.as_ref().filter(|_| lasted >= STEADY) else { return Ok(None) };
        let period_s = if lasted < LASTING { LONG_S } else { lasted.as_secs().min(LONG_S.into()) as u32 };
        self.judge_candidate(cx, record, layout, (path, period_s), &mut own.due).await
    }

    /// Takes a key that has paid for a while, if it fits the documents and has earned their copy.
    async fn judge_candidate(
        &self,
        cx: &OperationContext,
        record: &CollectionRecord,
        layout: &Layout,
        (path, period_s): (&str, u32),
        due: &mut MonoTime,
    ) -> Result<Verdict> {
        let (long, _) = self.0.workload(cx, Some(&record.namespace), period_s).await?;
        let forecast = Forecast::of(layout, &patterns_of(&long, layout), path);
        if !forecast.pays() {
            return Ok(None);
        }
        let documents = self.0.backend.collection_stats(cx, record.namespace.clone()).await?.documents;
        if documents < DOCUMENTS_MIN || !self.earns(cx, record, layout, &forecast, documents).await? {
            return Ok(None);
        }
        Ok(match self.sampled_fit(cx, (record, layout), path, None).await? {
            Ok(spread) => Some((Some((path.to_owned(), spread)), forecast.gain())),
            Err(reason) => {
                tracing::info!("{} is not placed by {path}: {reason}", record.namespace);
                *due = self.0.clock.monotonic() + BACKOFF_MIN;
                None
            }
        })
    }

    /// Whether the key should save a request for each document, judged by the long period or by all that nodes remember.
    async fn earns(
        &self,
        cx: &OperationContext,
        record: &CollectionRecord,
        layout: &Layout,
        long: &Forecast,
        documents: u64,
    ) -> Result<bool> {
        if FUTURE * long.saved_requests() >= documents as f64 {
            return Ok(true);
        }
        let (all, _) = self.0.workload(cx, Some(&record.namespace), u32::MAX).await?;
        Ok(FUTURE * Forecast::of(layout, &patterns_of(&all, layout), &long.path).saved_requests()
            >= documents as f64)
    }

    /// Whether a collection must give up its key, or spread further values of it.
    async fn judge_key(
        &self,
        cx: &OperationContext,
        record: &CollectionRecord,
        layout: &Layout,
        path: &str,
    ) -> Result<Verdict> {
        let give_up = |reason| Ok(Some((None, reason)));
        if record.pending_key().is_some() {
            return Ok(record
                .has_failed_since_choice()
                .then(|| (None, format!("{path} could not be given up before"))));
        }
        let is_outgrown = record.shard_map.shards.iter().any(|shard| record.shard_map.is_narrow(shard));
        let (long, _) = self.0.workload(cx, Some(&record.namespace), LONG_S).await?;
        let patterns = patterns_of(&long, layout);
        if let Some(loss) = Forecast::of(layout, &patterns, path).loss().filter(|_| !is_pinned(record)) {
            return give_up(loss);
        }
        // An administrator's key may have had large values from the start.
        let is_unexamined = is_pinned(record)
            && age_of_choice(record, self.0.clock.wall_ms()) < Duration::from_secs(LONG_S.into());
        if !is_outgrown && !is_unexamined && patterns.iter().all(|pattern| pattern.is_read) {
            return Ok(None);
        }
        let key = ShardKey::of_names(&record.shard_key);
        match self
            .sampled_fit(cx, (record, layout), path, Some(key.spread()).filter(|_| !is_outgrown))
            .await?
        {
            // A copy that has failed is not tried again and again.
            Ok(spread)
                if spread.iter().any(|hash| !key.spread().contains(hash))
                    && !record.has_failed_since_choice() =>
            {
                let reason =
                    "its most common values are spread, because they have become too large for one shard";
                Ok(Some((Some((path.to_owned(), spread)), reason.to_owned())))
            }
            Ok(_) if is_outgrown => give_up(format!("one value of {path} has outgrown its shard")),
            Ok(_) => Ok(None),
            Err(reason) => give_up(reason),
        }
    }

    /// Of a large collection, the first and the last documents are looked at first. Neighbours are more alike than random documents, so only a
    /// random sample can rule a key out, or name a large value.
    async fn sampled_fit(
        &self,
        cx: &OperationContext,
        (record, layout): (&CollectionRecord, &Layout),
        path: &str,
        in_use: Option<&[u64]>,
    ) -> Result<Fit> {
        let unchanged: Fit = Ok(in_use.unwrap_or_default().to_vec());
        let is_large =
            self.0.backend.collection_stats(cx, record.namespace.clone()).await?.documents > SCANNED_MAX;
        // A value that has outgrown its shard need not be at the ends.
        let is_outgrown = record.placement_key().is_some() && in_use.is_none();
        for only_ends in [true, false].into_iter().skip(usize::from(!is_large || is_outgrown)) {
            let (skew, sampled) = self.sampled_skew(cx, record, path, only_ends).await?;
            match fit(layout, path, (&skew, sampled), in_use) {
                fit if fit == unchanged || sampled < DOCUMENTS_MIN => break,
                _ if only_ends => {}
                Ok(_) if !self.0.backend.key_candidates().may_spread => {
                    return Ok(Err(format!("one value of {path} is too common for one shard")));
                }
                fit => return Ok(fit),
            }
        }
        Ok(unchanged)
    }

    /// The values of a path in a sample, and the size of the sample.
    async fn sampled_skew(
        &self,
        cx: &OperationContext,
        record: &CollectionRecord,
        path: &str,
        only_ends: bool,
    ) -> Result<(Skew, u64)> {
        let (key, mut skew, mut sampled) = (ShardKey::new([path]), Skew::default(), 0);
        let wanted = (record.namespace.clone(), doc! { path.split('.').next().unwrap_or(path): 1 });
        let observe = &mut |document: DocRef<'_>| {
            skew.observe(&key, document);
            sampled += 1;
        };
        match only_ends {
            true => sample_ends(self.0.backend.as_ref(), cx, wanted, observe).await?,
            false => sample(self.0.backend.as_ref(), cx, wanted, observe).await?,
        }
        Ok((skew, sampled))
    }
}

/// Whether an administrator has chosen the key. It is never given up.
fn is_pinned(record: &CollectionRecord) -> bool {
    record.key_choice.as_ref().is_some_and(|choice| choice.is_pinned)
}

/// How long a collection is left alone from now on.
fn wait_of(record: &CollectionRecord, now_ms: i64) -> Duration {
    let Some(choice) = &record.key_choice else { return Duration::ZERO };
    if record.has_settled_placement() {
        return TRIAL;
    }
    let backoff =
        BACKOFF_MIN.saturating_mul(1 << (choice.number.saturating_sub(1) / 2).min(16)).min(BACKOFF_MAX);
    backoff.saturating_sub(age_of_choice(record, now_ms))
}

fn age_of_choice(record: &CollectionRecord, now_ms: i64) -> Duration {
    let at_ms = record.key_choice.as_ref().map_or(0, |choice| choice.at_ms);
    Duration::from_millis(now_ms.saturating_sub(at_ms).max(0).unsigned_abs())
}

fn patterns_of(workload: &Workload, layout: &Layout) -> Vec<AccessPattern> {
    let own = workload.shapes.iter().filter(|report| report.shape.namespace == layout.namespace);
    own.map(|report| AccessPattern::of(&report.shape, report.totals)).collect()
}
