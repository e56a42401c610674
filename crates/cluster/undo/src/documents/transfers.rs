//! Finds the debits that may be the other half of a credit among the chosen statements. The undo of that credit alone would destroy the amount.
//!
//! Amounts are not compared: one debit may pay for several credits, with a fee, or in another currency. Only the undo of just its statement
//! ends a debit, because the id of an undo of several statements does not tell them.
//!
//! Always holds: its memory is bounded, and whatever it has no room for can only make a debit count.

use std::collections::{BTreeMap, BTreeSet};

use base::{CollectionId, StatementId};
use coordinator::changes::PastEvent;
use document::edit::EditKind;
use document::key::hash;

use crate::steps::entry::Act;
use crate::steps::values::{Balance, cancel_out};
use crate::survey::undos_of;

/// Most debits, and most accounts, that it remembers, and about the memory of each.
const REMEMBERED_MAX: usize = 200_000;
const REMEMBERED_BYTES: usize = 240;
/// The same for the members of its sets of hashes.
const HASHES_MAX: usize = 1_000_000;
const HASH_BYTES: usize = 32;

/// A transaction, and the hash of a path in one collection. Only such fields balance each other: `spent` rises as `balance` falls.
type Account = (StatementId, CollectionId, u64);

struct Debit<Cause> {
    cause: Cause,
    statement: StatementId,
    path: String,
    account: Option<Account>,
    is_undone: bool,
}

/// The credits of the chosen statements, and the debits near them. A `Cause` tells the caller which write a debit was.
pub(super) struct Transfers<Cause> {
    has_credit: bool,
    /// The hashes of the numbers that the chosen statements have raised. `None` stands for all in arrays, nested values and whole documents.
    credited: BTreeSet<Option<u64>>,
    /// The fields that the chosen transactions have raised.
    raised: BTreeSet<Account>,
    /// The growth of each, and its magnitude. Where that adds up to zero, the transaction has both halves of a transfer.
    sums: BTreeMap<Account, (f64, f64)>,
    /// By the hash of their document, and in their order.
    debits: BTreeMap<(u64, usize), Debit<Cause>>,
    path_bytes: usize,
    /// The statements of clients in each document. Any other undo than theirs may be the undo of an undo, and repeat a debit.
    writers: BTreeSet<(u64, StatementId)>,
    /// A debit for which there was no room.
    further: Option<Cause>,
}

impl<Cause: Clone> Transfers<Cause> {
    pub(super) fn size_bytes(&self) -> usize {
        REMEMBERED_BYTES * (self.raised.len() + self.sums.len() + self.debits.len())
            + HASH_BYTES * (self.credited.len() + self.writers.len())
            + self.path_bytes
    }

    /// Adds a chosen write. `document` is a hash that stands for its document. A client that `may_compute` values can credit with `$set`.
    pub(super) fn add_chosen(&mut self, past: &PastEvent, document: u64, acts: &[Act], may_compute: bool) {
        for act in acts.iter().filter(|_| !is_insert(past) && (may_compute || !only_sets(past))) {
            let own = Balance::of_amounts(act);
            if own.may_raise() && self.credited.len() < HASHES_MAX {
                self.credited.insert(number_of(document, act));
            }
            match self.add_sum(past, act, &own) {
                Some(account) => self.raised.extend(own.may_raise().then_some(account)),
                None => self.has_credit |= own.may_raise(),
            }
        }
    }

    /// Follows all chosen writes, and precedes all others.
    pub(super) fn end_chosen(&mut self) {
        self.has_credit |= self.raised.iter().any(|own| !self.is_whole(*own));
    }

    /// Adds a client's write that is not chosen. It has a `cause` if it is near enough to be a debit, and `is_own` if an author of the
    /// statements has made it.
    pub(super) fn add_write(
        &mut self,
        past: &PastEvent,
        document: u64,
        acts: &[Act],
        cause: Option<Cause>,
        is_own: bool,
    ) {
        let Some(stamp) = past.logged.event.stamp.as_ref().filter(|_| self.has_credit) else { return };
        let statement = stamp.statement;
        self.writers.extend((self.writers.len() < HASHES_MAX).then_some((document, statement)));
        let Some(cause) = cause else { return };
        for act in acts {
            let own = Balance::of_amounts(act);
            let account = self.add_sum(past, act, &own);
            let is_credited = number_of(document, act).is_some_and(|own| self.credited.contains(&Some(own)));
            // A transfer needs two numbers. A `$set` of a wrong number is the usual way to correct it, and another author's write is a conflict.
            if !own.may_lower() || is_credited && (self.credited.len() == 1 || only_sets(past) || !is_own) {
                continue;
            }
            if self.debits.len() >= REMEMBERED_MAX {
                self.further = Some(cause);
                return;
            }
            let path = act.path().unwrap_or_default().to_owned();
            self.path_bytes += path.len();
            let debit = Debit { cause: cause.clone(), statement, path, account, is_undone: false };
            self.debits.insert((document, self.debits.len()), debit);
        }
    }

    /// Adds a write of an undo, which may take a debit back, or take back such an undo.
    pub(super) fn add_undo(&mut self, undo: StatementId, document: u64, acts: &[Act]) {
        let is_taken_back = |statement: StatementId| undos_of(statement).contains(&undo);
        let writers = self.writers.range((document, StatementId::of_hash(0))..);
        let mut writers = writers.take_while(|(other, _)| *other == document);
        let may_repeat = !writers.any(|(_, statement)| is_taken_back(*statement));
        for (_, debit) in self.debits.range_mut((document, 0)..=(document, usize::MAX)) {
            let overlaps = |path: &str| path.starts_with(&debit.path) || debit.path.starts_with(path);
            if acts.iter().filter_map(Act::path).any(overlaps) {
                debit.is_undone = is_taken_back(debit.statement) || debit.is_undone && !may_repeat;
            }
        }
    }

    /// A debit that stays beside a chosen credit.
    pub(super) fn open_debit(&self) -> Option<&Cause> {
        let stays =
            |debit: &&Debit<Cause>| !debit.is_undone && debit.account.is_none_or(|own| !self.is_whole(own));
        self.debits.values().find(stays).map(|debit| &debit.cause).or(self.further.as_ref())
    }

    /// Returns the account of an act, if it is an edit in a transaction and there is room for it.
    fn add_sum(&mut self, past: &PastEvent, act: &Act, own: &Balance) -> Option<Account> {
        let stamp = past.logged.transaction.and(past.logged.event.stamp.as_ref())?;
        let account = (stamp.statement, past.collection.id, hash(act.edit()?.path.as_bytes()));
        if own.magnitude == 0.0 || self.sums.len() >= REMEMBERED_MAX && !self.sums.contains_key(&account) {
            return None;
        }
        let (growth, magnitude) = self.sums.entry(account).or_default();
        // Within an array, different fields would balance each other.
        *growth += if own.may_raise() && own.may_lower() { f64::NAN } else { own.growth };
        *magnitude += own.magnitude;
        Some(account)
    }

    fn is_whole(&self, account: Account) -> bool {
        self.sums.get(&account).is_some_and(|sum| cancel_out([sum]))
    }
}

impl<Cause> Default for Transfers<Cause> {
    fn default() -> Self {
        let (credited, raised, sums, debits, writers) = Default::default();
        Transfers { has_credit: false, credited, raised, sums, debits, path_bytes: 0, writers, further: None }
    }
}

fn shape(past: &PastEvent) -> &str {
    past.logged.event.stamp.as_ref().map_or("", |stamp| stamp.author.shape())
}

/// Whether a statement is an insert, which is neither half of a transfer. An upsert may be one.
pub(super) fn is_insert(past: &PastEvent) -> bool {
    shape(past) == "insert"
}

/// Whether a statement has no other operator than `$set`. A shape shows only the beginning of a long statement or of a bulk write.
fn only_sets(past: &PastEvent) -> bool {
    let operands = shape(past).split_once(", { $set: {").map(|(_, operands)| operands);
    operands.is_some_and(|rest| rest.ends_with("})") && !rest.contains(", $") && !rest.contains("..."))
}

/// The hash of a document and a path, if an act has changed just the one scalar there.
fn number_of(document: u64, act: &Act) -> Option<u64> {
    let edit = act.edit().filter(|edit| !matches!(edit.kind, EditKind::Elements(..)))?;
    let is_nested = edit.values().iter().flatten().any(|value| value.is_document() || value.is_array());
    (!is_nested).then(|| document ^ hash(edit.path.as_bytes()))
}
