//! The encoding in which the history outlives its process. `docs/internals/formats/DATA_DIRECTORY.md` describes it.
//!
//! Old samples are thinned out, because the graphs that reach back to them have long steps. Counters are totals, so no command
//! is lost by that. The first and the last sample of each process always stay.

use std::collections::VecDeque;
use std::time::Duration;

use base::{MonoTime, NodeId};

use super::archive::{Archive, Record, SPANS_MAX, Span};
use super::point::{DiskSpace, Point, VALUES};
use super::{ARCHIVED, Effort, History, KEPT, SAMPLES_MAX, Sample, timeline};

const VERSION: u8 = 3;
/// The words of a sample: its age, whether it is final, its disk space, its values, and since version 2 its effort.
const WORDS_V1: usize = 4 + VALUES;
const WORDS: usize = WORDS_V1 + 3;
/// Two saved samples are at least their age divided by this apart.
const AGE_PER_DISTANCE: u32 = 200;
/// The words of a span, of four bytes each: the ages of its beginning and its end, its values, its disk space, CPU and fsyncs.
const SPAN_WORDS: usize = 2 + VALUES + 4;
/// No sample is added to a longer encoding, because `storage` reads at most 2 MiB. It takes hundreds of restarts to get there.
const BYTES_MAX: usize = 2_000_000;

impl History {
    /// The archive, and the samples, newest first. `wall_ms` is the time by which the next process finds their ages.
    pub(crate) fn encode(&self, now: MonoTime, wall_ms: i64) -> Vec<u8> {
        let mut encoded = vec![VERSION];
        encoded.extend(wall_ms.to_le_bytes());
        encode_archive(&self.archive.lock(), timeline(now), &mut encoded);
        let samples = self.samples.lock();
        let mut older = samples.iter().rev().peekable();
        let mut newer_age = None;
        while let Some(sample) = older.next().filter(|_| encoded.len() < BYTES_MAX) {
            let age = timeline(now).saturating_sub(sample.time);
            let is_final = sample.is_final || newer_age.is_none();
            let is_first = older.peek().is_none_or(|previous| previous.is_final);
            if is_final || is_first || newer_age <= Some(age - age / AGE_PER_DISTANCE) {
                let DiskSpace { stored_bytes, free_bytes } = sample.space;
                let head = [age.as_millis() as u64, is_final.into(), stored_bytes, free_bytes];
                let Effort { cpu_us, fsyncs, fsync_us } = sample.effort;
                let words =
                    head.into_iter().chain(sample.values.map(f64::to_bits)).chain([cpu_us, fsyncs, fsync_us]);
                encoded.extend(words.flat_map(u64::to_le_bytes));
                newer_age = Some(age);
            }
        }
        encoded
    }

    /// Replaces the history with that of an earlier process. `None` if the encoding is unknown.
    pub(crate) fn restore(&self, now: MonoTime, wall_ms: i64, encoded: &[u8]) -> Option<()> {
        let (version, rest) = encoded.split_first().filter(|(version, _)| (1..=VERSION).contains(version))?;
        let (saved_ms, mut rest) = rest.split_first_chunk()?;
        // A clock that was set back must not put samples into the future.
        let pause_ms = wall_ms.saturating_sub(i64::from_le_bytes(*saved_ms)).max(0).unsigned_abs();
        let saved_at = timeline(now).saturating_sub(Duration::from_millis(pause_ms));
        let mut archive =
            if *version >= 3 { decode_archive(&mut rest, saved_at)? } else { Archive::default() };
        archive.compact(timeline(now));
        let (words, []) = rest.as_chunks::<8>() else { return None };
        let width = if *version == 1 { WORDS_V1 } else { WORDS };
        let saved = Some(words.chunks_exact(width)).filter(|saved| saved.remainder().is_empty())?;
        let (mut samples, mut age) = (VecDeque::new(), Duration::ZERO);
        for sample in saved.take(SAMPLES_MAX) {
            let sample: [u64; WORDS] =
                std::array::from_fn(|at| sample.get(at).copied().map_or(0, u64::from_le_bytes));
            let [age_ms, is_final, stored_bytes, free_bytes, values @ .., cpu_us, fsyncs, fsync_us] = sample;
            age = age.max(Duration::from_millis(age_ms.saturating_add(pause_ms)));
            if age > KEPT {
                break;
            }
            samples.push_front(Sample {
                time: timeline(now).saturating_sub(age),
                is_final: is_final != 0,
                values: values.map(f64::from_bits),
                space: DiskSpace { stored_bytes, free_bytes },
                effort: Effort { cpu_us, fsyncs, fsync_us },
            });
        }
        *self.samples.lock() = samples;
        *self.archive.lock() = archive;
        Some(())
    }
}

fn encode_archive(archive: &Archive, now: Duration, encoded: &mut Vec<u8>) {
    let age = |time| (now.saturating_sub(time).min(2 * ARCHIVED).as_millis() as u32).to_le_bytes();
    let named =
        archive.0.iter().filter_map(|(name, record)| Some((u8::try_from(name.len()).ok()?, name, record)));
    let named = Vec::from_iter(named);
    encoded.extend((named.len() as u32).to_le_bytes());
    for (length, name, record) in named {
        encoded.push(length);
        encoded.extend(name.bytes());
        encoded.extend([record.node.0, record.spans.len() as u32].into_iter().flat_map(u32::to_le_bytes));
        for Span { begin, end, point } in &record.spans {
            let stored_bytes = point.space.map(|space| space.stored_bytes as f64);
            let free_bytes = point.space.map(|space| space.free_bytes as f64);
            let optional = [stored_bytes, free_bytes, point.cpu_cores, point.fsync_ms];
            let numbers = point.values.into_iter().chain(optional.map(|value| value.unwrap_or(f64::NAN)));
            encoded.extend([*begin, *end].into_iter().flat_map(age));
            encoded.extend(numbers.flat_map(|number| (number as f32).to_le_bytes()));
        }
    }
}

/// Takes the archive from the start of `rest`. Its ages count back from `saved_at`.
fn decode_archive(rest: &mut &[u8], saved_at: Duration) -> Option<Archive> {
    fn take_number(rest: &mut &[u8]) -> Option<u32> {
        rest.split_off(..4)?.try_into().ok().map(u32::from_le_bytes)
    }
    let mut archive = Archive::default();
    for _ in 0..take_number(rest)? {
        let length = usize::from(*rest.split_off_first()?);
        let name = str::from_utf8(rest.split_off(..length)?).ok()?;
        let node = NodeId(take_number(rest)?);
        let count = take_number(rest).filter(|spans| *spans as usize <= SPANS_MAX)? as usize;
        let mut record = Record { node, answered_until: Duration::ZERO, spans: Vec::new() };
        for words in rest.split_off(..count * SPAN_WORDS * 4)?.as_chunks::<4>().0.as_chunks::<SPAN_WORDS>().0
        {
            let span = decode_span(*words, saved_at);
            if record.answered_until <= span.begin && span.begin < span.end {
                record.answered_until = span.end;
                record.spans.push(span);
            }
        }
        archive.0.insert(name.to_owned(), record);
    }
    Some(archive)
}

fn decode_span(words: [[u8; 4]; SPAN_WORDS], saved_at: Duration) -> Span {
    let time = |age| saved_at.saturating_sub(Duration::from_millis(u32::from_le_bytes(age).into()));
    let number = |word| f64::from(f32::from_le_bytes(word));
    let known = |word| Some(number(word)).filter(|value| value.is_finite());
    let [begin, end, values @ .., stored_bytes, free_bytes, cpu_cores, fsync_ms] = words;
    let space = known(stored_bytes).zip(known(free_bytes));
    let space =
        space.map(|(stored, free)| DiskSpace { stored_bytes: stored as u64, free_bytes: free as u64 });
    let point =
        Point { values: values.map(number), space, cpu_cores: known(cpu_cores), fsync_ms: known(fsync_ms) };
    Span { begin: time(begin), end: time(end), point }
}
