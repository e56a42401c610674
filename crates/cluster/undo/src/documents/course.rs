//! Follows the events of one document, from the first chosen one on, and finds what an undo has to write.
//!
//! Always holds: its memory is bounded. It forgets writes to fields that no chosen statement has touched, and joins the steps of a counter.

use std::collections::{BTreeMap, BTreeSet};

use document::edit::{self, Edit, EditKind};
use document::{DocBuf, EvalContext, diff};
use query::change_log::Change;

use super::cancel::{self, Remainder};
use super::judge::Judgement;
use super::pending::Pending;
use super::rulings::{Findings, Refusal, Rulings};
use crate::report::{Conflict, TRANSACTION, WITHHELD};
use crate::steps::entry::{Act, Entry, Origin, Reads, Role, UnitId, Write};
use crate::steps::step::Remedy;
use crate::steps::values::Balance;

/// Most bytes of the writes to a document.
const WRITES_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Beyond so many bytes, writes to other fields are forgotten. Until then, they help to tell what earlier undos have taken back.
const COMPLETE_BYTES_MAX: usize = 64 * 1024;
/// Beyond so many bytes, consecutive writes to the same fields become one.
const SEPARATE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most bytes of the edits that are taken back. They must fit into a message.
const PENDING_BYTES_MAX: usize = 40 * 1024 * 1024;

/// What an undo does about one document.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) remedy: Option<Remedy>,
    pub(super) conflicts: Vec<Conflict>,
    /// The transactions that the remedy takes back.
    pub(super) units: BTreeSet<UnitId>,
    /// Whether it takes back a single write that has read no value, and is not part of a transaction.
    pub(super) is_plain: bool,
    /// Whether an earlier undo has taken back a chosen write.
    pub(super) was_undone: bool,
}

/// The writes to one document since the first chosen statement.
#[derive(Default)]
pub(super) struct Course {
    /// Oldest first.
    writes: Vec<Write>,
    pub(super) bytes: usize,
    /// The top-level fields of the first `indexed` writes. It has `None` if one has concerned the whole document.
    fields: BTreeSet<Option<String>>,
    indexed: usize,
    /// The current version, if an insert has shown it.
    current: Option<DocBuf>,
    is_deleted: bool,
    /// Whether a forgotten write has overwritten a value.
    has_forgotten_loss: bool,
    /// The chosen transactions.
    units: BTreeSet<UnitId>,
}

impl Course {
    pub(super) fn add(&mut self, Entry { source, event }: Entry) {
        self.units.extend(source.unit.filter(|_| source.role == Role::Chosen));
        if self.bytes > WRITES_BYTES_MAX || self.writes.is_empty() && source.role != Role::Chosen {
            return;
        }
        let is_deleted_again = self.is_deleted && event.is_missed_delete();
        self.is_deleted = event.change == Change::Delete || is_deleted_again;
        self.current = match &event.change {
            _ if event.is_unchanged() => self.current.take(),
            Change::Update { diff, .. } => {
                self.current.take().and_then(|old| diff::apply(old.as_raw(), diff.as_raw()))
            }
            _ => event.after(),
        };
        let mut write = Write { source, acts: Act::all_of(&event), stamp: event.stamp };
        if !write.is_chosen() {
            write.acts.extend(
                event
                    .rewritten
                    .into_iter()
                    .flatten()
                    .chain(is_deleted_again.then(String::new))
                    .map(Act::Rewrite),
            );
        }
        if !write.is_chosen() && self.bytes > COMPLETE_BYTES_MAX {
            self.forget_unrelated(&mut write);
        }
        if let Some(last) = self.writes.last_mut() {
            let statement =
                |write: &Write| write.stamp.as_ref().map(|stamp| (stamp.statement, write.source.unit));
            // A document that moves to another shard is deleted and inserted by the same statement.
            if statement(last).is_some_and(|own| Some(own) == statement(&write))
                && let Some(acts) = Act::replacing(&last.acts, &write.acts)
            {
                last.acts = acts;
                self.bytes += last.size_bytes();
                return;
            }
            if write.acts.is_empty() || self.bytes > SEPARATE_BYTES_MAX && join(last, &write) {
                return;
            }
        }
        self.bytes += write.size_bytes();
        self.writes.push(write);
    }

    fn forget_unrelated(&mut self, write: &mut Write) {
        let field = |act: &Act| {
            let path = act.edit().map_or(act.path(), |edit| Some(&edit.path))?;
            path.split_once('\0').map(|(top, _)| top.to_owned())
        };
        let acts = self.writes.iter().skip(self.indexed).flat_map(|write| &write.acts);
        self.fields.extend(acts.filter(|act| !act.is_rewrite()).map(field));
        self.indexed = self.writes.len();
        if !self.fields.contains(&None) && write.source.origin != Origin::EarlierRun {
            let is_unrelated = |act: &mut Act| {
                field(act).is_some() && !self.fields.contains(&field(act)) && !Balance::is_removal(act)
            };
            let forgotten = Vec::from_iter(write.acts.extract_if(.., is_unrelated));
            self.has_forgotten_loss |= Balance::of(&forgotten).lost().any(|scalar| !scalar.is_void());
        }
    }

    /// `refusal` says why the collection would not accept the remedy.
    pub(super) fn finish(
        mut self,
        (rulings, refusal): (&Rulings, Option<&Refusal>),
        found: &mut Findings,
        cx: &EvalContext,
    ) -> Outcome {
        let outcome = self.decide((rulings, refusal), found, cx).unwrap_or_else(|reason| {
            found.staying.extend(self.units.iter().map(|unit| (*unit, TRANSACTION)));
            found.has_loss |= !rulings.removes_anyway;
            Outcome { conflicts: vec![Conflict::new(reason)], ..Outcome::default() }
        });
        found.removes_documents |= matches!(outcome.remedy, Some(Remedy::Remove(_)));
        outcome
    }

    /// Fails with the reason for which the whole document stays.
    fn decide(
        &mut self,
        (rulings, refusal): (&Rulings, Option<&Refusal>),
        found: &mut Findings,
        cx: &EvalContext,
    ) -> Result<Outcome, &'static str> {
        if self.bytes > WRITES_BYTES_MAX {
            return Err("tooLarge");
        }
        // Most documents have one write, and nothing speaks against its undo.
        if let [write] = &mut self.writes[..]
            && self.units.is_empty()
            && refusal.is_none()
            && !rulings.withholds
            && !write.acts.iter().any(Act::lacks_past)
        {
            let (acts, is_plain) = (std::mem::take(&mut write.acts), write.source.reads == Reads::Nothing);
            return Ok(Outcome {
                remedy: self.remedy(acts.into_iter(), cx)?,
                is_plain,
                ..Outcome::default()
            });
        }
        let has_run = self.writes.iter().any(|write| write.source.origin == Origin::EarlierRun);
        let last_undo =
            self.writes.iter().enumerate().rfind(|(_, write)| write.source.origin != Origin::Client);
        let last_run = last_undo.filter(|(_, write)| write.source.origin == Origin::EarlierRun);
        let of_first_run = last_run.and_then(|(at, _)| self.writes.get(..=at)).map(<[Write]>::to_vec);
        let ends_with_run = of_first_run.is_some();
        let Remainder { writes, was_undone, undone_units, .. } =
            remainder(std::mem::take(&mut self.writes), rulings).ok_or("tooLarge")?;
        found.undone.extend(undone_units.into_iter().map(|unit| (unit, has_run)));
        let (judgement, was_undone) = (
            Judgement::new((&writes, self.has_forgotten_loss), rulings, refusal),
            was_undone || ends_with_run,
        );
        judgement.note(found);
        let acts = || judgement.taken().map(|(_, act)| act).filter(|act| !act.is_rewrite());
        let is_done = (was_undone || has_only_new_fields(acts())) && cancel::change_nothing(acts());
        let withholds = || judgement.conflicts().iter().any(|conflict| conflict.reason == WITHHELD);
        if let Some(all) = of_first_run.filter(|_| !is_done && acts().next().is_some() || withholds())
            && let Some(conflicts) = self.repeat_first_run(all, (rulings, refusal))
        {
            return Ok(Outcome { conflicts, was_undone, ..Outcome::default() });
        }
        let chosen = || judgement.taken().map(|(write, _)| write).filter(|write| write.is_chosen());
        Ok(Outcome {
            remedy: if is_done { None } else { self.remedy(acts().cloned(), cx)? },
            conflicts: judgement.conflicts(),
            units: chosen().filter_map(|write| write.source.unit).collect(),
            is_plain: self.units.is_empty()
                && writes
                    .iter()
                    .filter(|write| write.is_chosen())
                    .map(|write| write.source.reads)
                    .eq([Reads::Nothing]),
            was_undone,
        })
    }

    /// Judges the writes before the last one, which is of an earlier run. Returns the conflicts if that run has done all there is to do.
    /// Its event cannot tell that: it lacks the fields that had their old values again, although it has taken their writes back.
    fn repeat_first_run(
        &self,
        mut writes: Vec<Write>,
        (rulings, refusal): (&Rulings, Option<&Refusal>),
    ) -> Option<Vec<Conflict>> {
        let run = writes.pop()?;
        let left = remainder(writes, rulings)?;
        let judgement = Judgement::new((&left.writes, self.has_forgotten_loss), rulings, refusal);
        let taken = judgement.taken().map(|(_, act)| act);
        cancel::change_nothing(run.acts.iter().chain(taken))
            .then(|| judgement.conflicts().into_iter().filter(|conflict| !conflict.is_overwritten).collect())
    }

    /// The write that takes acts back, newest first.
    fn remedy(
        &mut self,
        acts: impl Iterator<Item = Act>,
        cx: &EvalContext,
    ) -> Result<Option<Remedy>, &'static str> {
        // The version before the oldest insert or delete, and the edits before that.
        let (mut whole, mut edits) = (None, Vec::new());
        for act in acts {
            match act {
                Act::Edit(edit) | Act::Nest(edit) => edits.push(edit),
                Act::Rewrite(_) => {}
                Act::Insert(_) => (whole, edits) = (Some(None), Vec::new()),
                Act::Delete(Some(old)) => (whole, edits) = (Some(Some(old)), Vec::new()),
                Act::Delete(None) | Act::Unknown => return Err("historyLost"),
            }
        }
        let mut edits = Pending::joined(edits);
        if let Some(earlier) = whole {
            let revert =
                |old: DocBuf| if edits.is_empty() { Ok(old) } else { edit::revert(old.as_raw(), &edits, cx) };
            let earlier = earlier.map(revert).transpose().map_err(|_| "historyLost")?;
            if self.is_deleted {
                return Ok(earlier.map(Remedy::Insert));
            }
            let current = self.current.take().ok_or("historyLost")?;
            let Some(earlier) = earlier else { return Ok(Some(Remedy::Remove(current))) };
            edits = diff::edits_between(earlier.as_raw(), current.as_raw()).ok_or("tooLarge")?;
        }
        // A document that was inserted again may be as it was before.
        let is_back = |current: &DocBuf| {
            edit::revert(current.as_raw(), &edits, cx).is_ok_and(|old| old.bytes() == current.bytes())
        };
        match edits.iter().map(Edit::size_bytes).sum() {
            _ if self.is_deleted || self.current.as_ref().is_some_and(is_back) => Ok(None),
            0 => Ok(None),
            1..=PENDING_BYTES_MAX => Ok(Some(Remedy::Revert(edits))),
            _ => Err("tooLarge"),
        }
    }
}

/// An undo has no event for a field in which its transactions had cancelled out. So these transactions are tried as undos of each other.
fn remainder(writes: Vec<Write>, rulings: &Rulings) -> Option<Remainder> {
    let is_undo = |write: &Write| write.source.origin != Origin::Client;
    let is_undone = |write: &Write| write.source.unit.is_some_and(|unit| rulings.undone.contains_key(&unit));
    let mut left = cancel::remainder(writes, is_undo)?;
    if left.writes.iter().any(is_undone) {
        let further = cancel::remainder(left.writes.iter().rev().cloned().collect(), is_undone)?;
        if further.unexplained == 0 {
            (left.writes, left.was_undone) = (further.writes, left.was_undone || further.was_undone);
        }
    }
    Some(left)
}

/// Whether acts, newest first, concern only fields that they have added. Then they have left the order of the other fields as it was.
fn has_only_new_fields<'a>(acts: impl Iterator<Item = &'a Act>) -> bool {
    let mut oldest = BTreeMap::new();
    oldest.extend(acts.map(|act| (act.path(), act.kind())));
    oldest.values().all(|kind| matches!(kind, Some(EditKind::Added(_))))
}

/// Lets a write end with the values of the next one, if both only set the same fields, and have the same fate. Returns whether it does.
fn join(last: &mut Write, next: &Write) -> bool {
    let is_alike = |write: &Write| {
        (write.source.role, write.source.origin) == (next.source.role, Origin::Client)
            && (write.source.unit.is_none() || !write.is_chosen())
            && write.acts.iter().all(|act| act.is_rewrite() || matches!(act.kind(), Some(EditKind::Set(..))))
    };
    if !is_alike(last)
        || !is_alike(next)
        || !last.acts.iter().map(Act::path).eq(next.acts.iter().map(Act::path))
        || !last.acts.iter().map(Act::is_rewrite).eq(next.acts.iter().map(Act::is_rewrite))
    {
        return false;
    }
    for (own, next) in last.acts.iter_mut().zip(&next.acts) {
        if let (Act::Edit(Edit { kind: EditKind::Set(_, after), .. }), Some(EditKind::Set(_, newest))) =
            (own, next.kind())
        {
            after.clone_from(newest);
        }
    }
    true
}
