//! Decides whether a stream lets other tasks run before it sends a frame, so that their messages can share it.
//!
//! The runtime would run the stream right after the task that woke it. Under load, yielding saves frames. But on an idle thread it
//! polls the sockets and wakes another thread for nothing. Always holds: a stream that has stopped yielding tries it again soon.

/// The number of useless yields that one saved frame pays for, and the most that a stream saves up.
const CREDIT_PER_FRAME: u32 = 4;
const CREDIT_MAX: u32 = 16;
/// Without credit, a stream yields once in this many times.
const RETRY_EVERY: u32 = 16;

/// See the module's comment.
pub(crate) struct Batching {
    credit: u32,
    skipped: u32,
}

impl Batching {
    pub(crate) fn new() -> Batching {
        Batching { credit: CREDIT_MAX, skipped: 0 }
    }

    /// Yields if that has lately increased the number of `queued` messages.
    pub(crate) async fn gather(&mut self, queued: impl Fn() -> usize) {
        self.skipped += 1;
        if self.credit == 0 && self.skipped < RETRY_EVERY {
            return;
        }
        let before = queued();
        tokio::task::yield_now().await;
        self.skipped = 0;
        self.credit = match queued() > before {
            true => (self.credit + CREDIT_PER_FRAME).min(CREDIT_MAX),
            false => self.credit.saturating_sub(1),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_stream_yields_only_while_messages_arrive_meanwhile() {
        let mut batching = Batching::new();
        for (arriving, yields) in [(0, 16 + 9), (0, 10), (1, 160 - 15), (1, 160)] {
            let looks = Cell::new(0);
            for _ in 0..160 {
                batching.gather(|| arriving * looks.replace(looks.get() + 1)).await;
            }
            assert_eq!(looks.get() / 2, yields);
        }
    }
}
