//! Scenarios of reads beside prepared transactions, and of transactions that shards stage.
//!
//! Invariants: a read waits only for a transaction that can change its result. Nobody sees a part of a staged transaction, and its
//! indexes and its events are complete.

use std::time::Duration;

use base::SessionId;
use bson::{Document, doc};
use catalog::{IndexSpec, KeyKind};
use document::{DocRef, ShardKey};
use futures::join;
use router::command::{
    CountCommand, CreateIndexesCommand, FindCommand, ReadSpec, WriteCommand, WriteStatement,
};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    DefinitionBackend, OperationContext, ReadBackend, ShardSelector, ShardingBackend, TransactionBackend,
    WriteBackend,
};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion, open_after,
};
use super::statements::{HALVES, fill_halves};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::cluster::streams::Follower;
use crate::world::sleep_ms;

/// The documents of the participant. The first one has the counter 0, and the others have 10 times their `_id`.
const DOCUMENTS: i32 = 12;

/// Lets all transactions be staged, in one entry for each key.
async fn stage_everything(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    set_threshold(fixture, 0);
    Ok(())
}

pub(super) fn set_threshold(fixture: &Fixture, bytes: usize) {
    let routers = fixture.world.processes().into_iter().filter_map(|(_, process)| process.router());
    routers.for_each(|router| router.set_staging_threshold(bytes));
}

async fn fill(fixture: &Fixture) -> Outcome {
    let statements = (1..DOCUMENTS).map(|id| insertion(&doc! { "_id": id, "n": 10 * id })).collect();
    let command = WriteCommand::new(namespace(PARTICIPANT), statements);
    fixture.command(|router, cx| async move { router.write(&cx, command).await.map(drop) }).await
}

async fn index_counters(fixture: &Fixture, is_unique: bool) -> Outcome {
    let indexes = vec![IndexSpec::new([("n".to_owned(), KeyKind::Ascending)], is_unique)];
    let command = CreateIndexesCommand { namespace: namespace(PARTICIPANT), indexes };
    fixture.command(|router, cx| async move { router.create_indexes(&cx, command).await.map(drop) }).await
}

/// The counters of the participant's documents that match.
async fn find(fixture: &Fixture, at: ReadAt, filter: Document) -> Outcome<Vec<i32>> {
    let cx = OperationContext { at, ..OperationContext::default() };
    let command = FindCommand::new(namespace(PARTICIPANT), ReadSpec::matching(encode(&filter)));
    let reply = fixture.call(OTHER_ROUTER, |router| async move { router.find(&cx, command).await }).await?;
    Ok(reply.batch.iter().filter_map(|found| found.to_document().get_i32("n").ok()).collect())
}

/// The context of a statement in the first transaction of a session.
fn context(session: u8, starts: bool) -> OperationContext {
    OperationContext {
        at: ReadAt::Transaction(TransactionStatement { number: 1, starts }),
        session: Some(SessionId([session; 16])),
        ..OperationContext::default()
    }
}

async fn commit(fixture: &Fixture, session: u8) -> Outcome {
    let cx = context(session, false);
    Ok(fixture.call(ROUTER, |router| async move { router.commit_transaction(&cx, None).await }).await?)
}

/// All counters after this many increments.
fn counters(increments: i32) -> Vec<i32> {
    (0..DOCUMENTS).map(|id| 10 * id + increments).collect()
}

pub(super) async fn reads_wait_only_for_what_they_can_meet(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    if fixture.world.chance(50) {
        stage_everything(fixture).await?;
    }
    fill(fixture).await?;
    index_counters(fixture, false).await?;
    let withheld = fixture.withhold_outcomes();
    let mut transaction = fixture.begin(1).await?;
    transaction
        .write(PARTICIPANT, update_statement(doc! { "_id": 1 }, doc! { "$set": { "n": 15 } }, false))
        .await?;
    transaction.write(PARTICIPANT, insertion(&doc! { "_id": 99, "n": 16 })).await?;
    transaction.write(ANCHOR, increment()).await?;
    transaction.commit().await?;
    let apart = async {
        for at in [ReadAt::Now, ReadAt::Snapshot(None)] {
            for filter in [
                doc! { "_id": 2 },
                doc! { "n": { "$gt": 16, "$lt": 30 } },
                doc! { "_id": { "$gt": 1, "$lt": 3 } },
            ] {
                expect("a read of other documents", find(fixture, at.clone(), filter).await?, vec![20])?;
            }
        }
        // A staged transaction would wait for all that is prepared in its snapshot.
        set_threshold(fixture, usize::MAX);
        let mut other = fixture.begin(2).await?;
        other.write(PARTICIPANT, insertion(&doc! { "_id": 98, "n": 17 })).await?;
        other.commit().await
    };
    tokio::time::timeout(Duration::from_secs(10), apart)
        .await
        .map_err(|_| "others wait for a prepared transaction")??;
    let count = CountCommand { namespace: namespace(PARTICIPANT), read: ReadSpec::default() };
    let (old, snapshot, new, count, ()) = join!(
        find(fixture, ReadAt::Now, doc! { "n": 10 }),
        find(fixture, ReadAt::Snapshot(None), doc! { "n": { "$gte": 10, "$lt": 12 } }),
        find(fixture, ReadAt::Now, doc! { "n": 16 }),
        fixture.command(|router, cx| async move { router.count(&cx, count).await }),
        open_after(withheld, 500),
    );
    expect(
        "the old, the new and all documents",
        (old?, snapshot?, new?, count?),
        (vec![], vec![], vec![16], 14),
    )
}

pub(super) async fn a_node_crashes_during_a_migration(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    stage_everything(fixture).await?;
    fill(fixture).await?;
    index_counters(fixture, true).await?;
    let mut follower = Follower::new(world, None, Some(OTHER_ROUTER));
    follower.open().await?;
    let migrate = async {
        let mut transaction = fixture.begin(1).await.ok()?;
        for collection in [PARTICIPANT, ANCHOR, PARTICIPANT] {
            transaction.write(collection, increment()).await.ok()?;
        }
        Some(transaction.outcome().await)
    };
    let crash = async {
        world.pause(2_500).await;
        fixture.crash(world.pick(&[ROUTER, ANCHOR_NODE, PARTICIPANT_NODE, PARTICIPANT_NODE])).await;
    };
    let watch = async {
        for _ in 0..100 {
            let filter = if world.chance(50) {
                doc! {}
            } else {
                doc! { "n": { "$gte": 0 } }
            };
            let at = if world.chance(50) { ReadAt::Now } else { ReadAt::Snapshot(None) };
            if let Some(found) = find(fixture, at, filter).await.ok().filter(|found| *found != counters(0)) {
                expect("the counters during the commit", found, counters(2))?;
            }
            sleep_ms(20).await;
        }
        Outcome::Ok(())
    };
    let (is_committed, (), watched) = join!(migrate, crash, watch);
    watched?;
    let times = i32::from(is_committed == Some(true));
    expect("the index", find(fixture, ReadAt::Now, doc! { "n": { "$gte": 0 } }).await?, counters(2 * times))?;
    fixture.expect(ANCHOR, &[times]).await?;
    follower.check_against_replay().await?;
    expect("the number of events", follower.events.len(), (times * (2 * DOCUMENTS + 1)) as usize)
}

pub(super) async fn an_index_is_built_during_a_migration(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    fill(fixture).await?;
    let mut transaction = fixture.begin(1).await?;
    transaction.write(PARTICIPANT, increment()).await?;
    let (built, committed) = join!(index_counters(fixture, fixture.world.chance(50)), async {
        fixture.world.pause(100).await;
        transaction.commit().await
    });
    built.and(committed)?;
    expect("the index", find(fixture, ReadAt::Now, doc! { "n": { "$gte": 0 } }).await?, counters(1))?;
    expect("an old entry", find(fixture, ReadAt::Now, doc! { "n": 10 }).await?, Vec::new())?;
    super::index_builds::several_are_built_during_writes_and_failovers(fixture).await
}

/// The documents are in different shards, and each shard must know what the other has staged.
pub(super) async fn staged_documents_exchange_unique_keys(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    let [left, right] = fill_halves(fixture).await?;
    let seat = |side: i32, seat: i32| {
        update_statement(doc! { "side": side }, doc! { "$set": { "seat": seat }, "$inc": { "n": 1 } }, false)
    };
    let mut refused = fixture.begin(1).await?;
    refused.write(HALVES, seat(left, 500)).await?;
    expect("whether a staged key is taken", refused.write(HALVES, seat(right, 500)).await.is_err(), true)?;
    let mut transaction = fixture.begin(2).await?;
    for (side, to) in [(left, 500), (right, left), (left, right)] {
        transaction.write(HALVES, seat(side, to)).await?;
    }
    transaction.commit().await?;
    let mut counters = fixture.read(OTHER_ROUTER, ReadAt::Now, HALVES).await?;
    counters.sort_unstable();
    expect("the counters", counters, vec![1, 2])
}

/// The index is newer than both snapshots, so its entries are added while the areas are locked.
pub(super) async fn two_migrations_take_one_key_of_a_new_index(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    fill(fixture).await?;
    for session in [2, 3] {
        let statement = insertion(&doc! { "_id": 100 + i32::from(session), "n": 5 });
        fixture.write_with(ROUTER, context(session, true), PARTICIPANT, statement).await?;
    }
    index_counters(fixture, true).await?;
    let (first, second) = join!(commit(fixture, 2), commit(fixture, 3));
    let committed = usize::from(first.is_ok()) + usize::from(second.is_ok());
    expect("whether both are committed", committed == 2, false)?;
    expect("the key", find(fixture, ReadAt::Now, doc! { "n": 5 }).await?, vec![5; committed])
}

pub(super) async fn a_shard_is_split_during_a_migration(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    fill(fixture).await?;
    index_counters(fixture, false).await?;
    let migrate = async {
        fixture.world.pause(300).await;
        Some(fixture.increment_both(1).await.ok()?.outcome().await)
    };
    let (is_committed, split) = join!(migrate, async {
        fixture.world.pause(300).await;
        fixture.split(PARTICIPANT).await
    });
    split?;
    let times = i32::from(is_committed == Some(true));
    let mut found = find(fixture, ReadAt::Now, doc! { "n": { "$gte": 0 } }).await?;
    found.sort_unstable();
    expect("the index", found, counters(times))?;
    fixture.expect(ANCHOR, &[times]).await
}

/// The stream of the database gets the events of the dropped collection too.
pub(super) async fn a_collection_is_dropped_during_a_migration(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    fill(fixture).await?;
    let mut follower = Follower::new(&fixture.world, None, Some(OTHER_ROUTER));
    follower.open().await?;
    let transaction = fixture.increment_both(1).await?;
    let (is_committed, dropped) = join!(transaction.outcome(), async {
        fixture.world.pause(150).await;
        fixture.drop_collection(PARTICIPANT).await
    });
    dropped?;
    let times = i32::from(is_committed);
    fixture.expect(ANCHOR, &[times]).await?;
    follower.check_against_replay().await?;
    // A drop between the preparation and the commit comes first, and no event of the collection follows it.
    let is_drop_first = follower
        .events
        .first()
        .is_some_and(|event| event.get_str("operationType").is_ok_and(|kind| kind == "drop"));
    let updates = times * if is_drop_first { 1 } else { DOCUMENTS + 1 };
    expect("the number of events with the drop", follower.events.len(), updates as usize + 1)
}

/// A merge waits for the area in its first source. A commit in the second one could keep the first one sealed.
pub(super) async fn a_merge_lets_only_the_migration_commit_that_it_waits_for(fixture: &Fixture) -> Outcome {
    stage_everything(fixture).await?;
    let [left, right] = fill_halves(fixture).await?;
    let count = |side: i32| update_statement(doc! { "side": side }, doc! { "$inc": { "n": 1 } }, false);
    fixture.write_with(ROUTER, context(2, true), HALVES, count(left)).await?;
    let merge = fixture.command(|router, cx| async move {
        router
            .merge_shards(&cx, &namespace(HALVES), &ShardSelector::Hash(0), &ShardSelector::Hash(u64::MAX))
            .await
    });
    let (merged, committed) = join!(merge, async {
        sleep_ms(10_000).await;
        fixture.write_with(ROUTER, context(3, true), HALVES, count(right)).await?;
        expect("whether the later one is committed", commit(fixture, 3).await.is_ok(), false)?;
        commit(fixture, 2).await
    });
    committed.and(merged)?;
    let mut counters = fixture.read(OTHER_ROUTER, ReadAt::Now, HALVES).await?;
    counters.sort_unstable();
    expect("the counters", counters, vec![0, 1])
}

/// The node reads both shards as one, and the first still has the old entry of the key.
pub(super) async fn a_unique_key_moves_between_the_shards_of_one_node(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    set_threshold(fixture, usize::MAX);
    fixture.split(PARTICIPANT).await?;
    index_counters(fixture, true).await?;
    for hash in [0, u64::MAX] {
        fixture.move_primary(PARTICIPANT, hash, PARTICIPANT_NODE).await?;
    }
    let half =
        |id: i32| ShardKey::new(["_id"]).hash(DocRef::Tree(&doc! { "_id": id })).map(|hash| hash >> 63);
    let [old, new] = [0, 1].map(|wanted| (1..100).find(|id| half(*id) == Ok(wanted)).expect("one of many"));
    fixture.write(PARTICIPANT, insertion(&doc! { "_id": old, "n": 7, "active": false })).await?;
    let withheld = fixture.withhold_outcomes();
    let mut transaction = fixture.begin(1).await?;
    transaction.write(PARTICIPANT, deletion(doc! { "_id": old })).await?;
    transaction.write(PARTICIPANT, insertion(&doc! { "_id": new, "n": 7, "active": true })).await?;
    transaction.commit().await?;
    let active = |at| find(fixture, at, doc! { "n": 7, "active": true });
    let (now, snapshot, ()) =
        join!(active(ReadAt::Now), active(ReadAt::Snapshot(None)), open_after(withheld, 500));
    expect("the new owner of the key", (now?, snapshot?), (vec![7], vec![7]))
}

/// Its next statement carries only a part of its changes, and does not meet the other transaction. So it sees counters below zero.
pub(super) async fn a_transaction_deletes_what_is_prepared_in_its_snapshot(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    set_threshold(fixture, usize::MAX);
    let withheld = fixture.withhold_outcomes();
    let mut first = fixture.begin(1).await?;
    for id in 1..20 {
        first.write(PARTICIPANT, insertion(&doc! { "_id": id, "n": 0 })).await?;
    }
    first.write(ANCHOR, increment()).await?;
    first.commit().await?;
    let mut second = fixture.begin(2).await?;
    drop(withheld);
    second.write(PARTICIPANT, deletion(doc! {})).await?;
    for id in 20..40 {
        second.write(PARTICIPANT, insertion(&doc! { "_id": id, "n": 1 })).await?;
    }
    second.commit().await?;
    fixture.expect(PARTICIPANT, &[1; 20]).await
}

fn deletion(filter: Document) -> WriteStatement {
    WriteStatement::Delete(Box::new(ReadSpec::matching(encode(&filter))))
}
