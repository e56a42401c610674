//! The memory and the time that the messages of a connection may take.
//!
//! `connection` counts the bytes of a message while it arrives, and those of a reply until the client has read it. Always
//! holds: a message without memory for it is read and dropped, and the client gets an error. A transfer ends early if others
//! need its memory.

use std::time::Duration;

use base::{MemoryBudget, Reservation, Result};

/// How long a message waits for memory before it is refused.
const MEMORY_WAIT: Duration = Duration::from_secs(2);
/// The pause between two attempts to get memory.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long one message or reply may take while clients are refused because of a lack of memory.
const TRANSFER_TIME_SHORT: Duration = Duration::from_secs(10);
/// How many times as long it may take otherwise.
const TRANSFER_PERIODS: u32 = 60;

/// Reserves memory for a message of `bytes`. Waits for it if the budget is large enough, but not for long.
pub(crate) async fn reserve(memory: &Reservation, bytes: usize) -> Result<()> {
    let mut attempts = MEMORY_WAIT.as_millis() / RETRY_PAUSE.as_millis();
    loop {
        match memory.set(bytes) {
            Err(_) if attempts > 0 && memory.could_hold(bytes) => attempts -= 1,
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Resolves when a transfer that began with the first poll has taken too long.
pub(crate) async fn overdue(budget: MemoryBudget) {
    for _ in 0..TRANSFER_PERIODS {
        let shortages = budget.shortages();
        tokio::time::sleep(TRANSFER_TIME_SHORT).await;
        if budget.shortages() > shortages {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[tokio::test(start_paused = true)]
    async fn a_message_waits_until_another_one_returns_its_memory() {
        let budget = MemoryBudget::new(20 * MIB);
        let (first, second) = (budget.reservation(), budget.reservation());
        reserve(&first, 10 * MIB).await.expect("there is room");
        let returned = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(first);
        };
        let (reserved, ()) = tokio::join!(reserve(&second, 10 * MIB), returned);
        assert_eq!(reserved, Ok(()));
        assert!(reserve(&budget.reservation(), 10 * MIB).await.is_err(), "nobody returns memory");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_ends_early_only_if_others_need_memory() {
        let took = |budget: MemoryBudget| async move {
            let started = tokio::time::Instant::now();
            overdue(budget).await;
            started.elapsed()
        };
        assert_eq!(took(MemoryBudget::new(MIB)).await, TRANSFER_TIME_SHORT * TRANSFER_PERIODS);
        let exhausted = MemoryBudget::new(0);
        let refused = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            exhausted.reservation().grow(MIB).expect_err("there is no memory");
        };
        let (took, ()) = tokio::join!(took(exhausted), refused);
        assert_eq!(took, TRANSFER_TIME_SHORT);
    }
}
