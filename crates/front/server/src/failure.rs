//! Why a node did not start or had to stop. Each kind has its exit code.

use rpc::Call;

/// Why a node did not start or had to stop, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The options or the configuration file are wrong.
    #[error("{0}")]
    Options(String),
    /// A name in the options cannot be resolved or reached now. That may change, as when the name server starts later.
    #[error("{0}")]
    Name(String),
    /// The node cannot listen on the address.
    #[error("{0}")]
    Listen(String),
    /// The storage has a fault.
    #[error("storage fault: {0}")]
    Storage(storage::Fault),
    /// The node has abandoned the empty cluster that it had created. Stop it, and start it with [`crate::Settings::claimed_by`].
    #[error("{}", describe_call(.0))]
    Claimed(Box<Call>),
    /// A part of the node did not start.
    #[error("{0}")]
    Start(String),
}

impl Failure {
    /// The exit code of the process: 2 for options, 3 for storage, and 1 for all others.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::Options(_) => 2,
            Failure::Storage(_) => 3,
            Failure::Name(_) | Failure::Listen(_) | Failure::Claimed(_) | Failure::Start(_) => 1,
        }
    }
}

impl From<storage::Fault> for Failure {
    fn from(fault: storage::Fault) -> Failure {
        Failure::Storage(fault)
    }
}

/// Says what a call means.
pub(crate) fn describe_call(Call { cluster_id, expected, machine, .. }: &Call) -> String {
    format!(
        "a node on {machine} calls this node's address, and expects node #{} of cluster {cluster_id} here",
        expected.get()
    )
}
