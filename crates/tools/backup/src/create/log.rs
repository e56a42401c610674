//! Writes the cluster's changes to segments, and decides when a manifest, a count or a generation is due.
//!
//! Always holds: a segment follows the one before it without a gap, unless a manifest between them begins a generation.

use std::time::Duration;

use base::{Code, EventPosition};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Writer;
use super::start::{Definitions, parse_token, too_new};
use crate::dates::{Reading, Skew};
use crate::manifest::{Base, Cause, Count, Counted, Generation, LogEnd};
use crate::patience::Patience;
use crate::placements::Placements;
use crate::record::Record;
use crate::source::{Cursor, Read};
use crate::{Error, Result};

/// How long events wait for their segment.
const SEGMENT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a small batch, so that many writes share a request.
const POLL_PAUSE: Duration = Duration::from_millis(100);
const SMALL_BATCH_BYTES: usize = 128 * 1024;
const STANDSTILL_MAX: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a segment waits for the placements of its collections.
const PLACEMENTS_WAIT_MAX: Duration = Duration::from_secs(2);
/// The time between two manifests while bases are read. It grows by a second for this many ranges.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const RANGES_PER_SECOND: usize = 100;
/// Most segments after the last manifest. Whoever opens the backup reads them.
const UNSAVED_SEGMENTS_MAX: u64 = 300;
const COUNT_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// A generation is renewed when its log is larger than its bases and than this. Reading a segment costs as much as so many bytes.
const RENEWAL_BYTES_MIN: u64 = 1 << 30;
pub(super) const SEGMENT_COST_BYTES: u64 = 16 * 1024;
/// The pause before a broken generation is replaced again. It doubles each time, for storage that keeps nothing.
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(1);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);

struct Follower<'w> {
    writer: &'w Writer<'w>,
    cursor: Option<Box<dyn Cursor>>,
    /// The records since the last segment, those of them that are no events, and their number.
    records: Vec<u8>,
    definitions: Vec<Record>,
    changes: u64,
    /// Where the log is after them.
    end: LogEnd,
    /// The placements that this process has last recorded. An earlier release may have noted their version without them.
    placements: Placements,
    wants_generation: bool,
    /// A single backup renews only once, because the log may outgrow each copy while that is made.
    may_renew: bool,
    /// When it has last replaced a broken generation, and the pause after that.
    repaired: Option<(Instant, Duration)>,
    /// The moment after the last count, which the log must reach before a single backup ends.
    goal: Option<EventPosition>,
    flushed: Instant,
    counted: Instant,
    reported: Option<Instant>,
    /// When the last manifest was written, and the next segment then.
    saved: (Instant, u64),
}

/// Returns whether the backup is complete, and false if it was stopped.
pub(super) async fn follow<'w>(writer: &'w Writer<'w>, mut stop: BoxFuture<'_, ()>) -> Result<bool> {
    let (end, now) = (writer.manifest.lock().log.clone(), Instant::now());
    let mut follower = Follower {
        writer,
        cursor: None,
        records: Vec::new(),
        definitions: Vec::new(),
        changes: 0,
        saved: (now, end.next),
        end,
        placements: Placements::default(),
        wants_generation: writer.options.is_full,
        may_renew: true,
        repaired: None,
        goal: None,
        flushed: now,
        counted: now,
        reported: None,
    };
    let mut patience = Patience::new(writer.progress, writer.options.follows);
    // The events of a transaction have one moment, so only the token shows that a large one is being read.
    let mut advanced = (now, follower.end.token.clone());
    loop {
        let polled = tokio::select! {
            biased;
            () = &mut stop => {
                follower.look_for_placements().boxed().await;
                return follower.flush().await.map(|()| false);
            }
            polled = follower.poll() => polled,
        };
        let outcome = match polled {
            Ok(()) => follower.step().boxed().await,
            Err(error) => follower.recover(error).boxed().await.map(|()| false),
        };
        if follower.end.token != advanced.1 {
            advanced = (Instant::now(), follower.end.token.clone());
        }
        match outcome {
            Ok(true) => return Ok(true),
            // The stream waits without an error.
            Ok(false) if advanced.0.elapsed() > STANDSTILL_MAX => {
                let message =
                    "the change log does not advance: a shard has no primary, or commits a large transaction";
                patience.bear(Error::Unreachable(message.to_owned())).await?
            }
            Ok(false) => patience.reset(),
            Err(error) => patience.bear(error).await?,
        }
    }
}

impl Follower<'_> {
    /// Takes a batch. May be cancelled.
    async fn poll(&mut self) -> Result<()> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => self.writer.source.open(Read::Changes { after: Some(self.end.token.clone()) }).await?,
        };
        let ended = || Error::Unreachable("the cluster has ended the stream of its changes".to_owned());
        let batch = cursor.next().await?.ok_or_else(ended)?;
        let (token, before) = (batch.token.ok_or_else(too_new)?, self.records.len());
        (self.end.until, self.end.token) = (parse_token(&token)?.0, token);
        for record in batch.documents {
            let reading =
                Record::times(&record).and_then(|(time, wall_ms)| Some(Reading { time, wall_ms: wall_ms? }));
            let skew = reading.and_then(Reading::skew);
            (self.end.reading, self.end.skew) =
                (self.end.reading.max(reading), Skew::union(self.end.skew, skew));
            if !Record::is_event(&record) {
                self.writer.manifest.lock().add_reading(skew.and(reading));
                self.definitions.push(Record::parse("log", &record).map_err(|_| too_new())?);
            }
            self.records.extend_from_slice(record.bytes());
            self.changes += 1;
        }
        self.cursor = Some(cursor);
        if self.records.len() - before < SMALL_BATCH_BYTES {
            tokio::time::sleep(POLL_PAUSE).await;
        }
        Ok(())
    }

    /// Keeps what was read before an error, and begins again if the log has a gap.
    async fn recover(&mut self, error: Error) -> Result<()> {
        if error.has_code(Code::CHANGE_STREAM_HISTORY_LOST) {
            self.flush().await?;
            self.writer
                .begin_again(
                    "the cluster's change log no longer had what the backup needed next".to_owned(),
                    None,
                )
                .await?;
            (self.end, self.goal, self.wants_generation) =
                (self.writer.manifest.lock().log.clone(), None, false);
            return Ok(());
        }
        // After an error of another kind, the records may be a part of a batch.
        if error.may_pass() {
            self.flush().await?;
        }
        Err(error)
    }

    /// Does what is due after a batch. Returns whether the backup is complete.
    async fn step(&mut self) -> Result<bool> {
        let (writer, reaches_goal) = (self.writer, self.goal.is_some_and(|goal| self.end.until >= goal));
        let is_due =
            self.flushed.elapsed() >= SEGMENT_INTERVAL || self.records.len() >= writer.options.file_bytes;
        if is_due || self.records.is_empty() || reaches_goal && !writer.options.follows {
            if self.definitions.iter().any(|record| matches!(record, Record::Collection { now: Some(_), .. }))
            {
                self.look_for_placements().await;
            }
            self.flush().await?;
        }
        let (complete_from, is_durable, is_outgrown, ranges) = {
            let mut manifest = writer.manifest.lock();
            let (newest, log) = (manifest.newest(), &manifest.log);
            let complete_from = newest.complete_from();
            let is_outgrown = is_outgrown(newest, log)
                || writer.options.keep.is_some_and(|keep| is_older(newest, log, keep));
            self.wants_generation |=
                manifest.renewal.is_some_and(|renewal| renewal.generation > newest.number);
            let is_durable = complete_from.is_some_and(|from| log.until >= from);
            let ranges: usize = newest.bases.iter().map(|base| base.ranges.len()).sum();
            if is_durable && manifest.end_generations(1) {
                writer.request_save();
            }
            (complete_from, is_durable, is_outgrown, ranges)
        };
        let has_ranges = writer.saved.lock().1;
        let interval = SAVE_INTERVAL + Duration::from_secs((ranges / RANGES_PER_SECOND) as u64);
        if has_ranges && (complete_from.is_some() || self.saved.0.elapsed() >= interval)
            || self.end.next - self.saved.1 >= UNSAVED_SEGMENTS_MAX
        {
            writer.save().await?;
            (self.saved, self.reported) = ((Instant::now(), self.end.next), None);
        }
        if self.reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            // While the clocks disagree, only a reading tells the date of the log's end.
            if writer.report().await? != self.end.version
                || self.end.reading.and_then(Reading::skew).is_some()
            {
                self.add_unlogged(&Definitions::read(writer.source, false).await?);
            }
        }
        if self.repair().await? || complete_from.is_none() {
            self.goal = None;
        } else if is_durable && (self.wants_generation || is_outgrown && self.may_renew) {
            self.flush().await?;
            writer.renew().await?;
            (self.goal, self.wants_generation, self.may_renew) = (None, false, writer.options.follows);
        } else if self.goal.is_none() || self.counted.elapsed() >= COUNT_INTERVAL {
            self.count().await?;
        } else {
            return Ok(reaches_goal && is_durable && !writer.options.follows && !self.wants_generation);
        }
        Ok(false)
    }

    /// Begins a generation if the newest one is broken. Returns whether it has done so.
    async fn repair(&mut self) -> Result<bool> {
        let must_wait = self.repaired.is_some_and(|(last, pause)| last.elapsed() < pause);
        if must_wait || self.writer.manifest.lock().broken_chain().is_none() {
            return Ok(false);
        }
        self.flush().await?;
        self.writer.renew().await?;
        self.writer.progress.say("all collections are copied again: the newest generation is broken");
        let recent = self.repaired.filter(|(last, _)| last.elapsed() < 2 * REPAIR_PAUSE_MAX);
        let pause = recent.map_or(REPAIR_PAUSE_MIN, |(_, pause)| (2 * pause).min(REPAIR_PAUSE_MAX));
        (self.repaired, self.wants_generation) = (Some((Instant::now(), pause)), false);
        self.may_renew = self.writer.options.follows;
        Ok(true)
    }

    async fn flush(&mut self) -> Result<()> {
        let writer = self.writer;
        if self.records.is_empty() {
            writer.manifest.lock().log = self.end.clone();
            return Ok(());
        }
        let size;
        (self.end, size) = writer
            .files
            .write_segment(LogEnd { next: self.end.next + 1, ..self.end.clone() }, &self.records)
            .await?;
        let (bytes, definitions) =
            (std::mem::take(&mut self.records).len() as u64, std::mem::take(&mut self.definitions));
        let mut manifest = writer.manifest.lock();
        let known = manifest.newest().bases.len();
        manifest.add_segment(self.end.clone(), bytes, size, &definitions);
        self.end.skew = None;
        let is_unlogged =
            |base: &&Base| base.cause == Cause::Unlogged && base.until.is_none() && !base.is_skipped;
        for base in manifest.newest().bases.iter().skip(known).filter(is_unlogged) {
            writer.progress.say(format!(
                "{} has no change log now, so later moments cannot be restored with it",
                base.name()
            ));
        }
        let mut summary = writer.summary.lock();
        (summary.changes, summary.bytes) =
            (summary.changes + std::mem::take(&mut self.changes), summary.bytes + bytes);
        self.flushed = Instant::now();
        Ok(())
    }

    /// Records a placement that was set since the last report. If the cluster does not answer, the changes are stored without it.
    async fn look_for_placements(&mut self) {
        let read = Definitions::read(self.writer.source, false);
        if let Ok(Ok(definitions)) = tokio::time::timeout(PLACEMENTS_WAIT_MAX, read).await {
            self.add_unlogged(&definitions);
        }
    }

    /// Adds the users, roles, search indexes, placements and layouts to the log, if they have changed.
    fn add_unlogged(&mut self, Definitions { facts, unlogged, .. }: &Definitions) {
        self.end.reading = self.end.reading.max(facts.reading);
        let changed = facts.placements.as_ref().filter(|now| **now != self.placements);
        if std::mem::replace(&mut self.end.version, facts.version) != self.end.version || changed.is_some() {
            let at = EventPosition::first_after(facts.time);
            self.records.extend(Record::encode_unlogged(at, facts).bytes().iter().chain(unlogged));
            self.definitions.push(Record::Unlogged(at, facts.placements.clone(), facts.layouts.clone()));
        }
        if let Some(now) = changed {
            self.placements.clone_from(now);
        }
    }

    async fn count(&mut self) -> Result<()> {
        let definitions = Definitions::read(self.writer.source, true).await?;
        if !self.writer.options.follows {
            super::start::check_logged(&definitions, self.writer.options)?;
        }
        self.add_unlogged(&definitions);
        self.writer.manifest.lock().add_reading(definitions.facts.reading);
        let counted = definitions.collections.iter().filter_map(|(collection, now)| {
            Some(Counted { collection: *collection, documents: now.documents? })
        });
        let count = |time| Count { moment: EventPosition::first_after(time), collections: counted.collect() };
        self.writer.manifest.lock().newest_mut().count = definitions.facts.counted.map(count);
        self.writer.saved.lock().1 |= self.writer.options.follows;
        (self.goal, self.counted) =
            (Some(EventPosition::first_after(definitions.facts.time)), Instant::now());
        Ok(())
    }
}

/// Whether a restore would spend more time on the log than on the bases.
fn is_outgrown(generation: &Generation, log: &LogEnd) -> bool {
    let bases: u64 = generation.bases.iter().flat_map(|base| &base.ranges).map(|range| range.bytes).sum();
    generation.log_bytes + log.next.saturating_sub(generation.first_segment) * SEGMENT_COST_BYTES
        > bases.max(RENEWAL_BYTES_MIN)
}

/// Whether a generation has moments that are older than the retention, and differ from the newest one.
fn is_older(generation: &Generation, log: &LogEnd, keep: Duration) -> bool {
    let copies = generation.bases.iter().filter(|base| base.cause == Cause::Generation);
    let from = copies.filter_map(|base| base.until).fold(generation.from, EventPosition::max);
    let age_ms = u128::try_from(log.until.time.millis() - from.time.millis());
    log.next > generation.first_segment && age_ms.is_ok_and(|age_ms| age_ms > keep.as_millis())
}
