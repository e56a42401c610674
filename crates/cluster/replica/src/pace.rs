//! The scheduler of a node's background work (`docs/decisions/119-one-pace.md`).
//!
//! A copy, a build, a compaction or a scrub is a [`Task`]. It works in short steps, and pays for each step afterwards: with the CPU time that
//! the step took, and with its bytes. The node earns CPU time at the rate that clients leave, or at the guaranteed share (`allowance`), and bytes
//! at the rate of the ceiling. Both are divided by [`Priority`] (`ledger`). A task waits until its last step is paid.
//! The copy of a reshard must also stay ahead of its writers (`lead`).
//!
//! Always holds: without clients and without a ceiling, only [`Priority::Idle`] waits. Every task advances, whatever its priority. The scheduler has no timer and no
//! thread: tasks bring it up to date when they ask.

mod kind;
mod ledger;
mod allowance;
mod bill;
mod clients;
mod throttle;
mod progress;
mod scheduler;
mod task;
mod lead;
mod compactions;
#[cfg(test)]
mod tests;

pub use self::allowance::{CpuMeter, CpuUse};
pub(crate) use self::bill::{Bill, write_cost};
pub use self::compactions::Compactions;
pub use self::kind::{Kind, Priority};
pub use self::lead::CopyLead;
pub use self::progress::TaskStatus;
pub use self::scheduler::{Limits, Scheduler, Totals};
pub use self::task::Task;
pub use self::throttle::{Throttles, Written};
