//! The check of the fuzz target `peer`. It is here because the types of the messages are private.
//!
//! The first byte of the input chooses a kind of message, and the rest is its encoding.

use base::cbor::{decode, encode};
use router::peer::{PeerFailure, PeerReply, PeerRequest};

use crate::codec::Message;
use crate::messages::frame::{Frame, Ping, Pong};
use crate::messages::introduction::{Introduction, KnownAddresses};
use crate::messages::member::{Greeting, JoinAnswer, JoinRequest, ReplaceRequest};
use crate::messages::raft_message::RaftMessage;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};

const KINDS: [fn(&[u8]) -> bool; 14] = [
    check::<PeerRequest>,
    check::<Result<PeerReply, PeerFailure>>,
    raft_message,
    check::<Frame>,
    check::<Ping>,
    check::<Pong>,
    check::<SnapshotPart>,
    check::<SnapshotAnswer>,
    check::<JoinRequest>,
    check::<JoinAnswer>,
    check::<Greeting>,
    check::<Introduction>,
    check::<KnownAddresses>,
    check::<ReplaceRequest>,
];

/// Returns whether the input is a valid message. Panics if a property is violated.
pub fn message(data: &[u8]) -> bool {
    data.split_first().is_some_and(|(kind, bytes)| KINDS[usize::from(*kind) % KINDS.len()](bytes))
}

/// A node that has accepted a message can pass it on, and the next node accepts it too.
fn check<T: Message>(bytes: &[u8]) -> bool {
    let Ok(message) = decode::<T>(bytes) else { return false };
    decode::<T>(&encode(&message).expect("a decoded message encodes")).expect("an encoded message decodes");
    true
}

fn raft_message(bytes: &[u8]) -> bool {
    check::<RaftMessage>(bytes)
        && decode::<RaftMessage>(bytes).and_then(raft::eraftpb::Message::try_from).is_ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_input_of_the_fuzz_corpus_passes() {
        let corpus = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/peer"));
        for input in corpus.expect("the target has a corpus").map(|entry| entry.expect("listed")) {
            let is_valid = super::message(&std::fs::read(input.path()).expect("readable"));
            assert_eq!(is_valid, !input.file_name().to_string_lossy().starts_with("invalid"), "{input:?}");
        }
    }
}
