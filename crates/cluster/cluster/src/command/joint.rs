//! Commands that do the work of several in one request: in several shards that one node leads, or for several statements.
//!

use base::{Epoch, LogIndex, ShardId};
use bson::Bson;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use query::evaluate::{Ballot, Fence};
use query::transaction::RunOutcome;

use super::{
    CountCommand, DistinctCommand, Found, ReadSpec, SeekCommand, SeekReply, WriteCommand, WriteReply,
};

/// Work for the shard of its request, and for others that are read as one with it (`query::union`).
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct JointCommand {
    /// The other shards, in the order of their hashes, each with the version of the shard map by which it was routed.
    #[n(0)]
    pub others: Vec<(ShardId, Epoch)>,
    /// The work.
    #[n(1)]
    pub work: JointWork,
}

/// What a [`JointCommand`] does.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum JointWork {
    /// `count`.
    #[n(0)]
    Count(#[n(0)] CountCommand),
    /// `distinct`.
    #[n(1)]
    Distinct(#[n(0)] DistinctCommand),
    /// Asks for a match of each of several single-document writes, and for permission to execute them (`query::evaluate::probe`).
    #[n(2)]
    Seek {
        /// The id of each statement, and how it finds its document.
        #[n(0)]
        targets: Vec<(i32, ReadSpec)>,
        /// The ballot of this attempt.
        #[n(1)]
        ballot: Ballot,
    },
    /// Executes such writes in one shard. Fails with `WriteConflict` (112) if one must be searched again. Others may have been executed.
    #[n(3)]
    Write {
        /// The statements.
        #[n(0)]
        command: WriteCommand,
        /// What was found for each of them. All have the same fence.
        #[n(1)]
        found: Vec<Found>,
    },
    /// Evaluates one shard's part of a run in the run's transaction.
    #[n(10)]
    Run(#[n(0)] RunCommand),
    /// Like `Seek` for one statement outside of transactions, which may have a sort.
    #[n(11)]
    SeekOne(#[n(0)] SeekCommand),
}

/// Those statements of a run of ordered updates or deletes that go to one shard.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct RunCommand {
    /// The statements, each for one document.
    #[n(0)]
    pub command: WriteCommand,
    /// What was found for each of them. Empty if their filters determine the shard.
    #[n(1)]
    pub found: Vec<Found>,
    /// Whether a statement of the run, in any shard, has conditions beside its key.
    #[n(2)]
    pub is_conditional: bool,
    /// Most bytes of the changes and their events.
    #[n(3)]
    pub bytes_max: u64,
}

/// The reply to a [`RunCommand`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum RunReply {
    /// The transaction has the changes of all statements.
    #[n(0)]
    Evaluated {
        /// What each of them did.
        #[n(0)]
        outcomes: Vec<RunOutcome>,
        /// The keys that they add to global unique indexes.
        #[cbor(
            n(1),
            encode_with = "base::cbor::bytes::encode",
            decode_with = "query::cbor::decode_index_keys"
        )]
        new_keys: Vec<Bytes>,
    },
    /// The run must end before the statement at this position.
    #[n(1)]
    EndsBefore(#[n(0)] usize),
}

/// The reply to a [`JointCommand`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct JointReply {
    /// What the replicas of the other shards had applied.
    #[n(0)]
    pub others_applied: Vec<(ShardId, LogIndex)>,
    /// The result.
    #[n(1)]
    pub outcome: JointOutcome,
}

/// The result of a [`JointWork`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum JointOutcome {
    /// To `Count`.
    #[n(0)]
    Count(#[n(0)] u64),
    /// To `Distinct`.
    #[n(1)]
    Values(#[cbor(n(0), with = "document::cbor")] Vec<Bson>),
    /// To `Seek`.
    #[n(2)]
    Matches {
        /// The permission of each shard. None in a transaction, which needs none.
        #[n(0)]
        fences: Vec<Fence>,
        /// The match of each statement.
        #[n(1)]
        matches: Vec<Match>,
    },
    /// To `Seek`: an earlier attempt has executed one of the statements.
    #[n(3)]
    Executed,
    /// To `Seek`: another attempt has this higher ballot.
    #[n(4)]
    Outranked(#[n(0)] Ballot),
    /// To `Write`.
    #[n(5)]
    Written(#[n(0)] WriteReply),
    /// To `Run`.
    #[n(10)]
    Run(#[n(0)] RunReply),
    /// To `SeekOne`: the reply of each shard. Only the one with the best match names a document.
    #[n(11)]
    Sought(#[n(0)] Vec<SeekReply>),
}

/// The result of the search for one statement.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(array)]
pub struct Match {
    /// The key of a document that matches.
    #[cbor(
        n(0),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_document_key"
    )]
    pub key: Option<Bytes>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_arrive_unchanged_and_other_keys_are_refused() {
        let sent = |key: &'static [u8]| {
            let matches = vec![Match { key: None }, Match { key: Some(Bytes::from_static(key)) }];
            base::cbor::encode(&JointOutcome::Matches { fences: Vec::new(), matches }).expect("encodes")
        };
        let Ok(JointOutcome::Matches { matches, .. }) = base::cbor::decode(&sent(b"d1")) else {
            panic!("does not arrive")
        };
        assert_eq!(
            matches.iter().map(|found| found.key.as_deref()).collect::<Vec<_>>(),
            [None, Some(&b"d1"[..])]
        );
        assert!(base::cbor::decode::<JointOutcome>(&sent(b"mstate")).is_err());
    }
}
