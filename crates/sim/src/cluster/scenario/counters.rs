//! Scenarios of transactions that increment a contended document. Invariant: they are as isolated as if each had waited for its lock.

use std::cell::Cell;

use base::NodeId;
use bson::{Document, doc};
use futures::future::join_all;
use futures::join;
use query::transaction::TransactionStep;
use router::FIRST_NODE;

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion,
};
use super::replacements::rename;
use super::sessions::Session;
use crate::cluster::client::update_statement;
use crate::rpc::CallFailure;
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// A router without copies, one that follows both shards, and the leader of each.
const NODES: [NodeId; 4] = [ROUTER, FIRST_NODE, PARTICIPANT_NODE, ANCHOR_NODE];

pub(super) async fn three_buyers_want_two_seats(fixture: &Fixture) -> Outcome {
    if fixture.world.options.staging_threshold().is_some() {
        // Staged transactions have no counters, so these buyers would conflict.
        return all_seats_are_sold_once_during_a_crash(fixture).await;
    }
    let node = contend(fixture).await?;
    let mut sessions = [node; 3].map(|node| fixture.session(node));
    for (number, session) in (1..).zip(&mut sessions) {
        session.update(PARTICIPANT, doc! { "_id": 0, "n": { "$lt": 2 } }, one_more()).await?;
        session.write(ANCHOR, insertion(&doc! { "_id": number, "n": number })).await?;
    }
    for (session, gets_seat) in sessions.iter().zip([true, true, false]) {
        expect("whether a buyer has a seat", session.commit().await, gets_seat)?;
        expect("what another router says", session.commit_at(OTHER_ROUTER).await, gets_seat)?;
    }
    fixture.expect(PARTICIPANT, &[2]).await
}

/// Each of two transactions clears its own flag if the other one is set, and increments a guard.
pub(super) async fn a_guard_prevents_write_skew(fixture: &Fixture) -> Outcome {
    for id in [1, 2] {
        fixture.write(ANCHOR, insertion(&doc! { "_id": id, "flag": id, "n": 1 })).await?;
    }
    for field in ["_id", "flag"] {
        fixture.write(ANCHOR, update_statement(doc! {}, doc! { "$set": { "n": 1 } }, true)).await?;
        let node = contend(fixture).await?;
        let mut sessions = [node; 2].map(|node| fixture.session(node));
        for (own, session) in (1..).zip(&mut sessions) {
            expect("the other flag", session.find(ANCHOR, &doc! { field: 3 - own }).await?, vec![1])?;
            session.update(ANCHOR, doc! { "_id": own }, doc! { "$set": { "n": 0 } }).await?;
            // If this fails, so does the commit.
            let _ = session.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await;
        }
        expect_one_commit(&sessions).await?;
    }
    Ok(())
}

pub(super) async fn two_transactions_read_their_counter(fixture: &Fixture) -> Outcome {
    let node = contend(fixture).await?;
    let (mut sessions, reads_first) = ([node; 2].map(|node| fixture.session(node)), fixture.world.chance(50));
    for session in &mut sessions {
        for reads in [reads_first, !reads_first] {
            // If this fails, so does the commit.
            let _ = match reads {
                true => session.find(PARTICIPANT, &doc! { "_id": 0 }).await.map(drop),
                false => session.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await.map(drop),
            };
        }
    }
    expect_one_commit(&sessions).await?;
    fixture.expect(PARTICIPANT, &[1]).await
}

/// The transaction has read the collection or written to it. It loses its name before the commit is sent, or after it was prepared.
pub(super) async fn a_collection_is_renamed_that_was_used(fixture: &Fixture) -> Outcome {
    let (world, node) = (&fixture.world, contend(fixture).await?);
    let mut session = fixture.session(node);
    session.find(ANCHOR, &doc! { "_id": 0 }).await?;
    if world.chance(50) {
        session.update(ANCHOR, doc! { "_id": 0 }, doc! { "$set": { "seen": true } }).await?;
    }
    session.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await?;
    // A gate holds only what goes to another node, and a staged transaction keeps writers waiting for as long as its router works.
    let can_be_late = [ROUTER, FIRST_NODE].contains(&node) && world.options.staging_threshold().is_none();
    let gate = (can_be_late && world.chance(70))
        .then(|| fixture.gate_steps(Effect::Hold, |step| matches!(step, TransactionStep::Commit(_))));
    let overtake = async || {
        rename(fixture, ANCHOR, "renamed").await?;
        fixture.write(PARTICIPANT, increment()).await.map(drop)
    };
    let (is_committed, overtaken) = match gate {
        Some(gate) => join!(session.commit(), async {
            gate.reached().await;
            let _held = gate;
            overtake().await
        }),
        None => {
            let overtaken = overtake().await;
            (session.commit().await, overtaken)
        }
    };
    overtaken?;
    expect("whether the transaction is committed", is_committed, false)
}

/// The reply of `findAndModify` promises the lock and the current value.
pub(super) async fn a_counter_is_changed_before_find_and_modify(fixture: &Fixture) -> Outcome {
    let mut session = fixture.session(contend(fixture).await?);
    session.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await?;
    sleep_ms(100).await;
    fixture.write(PARTICIPANT, increment()).await?;
    let modified = session.find_and_modify(PARTICIPANT, increment()).await;
    expect("whether an outdated value was returned", modified.is_ok(), false)
}

/// Others change the document several times during each attempt of a slow transaction.
pub(super) async fn a_slow_transaction_waits_in_line(fixture: &Fixture) -> Outcome {
    const ATTEMPTS_MAX: usize = 6;
    let (world, has_ended) = (&fixture.world, Cell::new(false));
    fixture.upgrade().await?;
    let others_read = world.chance(50);
    let (pauses_ms, has_two) = (world.pick(&[[700, 0], [100, 1_100]]), world.chance(50));
    let attempt =
        async |session: &mut Session<'_>, reads: bool, [before, after]: [u64; 2], change: Document| {
            session.renew();
            let has_read = !reads || session.find(PARTICIPANT, &doc! { "_id": 0 }).await.is_ok();
            sleep_ms(before).await;
            if !has_read || session.update(PARTICIPANT, doc! { "_id": 0 }, change).await.is_err() {
                return false;
            }
            sleep_ms(after).await;
            let is_second_lost =
                has_two && !reads && session.update(ANCHOR, doc! { "_id": 0 }, one_more()).await.is_err();
            !is_second_lost && session.commit().await
        };
    let hurry = async |node| {
        let mut session = fixture.session(node);
        while !has_ended.get() {
            attempt(&mut session, others_read, [5, 0], one_more()).await;
        }
    };
    let (_, has_won) = join!(join_all(NODES.map(hurry)), async {
        let (mut session, mut has_won) = (fixture.session(world.pick(&NODES)), false);
        for _ in 0..ATTEMPTS_MAX {
            has_won =
                has_won || attempt(&mut session, true, pauses_ms, doc! { "$set": { "slow": true } }).await;
        }
        has_ended.set(true);
        has_won
    });
    expect("whether the slow transaction was committed", has_won, true)
}

/// The scan makes the counter an ordinary write, so the transaction needs the lock after all.
pub(super) async fn a_scan_follows_an_increment(fixture: &Fixture) -> Outcome {
    let node = contend(fixture).await?;
    let [mut first, mut second] = [node; 2].map(|node| fixture.session(node));
    first.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await?;
    first.find(ANCHOR, &doc! {}).await?;
    sleep_ms(100).await;
    // If this fails, so does the commit.
    let _ = second.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await;
    expect(
        "the commits of the second and the first transaction",
        (second.commit().await, first.commit().await),
        (false, true),
    )
}

/// Buyers increment two counters in any order, and one of them needs the exact value. A node crashes meanwhile.
pub(super) async fn all_seats_are_sold_once_during_a_crash(fixture: &Fixture) -> Outcome {
    const SEATS: i32 = 30;
    let (world, sold) = (&fixture.world, Cell::new(0));
    fixture.upgrade().await?;
    let try_to_buy = async |session: &mut Session<'_>, reads: bool| -> Result<bool, CallFailure> {
        session.renew();
        if reads {
            session.find(PARTICIPANT, &doc! { "_id": 0 }).await?;
        }
        for collection in world.pick(&[[PARTICIPANT, ANCHOR], [ANCHOR, PARTICIPANT]]) {
            if !session.update(collection, doc! { "_id": 0, "n": { "$lt": SEATS } }, one_more()).await? {
                return Ok(false);
            }
        }
        let is_committed = session.commit().await;
        sold.set(sold.get() + i32::from(is_committed));
        Ok(true)
    };
    let buy = async |number: usize| {
        let mut session = fixture.session(world.pick(&NODES));
        while try_to_buy(&mut session, number == 0).await.unwrap_or(true) {
            session.abort().await;
            world.pause(20).await;
        }
    };
    join!(join_all((0..6).map(buy)), async {
        world.pause(1_000).await;
        fixture.crash(world.pick(&NODES)).await;
    });
    expect("the commits", sold.get(), SEATS)?;
    fixture.expect_both(SEATS).await
}

/// Lets enough transactions lose the counter of [`PARTICIPANT`]. Returns a node that has seen that.
async fn contend(fixture: &Fixture) -> Outcome<NodeId> {
    fixture.upgrade().await?;
    let (node, mut holder) = (fixture.world.pick(&NODES), fixture.session(ROUTER));
    holder.update(PARTICIPANT, doc! { "_id": 0 }, doc! { "$set": { "held": true } }).await?;
    let lose = async |node| {
        let mut loser = fixture.session(node);
        let _ = loser.find(PARTICIPANT, &doc! { "_id": 0 }).await;
        sleep_ms(100).await;
        let _ = loser.update(PARTICIPANT, doc! { "_id": 0 }, one_more()).await;
        sleep_ms(100).await;
        loser.abort().await;
    };
    join_all([node, node, node, ROUTER, ROUTER, ROUTER].map(lose)).await;
    holder.abort().await;
    sleep_ms(50).await;
    Ok(node)
}

async fn expect_one_commit([one, other]: &[Session<'_>; 2]) -> Outcome {
    expect("the commits", u8::from(one.commit().await) + u8::from(other.commit().await), 1)
}

fn one_more() -> Document {
    doc! { "$inc": { "n": 1 } }
}
