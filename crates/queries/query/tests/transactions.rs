//! The end of transactions on one shard.

use std::sync::Arc;

use base::{Code, CollectionId, Epoch, SessionId, ShardId, Timestamp};
use bson::{Document, doc};
use document::{DocBuf, HashRange, ShardKey, Value, Variables};
use query::evaluate::{
    Outcome, ParsedCounter, ReturnDocument, ShardCommand, ShardReply, TransactionChanges, TransactionCommand,
    WriteOp,
};
use query::state::ShardState;
use query::transaction::{Decision, DocumentChange, ShardAddress, TransactionId, TransactionStep, version};

use crate::shard::{Shard, insert_op, namespace, request};

pub(crate) const ANCHOR: ShardAddress =
    ShardAddress { collection: CollectionId(7), hashes: HashRange::WHOLE, shard: ShardId(70) };
const OTHERS: TransactionStep = TransactionStep::Prepare(ANCHOR);

pub(crate) fn id(number: i64) -> TransactionId {
    TransactionId { session: SessionId([9; 16]), number }
}

fn shard_with(documents: &[Document]) -> Shard {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "a": 1 }, true).expect("an empty shard takes any index");
    let results = shard.write(request(documents.iter().map(insert_op).collect()));
    assert!(results.iter().all(|result| result.outcome == Ok(Outcome::Inserted)));
    shard
}

/// What a transaction changes whose snapshot is the current state. `None` deletes the document.
pub(crate) fn changes(shard: &Shard, documents: &[(i32, Option<Document>)]) -> TransactionChanges {
    let view = shard.view();
    let change = |(id, document): &(i32, Option<Document>)| {
        let key = query::encoding::document_key(&Value::Int32(*id)).into();
        let version = version(view.as_ref(), &key).expect("readable");
        let document = document.as_ref().map(|document| DocBuf::encode(document).expect("small"));
        DocumentChange { key, version, document, kept: None }
    };
    let since = Timestamp::from_millis(1_700_000_000_000);
    let options = shard.state().options.clone();
    TransactionChanges {
        since,
        options,
        documents: Arc::new(documents.iter().map(change).collect()),
        retried: None,
        events: None,
        counters: Vec::new(),
    }
}

pub(crate) fn step(
    shard: &mut Shard,
    number: i64,
    step: TransactionStep,
    changes: Option<TransactionChanges>,
) -> base::Result<ShardReply> {
    let command = TransactionCommand {
        settled: Vec::new(),
        namespace: namespace(),
        epoch: Epoch(1),
        id: id(number),
        step,
        changes,
    };
    shard.run(&ShardCommand::Transaction(Box::new(command))).reply
}

fn code(reply: base::Result<ShardReply>) -> Option<Code> {
    reply.err().map(|error| error.code)
}

#[test]
fn a_transaction_is_committed_unless_a_document_was_changed_since_its_snapshot() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 1 }, doc! { "_id": 2, "a": 2 }]);
    let swap = [(1, Some(doc! { "_id": 1, "a": 2 })), (2, Some(doc! { "_id": 2, "a": 1 }))];
    let (first, second) =
        (changes(&shard, &swap), changes(&shard, &[(1, None), (3, Some(doc! { "_id": 3 }))]));
    let commit = || TransactionStep::Commit(Vec::new());
    assert_eq!(step(&mut shard, 1, commit(), Some(first)), Ok(ShardReply::Decided(Decision::Settled)));
    assert_eq!(shard.documents(), [doc! { "_id": 1, "a": 2 }, doc! { "_id": 2, "a": 1 }]);
    assert_eq!(code(step(&mut shard, 2, commit(), Some(second))), Some(Code::WRITE_CONFLICT));
    assert_eq!(shard.documents().len(), 2);
    // A repeated commit has the recorded outcome, whatever has changed since.
    assert_eq!(step(&mut shard, 1, commit(), None), Ok(ShardReply::Decided(Decision::Settled)));
    assert!(shard.validate().is_valid());
}

#[test]
fn a_counter_is_evaluated_again_unless_it_changes_a_unique_key_or_the_shard_key_or_comes_too_late() {
    let commit_over_other = |field: &str, until: u64| {
        let shard_key = ShardKey::new(["key"]);
        let mut shard =
            Shard::with_state(ShardState { shard_key, ..ShardState::new(CollectionId(1), Epoch(1)) });
        let document = doc! { "_id": 1, "key": 1, "unique": 1, "plain": 1 };
        shard.write(request(vec![insert_op(&document)]));
        // What the first evaluation has made is replaced.
        let mut written = changes(&shard, &[(1, Some(document))]);
        let update = |shard: &Shard, change: Document| {
            shard.update_op(&doc! { "_id": 1 }, &change, false, None, ReturnDocument::None).expect("valid")
        };
        let by = i32::from(field != "key");
        let change = doc! { "$inc": { "n": 1, field: by } };
        let WriteOp::Update { filter, update: change, .. } = update(&shard, change) else { unreachable!() };
        written.counters.push(ParsedCounter {
            key: written.documents[0].key.clone(),
            filter,
            update: change,
            variables: Variables::default(),
            bypasses_validator: false,
            until: Timestamp::from_u64(until),
        });
        shard.create_index(&doc! { "unique": 1 }, true).expect("no duplicates");
        shard.write(request(vec![update(&shard, doc! { "$inc": { "n": 10 } })]));
        let refusal = code(step(&mut shard, 1, TransactionStep::Commit(Vec::new()), Some(written)));
        (refusal, shard.documents()[0].get_i32("n").expect("incremented"))
    };
    assert_eq!(commit_over_other("plain", u64::MAX), (None, 11));
    for (field, until) in [("unique", u64::MAX), ("key", u64::MAX), ("plain", 1)] {
        assert_eq!(commit_over_other(field, until), (Some(Code::WRITE_CONFLICT), 10), "{field}");
    }
}

#[test]
fn a_transaction_whose_outcome_was_asked_for_is_never_committed_later() {
    let mut shard = shard_with(&[]);
    let aborted = Ok(ShardReply::Decided(Decision::Aborted));
    assert_eq!(step(&mut shard, 1, TransactionStep::Decide, None), aborted);
    let late = changes(&shard, &[(1, Some(doc! { "_id": 1 }))]);
    assert_eq!(step(&mut shard, 1, TransactionStep::Commit(Vec::new()), Some(late)), aborted);
    assert!(shard.documents().is_empty());
}

#[test]
fn nobody_else_writes_what_a_prepared_transaction_will_write() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 1 }, doc! { "_id": 2, "a": 2 }]);
    let written = [(1, Some(doc! { "_id": 1, "a": 5 })), (3, Some(doc! { "_id": 3, "a": 3 }))];
    let written = changes(&shard, &written);
    assert_eq!(step(&mut shard, 1, OTHERS, Some(written.clone())), Ok(ShardReply::Done));
    assert_eq!(step(&mut shard, 1, OTHERS, Some(written)), Ok(ShardReply::Done), "repeated");
    // A new leader knows it too.
    shard.forget();

    let update = |shard: &Shard, id: i32, a: i32| {
        let (filter, update) = (doc! { "_id": id }, doc! { "$set": { "a": a } });
        shard.update_op(&filter, &update, false, None, ReturnDocument::None).expect("valid")
    };
    let blocked = [
        ("an update of the document", update(&shard, 1, 7)),
        ("an insert of the document", insert_op(&doc! { "_id": 3, "a": 9 })),
        ("a unique value that it takes", insert_op(&doc! { "_id": 4, "a": 5 })),
        ("a unique value that it frees", update(&shard, 2, 1)),
    ];
    for (what, op) in blocked {
        let results = shard.write(request(vec![op, insert_op(&doc! { "_id": 99, "a": 99 })]));
        let codes: Vec<_> =
            results.iter().map(|result| result.outcome.as_ref().err().map(|e| e.code)).collect();
        assert_eq!(codes, [Some(Code::LOCK_BUSY)], "{what}");
    }
    let other = changes(&shard, &[(1, None)]);
    assert_eq!(
        code(step(&mut shard, 2, TransactionStep::Commit(Vec::new()), Some(other))),
        Some(Code::WRITE_CONFLICT)
    );
    assert!(shard.create_index(&doc! { "b": 1 }, false).is_err(), "it was not checked against a new index");
    assert!(shard.write(request(vec![update(&shard, 2, 8)]))[0].outcome.is_ok(), "others go on");

    let committed = Timestamp::from_millis(1_700_000_100_000);
    for _ in 0..2 {
        let resolved = step(&mut shard, 1, TransactionStep::Resolve(Some(committed)), None);
        assert_eq!(resolved, Ok(ShardReply::Done));
    }
    assert_eq!(
        shard.documents(),
        [doc! { "_id": 1, "a": 5 }, doc! { "_id": 2, "a": 8 }, doc! { "_id": 3, "a": 3 }]
    );
    assert!(shard.write(request(vec![update(&shard, 1, 7)]))[0].outcome.is_ok());
    assert!(shard.validate().is_valid());
}

#[test]
fn the_steps_of_a_transaction_do_not_write_the_definition_of_the_shard_again() {
    let mut shard = shard_with(&[]);
    let mut run = |number: i32, step| {
        let written = changes(&shard, &[(number, Some(doc! { "_id": number, "a": number }))]);
        let (id, changes) = (id(number.into()), Some(written));
        let command = TransactionCommand {
            namespace: namespace(),
            epoch: Epoch(1),
            id,
            step,
            changes,

            settled: Vec::new(),
        };
        let batch = shard.run(&ShardCommand::Transaction(Box::new(command))).batch;
        shard.forget();
        (batch.last_write(query::encoding::STATE_KEY).is_some(), shard.state().prepared.len())
    };
    assert_eq!(run(1, OTHERS), (true, 1), "the state notes that transactions are stored apart");
    assert_eq!(run(2, OTHERS), (false, 2));
    assert_eq!(run(3, OTHERS), (false, 3));
    assert_eq!(run(1, TransactionStep::Resolve(Some(Timestamp::from_millis(1_700_000_100_000)))), (false, 2));
    assert_eq!(run(4, TransactionStep::Commit(vec![ANCHOR])), (false, 2));
    assert_eq!(run(4, TransactionStep::Forget), (false, 2));
}

#[test]
fn an_anchor_remembers_a_transaction_until_the_other_shards_know_that_it_is_committed() {
    let mut shard = shard_with(&[]);
    let written = changes(&shard, &[(1, Some(doc! { "_id": 1, "a": 1 }))]);
    let commit = TransactionStep::Commit(vec![ANCHOR]);
    let Ok(ShardReply::Decided(Decision::Committed(time))) = step(&mut shard, 1, commit, Some(written))
    else {
        panic!("it is committed");
    };
    // The session goes on meanwhile.
    let next = changes(&shard, &[(2, Some(doc! { "_id": 2, "a": 2 }))]);
    step(&mut shard, 2, TransactionStep::Commit(Vec::new()), Some(next)).expect("committed");
    shard.forget();
    let committed = Ok(ShardReply::Decided(Decision::Committed(time)));
    assert_eq!(step(&mut shard, 1, TransactionStep::Decide, None), committed);
    assert_eq!(step(&mut shard, 1, TransactionStep::Forget, None), Ok(ShardReply::Done));
    assert!(!shard.state().has_open_transactions());
}
