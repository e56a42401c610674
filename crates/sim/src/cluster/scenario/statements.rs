//! Scenarios of statements on several shards. Invariants: a statement takes effect at most once, and leaves nothing behind that
//! keeps others from writing. A key of a unique index is in one shard.

use std::sync::atomic::{AtomicBool, Ordering};

use base::Code;
use bson::doc;
use catalog::{CollectionOptions, IndexSpec, KeyKind, Validation};
use document::{DocRef, ShardKey};
use futures::future::try_join_all;
use futures::join;
use query::transaction::TransactionStep;
use router::command::{CreateIndexesCommand, WriteCommand, WriteStatement};
use router::peer::Operation;
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    DefinitionBackend, ExecutionBackend, FIRST_NODE, OperationContext, ShardRequest, ShardingBackend,
    TransactionBackend, WriteBackend,
};

use super::Outcome;
use super::fixture::{
    ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, context_at, expect, increment,
    insertion, open_after,
};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// A collection with two shards by `side`, and a unique index on `seat`.
pub(super) const HALVES: &str = "halves";

/// Creates [`HALVES`], with its primaries on different nodes. Returns a side of each shard.
pub(super) async fn create_halves(fixture: &Fixture) -> Outcome<[i32; 2]> {
    let request = ShardRequest {
        namespace: namespace(HALVES),
        key: doc! { "side": 1 },
        shards: Some(2),
        unique_ids: None,
    };
    fixture.command(|router, cx| async move { router.shard_collection(&cx, request).await }).await?;
    let indexes = vec![IndexSpec::new([("seat".to_owned(), KeyKind::Ascending)], true)];
    let command = CreateIndexesCommand { namespace: namespace(HALVES), indexes };
    fixture.command(|router, cx| async move { router.create_indexes(&cx, command).await }).await?;
    fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(HALVES, u64::MAX, ANCHOR_NODE).await?;
    let half =
        |side: i32| ShardKey::new(["side"]).hash(DocRef::Tree(&doc! { "side": side })).map(|hash| hash >> 63);
    Ok([0, 1].map(|wanted| (0..100).find(|side| half(*side) == Ok(wanted)).expect("one of many")))
}

pub(super) fn seated(side: i32, seat: i32) -> WriteStatement {
    insertion(&doc! { "_id": side, "side": side, "seat": seat, "n": 0 })
}

/// Like [`create_halves`], with a document in each shard.
pub(super) async fn fill_halves(fixture: &Fixture) -> Outcome<[i32; 2]> {
    let sides = create_halves(fixture).await?;
    for side in sides {
        fixture.write(HALVES, seated(side, side)).await?;
    }
    Ok(sides)
}

/// The client does not notice: the router repeats the statement, without what the other shard has answered.
pub(super) async fn the_answer_of_one_shard_is_lost(fixture: &Fixture) -> Outcome {
    fill_halves(fixture).await?;
    let mut transaction = fixture.begin(1).await?;
    // Now the router knows the primaries.
    transaction.read(HALVES).await?;
    let gate = fixture.gate(Effect::LoseAnswer, |to, _| to == ANCHOR_NODE);
    let (written, _) = join!(transaction.write(HALVES, increment()), async move { gate.reached().await });
    written?;
    transaction.commit().await?;
    fixture.expect(HALVES, &[1, 1]).await
}

pub(super) async fn an_abort_overtakes_a_statement(fixture: &Fixture) -> Outcome {
    let mut transaction = fixture.begin(1).await?;
    let gate = fixture.gate(Effect::Hold, |_, operation| matches!(operation, Operation::Write(_)));
    let cx = transaction.context();
    let (_, aborted) = join!(transaction.write(PARTICIPANT, increment()), async move {
        gate.reached().await;
        fixture.call(ROUTER, |router| async move { router.abort_transaction(&cx, None).await }).await
    });
    aborted?;
    expect("a commit after the abort", transaction.outcome().await, false)?;
    fixture.increment_both(2).await?.commit().await?;
    fixture.expect_both(1).await
}

/// The new primary has no cache. Later, a delayed duplicate leaves an old one at the first primary.
pub(super) async fn a_primary_changes_while_it_caches_the_writes(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    super::areas::set_threshold(fixture, 1 << 20);
    let mut transaction = fixture.begin(1).await?;
    transaction.write(PARTICIPANT, insertion(&doc! { "_id": 1, "n": 0, "text": "x".repeat(2_000) })).await?;
    let gate = fixture.gate(Effect::Hold, |to, _| to == PARTICIPANT_NODE);
    let (read, request) = join!(transaction.read(PARTICIPANT), async move { gate.reached().await });
    read?;
    for (count, node) in [(1, FIRST_NODE), (2, PARTICIPANT_NODE)] {
        transaction.write(PARTICIPANT, increment()).await?;
        expect("the counters", transaction.read(PARTICIPANT).await?, vec![count; 2])?;
        fixture.move_primary(PARTICIPANT, 0, node).await?;
    }
    transaction.write(PARTICIPANT, increment()).await?;
    transaction.read(PARTICIPANT).await?;
    fixture.deliver_late(request).await;
    expect("the counters after the duplicate", transaction.read(PARTICIPANT).await?, vec![3, 3])?;
    transaction.commit().await?;
    fixture.expect(PARTICIPANT, &[3, 3]).await
}

/// The router's own replica hears of a commit only with the next tick.
pub(super) async fn a_transaction_reads_on_a_secondary_that_is_behind(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    for count in 1..=10 {
        fixture
            .world
            .network
            .delay_by(&[(PARTICIPANT_NODE, FIRST_NODE)].into(), fixture.world.pick(&[0, 100]));
        fixture.write(PARTICIPANT, increment()).await?;
        for (starts, pause_ms) in [(true, 0), (false, 150), (false, 0)] {
            let at = ReadAt::Transaction(TransactionStatement { number: count.into(), starts });
            expect("the counter", fixture.read(FIRST_NODE, at, PARTICIPANT).await?, vec![count])?;
            fixture.world.pause(pause_ms).await;
        }
    }
    Ok(())
}

/// Each of two internal transactions needs the shard that the other begins with.
pub(super) async fn documents_move_in_opposite_directions(fixture: &Fixture) -> Outcome {
    let [left, right] = fill_halves(fixture).await?;
    let moving = |from: i32, to: i32| {
        let change = doc! { "$set": { "side": to }, "$inc": { "n": 1 } };
        fixture.write(HALVES, update_statement(doc! { "_id": from, "side": from }, change, false))
    };
    let together = fixture.gate_steps(Effect::Hold, |_| true);
    let (one, other, ()) = join!(moving(left, right), moving(right, left), open_after(together, 500));
    expect("the moved documents", one?.n_modified + other?.n_modified, 2)?;
    fixture.expect(HALVES, &[1, 1]).await
}

/// An upsert has inserted into the other shard. The shard of its filter has no retry record yet, but gets a matching document.
pub(super) async fn a_retry_meets_a_prepared_move(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let [left, right] = create_halves(fixture).await?;
    // Only one of the two shards prepares.
    for (round, from, to) in [(1, left, right), (2, right, left)] {
        let attempt = || {
            let cx = OperationContext { txn_number: Some(round), ..context_at(ReadAt::Now) };
            let change =
                doc! { "$setOnInsert": { "_id": round, "seat": round, "side": to }, "$inc": { "n": 1 } };
            let mut statement = update_statement(doc! { "side": from, "round": round }, change, false);
            if let WriteStatement::Update(update) = &mut statement {
                update.upsert = true;
            }
            fixture.write_with(ROUTER, cx, HALVES, statement)
        };
        let withheld = fixture.withhold_outcomes();
        let first = attempt().await?;
        let retry = async {
            let matching = doc! { "_id": -round, "seat": -round, "side": from, "round": round, "n": 0 };
            fixture.write(HALVES, insertion(&matching)).await?;
            expect("the retry", attempt().await?.upserted, first.upserted)
        };
        join!(retry, open_after(withheld, 500)).0?;
    }
    fixture.expect(HALVES, &[0, 0, 1, 1]).await
}

/// A client retries after each timeout, while its earlier attempts go on. Many of them have waited for the end of an outage.
pub(super) async fn ever_more_attempts_move_one_document(fixture: &Fixture) -> Outcome {
    const AT_ONCE: u64 = 100;
    const LATER: u64 = 50;
    fixture.upgrade().await?;
    let [left, right] = create_halves(fixture).await?;
    fixture.write(HALVES, seated(left, left)).await?;
    let is_answered = &AtomicBool::new(false);
    let attempt = |number: u64| async move {
        sleep_ms(number.saturating_sub(AT_ONCE) * 200).await;
        if is_answered.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let cx = OperationContext { txn_number: Some(1), ..context_at(ReadAt::Now) };
        let change = doc! { "$set": { "side": right }, "$inc": { "n": 1 } };
        let statement = update_statement(doc! { "seat": left }, change, false);
        let node = fixture.world.pick(&[FIRST_NODE, ROUTER, OTHER_ROUTER]);
        let reply = fixture.write_with(node, cx, HALVES, statement).await?;
        is_answered.store(true, Ordering::Relaxed);
        expect("the moved documents", reply.n, 1).map(|()| true)
    };
    let were_sent = try_join_all((0..AT_ONCE + LATER).map(attempt)).await?;
    expect("an attempt after ten seconds", were_sent.last(), Some(&false))?;
    fixture.expect(HALVES, &[1]).await
}

/// An ordered insert is committed, but one of its shards has only prepared it. The retry's documents have other generated ids.
pub(super) async fn a_retry_with_other_ids_meets_prepared_inserts(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let key = doc! { "_id": 1 };
    let request = ShardRequest { namespace: namespace(HALVES), key, shards: Some(2), unique_ids: None };
    fixture.command(|router, cx| async move { router.shard_collection(&cx, request).await }).await?;
    fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(HALVES, u64::MAX, ANCHOR_NODE).await?;
    for round in 1..=4 {
        let attempt = || {
            fixture.call(ROUTER, move |router| async move {
                let cx = OperationContext { txn_number: Some(round), ..context_at(ReadAt::Now) };
                let statements = (0..6).map(|_| insertion(&doc! { "_id": router.new_object_id(), "n": 0 }));
                let command = WriteCommand::new(namespace(HALVES), statements.collect());
                router.write(&cx, WriteCommand { generated_ids: (0..6).collect(), ..command }).await
            })
        };
        let withheld = fixture.withhold_outcomes();
        attempt().await?;
        expect("the retry", join!(attempt(), open_after(withheld, 500)).0?.n, 6)?;
    }
    fixture.expect(HALVES, &[0; 24]).await
}

pub(super) async fn a_unique_key_is_taken_after_the_snapshot(fixture: &Fixture) -> Outcome {
    let [left, right] = create_halves(fixture).await?;
    let mut transaction = fixture.begin(1).await?;
    transaction.write(HALVES, seated(left, 7)).await?;
    let (inserted, is_committed) = join!(fixture.write(HALVES, seated(right, 7)), async {
        fixture.world.pause(40).await;
        transaction.outcome().await
    });
    expect("the documents with the seat", inserted?.n + u64::from(is_committed), 1)?;
    fixture.expect(HALVES, &[0]).await
}

/// The other shard has answered that the key is free. Before the answer arrives, it asks an interim primary for the same key.
pub(super) async fn a_primary_changes_while_it_has_reserved_a_key(fixture: &Fixture) -> Outcome {
    let [left, right] = create_halves(fixture).await?;
    let gate = fixture.gate(Effect::HoldAnswer, |to, operation| {
        to == ANCHOR_NODE && matches!(operation, Operation::CheckKeys(_))
    });
    let (first, second) = join!(fixture.write(HALVES, seated(left, 7)), async move {
        gate.reached().await;
        fixture.move_primary(HALVES, 0, FIRST_NODE).await?;
        let second = fixture.write(HALVES, seated(right, 7)).await;
        fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
        second
    });
    expect("the documents with the seat", first?.n + second?.n, 1)?;
    fixture.expect(HALVES, &[0]).await
}

/// Inserts a document into each shard, in one ordered command. Returns how many were inserted, and the codes of the errors.
async fn insert_both(fixture: &Fixture, sides: [i32; 2]) -> Outcome<(u64, Vec<Code>)> {
    let command = WriteCommand::new(namespace(HALVES), sides.map(|side| seated(side, side)).into());
    let reply = fixture.command(|router, cx| async move { router.write(&cx, command).await }).await?;
    Ok((reply.n, reply.write_errors.iter().map(|(_, error)| error.code).collect()))
}

/// The second document is prepared when the first one turns out to be a duplicate.
pub(super) async fn a_key_of_an_ordered_insert_is_taken_before_its_commit(fixture: &Fixture) -> Outcome {
    let [left, right] = create_halves(fixture).await?;
    fixture.upgrade().await?;
    let gate = fixture.gate_steps(Effect::Hold, |step| matches!(step, TransactionStep::Commit(_)));
    let (both, other) = join!(insert_both(fixture, [right, left]), async move {
        gate.reached().await;
        fixture.write(HALVES, seated(right, -1)).await
    });
    expect("the other insert", other?.n, 1)?;
    expect("the ordered insert", both?, (0, vec![Code::DUPLICATE_KEY]))?;
    fixture.expect(HALVES, &[0]).await
}

/// The router has validated the documents by the old options.
pub(super) async fn a_validator_overtakes_an_ordered_insert(fixture: &Fixture) -> Outcome {
    let sides = create_halves(fixture).await?;
    fixture.upgrade().await?;
    let gate = fixture.gate_steps(Effect::Hold, |step| matches!(step, TransactionStep::Prepare(_)));
    let validate = |options: &CollectionOptions| {
        let validation = Validation { validator: Some(encode(&doc! { "n": 1 })), ..Validation::default() };
        Ok(CollectionOptions { validation, ..options.clone() })
    };
    let (both, changed) = join!(insert_both(fixture, sides), async move {
        gate.reached().await;
        fixture
            .command(
                |router, cx| async move { router.change_options(&cx, &namespace(HALVES), &validate).await },
            )
            .await
    });
    changed?;
    expect("the ordered insert", both?, (0, vec![Code::DOCUMENT_VALIDATION_FAILURE]))?;
    fixture.expect(HALVES, &[]).await
}
