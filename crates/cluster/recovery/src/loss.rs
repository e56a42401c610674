//! What a recovery loses or may lose, with a sentence for the operator.

use std::fmt;

use base::{Namespace, ShardId};

use crate::IdRange;

/// One loss, besides the writes that no survivor has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No survivor has a copy of the shard.
    NoCopy(Namespace, ShardId),
    /// Its witness on the node with this name has later entries, but no copy reaches the first of them.
    WitnessUnused(Namespace, ShardId, String),
    /// The node with this name is given up. It has the witnesses of this many shards that lose a copy too.
    WitnessGivenUp(String, usize),
    /// Its only copies are damaged. This many documents can be read, and this is the damage.
    Damaged(Namespace, ShardId, u64, String),
    /// Its damage concerns these documents.
    Range(Namespace, ShardId, IdRange),
    /// Its damage concerns no document.
    NoRange(Namespace, ShardId),
    /// Its damaged copy has prepared this many transactions.
    PreparedDamaged(Namespace, ShardId, usize),
    /// Every copy of the catalog is damaged. This is the damage of the newest.
    CatalogDamaged(String),
    /// The damaged catalog lacked shards of the collection, which has this many documents.
    Adopted(Namespace, u64),
    /// Other damage that a node has found, as a sentence.
    Note(String, String),
    /// The unique index with this name is built from documents of different ages.
    MaybeDuplicates(Namespace, String),
    /// The same for the `_id`s of a collection with a placement key.
    MaybeDuplicateIds(Namespace),
    /// Its newest copy had not received all documents of a reshard.
    Incomplete(Namespace, ShardId),
    /// The Raft log of its newest copy cannot be read to its end. The namespace is `None` for the catalog.
    NoRaftLog(Option<Namespace>, ShardId),
    /// It has prepared this many transactions whose anchor has no copy.
    AnchorGone(Namespace, ShardId, usize),
    /// It has prepared this many transactions that the copy of their anchor does not list as committed.
    Undecided(Namespace, ShardId, usize),
    /// A running reshard of the collection is aborted.
    ReshardAborted(Namespace),
    /// The collection returns to the shards that it had before its last reshard.
    ReshardUndone(Namespace),
    /// The index with this name is not complete in all shards.
    IndexIncomplete(Namespace, String),
    /// The shard, with this many documents, is newer than the newest copy of the catalog.
    Unknown(ShardId, u64),
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::NoCopy(namespace, shard) => {
                write!(
                    f,
                    "Shard {shard} of {namespace} has no copy. Its documents are lost, and it comes back empty."
                )
            }
            Loss::WitnessUnused(namespace, shard, node) => write!(
                f,
                "The witness of shard {shard} of {namespace} on {node} knows of later changes, which are lost. It keeps only a \
                 log, and no surviving copy reaches the beginning of that log."
            ),
            Loss::WitnessGivenUp(node, shards) => write!(
                f,
                "{node} is given up, and has witnesses of shards ({shards}). Their logs may have acknowledged writes that \
                 the surviving copies lack. If the directory of {node} still exists, recover it too, with --data or --report."
            ),
            Loss::Damaged(namespace, shard, documents, damage) => write!(
                f,
                "Shard {shard} of {namespace} has only a damaged copy ({damage}). It keeps the {documents} documents that \
                 can be read."
            ),
            Loss::Range(namespace, shard, IdRange { above, below, may_be_outdated }) => {
                let ids = match (above, below) {
                    (Some(above), Some(below)) => format!("an _id above {above} and below {below}"),
                    (Some(above), None) => format!("an _id above {above}"),
                    (None, Some(below)) => format!("an _id below {below}"),
                    (None, None) => "any _id".to_owned(),
                };
                let fate = if *may_be_outdated { "missing, older, or back from deletion" } else { "missing" };
                write!(f, "In shard {shard} of {namespace}, documents with {ids} may be {fate}.")
            }
            Loss::NoRange(namespace, shard) => {
                write!(f, "In shard {shard} of {namespace}, the damage concerns no document.")
            }
            Loss::PreparedDamaged(namespace, shard, count) => write!(
                f,
                "Shard {shard} of {namespace} loses its part of the transactions that were being committed ({count})."
            ),
            Loss::CatalogDamaged(damage) => write!(
                f,
                "The catalog is damaged ({damage}). Names, indexes, views, settings, users and roles may be missing, older, \
                 or back from deletion. Check the users before clients connect."
            ),
            Loss::Adopted(namespace, documents) => write!(
                f,
                "The catalog has lost a collection with {documents} documents. It comes back as {namespace}."
            ),
            Loss::Note(node, note) => write!(f, "On {node}: {note}"),
            Loss::MaybeDuplicates(namespace, index) => write!(
                f,
                "Older documents may repeat a key of the unique index {index} of {namespace}. It is then not built: remove \
                 the duplicates, and create it again."
            ),
            Loss::MaybeDuplicateIds(namespace) => write!(
                f,
                "Older documents of {namespace} may repeat an _id in another shard. The reshard that gives up its placement key \
                 then fails and names it: remove one of the documents."
            ),
            Loss::Incomplete(namespace, shard) => write!(
                f,
                "Shard {shard} of {namespace} has only a copy that a reshard had not filled yet. Documents may be missing \
                 or outdated."
            ),
            Loss::NoRaftLog(namespace, shard) => {
                match namespace {
                    Some(namespace) => write!(f, "The Raft log of shard {shard} of {namespace}")?,
                    None => write!(f, "The Raft log of the catalog")?,
                }
                write!(f, " cannot be read. Acknowledged changes that had not reached the store are lost.")
            }
            Loss::AnchorGone(namespace, shard, count) => write!(
                f,
                "Shard {shard} of {namespace} has prepared transactions whose anchor is gone ({count}). They are aborted, \
                 although they may have been committed."
            ),
            Loss::Undecided(namespace, shard, count) => write!(
                f,
                "Shard {shard} of {namespace} has prepared transactions without a known outcome ({count}). They are \
                 aborted unless the copy of their anchor remembers a commit."
            ),
            Loss::ReshardAborted(namespace) => write!(f, "The running reshard of {namespace} is aborted."),
            Loss::ReshardUndone(namespace) => write!(
                f,
                "The new shards of {namespace} have no complete copy, so its last reshard is undone. Writes since that \
                 reshard are lost."
            ),
            Loss::IndexIncomplete(namespace, index) => {
                write!(
                    f,
                    "The index {index} of {namespace} is not complete. It is built again, and not used until then."
                )
            }
            Loss::Unknown(shard, documents) => write!(
                f,
                "Shard {shard} is newer than the newest copy of the catalog. Its {documents} documents are not used."
            ),
        }
    }
}
