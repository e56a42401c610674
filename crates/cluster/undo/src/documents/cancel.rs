//! Lets the writes of earlier undos cancel the writes that they have taken back.
//!
//! An undo returns a field to an earlier value. So the walk goes from the newest write to the oldest, and after an undo it passes over the
//! writes to that field until the field has this value. That needs no record of what the undo had chosen, and also holds for the undo of
//! an undo.
//!
//! Always holds: the writes that are left lead to the same values as all writes together.

use std::collections::{BTreeMap, BTreeSet};

use document::edit::{Edit, EditKind, held, value_of};
use document::value::RawElement;
use document::{DocBuf, RawDoc, diff};

use super::paths::{child, inside, overlapping, overlaps};
use crate::repeats::named_by;
use crate::steps::entry::{Act, Origin, UnitId, Write};
use crate::steps::values::fields;

/// Most bytes that one walk takes for single fields, whose paths can be far larger than their document.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const FIELD_OVERHEAD_BYTES: usize = 160;
const EMPTY_DOCUMENT: &[u8] = &[5, 0, 0, 0, 0];

/// The writes to a document that no undo has cancelled.
#[derive(Default)]
pub(super) struct Remainder {
    /// Newest first.
    pub(super) writes: Vec<Write>,
    /// Whether a chosen write was cancelled.
    pub(super) was_undone: bool,
    /// The transactions of the cancelled writes.
    pub(super) undone_units: BTreeSet<UnitId>,
    /// The number of restored values that none of these writes has overwritten.
    pub(super) unexplained: usize,
}

/// `writes` has the oldest first. `undoes` tells the writes that return to earlier values. `None` if they have too many fields.
pub(super) fn remainder(writes: Vec<Write>, undoes: impl Fn(&Write) -> bool) -> Option<Remainder> {
    // Values alone cannot tell two undos in a row from the undo of an undo, if a field has alternated between two values.
    let has_several = writes.iter().filter(|write| write.source.origin != Origin::Client).count() > 1;
    let by_names = has_several.then(|| walk(writes.clone(), &undoes, true)).flatten();
    by_names.into_iter().chain(walk(writes, &undoes, false)).min_by_key(|left| left.unexplained)
}

/// With `trusts_names`, an undo has taken back another undo only if its shape names that one.
fn walk(mut writes: Vec<Write>, undoes: &dyn Fn(&Write) -> bool, trusts_names: bool) -> Option<Remainder> {
    let (mut named, mut first_writes) = (BTreeSet::new(), BTreeMap::new());
    for (at, write) in writes.iter().enumerate().rev() {
        let overwriting = write.acts.iter().filter(|act| {
            !matches!(
                (act, act.kind()),
                (Act::Insert(_) | Act::Rewrite(_), _) | (_, Some(EditKind::Added(_)))
            )
        });
        first_writes.extend(overwriting.filter_map(|act| Some((act.path()?.to_owned(), at))));
    }
    let (mut left, mut debts, mut later_paths) = (Remainder::default(), Debts::default(), BTreeMap::new());
    while let Some(mut write) = writes.pop() {
        let (is_undo, is_own) = (undoes(&write), write.source.origin == Origin::EarlierRun);
        if is_own && matches!(write.acts[..], [Act::Unknown]) {
            left.was_undone = true;
            break;
        }
        if let Some(earlier) = writes
            .pop_if(|earlier| is_undo && !undoes(earlier) && debts.is_empty() && is_inverse(earlier, &write))
        {
            left.note_cancelled(&earlier);
            continue;
        }
        // Of a document that was deleted and inserted again, each field comes back by itself.
        if let Some(earlier) = writes.last().filter(|earlier| !is_undo && !undoes(earlier))
            && !debts.by_path.contains_key("")
            && (!debts.is_empty()
                || [earlier, &write].iter().all(|own| own.is_chosen() && own.source.unit.is_none()))
            && let Some(acts) = Act::replacing(&earlier.acts, &write.acts)
        {
            left.was_undone |= earlier.is_chosen() && !write.is_chosen();
            write.acts = acts;
            writes.pop();
        }
        let goes_further = trusts_names && is_undo && !named.remove(&write.statement());
        named.extend(goes_further.then(|| write.stamp.as_ref().and_then(named_by)));
        // A nested document that has replaced another one comes and goes as a whole.
        let is_shared = |path: &str| {
            inside(&later_paths, path).next().is_some()
                && overlapping(&first_writes, path).all(|(_, at)| *at >= writes.len())
        };
        split_additions(&mut write, &is_shared, &mut debts)?;
        later_paths.extend(write.acts.iter().filter_map(Act::path).map(|path| (path.to_owned(), ())));
        let is_cancelled = |act: &mut Act| match (&act, act.path()) {
            (Act::Unknown, _) | (_, None) => false,
            (Act::Nest(_), Some(path)) => is_undo || debts.by_path.contains_key(path),
            // The undos of earlier releases do not tell the array that they have restored.
            (Act::Edit(Edit { kind: EditKind::Elements(..), .. }), Some(path)) => {
                is_own || overlaps(&debts.by_path, path)
            }
            (_, Some(path)) => is_undo || overlaps(&debts.by_path, path),
        };
        let cancelled = Vec::from_iter(write.acts.extract_if(.., is_cancelled));
        debts.position = left.writes.len();
        for act in &cancelled {
            if let Act::Edit(edit) = act
                && !is_undo
                && inside(&later_paths, &edit.path).next().is_some()
            {
                left.cancel_inside(&edit.path, &mut debts)?;
            }
            debts.pass(act, goes_further)?;
        }
        if cancelled.iter().any(|act| !act.is_rewrite()) {
            write.acts.retain(|act| act.path().is_some());
            if write.acts.iter().all(Act::is_rewrite) {
                write.acts.clear();
            }
            if !is_undo || write.is_chosen() {
                left.note_cancelled(&write);
            }
        }
        left.writes.extend(Some(write).filter(|write| !write.acts.is_empty()));
    }
    left.writes.retain(|write| !write.acts.is_empty());
    Some(Remainder { unexplained: debts.by_path.values().map(|debt| debt.restored.len()).sum(), ..left })
}

/// Whether acts, newest first, end with the values with which they began.
pub(super) fn change_nothing<'a>(mut acts: impl Iterator<Item = &'a Act>) -> bool {
    let mut debts = Debts::default();
    acts.all(|act| debts.pass(act, false).is_some()) && debts.is_empty()
}

impl Remainder {
    /// An undo that has taken back a nested document has also taken back all writes inside it, even if its event does not show them.
    fn cancel_inside(&mut self, path: &str, debts: &mut Debts) -> Option<()> {
        let first =
            overlapping(&debts.by_path, path).map(|(_, debt)| debt.since).min().unwrap_or(debts.position);
        debts.position = first;
        for write in self.writes.iter_mut().skip(first) {
            debts.spend(0)?;
            let is_inside = |act: &mut Act| act.edit().is_some_and(|edit| edit.path.starts_with(path));
            write.acts.extract_if(.., is_inside).try_for_each(|act| debts.pass(&act, false))?;
        }
        Some(())
    }

    fn note_cancelled(&mut self, write: &Write) {
        self.was_undone |= write.is_chosen();
        self.undone_units.extend(write.source.unit);
    }
}

/// The common case, which needs no look at single fields.
fn is_inverse(earlier: &Write, later: &Write) -> bool {
    match (&earlier.acts[..], &later.acts[..]) {
        ([Act::Insert(new)], [Act::Delete(Some(old))]) | ([Act::Delete(Some(old))], [Act::Insert(new)]) => {
            old == new
        }
        _ => false,
    }
}

/// Divides each added nested document into its fields, if a later write has written inside it. `$set: {"a.b": 1}` makes `a` only in passing.
fn split_additions(write: &mut Write, is_shared: &dyn Fn(&str) -> bool, debts: &mut Debts) -> Option<()> {
    let is_entered = |act: &Act| match act {
        Act::Edit(Edit { path, kind: EditKind::Added(value) }) => {
            value_of(value).is_some_and(|value| value.is_document()) && is_shared(path)
        }
        _ => false,
    };
    if !write.acts.iter().any(is_entered) || write.is_chosen() && write.moves_value() {
        return Some(());
    }
    let mut waiting = Vec::from_iter(write.acts.drain(..).rev());
    while let Some(act) = waiting.pop() {
        let Some(Edit { path, kind: EditKind::Added(value) }) = act.edit().filter(|_| is_entered(&act))
        else {
            write.acts.push(act);
            continue;
        };
        let added = |path, value| Some(Edit { path, kind: EditKind::Added(held(&value)?) });
        let nested = value_of(value)?;
        waiting.push(Act::Nest(added(path.clone(), RawElement { value: EMPTY_DOCUMENT, ..nested })?));
        for field in fields(RawDoc::new(nested.value)) {
            debts.spend(path.len() + field.value.len())?;
            waiting.push(Act::Edit(added(child(path, field.name), field)?));
        }
    }
    Some(())
}

/// What is at a path.
#[derive(Clone, Default, PartialEq)]
enum Cell {
    #[default]
    Absent,
    /// Its fields have cells of their own.
    Document,
    Value(DocBuf),
    Unknown,
}

/// A field whose value at this point of the walk is not yet the one that an undo has restored.
struct Debt {
    here: Cell,
    /// The values of several undos. The walk reaches the last one first.
    restored: Vec<Cell>,
    /// The position of the undo among the writes that are left.
    since: usize,
}

#[derive(Default)]
struct Debts {
    by_path: BTreeMap<String, Debt>,
    /// [`Debt::since`] for new debts.
    position: usize,
    spent_bytes: usize,
}

/// The cells that an act has changed: before it, and after it.
type Changed = BTreeMap<String, [Cell; 2]>;

impl Debts {
    fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.spent_bytes += FIELD_OVERHEAD_BYTES + bytes;
        (self.spent_bytes <= BYTES_MAX).then_some(())
    }

    /// Walks back to before an act. If that `goes_further`, it is an undo that no later undo has taken back.
    fn pass(&mut self, act: &Act, goes_further: bool) -> Option<()> {
        let (mut changed, spent_before) = (Changed::new(), self.spent_bytes);
        match act {
            Act::Insert(new) => self.add_document(&mut changed, ("", 1), new.as_raw())?,
            Act::Delete(old) => self.add_document(
                &mut changed,
                ("", 0),
                old.as_ref().map_or(RawDoc::new(EMPTY_DOCUMENT), DocBuf::as_raw),
            )?,
            Act::Edit(Edit { path, kind: EditKind::Elements(_, reversed) }) => {
                let before = self.array_before(path, reversed).map_or(Cell::Unknown, Cell::Value);
                changed.insert(path.clone(), [before, Cell::Unknown]);
            }
            Act::Edit(edit) | Act::Nest(edit) => {
                for (side, values) in edit.values().iter().enumerate() {
                    values
                        .iter()
                        .try_for_each(|value| self.add_value(&mut changed, (&edit.path, side), value))?;
                }
            }
            Act::Rewrite(_) => {}
            Act::Unknown => return None,
        }
        let count_before = self.by_path.len();
        for (path, [here, after]) in changed {
            let (mut restored, since) = self
                .by_path
                .remove(&path)
                .map_or((Vec::new(), self.position), |debt| (debt.restored, debt.since));
            if restored.is_empty() || goes_further {
                restored.push(after);
            }
            restored.pop_if(|last| *last == here && here != Cell::Unknown);
            if !restored.is_empty() {
                self.by_path.insert(path, Debt { here, restored, since });
            }
        }
        // The document is absent, as the undo has left it, even if that undo's event lacks the old fields.
        if matches!(act, Act::Insert(_)) && !self.by_path.contains_key("") {
            self.by_path.clear();
        }
        if self.by_path.len() <= count_before {
            self.spent_bytes = spent_before;
        }
        Some(())
    }

    fn array_before(&self, path: &str, reversed: &DocBuf) -> Option<DocBuf> {
        let Cell::Value(after) = &self.by_path.get(path)?.here else { return None };
        let after = value_of(after).filter(RawElement::is_array)?;
        held(&RawElement {
            value: diff::apply(RawDoc::new(after.value), reversed.as_raw())?.bytes(),
            ..after
        })
    }

    fn add_document(
        &mut self,
        changed: &mut Changed,
        (path, side): (&str, usize),
        document: RawDoc<'_>,
    ) -> Option<()> {
        self.spend(path.len())?;
        changed.entry(path.to_owned()).or_default()[side] = Cell::Document;
        fields(document)
            .try_for_each(|field| self.add_value(changed, (&child(path, field.name), side), &field))
    }

    fn add_value(
        &mut self,
        changed: &mut Changed,
        (path, side): (&str, usize),
        value: &RawElement<'_>,
    ) -> Option<()> {
        if value.is_document() {
            return self.add_document(changed, (path, side), RawDoc::new(value.value));
        }
        changed.entry(path.to_owned()).or_default()[side] = Cell::Value(held(value)?);
        self.spend(path.len())
    }
}
