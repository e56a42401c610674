//! Evaluation of requests that depends on more than documents: on the shard's state, stale candidates, and earlier
//! statements.

use std::sync::Arc;

use base::{Code, CollectionId, Epoch, ReshardId, SessionId, Timestamp};
use bson::{Bson, bson, doc};
use document::filter::Filter;
use document::update::Update;
use document::{DocRef, Variables};
use query::evaluate::{
    Candidates, ConfigChange, DocumentCheck, Outcome, PreparedChange, PreparedChanges, ReturnDocument,
    ShardCommand, ShardReply, Statement, StatementResult, WriteOp, WriteRequest,
};
use query::state::ShardState;

use crate::shard::{Options, Shard, insert_op, namespace, request};
use crate::support::context;

fn shard_with(documents: &[bson::Document]) -> Shard {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "a": 1 }, true).expect("an empty shard takes any index");
    let results = shard.write(request(documents.iter().map(insert_op).collect()));
    assert!(results.iter().all(|result| result.outcome == Ok(Outcome::Inserted)));
    shard
}

fn refusal(shard: &mut Shard, command: &ShardCommand) -> Code {
    let evaluation = shard.run(command);
    assert!(evaluation.batch.is_empty());
    evaluation.reply.expect_err("refused").code
}

/// An upsert of `{a: 1}` with its current candidates.
fn upsert(shard: &Shard) -> WriteOp {
    let (filter, update) = (doc! { "a": 1 }, doc! { "$inc": { "n": 1 } });
    shard.update_op(&filter, &update, false, Some(Bson::Int32(9)), ReturnDocument::None).expect("valid")
}

#[test]
fn requests_of_another_epoch_or_to_a_sealed_shard_are_refused() {
    let mut shard = Shard::with_state(ShardState::new(CollectionId(1), Epoch(2)));
    let mut write = request(vec![insert_op(&doc! { "_id": 1 })]);
    assert_eq!(refusal(&mut shard, &ShardCommand::Write(write.clone())), Code::STALE_CONFIG);
    write.epoch = Epoch(2);
    shard.write(write.clone());
    let seal = ShardCommand::Configure(ConfigChange::Seal(ReshardId(1)));
    assert_eq!(refusal(&mut shard, &seal), Code::ILLEGAL_OPERATION, "the shard does not write change notes");
    shard.run(&ShardCommand::Configure(ConfigChange::Note(ReshardId(1))));
    shard.run(&seal);
    assert_eq!(refusal(&mut shard, &ShardCommand::Write(write)), Code::STALE_CONFIG);
}

#[test]
fn a_repeated_change_of_state_writes_nothing() {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "a": 1 }, false).expect("an empty shard takes any index");
    let index = shard.state().indexes[0].spec.clone();
    for change in [ConfigChange::AddIndex(index.clone()), ConfigChange::MarkReady(index.id)] {
        let evaluation = shard.run(&ShardCommand::Configure(change));
        assert_eq!(evaluation.reply, Ok(ShardReply::Configured));
        assert!(evaluation.batch.is_empty());
    }
    let purge = ShardCommand::PurgeIndex(index.id);
    assert_eq!(refusal(&mut shard, &purge), Code::ILLEGAL_OPERATION);
}

#[test]
fn a_statement_needs_new_candidates_if_its_candidate_does_not_match_any_more() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 1 }]);
    let stale = upsert(&shard);
    let delete = shard.delete_op(&doc! { "a": 1 }, false, ReturnDocument::None).expect("valid");
    let change =
        shard.update_op(&doc! { "_id": 1 }, &doc! { "$set": { "a": 2 } }, false, None, ReturnDocument::None);
    shard.write(request(vec![change.expect("valid")]));
    for op in [stale, delete] {
        let results = shard.write(request(vec![op, insert_op(&doc! { "_id": 5 })]));
        assert_eq!(results.len(), 1, "an ordered request ends with this statement");
        assert_eq!(results[0].outcome, Ok(Outcome::LostCandidate));
    }
}

#[test]
fn exact_candidates_never_need_to_be_replaced() {
    let mut shard = shard_with(&[]);
    let filter = Filter::parse(DocRef::Tree(&doc! { "_id": 7 }), &Variables::default()).expect("valid");
    let key = query::encoding::document_key(&document::Value::Int32(7)).into();
    let delete = WriteOp::Delete {
        candidates: Candidates { keys: vec![key], exact: true, more: false },
        filter: Arc::new(filter),
        multi: false,
        return_document: ReturnDocument::None,
    };
    let results = shard.write(request(vec![delete]));
    assert_eq!(results[0].outcome, Ok(Outcome::Deleted { deleted: 0, document: None }));
}

#[test]
fn an_upsert_needs_new_candidates_if_a_matching_document_was_inserted_since() {
    let mut shard = shard_with(&[]);
    let op = upsert(&shard);
    shard.write(request(vec![insert_op(&doc! { "_id": 1, "a": 1 })]));
    assert_eq!(shard.write(request(vec![op]))[0].outcome, Ok(Outcome::LostCandidate));
    let op = upsert(&shard);
    let updated = Outcome::Updated { matched: 1, modified: 1, upserted: None, document: None };
    assert_eq!(shard.write(request(vec![op]))[0].outcome, Ok(updated));
}

#[test]
fn statements_see_the_changes_of_earlier_statements_in_their_request() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 1 }]);
    let free = shard.delete_op(&doc! { "_id": 1 }, false, ReturnDocument::None).expect("valid");
    let take = insert_op(&doc! { "_id": 2, "a": 1 });
    let again = insert_op(&doc! { "_id": 3, "a": 1 });
    let results = shard.write(request(vec![free, take, again]));
    assert_eq!(results[1].outcome, Ok(Outcome::Inserted));
    assert_eq!(results[2].outcome.as_ref().map_err(|error| error.code), Err(Code::DUPLICATE_KEY));
    assert_eq!(shard.documents(), [doc! { "_id": 2, "a": 1 }]);
    assert!(shard.validate().is_valid());
}

#[test]
fn an_unordered_request_continues_after_a_failure() {
    let mut shard = shard_with(&[]);
    let ops = [1, 1, 2].map(|id| insert_op(&doc! { "_id": id, "a": id }));
    let mut unordered = request(ops.into());
    unordered.ordered = false;
    let failed: Vec<bool> = shard.write(unordered).iter().map(|result| result.outcome.is_err()).collect();
    assert_eq!(failed, [false, true, false]);
}

#[test]
fn retry_records_of_idle_sessions_are_removed() {
    let mut shard = Shard::new();
    for session in 0..3 {
        let mut write = request(vec![insert_op(&doc! { "_id": i32::from(session) })]);
        write.session = Some((SessionId([session; 16]), 1));
        shard.write(write);
    }
    // Each command advances the clock of the tests by a millisecond. The third write is too new to expire.
    let expire = ShardCommand::ExpireSessions { until: Timestamp::from_millis(1_700_000_000_002) };
    assert_eq!(shard.run(&expire).reply, Ok(ShardReply::Expired { sessions: 2, done: true }));
    assert_eq!(shard.run(&expire).reply, Ok(ShardReply::Expired { sessions: 0, done: true }));
}

#[test]
fn replies_are_forgotten_in_steps_and_their_statements_do_not_run_again() {
    let (mut shard, mut writes) = (Shard::new(), Vec::new());
    for id in 0..1_100_i32 {
        let (filter, update) = (doc! { "_id": id }, doc! { "$inc": { "n": 1 } });
        let op = shard.update_op(&filter, &update, false, Some(id.into()), ReturnDocument::After);
        let mut write = request(vec![op.expect("valid")]);
        write.session = Some((SessionId((u128::MAX - u128::from(id.unsigned_abs())).to_be_bytes()), 1));
        shard.write(write.clone());
        writes.push(write);
    }
    let mut forget = |from| {
        let until = Timestamp::from_u64(u64::MAX);
        match shard.run(&ShardCommand::ForgetReplies { until, from }).reply {
            Ok(ShardReply::RepliesForgotten { rest }) => rest,
            other => panic!("{other:?}"),
        }
    };
    let rest = forget(None);
    assert!(rest.is_some());
    assert_eq!(forget(rest), None);
    let documents = shard.documents();
    for write in writes {
        assert_eq!(shard.write(write)[0].outcome, Ok(Outcome::Refused(Code(217))));
    }
    assert_eq!(shard.documents(), documents);
}

/// A command with many statements may take longer than the idle timeout of a session, and is then retried as a whole.
#[test]
fn all_retry_records_of_a_transaction_expire_together() {
    let mut shard = Shard::new();
    let insert = |stmt_id| {
        let mut write = request(Vec::new());
        write.session = Some((SessionId([1; 16]), 1));
        write.statements = [Statement { stmt_id, op: insert_op(&doc! { "_id": stmt_id }) }].into();
        write
    };
    for stmt_id in [0, 2_000, 4_000] {
        shard.write(insert(stmt_id));
    }
    let expire = |until_ms| ShardCommand::ExpireSessions { until: Timestamp::from_millis(until_ms) };
    let nothing = ShardReply::Expired { sessions: 0, done: true };
    assert_eq!(shard.run(&expire(1_700_000_000_002)).reply, Ok(nothing));
    for stmt_id in [0, 2_000, 4_000] {
        let again = shard.write(insert(stmt_id));
        assert!(again[0].repeated, "statement {stmt_id}: {again:?}");
    }
    // The pages of an older transaction expire independently.
    let mut newer = insert(1);
    newer.session = Some((SessionId([1; 16]), 2));
    shard.write(newer);
    let two = ShardReply::Expired { sessions: 2, done: true };
    assert_eq!(shard.run(&expire(1_700_000_000_003)).reply, Ok(two));
}

#[test]
fn a_blocking_sort_returns_the_documents_within_skip_and_limit() {
    let mut shard = Shard::new();
    let documents = (0..40).map(|id| doc! { "_id": id, "n": (id * 7) % 40 }).collect::<Vec<_>>();
    shard.write(request(documents.iter().map(insert_op).collect()));
    let options = Options { sort: Some(doc! { "n": -1 }), skip: 2, limit: Some(3), ..Options::default() };
    let found = shard.find(&doc! {}, &options).expect("runs");
    let numbers: Vec<i32> = found.iter().map(|document| document.get_i32("n").expect("an int")).collect();
    assert_eq!(numbers, [37, 36, 35]);
}

#[test]
fn validation_finds_missing_and_stray_entries_and_damaged_documents() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 1 }, doc! { "_id": 2, "a": 2 }]);
    let index = shard.state().indexes[0].spec.id;
    let keys: Vec<_> = shard.keys(query::encoding::index_range(index));
    let mut batch = storage::KvBatch::default();
    batch.delete(keys[0].clone());
    let stray = query::encoding::index_entry_key(index, b"\x18", b"d\x18");
    batch.put(stray.clone(), query::encoding::index_entry_value(&stray, 1, &[]));
    let documents = shard.keys(query::encoding::document_range());
    batch.put(documents[1].clone(), &b"\x01not a document"[..]);
    shard.apply(&batch);
    let report = shard.validate();
    assert_eq!((report.documents, report.invalid_documents), (1, 1));
    let all = report.errors.join("\n");
    for expected in ["has no entry", "without a document", "wrong checksum", "the counters show 2"] {
        assert!(all.contains(expected), "{expected}: {all}");
    }
}

#[test]
fn odd_locations_are_indexed_only_when_all_nodes_can_remove_their_entries() {
    let point = doc! { "type": "Point", "coordinates": [1, 2] };
    for (kind, usual, odd) in [
        ("2d", bson!([{ "x": 1, "y": 2 }, []]), bson!({ "home": [1, 2] })),
        ("2d", bson!({ "x": 1, "y": 2 }), bson!([[1, 2], {}])),
        (
            "2dsphere",
            bson!(&point),
            bson!({ "type": "GeometryCollection", "geometries": [&point], "crs": 5 }),
        ),
    ] {
        let (mut shard, key) = (Shard::new(), doc! { "at": kind });
        let insert = |shard: &mut Shard, id: i32, at: &Bson| {
            let results = shard.write(request(vec![insert_op(&doc! { "_id": id, "at": at })]));
            results[0].outcome.as_ref().err().map(|error| error.code)
        };
        assert_eq!(insert(&mut shard, 1, &odd), None);
        shard.create_index(&key, false).expect("builds");
        assert_eq!(insert(&mut shard, 2, &odd), None);

        assert_eq!(insert(&mut shard, 3, &usual), None);
        assert_eq!(shard.validate().errors, Vec::<String>::new());
    }
}

/// Earlier versions had an entry with an absent value for the other elements of an array in an index on `a.0`.
#[test]
fn changes_of_a_document_remove_the_entries_of_earlier_versions() {
    for (update, entries) in [(Some(doc! { "$set": { "a": [7] } }), 1), (None, 0)] {
        let mut shard = Shard::new();
        shard.create_index(&doc! { "a.0": 1 }, false).expect("an empty shard takes any index");
        shard.write(request(vec![insert_op(&doc! { "_id": 1, "a": [5, 6] })]));
        let index = shard.state().indexes[0].spec.id;
        let mut fields = Vec::new();
        document::key::encode(&document::Value::Null, &mut fields);
        let id = query::encoding::document_key(&document::Value::Int32(1));
        let former = query::encoding::index_entry_key(index, &fields, &id);
        let mut batch = storage::KvBatch::default();
        batch.put(former.clone(), query::encoding::index_entry_value(&former, fields.len(), &[]));
        shard.apply(&batch);
        assert_eq!(shard.keys(query::encoding::index_range(index)).len(), 2);
        let filter = doc! { "_id": 1 };
        let op = match update {
            Some(update) => shard.update_op(&filter, &update, false, None, ReturnDocument::None),
            None => shard.delete_op(&filter, false, ReturnDocument::None),
        };
        shard.write(request(vec![op.expect("a valid operation")]));
        assert_eq!(shard.keys(query::encoding::index_range(index)).len(), entries);
        assert_eq!(shard.validate().errors, Vec::<String>::new());
    }
}

#[test]
fn the_counters_are_written_once_for_an_entry_and_loaded_by_a_new_evaluator() {
    let mut shard = Shard::new();
    let (batch, _) = shard.run_together(&[
        ShardCommand::Write(request(vec![insert_op(&doc! { "_id": 1 })])),
        ShardCommand::Write(request(vec![insert_op(&doc! { "_id": 2 })])),
    ]);
    let counts = batch.ops.iter().filter(|op| op.key() == query::encoding::COUNT_KEY).count();
    assert_eq!(counts, 1);
    shard.forget();
    shard.write(request(vec![insert_op(&doc! { "_id": 3 })]));
    assert_eq!(query::execute::collection_count(shard.view().as_ref()).expect("readable").documents, 3);
    assert!(shard.validate().is_valid());
}

/// An update pipeline whose number of steps is quadratic in `numbers`.
fn count_slowly(numbers: i32) -> Update {
    let range = bson!({ "$range": [0, numbers] });
    let count = bson!({ "$size": { "$filter": { "input": range.clone(), "cond": { "$in": ["$$this", { "$concatArrays": [range, ["$$this"]] }] } } } });
    let stages = bson!([{ "$set": { "n": count } }]);
    Update::parse(document::Value::from(&stages), &[], &Variables::default()).expect("valid")
}

#[test]
fn an_expensive_update_is_only_applied_if_it_was_prepared_for_the_current_version() {
    let mut shard = shard_with(&[doc! { "_id": 1, "a": 0 }, doc! { "_id": 2, "a": 1 }]);
    let filter = Arc::new(Filter::everything());
    let op = WriteOp::Update {
        candidates: shard.candidates(&filter),
        filter,
        update: Arc::new(count_slowly(1_000)),
        upsert: None,
        multi: true,
        return_document: ReturnDocument::None,
    };
    let before = shard.documents();
    let results = shard.write(request(vec![op.clone(), insert_op(&doc! { "_id": 3 })]));
    assert_eq!(results.len(), 1, "the request ends with this statement");
    let code = |results: &[StatementResult]| results[0].outcome.as_ref().map_err(|error| error.code).err();
    assert_eq!(code(&results), Some(Code::STEP_LIMIT_EXCEEDED));
    assert_eq!(shard.documents(), before);

    let prepare = |shard: &Shard| {
        let WriteOp::Update { candidates, .. } = &op else { panic!("not an update") };
        let view = shard.view();
        let (conditions, namespace) = (DocumentCheck::default(), namespace());
        let check = conditions.for_request(&namespace, false);
        let change =
            |key| PreparedChange::new(&op, key, view.as_ref(), &check, &context()).expect("readable");
        let changes = candidates.keys.iter().map(|key| change(key)).collect();
        let prepared = Some(PreparedChanges { changes, inserted: None });
        WriteRequest { prepared, ..request(vec![op.clone()]) }
    };
    let stale = prepare(&shard);
    shard.write(request(vec![
        shard
            .update_op(&doc! { "_id": 2 }, &doc! { "$set": { "b": 1 } }, false, None, ReturnDocument::None)
            .expect("valid"),
    ]));
    assert_eq!(code(&shard.write(stale)), Some(Code::STEP_LIMIT_EXCEEDED), "one document has changed since");
    let fresh = prepare(&shard);
    assert!(shard.write(fresh)[0].outcome.is_ok());
    assert_eq!(
        shard.documents(),
        [doc! { "_id": 1, "a": 0, "n": 1_000 }, doc! { "_id": 2, "a": 1, "b": 1, "n": 1_000 }]
    );
    assert!(shard.validate().is_valid());
}

#[test]
fn a_request_that_changes_very_much_leaves_the_rest_to_the_next_one() {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "a": 1 }, false).expect("an empty shard takes any index");
    let document = |id: i32| doc! { "_id": id, "a": (0..300).collect::<Vec<i32>>(), "n": 0 };
    let inserts: Vec<_> = (0..100).map(|id| insert_op(&document(id))).collect();
    let mut inserted = 0;
    while inserted < inserts.len() {
        let executed = shard.write(request(inserts.iter().skip(inserted).cloned().collect())).len();
        assert!(executed < 50, "30,000 index entries are too many for one entry of the log");
        inserted += executed;
    }

    let update = doc! { "$set": { "a": [] }, "$inc": { "n": 1 } };
    let upsert = Some(Bson::Int32(-1));
    let op = shard.update_op(&doc! { "n": 0 }, &update, true, upsert, ReturnDocument::None).expect("valid");
    let mut repeated = request(vec![op]);
    repeated.session = Some((SessionId([1; 16]), 1));
    let mut pauses = Vec::new();
    let outcome = loop {
        let result = shard.write(repeated.clone()).pop().expect("one statement");
        match result.paused_at {
            Some(position) => pauses.push(position),
            None => break result.outcome,
        }
    };
    assert!(pauses.len() > 1 && pauses.is_sorted_by(|earlier, later| earlier < later), "{pauses:?}");
    let all = Outcome::Updated { matched: 100, modified: 100, upserted: None, document: None };
    assert_eq!(outcome, Ok(all));
    assert!(shard.documents().iter().all(|document| document.get("n") == Some(&Bson::Int32(1))));
    assert!(shard.validate().is_valid());
}

#[test]
fn a_statement_of_a_transaction_pauses_as_soon_as_it_has_written_enough() {
    let mut shard = Shard::new();
    shard.write(request((0..100).map(|id| insert_op(&doc! { "_id": id })).collect()));
    let update = doc! { "$set": { "text": "x".repeat(1 << 20) } };
    let op = shard.update_op(&doc! {}, &update, true, None, ReturnDocument::None).expect("valid");
    let cx = context_apart();
    let command = ShardCommand::Write(request(vec![op]));
    let (batch, reply) =
        query::evaluate::evaluate_apart(&cx, &shard.view(), shard.state(), None, &command).expect("no fault");
    assert!(batch.ops.len() < 20, "{} keys were changed", batch.ops.len());
    let Ok(ShardReply::Write(mut results)) = reply else { panic!("a write has results") };
    assert_eq!(results.remove(0).paused_at, Some(4));
}

fn context_apart() -> query::evaluate::WriteContext {
    let time = base::Timestamp::from_millis(1_800_000_000_000);
    query::evaluate::WriteContext {
        shard: base::ShardId(2),
        now: bson::DateTime::from_millis(time.millis()),
        commit_timestamp: time,
        command_timestamp: time,
        bug: None,
        interrupt: Some(base::Interrupt::new()),
        moves_documents: true,
        apart_on: None,
        cluster_version: base::versions::SUPPORTED.max,
    }
}

#[test]
fn a_statement_of_a_transaction_during_a_reshard_changes_only_keys_that_other_nodes_accept() {
    let mut shard = Shard::new();
    shard.run(&ShardCommand::Configure(ConfigChange::Note(ReshardId(1)))).reply.expect("it notes changes");
    let command = ShardCommand::Write(request(vec![insert_op(&doc! { "_id": 1 })]));
    let (batch, _) =
        query::evaluate::evaluate_apart(&context_apart(), &shard.view(), shard.state(), None, &command)
            .expect("no fault");
    let kinds: Vec<_> = batch.ops.iter().map(|op| char::from(op.key()[0])).collect();
    assert_eq!(kinds, ['d', 'm']);
}
