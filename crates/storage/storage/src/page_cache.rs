//! Reads that only ask the operating system's page cache.
//!
//! Linux has `RWF_NOWAIT` for that. Some file systems refuse the flag, others wait in spite of it, and other systems lack it. So such
//! reads are timed, and count as cached as long as nearly all of them are quick. Invariant: a wrong guess costs only time.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use crate::blocking::has_file_server;

/// A read is slow beyond this time, plus a microsecond for each KiB.
const QUICK_US_MAX: u64 = 250;
/// So many slow reads among the last 32 begin a pause. Fewer may only have lost their CPU.
const SLOW_READS_MIN: u32 = 3;
/// For this time, all reads count as misses.
const PAUSE_US: u64 = 1_000_000;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
static TIMINGS: Timings = Timings { slow: AtomicU32::new(0), paused_until_us: AtomicU64::new(0) };

/// An estimate, so threads may overwrite each other's changes.
#[derive(Default)]
struct Timings {
    /// A bit for each of the last reads.
    slow: AtomicU32,
    paused_until_us: AtomicU64,
}

impl Timings {
    fn attempt(&self, now_us: impl Fn() -> u64, bytes: usize, read: impl FnOnce() -> bool) -> bool {
        let began = now_us();
        if began < self.paused_until_us.load(Relaxed) {
            return false;
        }
        let (is_read, ended, before) = (read(), now_us(), self.slow.load(Relaxed));
        let is_slow = ended - began > QUICK_US_MAX + bytes as u64 / 1024;
        let slow = (before << 1) | u32::from(is_slow);
        if slow != before {
            self.slow.store(slow, Relaxed);
        }
        if is_slow && slow.count_ones() >= SLOW_READS_MIN {
            self.paused_until_us.store(ended + PAUSE_US, Relaxed);
        }
        is_read
    }
}

/// Fills the buffer, or returns false. That also stands for an error, which the read that waits will report.
pub(crate) fn read(file: &File, buffer: &mut [u8], offset: u64) -> bool {
    let now_us = || ORIGIN.elapsed().as_micros() as u64;
    TIMINGS.attempt(now_us, buffer.len(), || {
        #[cfg(target_os = "linux")]
        {
            use rustix::io::{Errno, ReadWriteFlags, preadv2};
            match preadv2(file, &mut [std::io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {}
                read => return read == Ok(buffer.len()),
            }
        }
        !has_file_server() && file.read_exact_at(buffer, offset).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn attempts_pause_while_they_are_often_slow() {
        let (timings, now) = (Timings::default(), Cell::new(0));
        let attempt =
            |us: u64| timings.attempt(|| now.get(), 4_096, || now.replace(now.get() + us) < now.get());
        assert!((1..=200).all(|read| attempt(if read % 20 == 0 { 2_000 } else { 5 })));
        assert_eq!([2_000, 5].map(attempt), [true, false]);
        now.set(now.get() + PAUSE_US);
        assert_eq!([2_000, 5].map(attempt), [true, false]);
        now.set(now.get() + PAUSE_US);
        assert!((0..100).all(|_| attempt(5)));
    }
}
