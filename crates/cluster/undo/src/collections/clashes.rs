//! Finds the documents that a merge cannot copy, because their `_id` or a unique key is taken or they were deleted again, and those that it has copied already.
//!
//! Every document of both collections *claims* its keys. The claims are sorted by key, in temporary files if they are many, and the first
//! claim of a key wins. Always holds: a document of the collection in use wins against one of the dropped collection. Nothing is written,
//! and the dropped collection may still be closed, so a preview finds the same clashes as the merge.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Result, StatementId, Timestamp};
use catalog::{CollectionRecord, IndexSpec};
use cluster::OperationContext;
use cluster::command::Scope;
use document::key::wide_hash;
use document::{DocBuf, DocWriter};
use minicbor::{Decode, Encode};
use query::change_log::{Change, HistoryRead};

use super::usage::is_merge;
use crate::documents::{Pages, id_key};
use crate::history::History;
use crate::spool::{Keyed, Spool, Spooled};
use crate::steps::forecast::Forecast;
use crate::survey::{Chooser, undo_of};

/// The bytes at the start of a claim's key that stand for the index and its key.
const CLAIMED_BYTES: usize = 4 + 16;

/// The part that a collection has in a merge.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side<'a> {
    Target,
    /// In a preview: one that would be in the target by then, without the documents whose places have these hashes.
    EarlierSource(&'a BTreeSet<[u8; 16]>),
    Source,
}

/// What has happened in the target of a merge.
pub(super) struct TargetPast<'a> {
    /// When it has got its name.
    pub(super) since: Timestamp,
    /// The earlier merges into it.
    pub(super) merges: &'a BTreeSet<StatementId>,
    /// The deletes that it chooses are taken back.
    pub(super) chooser: &'a Chooser,
}

/// Who claims a key.
#[derive(Clone, Encode, Decode)]
enum Claimant {
    /// An earlier run has copied the document with this `_id`, or (false) the undo of that run has removed it.
    #[n(0)]
    Copy(#[n(0)] bool),
    /// A document of the collection in use, as a document with only its `_id`.
    #[n(1)]
    Target(#[n(0)] DocBuf),
    /// The document of the dropped collection at this place.
    #[n(2)]
    Source(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// A document of a [`Side::EarlierSource`].
    #[n(3)]
    Earlier,
    /// A delete of this `_id` has found nothing in the collection in use. One that has found a document has meant that new one.
    #[n(4)]
    Delete,
}

#[derive(Clone, Encode, Decode)]
struct Claim {
    #[n(0)]
    claimant: Claimant,
    /// The position among the unique indexes. `None` for `_id`.
    #[n(1)]
    index: Option<u32>,
    /// The hash of the whole document.
    #[cbor(n(2), with = "minicbor::bytes")]
    digest: [u8; 16],
}

impl Spooled for Claim {
    fn size_bytes(&self) -> usize {
        match &self.claimant {
            Claimant::Copy(_) | Claimant::Earlier | Claimant::Delete => 0,
            Claimant::Target(id) => id.bytes().len(),
            Claimant::Source(place) => place.len(),
        }
    }
}

/// Why a document is not copied.
#[derive(Clone, Encode, Decode)]
pub(super) enum Verdict {
    #[n(0)]
    Present,
    #[n(1)]
    IdTaken,
    /// With the name of the index.
    #[n(2)]
    UniqueKey(#[n(0)] String),
    #[n(3)]
    Deleted,
}

impl Spooled for Verdict {
    fn size_bytes(&self) -> usize {
        if let Verdict::UniqueKey(name) = self { name.len() } else { 0 }
    }
}

/// The verdicts, in the order of their documents' places.
pub(super) struct Clashes {
    verdicts: Spool<Verdict>,
    ahead: Option<Keyed<Verdict>>,
    /// The names of the unique indexes whose keys are not unique in the collection in use.
    pub(super) violated: BTreeSet<String>,
}

impl Clashes {
    /// The verdict on a document, which is that about its `_id` if it has several. Places must ascend.
    pub(super) fn at(&mut self, place: &[u8]) -> Result<Option<Verdict>> {
        let mut found = None;
        while let Some(Keyed { key, value }) =
            self.ahead.take_if(|ahead| &ahead.key[..] < place || ahead.key.starts_with(place))
        {
            found = found.or(key.starts_with(place).then_some(*value));
            self.ahead = self.verdicts.next()?;
        }
        Ok(found)
    }
}

/// Collects the claims of one merge.
pub(super) struct Claims<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    unique: Vec<&'a IndexSpec>,
    spool: Spool<Claim>,
}

impl<'a> Claims<'a> {
    pub(super) fn new(
        history: &'a History,
        cx: &'a OperationContext,
        unique: Vec<&'a IndexSpec>,
    ) -> Claims<'a> {
        Claims { history, cx, unique, spool: Spool::new(&history.cluster, cx) }
    }

    fn add(&mut self, fields: &[u8], claim: Claim) -> Result<()> {
        let index = claim.index.map_or(0, |index| index + 1);
        let key = [&index.to_be_bytes()[..], &wide_hash(fields), &self.spool.count.to_be_bytes()].concat();
        self.spool.add(key, claim)
    }

    /// Adds what earlier merges have copied, which the application may have changed or deleted since, and the deletes that must stay.
    pub(super) async fn add_events(
        &mut self,
        target: &CollectionRecord,
        TargetPast { since, merges, chooser }: TargetPast<'_>,
    ) -> Result<()> {
        let (changes, id) = (&self.history.changes, target.id);
        let now = changes.present(self.cx, &Scope::Collection(target.namespace.clone())).await?;
        let mut reader = changes.read_past((since, now), HistoryRead::Everything, move |own| own.id == id);
        reader.has_unchanged = true;
        while let Some(events) = reader.next(self.cx).await? {
            for past in &events {
                let event = &past.logged.event;
                let Some((stamp, key)) = event.stamp.as_ref().zip(event.id_key()) else { continue };
                let (claimant, digest) = match &event.change {
                    Change::Insert(copy) if is_merge(stamp) && merges.contains(&stamp.statement) => {
                        (Claimant::Copy(true), wide_hash(copy.bytes()))
                    }
                    _ if merges.iter().any(|merge| undo_of(*merge) == stamp.statement) => {
                        (Claimant::Copy(false), [0; 16])
                    }
                    _ if event.is_missed_delete() && !chooser.has(past) => (Claimant::Delete, [0; 16]),
                    _ => continue,
                };
                self.add(&key, Claim { claimant, index: None, digest })?;
            }
        }
        Ok(())
    }

    pub(super) async fn add_documents(
        &mut self,
        record: &Arc<CollectionRecord>,
        forecast: &Forecast,
        side: Side<'_>,
    ) -> Result<()> {
        let mut pages = if side == Side::Target {
            Pages::of(record, forecast)
        } else {
            Pages::of_source(record, forecast)
        };
        while let Some(page) = pages.next(self.history, self.cx).await? {
            for (place, document) in page {
                let id = || DocWriter::of([("_id", document.as_raw().get("_id")?)]);
                let claimant = match side {
                    Side::Target => id().map(Claimant::Target),
                    Side::EarlierSource(left) => {
                        (!left.contains(&wide_hash(&place))).then_some(Claimant::Earlier)
                    }
                    Side::Source => Some(Claimant::Source(place)),
                };
                let Some(claimant) = claimant else {
                    continue;
                };
                let (digest, mut keys) = (wide_hash(document.bytes()), vec![(None, id_key(&document)?)]);
                for (index, spec) in (0..).zip(&self.unique) {
                    // The write reports a document that an index cannot have.
                    let own = query::index::keys(spec, document.as_doc()).unwrap_or_default().keys;
                    keys.extend(own.into_iter().map(|key| (Some(index), key)));
                }
                keys.into_iter().try_for_each(|(index, key)| {
                    self.add(&key, Claim { claimant: claimant.clone(), index, digest })
                })?;
            }
        }
        Ok(())
    }

    /// `duplicate` gets each document of the collection in use whose key another of its documents has, and the name of the index.
    pub(super) async fn judge(
        mut self,
        duplicate: &mut (dyn FnMut(&DocBuf, &str) + Send),
    ) -> Result<Clashes> {
        let (cluster, cx) = (&self.history.cluster, self.cx);
        let mut clashes =
            Clashes { verdicts: Spool::new(cluster, cx), ahead: None, violated: BTreeSet::new() };
        let (mut claimed, mut winner, mut copied, mut is_deleted) = (Vec::new(), None, None, false);
        self.spool.finish(cluster, cx).await?;
        for number in 0_u64.. {
            let Some(Keyed { mut key, value }) = self.spool.next()? else { break };
            if number.is_multiple_of(4_096) {
                cluster.threads.yield_and_check_deadline(cx).await?;
            }
            key.truncate(CLAIMED_BYTES);
            if key != claimed {
                (claimed, winner, copied, is_deleted) = (key, None, None, false);
            }
            let Claim { claimant, index, digest } = *value;
            let name = index.and_then(|index| self.unique.get(index as usize)).map(|spec| &spec.name);
            match (claimant, winner, name) {
                (Claimant::Copy(is_there), ..) => copied = is_there.then_some(digest),
                (Claimant::Delete, ..) => is_deleted = true,
                (Claimant::Earlier, ..) if is_deleted => {}
                (Claimant::Target(id), Some(other), Some(name)) if other != digest => {
                    duplicate(&id, name);
                    clashes.violated.insert(name.clone());
                }
                (Claimant::Source(place), ..) if copied == Some(digest) || winner.is_some() || is_deleted => {
                    let verdict = match [copied, winner].contains(&Some(digest)) {
                        true => Verdict::Present,
                        false if winner.is_none() => Verdict::Deleted,
                        false => name.cloned().map_or(Verdict::IdTaken, Verdict::UniqueKey),
                    };
                    clashes.verdicts.add([&place[..], &number.to_be_bytes()].concat(), verdict)?;
                }
                _ => winner = winner.or(Some(digest)),
            }
        }
        clashes.verdicts.finish(cluster, cx).await?;
        clashes.ahead = clashes.verdicts.next()?;
        Ok(clashes)
    }
}
