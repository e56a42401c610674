//! Counts the round trips between nodes and the fsyncs that a client waits for in each kind of operation.
//!
//! Each operation is timed with short delays, with longer links, and with slower disks. The differences are the counts. Invariant: every
//! answer is checked.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Timestamp};
use bson::doc;
use futures::future::try_join_all;
use router::command::{FindCommand, ReadPreference, WriteCommand, WriteStatement};
use router::read_time::{Cutoff, ReadAt};
use router::{OperationContext, ReadBackend, Router, WriteBackend};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{ANCHOR, Fixture, OTHER_ROUTER, PARTICIPANT, context_at, expect, find_all, insertion};
use super::sessions::Session;
use super::statements::{HALVES, create_halves};
use crate::cluster::client::{namespace, update_statement};
use crate::world::network::NetworkConditions;
use crate::world::sleep_ms;

/// A round trip and an fsync, in milliseconds: the usual ones, and each of them longer by [`STEP_MS`].
const DELAYS: [(u64, u64); 3] = [(6, 6), (6 + STEP_MS, 6), (6, 6 + STEP_MS)];
const STEP_MS: u64 = 10;
/// The median of so many runs counts. The first ones teach the router what pays.
const RUNS: usize = 9;

/// So many clients take turns with their transfers.
const PAYERS: u32 = 50;
const TRANSFER_INTERVAL: Duration = Duration::from_millis(5);

/// What is timed, in the order of [`run_each`], and then [`sum_beside_transfers`].
const STEPS: [&str; 14] = [
    "insert",
    "update by _id",
    "ordered insert in two shards",
    "transaction: snapshot and first read",
    "transaction: write in that shard",
    "transaction: commit in one shard",
    "transaction: read in another shard",
    "transaction: write in another shard",
    "transaction: commit in two shards",
    "causal read",
    "read, now and then",
    "read, one after the other",
    "read of two shards",
    "the same beside 200 transfers a second",
];

/// Reports the counts of a client of this node as figures.
pub(super) async fn count(fixture: &Fixture, node: NodeId) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    let (sides, mut session, mut medians) =
        (create_halves(fixture).await?, fixture.session(node), Vec::new());
    for (payer, side) in (0..PAYERS).flat_map(|payer| sides.map(|side| (payer, side))) {
        let seat = format!("{payer} {side}");
        fixture.write(HALVES, insertion(&doc! { "_id": &seat, "side": side, "seat": &seat, "n": 0 })).await?;
    }
    let members = world.members();
    let links = BTreeSet::from_iter(
        members.iter().flat_map(|from| members.iter().map(|to| (*from, *to))).filter(|(from, to)| from != to),
    );
    world.network.set_conditions(NetworkConditions { keeps_order: true, ..NetworkConditions::default() });
    for (round_trip_ms, fsync_ms) in DELAYS {
        world.network.set_distance(&links, round_trip_ms / 2);
        world.processes().iter().for_each(|(_, process)| process.set_fsync(fsync_ms));
        let mut runs = Vec::new();
        for _ in 0..RUNS {
            runs.push(run_each(fixture, (node, &mut session), sides).await?);
        }
        let median = |step: usize| {
            let mut times = Vec::from_iter(runs.iter().filter_map(|run| run.get(step).copied()));
            times.select_nth_unstable(RUNS / 2).1.as_secs_f64() * 1e3
        };
        let mut typical = Vec::from_iter((0..STEPS.len() - 1).map(median));
        typical.push(sum_beside_transfers(fixture, node, sides).await?.as_secs_f64() * 1e3);
        medians.push(typical);
    }
    let [usual, far, slow] = &medians[..] else { unreachable!("one for each of the delays") };
    for (((step, usual), far), slow) in STEPS.iter().zip(usual).zip(far).zip(slow) {
        let count = |longer: &f64| ((longer - usual) / STEP_MS as f64).round() as i64;
        world.figure(format!("{step:40}{} r + {} f", count(far), count(slow)));
    }
    Ok(())
}

/// The time of each of [`STEPS`].
async fn run_each(
    fixture: &Fixture,
    (node, session): (NodeId, &mut Session<'_>),
    sides: [i32; 2],
) -> Outcome<Vec<Duration>> {
    let (mut times, number) = (Vec::new(), || fixture.world.history.lock().now().cast_signed());
    let write = async |collection: &str, statements: Vec<WriteStatement>| {
        let (cx, count) =
            (OperationContext { txn_number: Some(number()), ..context_at(ReadAt::Now) }, statements.len());
        let command = WriteCommand::new(namespace(collection), statements);
        expect(
            "the written documents",
            fixture.call(node, |router| async move { router.write(&cx, command).await }).await?.n,
            count as u64,
        )
    };
    let (own, change) = (doc! { "_id": 0 }, doc! { "$inc": { "n": 1 } });
    let update = || update_statement(own.clone(), change.clone(), false);
    let seated = sides.map(|side| insertion(&doc! { "_id": number(), "side": side, "seat": number() }));
    timed(&mut times, write(PARTICIPANT, vec![insertion(&doc! { "_id": number() })])).await?;
    timed(&mut times, write(PARTICIPANT, vec![update()])).await?;
    timed(&mut times, write(HALVES, seated.into())).await?;

    session.renew();
    timed(&mut times, session.find(PARTICIPANT, &own)).await?;
    timed(&mut times, session.write(PARTICIPANT, update())).await?;
    expect("whether it is committed", timed(&mut times, session.commit()).await, true)?;

    session.renew();
    session.find(PARTICIPANT, &own).await?;
    session.write(PARTICIPANT, update()).await?;
    timed(&mut times, session.find(ANCHOR, &own)).await?;
    timed(&mut times, session.write(ANCHOR, update())).await?;
    expect("whether it is committed", timed(&mut times, session.commit()).await, true)?;

    let read = async || -> Outcome {
        expect("the documents", fixture.read(node, ReadAt::Now, PARTICIPANT).await?.len(), 1)
    };
    let reads = ReadPreference {
        causal: true,
        cutoff: Cutoff::Wanted(Timestamp::default()),
        ..ReadPreference::default()
    };
    let (cx, command) = (OperationContext { reads, ..context_at(ReadAt::Now) }, find_all(PARTICIPANT));
    timed(&mut times, fixture.call(node, |router| async move { router.find(&cx, command).await })).await?;
    timed(&mut times, read()).await?;
    for _ in 0..12 {
        read().await?;
    }
    let began = Instant::now();
    read().await?;
    times.push(began.elapsed());
    timed(&mut times, check_sum(fixture, node)).await?;
    Ok(times)
}

async fn check_sum(fixture: &Fixture, node: NodeId) -> Outcome {
    let command = FindCommand { batch_size: Some(1_000), ..find_all(HALVES) };
    let find = |router: Arc<Router>| async move { router.find(&context_at(ReadAt::Now), command).await };
    let accounts = fixture.call(node, find).await?.batch;
    expect("the sum", accounts.iter().filter_map(|account| account.to_document().get_i32("n").ok()).sum(), 0)
}

/// The median time of a read of all accounts.
async fn sum_beside_transfers(fixture: &Fixture, node: NodeId, sides: [i32; 2]) -> Outcome<Duration> {
    const READS: usize = 15;
    let (has_ended, start) = (&Cell::new(false), Instant::now());
    let pay = async |payer: u32| -> Outcome {
        let mut session = fixture.session(OTHER_ROUTER);
        for turn in (0..).take_while(|_| !has_ended.get()) {
            tokio::time::sleep_until(start + TRANSFER_INTERVAL * (turn * PAYERS + payer)).await;
            for (side, amount) in sides.into_iter().zip([1, -1]) {
                let account = doc! { "_id": format!("{payer} {side}"), "side": side };
                session.update(HALVES, account, doc! { "$inc": { "n": amount } }).await?;
            }
            expect("whether it is committed", session.commit().await, true)?;
            session.renew();
        }
        Ok(())
    };
    let read = async {
        let mut times = Vec::new();
        while times.len() < READS {
            sleep_ms(fixture.world.choose(5)).await;
            let began = Instant::now();
            check_sum(fixture, node).await?;
            // By then the first transfers are committed, and the router expects them.
            times.extend((began - start > Duration::from_millis(400)).then(|| began.elapsed()));
        }
        has_ended.set(true);
        Ok(*times.select_nth_unstable(READS / 2).1)
    };
    let (_, median) = futures::try_join!(try_join_all((0..PAYERS).map(pay)), read)?;
    // These teach the router that the transfers are over.
    sleep_ms(300).await;
    for _ in 0..READS {
        check_sum(fixture, node).await?;
    }
    Ok(median)
}

/// Notes the time of a step, which begins when the background work of the last one is over.
async fn timed<T>(times: &mut Vec<Duration>, step: impl Future<Output = T>) -> T {
    sleep_ms(300).await;
    let began = Instant::now();
    let outcome = step.await;
    times.push(began.elapsed());
    outcome
}
