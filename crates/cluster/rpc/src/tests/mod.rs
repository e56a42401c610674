//! All messages between nodes arrive unchanged. Damaged ones are refused and never cause a panic.

mod recorded;
mod samples;

use std::fmt::Debug;

use base::cbor::{COUNTER_MAX, decode, encode};
use base::{Code, LogIndex, NodeId, Result, ShardId, Term, Timestamp};
use bson::{Bson, doc};
use bytes::Bytes;
use document::{DocBuf, HashRange, ShardKey};
use proptest::prelude::*;
use query::encoding;
use query::evaluate::Batch;
use query::execute::HashScope;
use query::state::{Reached, Source};
use router::command::{Found, ReadSpec, ScanCommand, ScanReply, SeekCommand, SeekReply};
use router::peer::{
    Executed, Operation, OperationReply, PeerFailure, PeerReply, PeerRequest, RemoteOperation,
};

use crate::codec::Message;
use crate::incoming::encode_answer;

/// Maximum number of operations in one request.
const OPERATIONS_MAX: usize = 16_384;

type Answer = Result<PeerReply, PeerFailure>;

fn arrives<T: Message + Debug>(samples: Vec<T>) {
    for sample in samples {
        let arrived: T = decode(&encode(&sample).expect("encodes")).expect("decodes");
        assert_eq!(format!("{arrived:?}"), format!("{sample:?}"));
    }
}

/// Whether a value is refused when it arrives.
fn is_refused<T: Message + Debug>(value: &T) -> bool {
    decode::<T>(&encode(value).expect("encodes")).is_err()
}

#[test]
fn all_messages_arrive_unchanged() {
    arrives(samples::requests());
    arrives(samples::answers());
    arrives(samples::raft_messages());
    arrives(samples::frames());
    arrives(samples::pings());
    arrives(samples::pongs());
    arrives(samples::snapshot_parts());
    arrives(samples::snapshot_answers());
    arrives(samples::join_requests());
    arrives(samples::join_answers());
    arrives(samples::greetings());
}

#[test]
fn a_reply_that_cannot_be_encoded_becomes_an_error() {
    let arrived: Answer =
        decode(&encode_answer(Ok(PeerReply::Status(doc! { "a\0b": 1 }))).into_bytes()).expect("decodes");
    assert!(matches!(arrived, Err(PeerFailure::Refused { .. })), "{arrived:?}");
}

#[test]
fn a_reply_that_cannot_be_encoded_does_not_affect_other_operations() {
    let executed = |reply| {
        Ok(Executed {
            reply,
            applied: LogIndex(1),
            written: None,
            lock_wait_us: None,
            plans: None,
            event_time: None,
            ages: None,
            vouch: None,
            committed: None,
        })
    };
    let outcomes =
        [OperationReply::Count(1), OperationReply::Document(doc! { "a\0b": 1 }), OperationReply::Count(2)];
    let answer = Ok(PeerReply::Operations(outcomes.map(executed).into()));
    let arrived: Answer = decode(&encode_answer(answer).into_bytes()).expect("decodes");
    let Ok(PeerReply::Operations(arrived)) = arrived else { panic!("other answers") };
    assert!(matches!(arrived.as_slice(), [Ok(_), Err(PeerFailure::Refused { .. }), Ok(_)]), "{arrived:?}");
}

#[test]
fn requests_and_answers_with_too_many_operations_are_refused() {
    let operation = samples::remote_operations()
        .into_iter()
        .find(|remote| matches!(remote.operation, Operation::Reconcile))
        .expect("one of them reconciles");
    for (count, expected) in [(OPERATIONS_MAX, false), (OPERATIONS_MAX + 1, true)] {
        assert_eq!(is_refused(&PeerRequest::Operations(vec![operation.clone(); count])), expected);
        let outcomes = vec![Err(PeerFailure::Unreachable(String::new())); count];
        assert_eq!(is_refused(&PeerReply::Operations(outcomes)), expected);
    }
}

#[test]
fn a_request_of_a_newer_program_is_refused() {
    // An unknown request without fields.
    let error = decode::<PeerRequest>(&[0x82, 0x18, 200, 0xa0]).expect_err("unknown");
    assert_eq!(error.code, Code::FAILED_TO_PARSE);
    assert!(error.message.contains("200"), "{error}");
}

#[test]
fn scans_are_checked() {
    let scan = samples::scan();
    let no_document = || DocBuf::from_validated(Bytes::from_static(b"no document"));
    let scope = HashScope { key: ShardKey::on_id(), range: HashRange { first: 2, last: 1 } };
    let refused = [
        ScanCommand { read: Box::new(ReadSpec::matching(no_document())), ..scan.clone() },
        ScanCommand { scopes: vec![scope], ..scan.clone() },
    ];
    assert!(!is_refused(&scan));
    for scan in refused {
        assert!(is_refused(&scan), "{scan:?}");
    }
    let documents = vec![samples::document(); 2];
    let unequal = ScanReply { documents, sort_keys: vec![Bytes::new()], ..ScanReply::default() };
    assert!(is_refused(&OperationReply::Scan(unequal)));
    let damaged = ScanReply { documents: vec![no_document()], ..ScanReply::default() };
    assert!(is_refused(&OperationReply::Scan(damaged)));
}

#[test]
fn seeks_and_their_results_are_checked() {
    let [mut seek, _] = samples::seeks();
    seek.ballot.round = COUNTER_MAX + 1;
    assert!(is_refused::<SeekCommand>(&seek));
    let long = Bytes::from(vec![encoding::TAG_DOCUMENT; base::limits::KEY_BYTES_MAX + 1]);
    for key in [Bytes::new(), Bytes::from_static(encoding::STATE_KEY), long] {
        assert!(is_refused(&Found { tentative: None, fence: None, key: Some(key.clone()), upsert_id: None }));
        let found = Some((Bytes::new(), key));
        assert!(is_refused(&SeekReply::Fenced { fence: samples::fence(), found, choices: None }));
    }
}

#[test]
fn batches_of_shard_copies_are_checked() {
    let [batch, begins] = samples::batches();
    let with_key = |key: Bytes| Batch { pairs: vec![(key, None)], ..batch.clone() };
    let scanned =
        |scanned: Bytes| Batch { reached: Reached { scanned, ..Reached::default() }, ..batch.clone() };
    let of_origin = |change: &dyn Fn(&mut query::state::Origin)| {
        let mut changed = begins.clone();
        changed.origins.iter_mut().for_each(change);
        changed
    };
    let too_high = COUNTER_MAX + 1;
    let mut driver = batch.driver;
    driver.term = Term(too_high);
    let long = Bytes::from(vec![encoding::TAG_DOCUMENT; base::limits::KEY_BYTES_MAX + 1]);
    let note = encoding::note_key(Timestamp::from_u64(1)).into();
    let refused = [
        with_key(Bytes::new()),
        with_key(Bytes::from_static(encoding::STATE_KEY)),
        with_key(encoding::index_prefix(base::IndexId(1)).into()),
        with_key(note),
        with_key(long.clone()),
        with_key(Bytes::from(vec![encoding::TAG_RETRY; 18])),
        scanned(Bytes::from_static(encoding::COUNT_KEY)),
        scanned(long),
        Batch { source: ShardId(too_high), ..batch.clone() },
        Batch { driver, ..batch.clone() },
        Batch { number: too_high, ..batch.clone() },
        of_origin(&|origin| origin.shard = ShardId(too_high)),
        of_origin(&|origin| origin.counted = vec![ShardId(too_high)]),
        of_origin(&|origin| origin.range = HashRange { first: 1, last: 0 }),
    ];
    assert!(!is_refused(&batch) && !is_refused(&begins));
    for batch in refused {
        assert!(is_refused(&batch), "{batch:?}");
    }
    let source = Source { shard: ShardId(1), driver: batch.driver, number: 1, reached: batch.reached };
    assert!(!is_refused(&source));
    assert!(is_refused(&Source { driver, ..source }));
}

#[test]
fn names_are_checked_and_incomplete_messages_are_refused() {
    let namespace = base::Namespace { database: "a$".to_owned(), collection: "b".to_owned() };
    assert!(is_refused(&Operation::Validate(namespace)));
    assert!(decode::<PeerRequest>(&[]).is_err());
    // An empty map and an empty array.
    for nothing in [0xa0, 0x80] {
        assert!(decode::<PeerRequest>(&[nothing]).is_err());
        assert!(decode::<RemoteOperation>(&[nothing]).is_err());
        assert!(decode::<ScanCommand>(&[nothing]).is_err());
        assert!(decode::<Executed>(&[nothing]).is_err());
        assert!(decode::<Answer>(&[nothing]).is_err());
    }
}

#[test]
fn an_error_keeps_the_node_of_the_primary() {
    let refusal = PeerFailure::Refused { error: samples::error(), primary: Some(NodeId(3)) };
    let arrived: Answer = decode(&encode_answer(Err(refusal.clone())).into_bytes()).expect("decodes");
    assert_eq!(arrived.expect_err("refused"), refusal);
    let upsert = Found {
        tentative: None,
        fence: None,
        key: None,
        upsert_id: Some(Bson::Document(samples::everything())),
    };
    arrives(vec![upsert]);
}

proptest! {
    #[test]
    fn damaged_messages_never_panic(
        request in 0..samples::requests().len(),
        answer in 0..samples::answers().len(),
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        fn spoil<T: Message>(sample: &T, damage: &[(prop::sample::Index, u8)]) {
            let mut bytes = encode(sample).expect("encodes");
            damage.iter().for_each(|(at, value)| *at.get_mut(&mut bytes) = *value);
            let _ = decode::<T>(&bytes);
        }
        spoil(&samples::requests().swap_remove(request), &damage);
        spoil(&samples::answers().swap_remove(answer), &damage);
        samples::raft_messages().iter().for_each(|message| spoil(message, &damage));
        samples::frames().iter().for_each(|frame| spoil(frame, &damage));
        samples::snapshot_parts().iter().for_each(|part| spoil(part, &damage));
    }
}
