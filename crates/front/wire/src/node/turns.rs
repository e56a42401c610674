//! Lets new commands wait while the node is busy with those that have begun (`docs/decisions/092-fair-shares.md`).
//!
//! The runtime runs its tasks in a circle. Only so many commands may begin in one lap, so that the lap stays short for Raft, leases and
//! other nodes, however many clients wait. Always holds: commands begin in the order of their arrival, and none waits for the end of another.

use tokio::sync::{Mutex, Semaphore};

/// The commands of a lap.
const TURNS: usize = 32;

/// A first-in, first-out limiter for the start of commands.
pub(crate) struct Turns {
    left: Semaphore,
    /// Held by the waiting command that notices the end of the lap.
    lap: Mutex<()>,
}

impl Default for Turns {
    fn default() -> Turns {
        Turns { left: Semaphore::new(TURNS), lap: Mutex::default() }
    }
}

impl Turns {
    /// Waits until a command may begin.
    #[inline]
    pub(crate) async fn take(&self) {
        match self.left.try_acquire() {
            Ok(turn) => turn.forget(),
            Err(_) => Box::pin(self.wait()).await,
        }
    }

    async fn wait(&self) {
        let give_turns = async {
            let _lap = self.lap.lock().await;
            loop {
                tokio::task::yield_now().await;
                self.left.add_permits(TURNS);
            }
        };
        tokio::select! {
            biased;
            // First, so that the command which gives the turns takes its own before those that it has woken.
            () = give_turns => {}
            turn = self.left.acquire() => turn.into_iter().for_each(|turn| turn.forget()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn a_crowd_begins_in_order_and_other_tasks_run_in_between() {
        let (turns, begun) = (Arc::new(Turns::default()), Arc::new(parking_lot::Mutex::new(Vec::new())));
        for client in 0..20 * TURNS {
            let (turns, begun) = (Arc::clone(&turns), Arc::clone(&begun));
            tokio::spawn(async move {
                turns.take().await;
                begun.lock().push(client);
            });
        }
        let mut before = 0;
        while before < 20 * TURNS {
            tokio::task::yield_now().await;
            let now = begun.lock().len();
            assert!(now - before <= 2 * TURNS, "{before} to {now} in one lap");
            before = now;
        }
        assert!(begun.lock().is_sorted());
    }
}
