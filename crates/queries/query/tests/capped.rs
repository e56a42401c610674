//! Capped collections: the order of insertion, the removal of the oldest documents, and the validation of writes.

use base::{Code, CollectionId, Epoch};
use bson::{Bson, Document, doc};
use catalog::{CappedLimits, CollectionOptions, Validation, ValidationAction, ValidationLevel};
use document::DocBuf;
use query::evaluate::{ConfigChange, Outcome, ReturnDocument, ShardCommand};
use query::state::ShardState;

use crate::shard::{Options, Shard, insert_op, request};

fn capped(size_bytes: u64, documents_max: Option<u64>) -> Shard {
    let capped = Some(CappedLimits { size_bytes, documents_max });
    with_options(CollectionOptions { capped, ..CollectionOptions::default() })
}

fn with_options(options: CollectionOptions) -> Shard {
    Shard::with_state(ShardState { options, ..ShardState::new(CollectionId(1), Epoch(1)) })
}

fn insert(shard: &mut Shard, ids: &[i32]) {
    let ops = ids.iter().map(|id| insert_op(&doc! { "_id": id, "a": 1 })).collect();
    assert!(shard.write(request(ops)).iter().all(|result| result.outcome == Ok(Outcome::Inserted)));
}

fn ids(shard: &Shard, filter: &Document, options: &Options) -> Vec<i32> {
    let found = shard.find(filter, options).expect("valid");
    found.iter().map(|document| document.get_i32("_id").expect("a number")).collect()
}

#[test]
fn documents_are_found_in_the_order_of_insertion() {
    let mut shard = capped(1 << 20, None);
    insert(&mut shard, &[5, 2]);
    insert(&mut shard, &[8, 1]);
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [5, 2, 8, 1]);
    let reverse = Options { hint: Some(Bson::Document(doc! { "$natural": -1 })), ..Options::default() };
    assert_eq!(ids(&shard, &doc! {}, &reverse), [1, 8, 2, 5]);

    let update =
        shard.update_op(&doc! { "_id": 5 }, &doc! { "$set": { "a": 2 } }, false, None, ReturnDocument::None);
    shard.write(request(vec![update.expect("valid")]));
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [5, 2, 8, 1], "an update keeps the place");
    assert!(shard.validate().is_valid());
}

#[test]
fn the_oldest_documents_are_removed_in_the_entry_that_exceeds_a_limit() {
    let mut shard = capped(1 << 20, Some(3));
    shard.create_index(&doc! { "a": 1 }, false).expect("an empty shard takes any index");
    insert(&mut shard, &[5, 4, 3]);
    insert(&mut shard, &[2]);
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [4, 3, 2]);
    insert(&mut shard, &[10, 11, 12, 13, 14]);
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [12, 13, 14], "also those of the same request");
    assert!(shard.validate().is_valid());
}

#[test]
fn a_document_that_is_larger_than_the_collection_stays_alone() {
    let mut shard = capped(1, None);
    insert(&mut shard, &[1]);
    insert(&mut shard, &[2]);
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [2]);
}

#[test]
fn new_limits_apply_to_the_next_insert() {
    let mut shard = capped(1 << 20, None);
    insert(&mut shard, &[1, 2, 3, 4]);
    let capped = Some(CappedLimits { size_bytes: 1 << 20, documents_max: Some(2) });
    let options = Box::new(CollectionOptions { capped, ..CollectionOptions::default() });
    shard.run(&ShardCommand::Configure(ConfigChange::Revise { since: Epoch(2), options }));
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [1, 2, 3, 4]);
    let mut write = request(vec![insert_op(&doc! { "_id": 5, "a": 1 })]);
    write.epoch = Epoch(2);
    shard.write(write);
    assert_eq!(ids(&shard, &doc! {}, &Options::default()), [4, 5]);
}

fn validated(level: Option<ValidationLevel>, action: Option<ValidationAction>) -> Shard {
    let validator = DocBuf::encode(&doc! { "a": { "$gt": 0 } }).expect("encodes");
    let validation = Validation { validator: Some(validator), level, action };
    with_options(CollectionOptions { validation, ..CollectionOptions::default() })
}

fn outcome(shard: &mut Shard, document: Document) -> Option<Code> {
    let mut results = shard.write(request(vec![insert_op(&document)]));
    results.pop().expect("one statement").outcome.err().map(|error| error.code)
}

#[test]
fn invalid_documents_are_refused() {
    let mut shard = validated(None, None);
    assert_eq!(outcome(&mut shard, doc! { "_id": 1, "a": 1 }), None);
    assert_eq!(outcome(&mut shard, doc! { "_id": 2, "a": 0 }), Some(Code::DOCUMENT_VALIDATION_FAILURE));
    let mut bypassing = request(vec![insert_op(&doc! { "_id": 2, "a": 0 })]);
    bypassing.bypasses_validator = true;
    assert_eq!(shard.write(bypassing)[0].outcome, Ok(Outcome::Inserted));
    assert_eq!(outcome(&mut validated(None, Some(ValidationAction::Warn)), doc! { "_id": 1 }), None);
    assert_eq!(outcome(&mut validated(Some(ValidationLevel::Off), None), doc! { "_id": 1 }), None);
}

#[test]
fn a_moderate_validator_ignores_updates_of_documents_that_were_invalid_before() {
    for (level, expected) in [
        (ValidationLevel::Moderate, None),
        (ValidationLevel::Strict, Some(Code::DOCUMENT_VALIDATION_FAILURE)),
    ] {
        let mut shard = validated(Some(level), None);
        let mut bypassing = request(vec![insert_op(&doc! { "_id": 1, "a": 0 })]);
        bypassing.bypasses_validator = true;
        shard.write(bypassing);
        let update = shard.update_op(
            &doc! { "_id": 1 },
            &doc! { "$set": { "b": 2 } },
            false,
            None,
            ReturnDocument::None,
        );
        let mut results = shard.write(request(vec![update.expect("valid")]));
        assert_eq!(
            results.pop().expect("one statement").outcome.err().map(|error| error.code),
            expected,
            "{level:?}"
        );
    }
}
