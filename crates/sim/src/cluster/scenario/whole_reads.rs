//! Scenarios of reads without a snapshot beside transactions that pass coins between accounts. Invariant: each read finds all coins, and
//! none twice.

use std::cell::Cell;
use std::sync::Arc;

use base::{NodeId, Result};
use bson::{Bson, Document, doc};
use futures::future::try_join_all;
use router::command::{
    AggregateCommand, CountCommand, CursorReply, FindCommand, GetMoreCommand, ReadMode, ReadPreference,
    ReadSpec,
};
use router::{CursorBackend, FIRST_NODE, OperationContext, ReadBackend, Router};

use super::Outcome;
use super::fixture::{
    ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, find_all, insertion,
};
use crate::cluster::client::{encode, namespace};
use crate::cluster::cursors::has_lost_view;
use crate::rpc::CallFailure;
use crate::world::network::NetworkConditions;
use crate::world::sleep_ms;

const ACCOUNTS: i32 = 8;
const COINS: i32 = ACCOUNTS / 2;

pub(super) async fn coins_are_counted_in_two_shards(fixture: &Fixture) -> Outcome {
    open_accounts(fixture).await?;
    fixture.split(PARTICIPANT).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(PARTICIPANT, u64::MAX, ANCHOR_NODE).await?;
    count_beside_transfers(fixture).await
}

pub(super) async fn coins_are_counted_in_one_shard(fixture: &Fixture) -> Outcome {
    open_accounts(fixture).await?;
    count_beside_transfers(fixture).await
}

async fn open_accounts(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    for id in 1..ACCOUNTS {
        fixture.write(PARTICIPANT, insertion(&doc! { "_id": id, "n": id % 2 })).await?;
    }
    Ok(())
}

/// A primary may crash or move meanwhile, a shard may be split, or secondaries may lag. The first node has copies, and gets leases.
async fn count_beside_transfers(fixture: &Fixture) -> Outcome {
    let (world, has_ended) = (&fixture.world, Cell::new(false));
    let (trouble, pause_ms) = (world.choose(4), world.pick(&[0, 10, 100]));
    let transfers = async {
        // The first transaction of the collection may come during a cursor.
        sleep_ms(world.choose(100)).await;
        while !has_ended.get() {
            let [one, other] = [(); 2].map(|()| world.choose(ACCOUNTS as u64) as i32);
            transfer(fixture, one, other).await;
            sleep_ms(pause_ms).await;
        }
        Ok(())
    };
    let reader = async |node| -> Outcome {
        // Reads on primaries tell a router where these are.
        let on_secondaries = world.pick(&[30, 100]);
        for _ in 0..40 {
            let way = world.choose(5);
            let batch_size = world.chance(30).then_some(2);
            // Without a primary, a read on secondaries does without its snapshot.
            let mode = if trouble > 1 && world.chance(on_secondaries) {
                ReadMode::Secondary
            } else {
                ReadMode::Primary
            };
            match count(fixture, (node, mode), way, batch_size).await {
                Err(CallFailure::Refused(error)) if trouble == 0 && has_lost_view(&error) => {}
                coins => expect(&format!("the coins of read {way} on a {mode:?}"), coins?, COINS)?,
            }
            sleep_ms(world.choose(10)).await;
        }
        Ok(())
    };
    let readers = async {
        let counted = try_join_all([ROUTER, FIRST_NODE].map(reader)).await;
        has_ended.set(true);
        counted
    };
    let troubles = async {
        sleep_ms(world.choose(300)).await;
        match trouble {
            0 => fixture.crash(PARTICIPANT_NODE).await,
            1 => fixture.split(PARTICIPANT).await?,
            2 => _ = world.network.set_conditions(NetworkConditions { delay_ms: 40, ..Default::default() }),
            _ => fixture.move_primary(PARTICIPANT, 0, FIRST_NODE).await?,
        }
        Ok(())
    };
    let (transferred, counted, troubled): (Outcome, _, Outcome) =
        futures::join!(transfers, readers, troubles);
    transferred.and(counted).and(troubled)
}

/// Exchanges the balances of two accounts. Returns whether it is committed.
async fn transfer(fixture: &Fixture, one: i32, other: i32) -> bool {
    let mut session = fixture.session(OTHER_ROUTER);
    let mut exchange = async || -> Result<(), CallFailure> {
        let mut balances = session.find(PARTICIPANT, &doc! { "_id": one }).await?;
        balances.extend(session.find(PARTICIPANT, &doc! { "_id": other }).await?);
        for (id, n) in [other, one].into_iter().zip(balances) {
            session.update(PARTICIPANT, doc! { "_id": id }, doc! { "$set": { "n": n } }).await?;
        }
        Ok(())
    };
    if exchange().await.is_ok() {
        return session.commit().await;
    }
    session.abort().await;
    false
}

/// The coins, as one of several reads finds them.
async fn count(
    fixture: &Fixture,
    (node, mode): (NodeId, ReadMode),
    way: u64,
    batch_size: Option<u64>,
) -> Result<i32, CallFailure> {
    let among = |operator: &str| doc! { "$match": { "_id": { operator: COINS } } };
    let pipeline = match way {
        2 => vec![doc! { "$group": { "_id": Bson::Null, "n": { "$sum": "$n" } } }],
        3 => vec![among("$lt"), doc! { "$unionWith": { "coll": PARTICIPANT, "pipeline": [among("$gte")] } }],
        _ => vec![
            among("$lt"),
            doc! { "$set": { "peer": { "$add": ["$_id", COINS] } } },
            doc! { "$lookup": { "from": PARTICIPANT, "localField": "peer", "foreignField": "_id", "as": "peer" } },
            doc! { "$set": { "n": { "$add": ["$n", { "$sum": "$peer.n" }] } } },
        ],
    };
    let read = move |router: Arc<Router>| async move {
        let reads = ReadPreference { mode, ..ReadPreference::default() };
        let (cx, namespace) =
            (OperationContext { reads, ..OperationContext::default() }, namespace(PARTICIPANT));
        let first = match way {
            0 => {
                let read = ReadSpec::matching(encode(&doc! { "n": 1 }));
                return Ok(router.count(&cx, CountCommand { namespace, read }).await? as i32);
            }
            1 => router.find(&cx, FindCommand { batch_size, ..find_all(PARTICIPANT) }).await?,
            _ => {
                let pipeline = pipeline.into_iter().map(Bson::Document).collect();
                router
                    .aggregate(
                        &cx,
                        AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size },
                    )
                    .await?
            }
        };
        Ok(rows_of(&router, first).await?.iter().filter_map(|row| row.get_i32("n").ok()).sum())
    };
    fixture.call(node, read).await
}

async fn rows_of(router: &Router, mut reply: CursorReply) -> Result<Vec<Document>> {
    let mut rows = Vec::new();
    loop {
        rows.extend(reply.batch.iter().map(|row| row.to_document()));
        let Some(cursor) = reply.cursor else { return Ok(rows) };
        sleep_ms(20).await;
        let command = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: Some(2) };
        reply = router.get_more(&OperationContext::default(), command).await?;
    }
}
