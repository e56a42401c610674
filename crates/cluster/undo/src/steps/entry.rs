//! Events as an undo sees them: who has written, and what that has done to a document.

use base::{Stamp, StatementId, Timestamp};
use document::DocBuf;
use document::edit::{Edit, EditKind};
use minicbor::{Decode, Encode};
use query::change_log::{Change, Event, LoggedEvent};

use crate::spool::Spooled;

/// How the shape of an undo ends if that undo takes transactions back.
pub(crate) const OF_TRANSACTIONS: &str = ", with transactions";

/// Where the values of a statement may come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Reads {
    /// From the history, or from the few operands that an `updateMany` has for all of its documents.
    #[n(0)]
    Nothing,
    /// From each document itself, by the pipeline of an `updateMany`.
    #[n(1)]
    Document,
    /// From whatever its client has read.
    #[n(2)]
    Anything,
}

impl Reads {
    /// `is_loop` says whether the statements repeat an `updateMany`, whose operands are then data.
    pub(crate) fn of(logged: &LoggedEvent, is_loop: bool) -> Reads {
        let Some(Stamp { author, .. }) = &logged.event.stamp else { return Reads::Anything };
        let many = author.shape().strip_prefix("updateMany(").filter(|rest| !rest.starts_with("{ _id: ?"));
        let is_upsert = matches!(logged.event.change, Change::Insert(_));
        match many.filter(|_| logged.transaction.is_none() && !is_loop && !is_upsert) {
            _ if author.is_undo() => Reads::Nothing,
            Some(rest) if rest.ends_with("})") => Reads::Nothing,
            Some(rest) if rest.ends_with("])") => Reads::Document,
            _ => Reads::Anything,
        }
    }
}

/// A transaction, which is taken back whole or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub(crate) struct UnitId {
    /// An undo in batches is one statement with several commits.
    #[n(0)]
    pub(crate) commit: Timestamp,
    #[n(1)]
    pub(crate) statement: StatementId,
}

impl UnitId {
    /// An undo of independent changes is no unit, even if it was written in one transaction.
    pub(crate) fn of(logged: &LoggedEvent) -> Option<UnitId> {
        let Stamp { statement, author, .. } = logged.transaction.and(logged.event.stamp.as_ref())?;
        let is_unit = !author.is_undo() || author.shape().contains(OF_TRANSACTIONS);
        is_unit.then_some(UnitId { commit: logged.position.time, statement: *statement })
    }
}

/// What the statement of an event is to an undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Role {
    /// It is taken back.
    #[n(0)]
    Chosen,
    /// Its writes stay.
    #[n(1)]
    Other,
    /// Its writes give way, because the undo is forced. Those of a transaction never do.
    #[n(2)]
    Overruled,
    /// It came after the preview, so no option concerns it.
    #[n(3)]
    Unseen,
}

/// Whether a statement that is not chosen has taken others back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Origin {
    #[n(0)]
    Client,
    #[n(1)]
    OtherUndo,
    /// An earlier run of this undo.
    #[n(2)]
    EarlierRun,
}

/// The statement of an event.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Source {
    #[n(0)]
    pub(crate) role: Role,
    #[n(1)]
    pub(crate) origin: Origin,
    #[n(2)]
    pub(crate) unit: Option<UnitId>,
    #[n(3)]
    pub(crate) time: Timestamp,
    #[n(4)]
    pub(crate) reads: Reads,
}

/// An event with its statement.
#[derive(Clone, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Entry {
    #[n(0)]
    pub(crate) source: Source,
    #[n(1)]
    pub(crate) event: Event,
}

impl Spooled for Entry {
    fn size_bytes(&self) -> usize {
        self.event.size_bytes()
    }
}

/// The smallest piece of a write that can be taken back.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    Insert(DocBuf),
    /// With the old version, if the event has it.
    Delete(Option<DocBuf>),
    Edit(Edit),
    /// The addition of an empty nested document, whose fields are acts of their own. Later writes may have put further fields there.
    Nest(Edit),
    /// A write of the value that this path had. There is nothing to take back, but it is in the way of an undo.
    Rewrite(String),
    /// An update whose event lacks the old values.
    Unknown,
}

impl Act {
    /// Those of an event, in the order in which they are taken back.
    pub(crate) fn all_of(event: &Event) -> Vec<Act> {
        match &event.change {
            Change::Insert(new) => vec![Act::Insert(new.clone())],
            Change::Delete => vec![Act::Delete(event.old().cloned())],
            _ => Act::of_edits(event.edits()),
        }
    }

    /// The acts that have the effect of a delete and an insert together. `None` for other acts.
    pub(crate) fn replacing(earlier: &[Act], later: &[Act]) -> Option<Vec<Act>> {
        let ([Act::Delete(Some(old))], [Act::Insert(new)]) = (earlier, later) else { return None };
        Some(Act::of_edits(document::diff::edits_between(old.as_raw(), new.as_raw())))
    }

    fn of_edits(edits: Option<Vec<Edit>>) -> Vec<Act> {
        edits.map_or_else(|| vec![Act::Unknown], |edits| edits.into_iter().map(Act::Edit).collect())
    }

    pub(crate) fn edit(&self) -> Option<&Edit> {
        match self {
            Act::Edit(edit) | Act::Nest(edit) => Some(edit),
            _ => None,
        }
    }

    pub(crate) fn kind(&self) -> Option<&EditKind> {
        self.edit().map(|edit| &edit.kind)
    }

    /// What it has written. `None` if it has only changed the order of fields, which is in nobody's way.
    pub(crate) fn path(&self) -> Option<&str> {
        match (self, self.edit()) {
            (Act::Rewrite(path), _) => Some(path),
            (_, Some(Edit { kind: EditKind::Moved(_), .. })) => None,
            (_, edit) => Some(edit.map_or("", |edit| &edit.path)),
        }
    }

    pub(crate) fn is_rewrite(&self) -> bool {
        matches!(self, Act::Rewrite(_))
    }

    /// Whether it may have changed the whole document.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self, Act::Insert(_) | Act::Delete(_) | Act::Unknown)
    }

    /// Whether the history lacks what it has overwritten.
    pub(crate) fn lacks_past(&self) -> bool {
        matches!(self, Act::Unknown | Act::Delete(None))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Act::Insert(document) | Act::Delete(Some(document)) => size_of::<Act>() + document.bytes().len(),
            Act::Rewrite(path) => size_of::<Act>() + path.len(),
            _ => self.edit().map_or(size_of::<Act>(), Edit::size_bytes),
        }
    }
}

/// What one statement has done to one document.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) source: Source,
    pub(crate) stamp: Option<Stamp>,
    pub(crate) acts: Vec<Act>,
}

impl Write {
    pub(crate) fn is_chosen(&self) -> bool {
        self.source.role == Role::Chosen
    }

    pub(crate) fn moves_value(&self) -> bool {
        super::values::moves_value(self.acts.iter().filter_map(Act::edit))
    }

    pub(crate) fn statement(&self) -> Option<StatementId> {
        self.stamp.as_ref().map(|stamp| stamp.statement)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let author_bytes = self.stamp.as_ref().map_or(0, |stamp| stamp.author.size_bytes());
        size_of::<Write>() + author_bytes + self.acts.iter().map(Act::size_bytes).sum::<usize>()
    }
}
