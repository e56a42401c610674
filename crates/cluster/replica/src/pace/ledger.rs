//! Divides an income, of CPU time or of bytes, among the steps that tasks have taken.
//!
//! This is weighted fair queueing with one queue for each priority. Within a queue, steps are paid in their order. Always holds: what no queue needs
//! pays only for steps that were running meanwhile, so a quiet time is not followed by a burst.

use super::kind::Priority;

const QUEUES: usize = Priority::Urgent as usize;
const WEIGHTS: [f64; QUEUES] = [1.0, 3.0, 9.0, 27.0, 81.0];
/// Unused income is kept for so many seconds.
const CREDIT_S_MAX: f64 = 1.0;

#[derive(Default)]
pub(super) struct Ledger {
    /// The income in a second. `None` is no limit.
    rate: Option<f64>,
    queues: [Queue; QUEUES],
    /// All income that no queue has needed, and the part of it that steps can still use.
    unused: f64,
    credit: f64,
}

/// Sums since the start.
#[derive(Clone, Copy, Default)]
struct Queue {
    charged: f64,
    paid: f64,
}

impl Queue {
    fn debt(self) -> f64 {
        self.charged - self.paid
    }
}

/// A task's place in a ledger.
#[derive(Clone, Copy)]
pub(super) struct Account {
    /// `Ledger::unused` at its last charge.
    unused: f64,
    /// The queue of its last step, and `Queue::charged` with that step.
    ticket: Option<(usize, f64)>,
}

impl Ledger {
    pub(super) fn open(&self) -> Account {
        Account { unused: self.unused, ticket: None }
    }

    pub(super) fn set_rate(&mut self, rate: Option<f64>) {
        self.rate = rate;
        if rate.is_none() {
            self.queues.iter_mut().for_each(|queue| queue.paid = queue.charged);
        }
    }

    /// Pays out the income of so many seconds.
    pub(super) fn advance(&mut self, seconds: f64) {
        let Some(rate) = self.rate else { return };
        let (mut income, mut weights) = (rate * seconds, WEIGHTS.iter().sum::<f64>());
        // Queues that need less than their part go first, and leave the remainder to the others.
        let mut order: [usize; QUEUES] = std::array::from_fn(|at| at);
        let need = |at: usize| self.queues[at].debt() / WEIGHTS[at];
        order.sort_by(|one, other| need(*one).total_cmp(&need(*other)));
        for at in order {
            let (queue, part) = (&mut self.queues[at], income * (WEIGHTS[at] / weights));
            income -= part.min(queue.debt());
            queue.paid = queue.charged.min(queue.paid + part);
            weights -= WEIGHTS[at];
        }
        self.unused += income;
        self.credit = (self.credit + income).min(rate * CREDIT_S_MAX);
    }

    /// Adds a step that has ended. An urgent one is free.
    pub(super) fn charge(&mut self, account: &mut Account, priority: Priority, amount: f64) {
        let covered = amount.min(self.credit).min(self.unused - account.unused);
        self.credit -= covered;
        account.unused = self.unused;
        if let Some(queue) = self.queues.get_mut(priority as usize)
            && self.rate.is_some()
            && amount > covered
        {
            queue.charged += amount - covered;
            account.ticket = Some((priority as usize, queue.charged));
        }
    }

    /// The seconds until the last step of a task is paid, if no other steps are added.
    pub(super) fn wait_s(&self, account: &Account) -> f64 {
        let Some(((own, ticket), rate)) = account.ticket.zip(self.rate) else { return 0.0 };
        let per_weight = (ticket - self.queues[own].paid).max(0.0) / WEIGHTS[own];
        self.queues
            .iter()
            .zip(WEIGHTS)
            .map(|(queue, weight)| queue.debt().min(per_weight * weight))
            .sum::<f64>()
            / rate
    }
}
