//! The lines of the log on their way to standard error, which a thread of their own writes.
//!
//! A hung disk, or a pipe whose reader pauses, blocks only that thread. Invariant: the queue is bounded. It drops further lines, counts
//! them, and says so in the log when it can.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// About 5,000 lines.
const BYTES_MAX: usize = 1 << 20;
/// How long the process waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) static QUEUE: LogQueue = LogQueue::new();

pub(crate) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    /// Of those lines, and of the one that is being written.
    bytes: usize,
    dropped: u64,
}

impl LogQueue {
    const fn new() -> LogQueue {
        LogQueue {
            state: Mutex::new(State { lines: VecDeque::new(), bytes: 0, dropped: 0 }),
            changed: Condvar::new(),
        }
    }

    /// The number of lines that the queue or the output has not taken.
    pub(crate) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Blocks until all lines are written, for a short time at most.
    pub(crate) fn flush(&self) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, FLUSH_TIMEOUT);
    }

    /// Writes the lines for ever. A line is one write, so that processes which share a pipe do not mix their lines.
    pub(super) fn write_to(&self, mut output: impl Write) -> ! {
        let mut reported = 0;
        loop {
            if let Some(dropped) = self.write_next(&mut output).filter(|dropped| *dropped > reported) {
                tracing::warn!(
                    lines = dropped - reported,
                    "lines of this log are lost, because its file or pipe did not take them"
                );
                reported = dropped;
            }
        }
    }

    /// Waits for a line, and writes it. Returns the number of dropped lines if the output has caught up.
    fn write_next(&self, output: &mut impl Write) -> Option<u64> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.lines.is_empty());
        let line = state.lines.pop_front()?;
        drop(state);
        let is_written = output.write_all(&line).is_ok();
        let mut state = self.state.lock();
        state.bytes -= line.len();
        state.dropped += u64::from(!is_written);
        self.changed.notify_all();
        (is_written && state.bytes == 0).then_some(state.dropped)
    }
}

/// The formatter writes each event with one call.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.bytes < BYTES_MAX {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.changed.notify_all();
        } else {
            state.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_counted_and_the_others_arrive_in_order() {
        let (queue, mut output) = (LogQueue::new(), Vec::new());
        let line = |number: u8| vec![number; BYTES_MAX / 4];
        (0..7).for_each(|number| (&queue).write_all(&line(number)).expect("it never fails"));
        assert_eq!([0; 4].map(|_| queue.write_next(&mut output)), [None, None, None, Some(3)]);
        assert!(output == Vec::from_iter((0..4).flat_map(line)));

        (&queue).write_all(&line(7)).expect("it never fails");
        assert_eq!((queue.write_next(&mut [0_u8; 0].as_mut_slice()), queue.dropped()), (None, 4));
    }
}
