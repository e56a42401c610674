//! Scenarios of transactions that begin without far nodes, and without a round to the catalog's leader. Invariant: their snapshots
//! are as complete as all others.

use std::collections::BTreeSet;

use base::{Clock, Code, NodeId};
use bson::doc;
use router::command::{RenameCommand, RenameTarget};
use router::read_time::{ReadAt, TransactionStatement};
use router::{DefinitionBackend, FIRST_NODE, OperationContext};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{ANCHOR, ANCHOR_NODE, Fixture, PARTICIPANT, ROUTER, expect, increment, insertion};
use super::snapshots::{AHEAD_MS, move_replicas};
use crate::cluster::client::namespace;
use crate::faults::isolation;
use crate::rpc::CallFailure;
use crate::world::gates::Effect;
use crate::world::sleep_ms;

const FAR_MS: u64 = 150;
const NEW: &str = "new";

fn first_statement() -> ReadAt {
    ReadAt::Transaction(TransactionStatement { number: 1, starts: true })
}

/// Gives two new nodes the primary and the majority of one collection. Returns the primary's node, and the directions between
/// these two and the others.
async fn move_far_away(fixture: &Fixture) -> Outcome<(NodeId, BTreeSet<(NodeId, NodeId)>)> {
    fixture.upgrade().await?;
    let far = [fixture.join(6, true).await?, fixture.join(7, true).await?];
    move_replicas(fixture, [FIRST_NODE, ANCHOR_NODE], far).await?;
    fixture.move_primary(PARTICIPANT, 0, far[0]).await?;
    let ways = far.iter().flat_map(|node| isolation(&fixture.world, *node));
    let ways = ways.filter(|(from, to)| far.contains(from) != far.contains(to)).collect();
    fixture.world.network.set_distance(&ways, FAR_MS);
    Ok((far[0], ways))
}

/// A transaction waits for the nodes of another collection only when it reads that, and they have kept its snapshot.
pub(super) async fn far_nodes_have_another_collection(fixture: &Fixture) -> Outcome {
    let (primary, _) = move_far_away(fixture).await?;
    fixture.read(ROUTER, ReadAt::Now, ANCHOR).await?;
    // A far node whose clock has drifted ahead may refuse the time, as in the next scenario.
    let clocks = || fixture.world.nodes.values().map(|node| &node.clock);
    let latest_ms = clocks().map(|clock| clock.wall_ms()).max().expect("there are nodes");
    clocks().for_each(|clock| clock.set_wall_ms(latest_ms));
    let began = Instant::now();
    let transaction = fixture.begin(1).await?;
    expect("whether it has waited", began.elapsed().as_millis() >= u128::from(2 * FAR_MS), false)?;
    sleep_ms(4 * FAR_MS).await;
    fixture.write_with(primary, OperationContext::default(), PARTICIPANT, increment()).await?;
    expect("the snapshot", transaction.read(PARTICIPANT).await?, vec![0])
}

/// The far nodes have acknowledged a write at a time of which the router has not heard.
pub(super) async fn far_nodes_refuse_a_time_that_is_in_use(fixture: &Fixture) -> Outcome {
    let (primary, _) = move_far_away(fixture).await?;
    fixture.read(primary, ReadAt::Now, PARTICIPANT).await?;
    fixture.world.node(primary).clock.set_ahead(AHEAD_MS);
    fixture.write_with(primary, OperationContext::default(), PARTICIPANT, increment()).await?;
    match fixture.begin(1).await?.read(PARTICIPANT).await {
        Err(CallFailure::Refused(error))
            if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD) => {}
        read => expect("the snapshot", read?, vec![1])?,
    }
    expect("the next snapshot", fixture.begin(2).await?.read(PARTICIPANT).await?, vec![1])
}

/// The router has not heard of a collection that was created before the transaction.
pub(super) async fn the_catalog_of_a_transaction_is_behind(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.world.network.withhold_catalog_from(Some(ROUTER));
    fixture.write(NEW, insertion(&doc! { "_id": 0, "n": 1 })).await?;
    let catch_up = async {
        sleep_ms(200).await;
        fixture.world.network.withhold_catalog_from(None);
    };
    let (read, ()) = tokio::join!(fixture.read(ROUTER, first_statement(), NEW), catch_up);
    expect("the snapshot", read?, vec![1])
}

/// The voters have promised the time, but their clocks do not hear of it until a collection was renamed and another one changed.
pub(super) async fn a_collection_is_renamed_behind_a_promise(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    fixture.write("old", insertion(&doc! { "_id": 0, "n": 1 })).await?;
    world.node(ROUTER).clock.set_ahead(AHEAD_MS);
    sleep_ms(1_000).await;
    let held = fixture.gate(Effect::Hold, |to, operation| {
        to == ANCHOR_NODE && matches!(operation, router::peer::Operation::Scan(_))
    });
    let meanwhile = async {
        held.reached().await;
        let cut = isolation(world, ROUTER);
        world.network.block(&cut);
        let rename = RenameCommand { from: namespace("old"), to: namespace(NEW), target: RenameTarget::Keep };
        fixture.command(|router, cx| async move { router.rename_collection(&cx, rename).await }).await?;
        fixture.write(PARTICIPANT, increment()).await?;
        world.network.unblock(&cut);
        drop(held);
        Outcome::Ok(())
    };
    let (transaction, written) = tokio::join!(fixture.begin(1), meanwhile);
    let (transaction, ()) = (transaction?, written?);
    match (transaction.read(PARTICIPANT).await, transaction.read(NEW).await) {
        (Ok(later), Ok(earlier)) if later == [1] => expect("what was written before", earlier, vec![1]),
        _ => Ok(()),
    }
}
