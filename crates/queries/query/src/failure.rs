//! Why a read on a shard's view failed.

use storage::Fault;
use thiserror::Error;

/// A client's error, which goes into the reply, or a fault of the store, which stops the node.
#[derive(Clone, Debug, Error)]
pub enum Failure {
    /// An error for the client.
    #[error("{0}")]
    Error(base::Error),
    /// A fault of the store.
    #[error("{0}")]
    Fault(Fault),
}

impl From<base::Error> for Failure {
    fn from(error: base::Error) -> Failure {
        Failure::Error(error)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Failure {
        Failure::Fault(fault)
    }
}

impl From<Failure> for segments::Failure {
    fn from(failure: Failure) -> segments::Failure {
        match failure {
            Failure::Error(error) => segments::Failure::Error(error),
            Failure::Fault(fault) => segments::Failure::Store(fault),
        }
    }
}
