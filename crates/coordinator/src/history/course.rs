//! Follows the events of one document, from the first chosen one on, and finds what an undo has to write.
//!
//! A chosen event adds to what is taken back. A later event of another statement is a conflict with what it overlaps, which is then left
//! alone. A forced undo takes that part of the later event back too. An event of the undo itself means that an earlier run has done this
//! document.
//!
//! Always holds: a value that another statement has written is overwritten only after a conflict has said so.

use base::{Stamp, Timestamp};
use document::edit::{self, Edit};
use document::{DocBuf, EvalContext};
use minicbor::{Decode, Encode};
use query::change_log::{Change, Event};

use super::pending::Pending;
use super::spool::Spooled;

/// Most bytes of the edits of a document. They must fit into a message.
const PENDING_BYTES_MAX: usize = 40 * 1024 * 1024;

/// What the statement of an event is to an undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum Role {
    /// It is taken back.
    #[n(0)]
    Chosen,
    /// It is an earlier run of the undo.
    #[n(1)]
    Own,
    /// It is the undo of such a run.
    #[n(2)]
    Redo,
    /// Its writes stay.
    #[n(3)]
    Other,
    /// Its writes give way.
    #[n(4)]
    Overruled,
}

/// An event as an undo sees it.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct Entry {
    #[n(0)]
    pub(super) role: Role,
    /// The time of its statement.
    #[n(1)]
    pub(super) time: Timestamp,
    #[n(2)]
    pub(super) event: Event,
}

impl Spooled for Entry {
    fn size_bytes(&self) -> usize {
        self.event.size_bytes()
    }
}

/// What takes the changes of a document back.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub(super) enum Remedy {
    /// Removing it, if it is still this one.
    #[n(0)]
    Remove(#[n(0)] DocBuf),
    /// Inserting this one.
    #[n(1)]
    Insert(#[n(0)] DocBuf),
    /// Taking these edits back.
    #[n(2)]
    Revert(#[n(0)] Vec<Edit>),
}

/// Why something cannot be taken back as it is.
#[derive(Clone, Debug)]
pub(super) struct Conflict {
    /// Its name in the manual.
    pub(super) reason: &'static str,
    /// `None` for the whole document.
    pub(super) field: Option<String>,
    /// The statement that is in the way, with its time.
    pub(super) by: Option<(Stamp, Timestamp)>,
    /// Whether it is taken back all the same.
    pub(super) is_overwritten: bool,
    /// The error of a write.
    pub(super) message: Option<String>,
}

impl Conflict {
    pub(super) fn new(reason: &'static str) -> Conflict {
        Conflict { reason, field: None, by: None, is_overwritten: false, message: None }
    }
}

/// What the chosen events have done to a document so far.
#[derive(Default)]
struct Effect {
    presence: Presence,
    pending: Pending,
}

#[derive(Default)]
enum Presence {
    #[default]
    Unchanged,
    /// They have made it, and it is this one now.
    Inserted(DocBuf),
    /// They have removed it, and it was this one before them.
    Deleted(DocBuf),
}

impl Effect {
    fn is_empty(&self) -> bool {
        matches!(self.presence, Presence::Unchanged) && self.pending.is_empty()
    }
}

/// See the module's comment.
#[derive(Default)]
pub(super) struct Course {
    is_forced: bool,
    effect: Effect,
    /// What an earlier run has taken back.
    undone: Option<Effect>,
    /// The last event, if it is a delete. A document that moves to another shard is inserted again by the same statement.
    delete: Option<Entry>,
    /// The conflicts since the caller has last taken them.
    pub(super) conflicts: Vec<Conflict>,
    /// Whether an earlier run has written the document.
    pub(super) was_undone: bool,
}

impl Course {
    pub(super) fn new(is_forced: bool) -> Course {
        Course { is_forced, ..Course::default() }
    }

    pub(super) fn add(&mut self, mut entry: Entry, cx: &EvalContext) {
        let statement = |entry: &Entry| entry.event.stamp.as_ref().map(|stamp| stamp.statement);
        match (self.delete.take(), &entry.event.change) {
            (Some(delete), Change::Insert(new))
                if statement(&delete).is_some_and(|own| Some(own) == statement(&entry)) =>
            {
                entry.event = Event { change: Change::Replace(new.clone()), ..delete.event };
            }
            (Some(delete), _) => self.fold(&delete, cx),
            (None, _) => {}
        }
        match entry.event.change {
            Change::Delete => self.delete = Some(entry),
            _ => self.fold(&entry, cx),
        }
    }

    /// `None` if nothing is left to take back.
    pub(super) fn finish(&mut self, cx: &EvalContext) -> Option<Remedy> {
        if let Some(delete) = self.delete.take() {
            self.fold(&delete, cx);
        }
        let Effect { presence, pending } = std::mem::take(&mut self.effect);
        match presence {
            Presence::Inserted(document) => Some(Remedy::Remove(document)),
            Presence::Deleted(document) => Some(Remedy::Insert(document)),
            Presence::Unchanged => {
                Some(pending.into_edits()).filter(|edits| !edits.is_empty()).map(Remedy::Revert)
            }
        }
    }

    fn fold(&mut self, entry: &Entry, cx: &EvalContext) {
        let is_whole = matches!(entry.event.change, Change::Insert(_) | Change::Delete);
        self.was_undone |= entry.role == Role::Own;
        match (entry.role, &entry.event.change) {
            // A forced run may have more to do than the earlier one.
            (Role::Own, _) if is_whole || !self.is_forced => {
                self.undone = Some(std::mem::take(&mut self.effect))
                    .filter(|effect| !effect.is_empty())
                    .or(self.undone.take());
            }
            (Role::Redo, _) if self.undone.is_some() => self.effect = self.undone.take().unwrap_or_default(),
            (role, _) if role != Role::Chosen && self.effect.is_empty() => {}
            (_, Change::Insert(new)) => self.insert(entry, new),
            (_, Change::Delete) => self.remove(entry, cx),
            (_, Change::Replace(_) | Change::Update { .. }) => self.update(entry),
        }
        if self.effect.pending.bytes > PENDING_BYTES_MAX {
            self.effect.pending = Pending::default();
            self.conflicts.push(Conflict::new("tooLarge"));
        }
    }

    /// Whether the undo takes back what an event has in common with the chosen ones.
    fn overrules(&self, entry: &Entry) -> bool {
        entry.role != Role::Other && (self.is_forced || entry.role == Role::Chosen)
    }

    /// Notes a conflict with a later event.
    fn meet(&mut self, entry: &Entry, reason: &'static str, field: Option<String>, is_overwritten: bool) {
        if !is_overwritten || entry.role == Role::Overruled {
            let by = entry.event.stamp.clone().map(|stamp| (stamp, entry.time));
            self.conflicts.push(Conflict { field, by, is_overwritten, ..Conflict::new(reason) });
        }
    }

    fn insert(&mut self, entry: &Entry, new: &DocBuf) {
        match std::mem::take(&mut self.effect).presence {
            Presence::Deleted(old) => {
                let edits = self
                    .overrules(entry)
                    .then(|| document::diff::edits_between(old.as_raw(), new.as_raw()))
                    .flatten();
                self.meet(entry, "idTaken", None, edits.is_some());
                self.effect.pending.add(edits.unwrap_or_default());
            }
            _ if entry.role == Role::Chosen => self.effect.presence = Presence::Inserted(new.clone()),
            _ => self.meet(entry, "idTaken", None, false),
        }
    }

    fn remove(&mut self, entry: &Entry, cx: &EvalContext) {
        let Effect { presence, pending } = std::mem::take(&mut self.effect);
        match presence {
            Presence::Inserted(_) => {}
            _ if entry.role != Role::Chosen => self.meet(entry, "deleted", None, false),
            _ => {
                let earlier = match (entry.event.old(), pending.into_edits()) {
                    (Some(old), edits) if !edits.is_empty() => edit::revert(old.as_raw(), &edits, cx).ok(),
                    (old, _) => old.cloned(),
                };
                match earlier {
                    Some(earlier) => self.effect.presence = Presence::Deleted(earlier),
                    None => self.conflicts.push(Conflict::new("historyLost")),
                }
            }
        }
    }

    fn update(&mut self, entry: &Entry) {
        let Some(mut edits) = entry.event.edits() else {
            self.effect = Effect::default();
            return match entry.role {
                Role::Chosen => self.conflicts.push(Conflict::new("historyLost")),
                _ => self.meet(entry, "laterWrite", None, false),
            };
        };
        let (overrules, mut is_listed) = (self.overrules(entry), false);
        if let Presence::Inserted(old) = std::mem::take(&mut self.effect.presence) {
            let new = match &entry.event.change {
                Change::Update { diff, .. } => document::diff::apply(old.as_raw(), diff.as_raw()),
                _ => entry.event.after(),
            };
            let new = new.filter(|_| overrules);
            self.meet(entry, "laterWrite", None, new.is_some());
            (self.effect.presence, is_listed) = (new.map_or(Presence::Unchanged, Presence::Inserted), true);
        }
        if entry.role != Role::Chosen {
            edits.retain(|edit| self.effect.pending.is_overwritten_by(edit));
            for edit in &edits {
                let field = if overrules { edit.field() } else { self.effect.pending.give_up(edit) };
                if !is_listed {
                    self.meet(entry, "laterWrite", Some(field), overrules);
                }
            }
        }
        if overrules {
            self.effect.pending.add(edits);
        }
    }
}
