//! Keeps the errors of index builds and reshards out of the catalog, which every node of every region stores.
//!
//! Such an error can quote a document, for example a duplicate key. The node that meets it keeps it in memory, and the catalog gets only
//! its code and that node. The router of the waiting client then asks for the rest. Always holds: the client gets the right code, even if
//! that node has stopped.

use std::collections::VecDeque;

use base::Error;
use base::versions::Feature;
use catalog::Failure;
use parking_lot::Mutex;
use replica::bugs::Bug;

use super::Cluster;
use super::survey::ANSWER_TIMEOUT;
use crate::peer::{FailedWork, PeerReply, PeerRequest};

/// Most errors that a node keeps, and their total size.
const ERRORS_MAX: usize = 256;
const BYTES_MAX: usize = 20 * 1024 * 1024;
const WITHHELD: &str = "a document does not fit the new index or shard key. The cluster does not store which one: repeat the command to see it";

/// The latest errors of this node, the oldest first.
#[derive(Default)]
pub struct WithheldErrors(Mutex<VecDeque<(FailedWork, Error)>>);

impl WithheldErrors {
    /// The first error of that work, if this node still has it.
    pub fn get(&self, work: FailedWork) -> Option<Error> {
        self.0.lock().iter().find(|(known, _)| *known == work).map(|(_, error)| error.clone())
    }

    fn add(&self, work: FailedWork, error: &Error) {
        let mut errors = self.0.lock();
        if errors.iter().all(|(known, _)| *known != work) {
            errors.push_back((work, error.clone()));
        }
        let size = |(_, error): &(FailedWork, Error)| {
            error.message.len() + error.details.as_deref().map_or(0, <[u8]>::len)
        };
        while errors.len() > ERRORS_MAX || errors.iter().map(size).sum::<usize>() > BYTES_MAX {
            errors.pop_front();
        }
    }
}

impl Cluster {
    /// What the catalog may store of an error that can quote a document.
    pub fn withhold(&self, work: FailedWork, error: &Error) -> Failure {
        let catalog = self.catalog_copy();
        let (FailedWork::Index(collection, _) | FailedWork::Reshard(collection, _)) = work;
        let is_confined = catalog
            .collection(collection)
            .is_some_and(|record| catalog.policies().of(&record.namespace).only.is_some());
        // A database may be confined later, but routers cannot ask for the error before the upgrade is complete.
        if !is_confined && !catalog.has(Feature::Confinement) || self.has_bug(Bug::FailureQuotesValue) {
            return Failure::new(error);
        }
        self.withheld.add(work, error);
        Failure { withheld_by: Some(self.node), ..Failure::new(&Error::new(error.code, WITHHELD)) }
    }

    /// The error for the client that has waited for the work.
    pub async fn disclose(&self, work: FailedWork, failure: &Failure) -> Error {
        let whole = match failure.withheld_by {
            Some(node) if node == self.node => self.withheld.get(work),
            Some(node) if self.has(Feature::Confinement) => {
                match self.ask_node_within(node, PeerRequest::WithheldError(work), ANSWER_TIMEOUT).await {
                    Ok(PeerReply::WithheldError(error)) => Some(error),
                    _ => None,
                }
            }
            _ => None,
        };
        whole.unwrap_or_else(|| failure.error())
    }
}
