//! Changes of a collection's name and options.
//!
//! Each change begins a new version of the collection's shard map ([`crate::Revision`]). Its shards adopt the version one
//! after the other, and refuse requests that were routed by an older one. Always holds: a collection is not changed during
//! a reshard, whose targets come into use with the next version.

use base::versions::Feature;
use base::{Code, CollectionId, Epoch, Error, Namespace, Result};
use storage::KvBatch;

use super::drops::{Circumstance, Occasion};
use super::moved_on;
use crate::state::{Catalog, Counters, put_collection, put_counters};
use crate::{CollectionOptions, CollectionRecord, Reply};

/// The collection that a command changes, and what identifies the command.
pub(super) struct Change {
    pub(super) collection: CollectionId,
    /// The last revision that the proposer has seen.
    pub(super) seen: Epoch,
    pub(super) token: u64,
}

impl Catalog {
    pub(super) fn rename_collection(
        &self,
        batch: &mut KvBatch,
        change: &Change,
        to: &Namespace,
        drop_target: Option<CollectionId>,
        occasion: Occasion<'_>,
    ) -> Result<Reply> {
        let Some(record) = self.revisable(change)? else { return Ok(Reply::Done) };
        let target = self.find(to);
        if self.view(to).is_some() {
            return Err(Error::new(Code::NAMESPACE_EXISTS, format!("a view already exists: {to}")));
        }
        match target {
            Some(target) if target.id == record.id => {
                let message = format!("{to} cannot be renamed to itself");
                return Err(Error::new(Code::ILLEGAL_OPERATION, message));
            }
            Some(target) if Some(target.id) != drop_target => {
                return Err(match drop_target {
                    None => Error::new(Code::NAMESPACE_EXISTS, "target namespace exists"),
                    Some(_) => moved_on("another collection took the name"),
                });
            }
            _ => {}
        }
        // A delayed duplicate of a creation must not restore the collection under its former name.
        put_counters(batch, &Counters { drops: self.counters.drops + 1, ..self.counters });
        let mut renamed = CollectionRecord { namespace: to.clone(), ..record.clone() };
        renamed.revise(change.token);
        put_collection(batch, &renamed);
        self.follow_renames(batch, &[(record.id, to)]);
        if let Some(target) = target {
            self.put_dropped(batch, target, occasion, &Circumstance::ReplacedBy(&record));
        }
        Ok(Reply::Done)
    }

    pub(super) fn change_options(
        &self,
        batch: &mut KvBatch,
        change: &Change,
        options: &CollectionOptions,
    ) -> Result<Reply> {
        let Some(mut record) = self.revisable(change)? else { return Ok(Reply::Done) };
        record.options = options.clone();
        record.revise(change.token);
        put_collection(batch, &record);
        Ok(Reply::Done)
    }

    /// Fails when a node of the cluster runs an older release, which would ignore the options of collections.
    pub(super) fn check_collection_options(&self) -> Result<()> {
        if self.has(Feature::CollectionOptions) {
            return Ok(());
        }
        let message = "options and new names of collections need all nodes to run this release: upgrade the others first";
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }

    /// The collection, if it can be changed. `None` if this command has already changed it.
    pub(super) fn revisable(&self, change: &Change) -> Result<Option<CollectionRecord>> {
        let record = self.active_collection(change.collection)?;
        if record.revision.token == change.token {
            return Ok(None);
        }
        if record.revision.since != change.seen {
            return Err(moved_on("the collection was changed"));
        }
        self.check_collection_options()?;
        if record.reshard.is_some() {
            let message = format!("{} is being resharded; change it after that", record.namespace);
            return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
        }
        Ok(Some(record))
    }
}
