//! The encoding in which the history outlives its process. `docs/internals/formats/DATA_DIRECTORY.md` describes it.
//!
//! Old samples are thinned out, because the graphs that reach back to them have long steps. Counters are totals, so no command
//! is lost by that. The first and the last sample of each process always stay.

use std::collections::VecDeque;
use std::time::Duration;

use base::MonoTime;

use super::{DiskSpace, Effort, History, KEPT, SAMPLES_MAX, Sample, VALUES, timeline};

const VERSION: u8 = 2;
/// The words of a sample: its age, whether it is final, its disk space, its values, and since version 2 its effort.
const WORDS_V1: usize = 4 + VALUES;
const WORDS: usize = WORDS_V1 + 3;
/// Two saved samples are at least their age divided by this apart.
const AGE_PER_DISTANCE: u32 = 200;

impl History {
    /// The samples, newest first. `wall_ms` is the time by which the next process finds their ages.
    pub(crate) fn encode(&self, now: MonoTime, wall_ms: i64) -> Vec<u8> {
        let mut encoded = vec![VERSION];
        encoded.extend(wall_ms.to_le_bytes());
        let samples = self.0.lock();
        let mut older = samples.iter().rev().peekable();
        let mut newer_age = None;
        while let Some(sample) = older.next() {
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

    /// Replaces the samples with those of an earlier process. `None` if the encoding is unknown.
    pub(crate) fn restore(&self, now: MonoTime, wall_ms: i64, encoded: &[u8]) -> Option<()> {
        let (width, rest) = match encoded.split_first()? {
            (&1, rest) => (WORDS_V1, rest),
            (&VERSION, rest) => (WORDS, rest),
            _ => return None,
        };
        let (saved_ms, rest) = rest.split_first_chunk()?;
        let (words, []) = rest.as_chunks::<8>() else { return None };
        let saved = Some(words.chunks_exact(width)).filter(|saved| saved.remainder().is_empty())?;
        // A clock that was set back must not put samples into the future.
        let pause_ms = wall_ms.saturating_sub(i64::from_le_bytes(*saved_ms)).max(0).unsigned_abs();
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
        *self.0.lock() = samples;
        Some(())
    }
}
