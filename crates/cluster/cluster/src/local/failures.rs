//! Keeps the errors of index builds and reshards out of the catalog, which every node of every region stores.
//!
//! Such an error can quote a document, for example a duplicate key. The node that meets it keeps it in memory, and the catalog gets only
//! its code and that node. The router of the waiting client then asks for the rest. Always holds: the client gets the right code, even if
//! that node has stopped.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Error, NodeId};
use catalog::Failure;
use parking_lot::Mutex;
use replica::bugs::Bug;

use super::members::Roster;
use super::options::RouterOptions;
use super::survey::ANSWER_TIMEOUT;
use crate::Host;
use crate::peer::{FailedWork, PeerReply, PeerRequest};

/// Most errors that a node keeps, and their total size.
const ERRORS_MAX: usize = 256;
const BYTES_MAX: usize = 20 * 1024 * 1024;
const WITHHELD: &str = "a document does not fit the new index or shard key. The cluster does not store which one: repeat the command to see it";

/// The errors that this node has kept out of the catalog.
pub struct WithheldErrors {
    node: NodeId,
    host: Arc<Host>,

    roster: Arc<Roster>,
    /// The oldest is first.
    errors: Mutex<VecDeque<(FailedWork, Error)>>,
}

impl WithheldErrors {
    pub(super) fn new(options: &RouterOptions, roster: Arc<Roster>) -> WithheldErrors {
        WithheldErrors {
            node: options.node,
            host: Arc::clone(&options.host),
            roster,
            errors: Mutex::default(),
        }
    }

    /// The first error of that work, if this node still has it.
    pub fn get(&self, work: FailedWork) -> Option<Error> {
        self.errors.lock().iter().find(|(known, _)| *known == work).map(|(_, error)| error.clone())
    }

    fn add(&self, work: FailedWork, error: &Error) {
        let mut errors = self.errors.lock();
        if errors.iter().all(|(known, _)| *known != work) {
            errors.push_back((work, error.clone()));
        }
        let size = |(_, error): &(FailedWork, Error)| error.size_bytes();
        while errors.len() > ERRORS_MAX || errors.iter().map(size).sum::<usize>() > BYTES_MAX {
            errors.pop_front();
        }
    }

    /// What the catalog may store of an error that can quote a document.
    pub fn withhold(&self, work: FailedWork, error: &Error) -> Failure {
        // A database may be confined later.
        if self.host.has_bug(Bug::FailureQuotesValue) {
            return Failure::new(error);
        }
        self.add(work, error);
        Failure { withheld_by: Some(self.node), ..Failure::new(&Error::new(error.code, WITHHELD)) }
    }

    /// The error for the client that has waited for the work.
    pub async fn disclose(&self, work: FailedWork, failure: &Failure) -> Error {
        let whole = match failure.withheld_by {
            Some(node) if node == self.node => self.get(work),
            Some(node) => {
                match self.roster.ask_within(node, PeerRequest::WithheldError(work), ANSWER_TIMEOUT).await {
                    Ok(PeerReply::WithheldError(error)) => Some(error),
                    _ => None,
                }
            }
            None => None,
        };
        whole.unwrap_or_else(|| failure.error())
    }
}
