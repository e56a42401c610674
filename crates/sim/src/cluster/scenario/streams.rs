//! Scenarios of change streams. Invariant: a stream has each event once and in order, or says that its history is lost.

use std::collections::BTreeSet;

use base::NodeId;
use base::id::CATALOG_SHARD;
use bson::{Document, doc};
use catalog::settings::{CHANGE_LOG_ENABLED, CHANGE_LOG_SECONDS};
use futures::join;
use query::transaction::TransactionStep;
use router::command::{ReadSpec, UpdateSpec, UpdateStatement, WriteStatement};
use router::peer::{Operation, PeerRequest};
use router::read_time::ReadAt;
use router::{DefinitionBackend, FIRST_NODE, OperationContext, ShardRequest, ShardingBackend};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion,
};
use super::snapshots::move_replicas;
use super::statements::{HALVES, fill_halves};
use crate::cluster::client::{encode, namespace};
use crate::cluster::cutoffs::ReadCopy;
use crate::cluster::streams::{self, Follower};
use crate::faults::{Ending, restart_after};
use crate::groups;
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// A stream on the database, or on a collection, through the router of the other clients.
async fn follow(fixture: &Fixture, collection: Option<&str>) -> Outcome<Follower> {
    fixture.upgrade().await?;
    let mut follower = Follower::new(&fixture.world, collection, Some(OTHER_ROUTER));
    follower.open().await?;
    Ok(follower)
}

/// Reads for about this long.
async fn read_for(follower: &mut Follower, ms: u64) -> Outcome {
    let until = tokio::time::Instant::now() + std::time::Duration::from_millis(ms);
    while tokio::time::Instant::now() < until {
        follower.poll(50).await?;
    }
    Ok(())
}

/// Catches up, and compares the operations and collections of all events.
async fn expect_events(follower: &mut Follower, expected: &[(&str, &str)]) -> Outcome {
    follower.check_against_replay().await?;
    fn summary(event: &Document) -> (&str, &str) {
        let collection = event.get_document("ns").ok().and_then(|ns| ns.get_str("coll").ok());
        (event.get_str("operationType").unwrap_or_default(), collection.unwrap_or_default())
    }
    expect("the events", follower.events.iter().map(summary).collect::<Vec<_>>().as_slice(), expected)
}

fn deletion(id: i32) -> WriteStatement {
    WriteStatement::Delete(Box::new(ReadSpec {
        limit: Some(1),
        ..ReadSpec::matching(encode(&doc! { "_id": id }))
    }))
}

const BOTH: [(&str, &str); 2] = [("update", PARTICIPANT), ("update", ANCHOR)];

pub(super) async fn a_stream_reads_between_a_commit_and_its_resolution(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    read_for(&mut follower, 1_500).await?;
    drop(withheld);
    expect_events(&mut follower, &BOTH).await
}

pub(super) async fn a_prepared_shard_is_dropped(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    fixture.drop_collection(PARTICIPANT).await?;
    read_for(&mut follower, 2_000).await?;
    drop(withheld);
    expect_events(&mut follower, &[BOTH[0], BOTH[1], ("drop", PARTICIPANT)]).await
}

/// The anchor's node gets a commit and a delete of its document together, so one entry could have both.
pub(super) async fn a_write_follows_a_commit_at_once(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    for round in 1..=4 {
        let mut transaction = fixture.begin(round.into()).await?;
        transaction.write(PARTICIPANT, increment()).await?;
        transaction.write(ANCHOR, insertion(&doc! { "_id": round })).await?;
        // This finds nothing, but takes away the lock for which the second delete would wait.
        fixture.write(ANCHOR, deletion(round)).await?;
        let held = fixture.gate_steps(Effect::Hold, |step| matches!(step, TransactionStep::Commit(_)));
        let process = fixture.world.node(ANCHOR_NODE).process().ok_or("the node is down")?;
        let (committed, deleted) = join!(transaction.commit(), async move {
            held.reached().await;
            process.pause();
            drop(held);
            sleep_ms(20).await;
            let resume = async {
                sleep_ms(20).await;
                process.resume();
            };
            join!(fixture.write(ANCHOR, deletion(round)), resume).0
        });
        committed.and(deleted)?;
    }
    follower.check_against_replay().await?;
    streams::apply(&follower.events, ANCHOR).map(drop)
}

/// The primary has slept through an election. It reaches the router, and the new one does not.
pub(super) async fn a_former_primary_still_reports(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let catalog_node = groups::leader_node(world, CATALOG_SHARD).ok_or("the catalog has no leader")?;
    let old = if catalog_node == PARTICIPANT_NODE { ANCHOR_NODE } else { PARTICIPANT_NODE };
    fixture.move_primary(PARTICIPANT, 0, old).await?;
    let mut follower = follow(fixture, Some(PARTICIPANT)).await?;
    let others: Vec<NodeId> =
        [FIRST_NODE, ANCHOR_NODE, PARTICIPANT_NODE].into_iter().filter(|node| *node != old).collect();
    let new = *others.iter().find(|node| **node != catalog_node).ok_or("three nodes have data")?;
    let cut: BTreeSet<_> = others.iter().flat_map(|other| [(old, *other), (*other, old)]).collect();
    let unheard = world
        .gates
        .add(Effect::LoseRequest, move |to, request| to == new && matches!(request, PeerRequest::Report(_)));
    let process = world.node(old).process().ok_or("the node is down")?;
    process.pause();
    world.network.block(&cut);
    sleep_ms(3_000).await;
    fixture.write_with(new, OperationContext::default(), PARTICIPANT, increment()).await?;
    process.resume();
    // A new stream asks all nodes for their reports.
    let mut other = follower.successor();
    let _ = join!(
        read_for(&mut follower, 1_500),
        tokio::time::timeout(std::time::Duration::from_millis(500), other.open())
    );
    world.network.unblock(&cut);
    drop(unheard);
    expect_events(&mut follower, &[BOTH[0]]).await
}

pub(super) async fn only_followers_report(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let is_report =
        |to, request: &PeerRequest| to == PARTICIPANT_NODE && matches!(request, PeerRequest::Report(_));
    let lost =
        fixture.world.gates.add(fixture.world.pick(&[Effect::LoseRequest, Effect::LoseAnswer]), is_report);
    // Until the request that the node holds is over.
    read_for(&mut follower, 1_200).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.write(ANCHOR, increment()).await?;
    read_for(&mut follower, 1_500).await?;
    drop(lost);
    expect_events(&mut follower, &BOTH).await
}

pub(super) async fn a_write_is_proposed_during_a_report(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let slow = BTreeSet::from([(PARTICIPANT_NODE, FIRST_NODE), (PARTICIPANT_NODE, ANCHOR_NODE)]);
    fixture.world.network.delay_by(&slow, 250);
    let later = async {
        sleep_ms(50).await;
        fixture.write(ANCHOR, increment()).await
    };
    let (first, second, read) =
        join!(fixture.write(PARTICIPANT, increment()), later, read_for(&mut follower, 400));
    fixture.world.network.remove_delay(&slow);
    first.and(second).and(read)?;
    follower.check_against_replay().await?;
    expect("the number of events", follower.events.len(), 2)
}

pub(super) async fn the_voters_move_away(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, Some(PARTICIPANT)).await?;
    let new = [fixture.join(6, true).await?, fixture.join(7, true).await?];
    move_replicas(fixture, [FIRST_NODE, ANCHOR_NODE], new).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    expect_events(&mut follower, &[BOTH[0]]).await
}

pub(super) async fn the_catalog_of_the_router_is_behind(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    fixture.world.network.withhold_catalog_from(Some(OTHER_ROUTER));
    for (collection, statement) in [("new", insertion(&doc! { "_id": 0 })), (ANCHOR, increment())] {
        fixture.write_with(ROUTER, OperationContext::default(), collection, statement).await?;
    }
    read_for(&mut follower, 1_200).await?;
    fixture.world.network.withhold_catalog_from(None);
    expect_events(&mut follower, &[("insert", "new"), BOTH[1]]).await
}

pub(super) async fn a_reader_is_behind_all_reshards_and_a_drop(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.split(PARTICIPANT).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    let request = ShardRequest {
        namespace: namespace(PARTICIPANT),
        key: doc! { "side": 1 },
        shards: Some(1),
        unique_ids: None,
    };
    fixture.command(|router, cx| async move { router.reshard_collection(&cx, request).await }).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.drop_collection(PARTICIPANT).await?;
    // The last shard may be archived before the read, or during it.
    sleep_ms(fixture.world.pick(&[0, 30, 3_000])).await;
    expect_events(&mut follower, &[BOTH[0], BOTH[0], BOTH[0], ("drop", PARTICIPANT)]).await
}

/// The token of an event that was removed still works, if no later one was.
pub(super) async fn the_log_is_trimmed(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, Some(PARTICIPANT)).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    while follower.events.is_empty() {
        follower.poll(100).await?;
    }
    fixture.set(CHANGE_LOG_SECONDS.name, 2).await?;
    sleep_ms(6_000).await;
    follower.successor().catch_up().await?;
    // The router of an open stream still has the event in memory.
    follower.check_against_replay().await?;
    let lost = follower.replay().on(ROUTER).catch_up().await;
    expect(
        "whether the history is lost",
        lost.is_err_and(|what| what.contains("ChangeStreamHistoryLost")),
        true,
    )
}

pub(super) async fn a_write_with_a_slow_clock_follows_the_start(fixture: &Fixture) -> Outcome {
    follow(fixture, None).await?;
    fixture.world.node(OTHER_ROUTER).clock.set_ahead(60_000);
    for _ in 0..3 {
        sleep_ms(100).await;
        let mut follower = Follower::new(&fixture.world, Some(PARTICIPANT), Some(OTHER_ROUTER));
        follower.open().await?;
        fixture.write_with(PARTICIPANT_NODE, OperationContext::default(), PARTICIPANT, increment()).await?;
        expect_events(&mut follower, &[BOTH[0]]).await?;
    }
    Ok(())
}

/// One of its statements is repeated, because the answer of a shard is lost.
pub(super) async fn a_transaction_deletes_what_it_has_inserted(fixture: &Fixture) -> Outcome {
    fill_halves(fixture).await?;
    let mut follower = follow(fixture, None).await?;
    let mut transaction = fixture.begin(1).await?;
    transaction.write(PARTICIPANT, insertion(&doc! { "_id": 1 })).await?;
    transaction.read(HALVES).await?;
    let lost = fixture.gate(Effect::LoseAnswer, |to, operation| {
        to == ANCHOR_NODE && matches!(operation, Operation::Write(_))
    });
    join!(transaction.write(HALVES, increment()), async move { lost.reached().await }).0?;
    transaction.write(PARTICIPANT, deletion(1)).await?;
    transaction.commit().await?;
    let halves = ("update", HALVES);
    expect_events(&mut follower, &[("insert", PARTICIPANT), halves, halves, ("delete", PARTICIPANT)]).await
}

/// Its statements have no events, because the log was off.
pub(super) async fn a_transaction_begins_before_the_log(fixture: &Fixture) -> Outcome {
    fixture.set(CHANGE_LOG_ENABLED.name, false).await?;
    sleep_ms(2_000).await;
    let transaction = fixture.increment_both(1).await?;
    fixture.set(CHANGE_LOG_ENABLED.name, true).await?;
    let mut follower = follow(fixture, None).await?;
    transaction.commit().await?;
    follower.check_against_replay().await?;
    expect("the number of events", follower.events.len(), 2)
}

/// The write may succeed in the dropped collection. It must not appear as one of the collection that has the name now.
pub(super) async fn a_router_writes_that_has_missed_a_drop(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    fixture.world.network.withhold_catalog_from(Some(PARTICIPANT_NODE));
    let (dropped, written) = join!(fixture.drop_collection(PARTICIPANT), async {
        sleep_ms(300).await;
        let written =
            fixture.write_with(PARTICIPANT_NODE, OperationContext::default(), PARTICIPANT, increment());
        let catch_up = async {
            sleep_ms(1_000).await;
            fixture.world.network.withhold_catalog_from(None);
        };
        join!(written, catch_up).0
    });
    dropped?;
    written?;
    fixture.write(PARTICIPANT, insertion(&doc! { "_id": 0 })).await?;
    expect_events(&mut follower, &[("drop", PARTICIPANT), ("insert", PARTICIPANT)]).await
}

pub(super) async fn the_report_of_a_write_is_lost(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    read_for(&mut follower, 1_200).await?;
    let is_report =
        |to, request: &PeerRequest| to == PARTICIPANT_NODE && matches!(request, PeerRequest::Report(_));
    let lost = fixture.world.gates.add(Effect::LoseAnswer, is_report);
    read_for(&mut follower, 1_200).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.write(ANCHOR, increment()).await?;
    read_for(&mut follower, 4_500).await?;
    drop(lost);
    expect_events(&mut follower, &BOTH).await
}

/// The first evaluation only reserves its key of a global unique index.
pub(super) async fn a_write_is_evaluated_twice(fixture: &Fixture) -> Outcome {
    let [side, _] = fill_halves(fixture).await?;
    let mut follower = follow(fixture, None).await?;
    fixture.write(HALVES, insertion(&doc! { "_id": "new", "side": side, "seat": -1 })).await?;
    expect_events(&mut follower, &[("insert", HALVES)]).await
}

pub(super) async fn a_write_is_retried_after_a_failover(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let lost = fixture.gate(Effect::LoseAnswer, |to, operation| {
        to == PARTICIPANT_NODE && matches!(operation, Operation::Write(_))
    });
    let crash = async move {
        lost.reached().await;
        sleep_ms(50).await;
        drop(lost);
        fixture.crash(PARTICIPANT_NODE).await;
    };
    join!(fixture.write(PARTICIPANT, increment()), crash).0?;
    expect_events(&mut follower, &[BOTH[0]]).await
}

pub(super) async fn an_upsert_belongs_to_another_shard(fixture: &Fixture) -> Outcome {
    let [searched, side] = fill_halves(fixture).await?;
    let mut follower = follow(fixture, None).await?;
    let upsert = UpdateStatement {
        target: ReadSpec {
            limit: Some(1),
            ..ReadSpec::matching(encode(&doc! { "_id": "new", "side": searched }))
        },
        update: UpdateSpec::Document(encode(&doc! { "$set": { "side": side, "seat": -1 } })),
        upsert: true,
        array_filters: Vec::new(),
        constants: None,
        failed_move: None,
        new_id: None,
    };
    let mut transaction = fixture.begin(1).await?;
    transaction.write(HALVES, WriteStatement::Update(Box::new(upsert))).await?;
    transaction.commit().await?;
    expect_events(&mut follower, &[("insert", HALVES)]).await
}

/// No collection may survive the event that says that its database is gone.
pub(super) async fn a_collection_is_created_while_its_database_is_dropped(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let held = fixture.world.gates.add(Effect::Hold, |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command) if matches!(**command, catalog::Command::DropDatabase { .. }))
    });
    let database = namespace(ANCHOR).database;
    let (dropped, created) = join!(
        fixture.command(|router, cx| async move { router.drop_database(&cx, &database).await }),
        async move {
            held.reached().await;
            fixture
                .write_with(ROUTER, OperationContext::default(), "new", insertion(&doc! { "_id": 0, "n": 1 }))
                .await
        }
    );
    dropped?;
    created?;
    follower.check_against_replay().await?;
    let kinds: Vec<_> =
        follower.events.iter().filter_map(|event| event.get_str("operationType").ok()).collect();
    expect("the last events", kinds.last_chunk(), Some(&["dropDatabase", "invalidate"]))?;
    expect("the documents after them", fixture.read(ROUTER, ReadAt::Now, "new").await?, Vec::new())
}

/// The hybrid clock stands still until the wall clocks have caught up. The stream must not wait as long for the abort.
pub(super) async fn a_router_dies_after_a_prepare_while_the_clock_is_ahead(fixture: &Fixture) -> Outcome {
    let mut follower = follow(fixture, None).await?;
    let clock = &fixture.world.node(ROUTER).clock;
    clock.set_ahead(120_000);
    let transaction = fixture.increment_both(1).await?;
    clock.correct_time();
    let lost = fixture.gate_steps(Effect::LoseRequest, |step| matches!(step, TransactionStep::Commit(_)));
    // A restart would advance the clock.
    let die = async {
        lost.reached().await;
        restart_after(&fixture.world, ROUTER, Ending::PowerOff, 12_000).await;
    };
    let read = async {
        lost.reached().await;
        fixture.write(ANCHOR, insertion(&doc! { "_id": 1 })).await?;
        read_for(&mut follower, 10_000).await
    };
    join!(transaction.try_commit(ROUTER), die, read).2?;
    expect("the number of events", follower.events.len(), 1)
}

/// The writes also create the collection, and it is split between them.
pub(super) async fn a_collection_is_copied_during_writes(fixture: &Fixture) -> Outcome {
    const COPIED: &str = "copied";
    let (world, mut follower, mut copies) = (&fixture.world, follow(fixture, None).await?, Vec::new());
    world.node(ROUTER).clock.set_ahead(world.pick(&[0, 3_000]));
    for id in 0..24 {
        if id == 12 {
            fixture.split(COPIED).await?;
        }
        let read = async {
            world.pause(10).await;
            ReadCopy::read(world, world.pick(&world.members()), COPIED).await
        };
        let (written, copy) = join!(fixture.write(COPIED, insertion(&doc! { "_id": id })), read);
        written?;
        copies.push(copy.ok_or("a read has failed")?);
    }
    follower.catch_up().await?;
    copies.iter().try_for_each(|copy| copy.check(&follower.events, COPIED))
}

/// The node stays in the cluster, and no timestamp shows the jump.
pub(super) async fn a_collection_is_copied_while_a_wall_clock_jumps(fixture: &Fixture) -> Outcome {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let node = fixture.world.node(PARTICIPANT_NODE);
    node.clock.set_ahead(fixture.world.pick(&[-50, -1, 1, 200]) * YEAR_MS);
    a_collection_is_copied_during_writes(fixture).await?;
    fixture.crash(PARTICIPANT_NODE).await;
    fixture.write(PARTICIPANT, increment()).await?;
    node.clock.correct_time();
    let ahead_ms = node.process().ok_or("the node is down")?.host.clock().ahead_ms();
    expect("the minutes that its timestamps are ahead", ahead_ms / 60_000, 0)
}
