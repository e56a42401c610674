//! The operations of clients and their answers, in the order in which they happened.
//!
//! Clients fill it, and the checks read it. Every write is retried until it is answered, so at the end of a run its
//! outcome is known: it was executed exactly once, or it was refused.

use std::collections::{BTreeMap, BTreeSet};

use crate::costs::{Cost, Pattern};
use crate::counts::Counts;

/// A time that was not reached.
pub(crate) const NEVER: u64 = u64::MAX;

/// The history of a run. Its times are positions in the order of all events.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The requests and results of operations on the lists that transactions use, as lines of JSON.
    pub(crate) journal_events: Vec<String>,
    clock: u64,
    /// How often each step and check has happened.
    pub(crate) counts: Counts,
    /// Operations on each register.
    pub(crate) registers: BTreeMap<String, Vec<RegisterOp>>,
    /// For each increment of a counter: when it was requested and answered.
    pub(crate) increments: BTreeMap<String, Vec<(u64, u64)>>,
    /// For each multi-document update: when it was requested and answered.
    pub(crate) multi_updates: Vec<(u64, u64)>,
    /// Reads of counters.
    pub(crate) counter_reads: Vec<(String, Read<i64>)>,
    /// For each list: the elements with the times when their appends were answered.
    pub(crate) appends: BTreeMap<String, BTreeMap<i64, u64>>,
    /// Reads of lists.
    pub(crate) list_reads: Vec<(String, Read<Vec<i64>>)>,
    /// The last result of a stale read of each list, by the name and the process of its source.
    pub(crate) behind: BTreeMap<(String, u64, String), Vec<i64>>,
    /// Existing documents with their seats.
    pub(crate) documents: BTreeMap<String, i64>,
    /// Documents whose insert was refused, although an earlier attempt may still take effect later.
    pub(crate) uncertain: BTreeMap<String, i64>,
    /// Documents that were deleted.
    pub(crate) deleted: BTreeSet<String>,
    /// Which documents held each seat, and when.
    pub(crate) holdings: BTreeMap<i64, Vec<Holding>>,
    /// Inserts that were refused because of their seat: the seat, and when they were requested and answered.
    pub(crate) refusals: Vec<(i64, u64, u64)>,
    /// The number of the document that clients currently compete to insert.
    pub(crate) claim: u64,
    /// Collections that were created.
    pub(crate) collections: BTreeSet<String>,
    /// Collections whose creation was requested, and possibly not awaited.
    pub(crate) uncertain_collections: BTreeSet<String>,
    /// Number of clients that were created for faults.
    pub(crate) fault_clients: u64,
    /// Operations that were answered.
    pub(crate) answered: u64,
    /// Transactions that were committed.
    pub(crate) transactions: u64,
    /// Snapshot reads that were answered.
    pub(crate) snapshots: u64,
    /// Lookups that the directory of keys has answered, in the processes that have outlived the faults.
    pub(crate) lookups: u64,
    /// Searches that were answered and checked.
    pub(crate) searches: u64,
    /// Scans that columns have served, in the processes that have outlived the faults.
    pub(crate) column_scans: u64,
    /// Number of retries.
    pub(crate) resent: u64,
    /// What operations have taken, in a run that counts it.
    pub(crate) costs: BTreeMap<Pattern, Cost>,
    /// Violations that were found while clients ran.
    pub(crate) violations: Vec<String>,
}

/// An answered read.
#[derive(Clone, Debug)]
pub(crate) struct Read<T> {
    /// When it was requested.
    pub(crate) invoked: u64,
    /// When it was answered.
    pub(crate) answered: u64,
    /// The result.
    pub(crate) value: T,
}

/// A document that held a seat. It got the seat between the first two times and released it between the last two.
#[derive(Clone, Debug)]
pub(crate) struct Holding {
    pub(crate) document: String,
    pub(crate) insert_invoked: u64,
    /// [`NEVER`] if the insert may not have been executed.
    pub(crate) insert_answered: u64,
    pub(crate) delete_invoked: u64,
    pub(crate) delete_answered: u64,
}

/// One operation on a register.
#[derive(Clone, Debug)]
pub(crate) struct RegisterOp {
    /// When it was requested.
    pub(crate) invoked: u64,
    /// When it was answered.
    pub(crate) answered: u64,
    /// The operation.
    pub(crate) action: RegisterAction,
}

/// An operation on a register with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegisterAction {
    /// A write of a unique value.
    Write(i64),
    /// A read of this value.
    Read(i64),
}

impl History {
    /// The next point in time.
    pub(crate) fn now(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Records a violation.
    pub(crate) fn violation(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Records an answered operation on a register.
    pub(crate) fn note_register(&mut self, name: String, invoked: u64, action: RegisterAction) {
        let answered = self.now();
        self.registers.entry(name).or_default().push(RegisterOp { invoked, answered, action });
    }

    /// Records the request of an increment. Reads may see its effect before it is answered. Returns its position in the
    /// counter's list.
    pub(crate) fn begin_increment(&mut self, name: &str) -> usize {
        let invoked = self.now();
        let increments = self.increments.entry(name.to_owned()).or_default();
        increments.push((invoked, NEVER));
        increments.len() - 1
    }

    /// Records that an increment was answered.
    pub(crate) fn end_increment(&mut self, name: &str, at: usize) {
        let answered = self.now();
        let increment = self.increments.get_mut(name).and_then(|increments| increments.get_mut(at));
        increment.expect("it was asked for").1 = answered;
    }

    /// Records an answered read of a counter.
    pub(crate) fn note_counter(&mut self, name: String, invoked: u64, value: i64) {
        let answered = self.now();
        self.counter_reads.push((name, Read { invoked, answered, value }));
    }

    /// Records an answered append to a list.
    pub(crate) fn note_append(&mut self, name: String, element: i64) {
        let answered = self.now();
        self.appends.entry(name).or_default().insert(element, answered);
    }

    /// Records an answered read of a list.
    pub(crate) fn note_list(&mut self, name: String, invoked: u64, value: Vec<i64>) {
        let answered = self.now();
        self.list_reads.push((name, Read { invoked, answered, value }));
    }

    /// Records that a document holds a seat or, if `answered` is [`NEVER`], may do so.
    pub(crate) fn note_holding(&mut self, document: &str, seat: i64, invoked: u64, answered: u64) {
        self.holdings.entry(seat).or_default().push(Holding {
            document: document.to_owned(),
            insert_invoked: invoked,
            insert_answered: answered,
            delete_invoked: NEVER,
            delete_answered: NEVER,
        });
    }

    /// Records that a document released its seat.
    pub(crate) fn note_release(&mut self, document: &str, invoked: u64, answered: u64) {
        let Some(seat) = self.documents.remove(document) else { return };
        let holdings = self.holdings.entry(seat).or_default();
        for holding in holdings.iter_mut().filter(|holding| holding.document == document) {
            holding.delete_invoked = invoked;
            holding.delete_answered = answered;
        }
        self.deleted.insert(document.to_owned());
    }
}
