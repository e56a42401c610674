//! Scenarios of links that stay broken (`docs/decisions/093-relays.md`). Invariant: service returns through every node.

use std::time::Duration;

use base::NodeId;
use bson::doc;
use router::read_time::ReadAt;
use router::{FIRST_NODE, MonitoringBackend, OperationContext};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment, insertion,
};
use crate::cluster::check;
use crate::faults::{self, break_link};
use crate::world::sleep_ms;

/// The time within which all operations must succeed again, in milliseconds.
const REACTION_MS: u64 = 15_000;
/// After that, the operations of one node take at most this long.
const SERVICE: Duration = Duration::from_secs(3);

/// Writes, creates a collection and reads a snapshot through each running node, and commits a transaction. The counters are at `count`.
async fn serve(fixture: &Fixture, count: &mut i32) -> Outcome {
    for (node, _) in fixture.world.processes() {
        *count += 1;
        let work = async {
            let new = (format!("new{count}"), insertion(&doc! { "_id": 0 }));
            for (collection, write) in
                [(PARTICIPANT.to_owned(), increment()), (ANCHOR.to_owned(), increment()), new]
            {
                fixture.write_with(node, OperationContext::default(), &collection, write).await?;
            }
            Outcome::Ok(fixture.read(node, ReadAt::Snapshot(None), ANCHOR).await?)
        };
        let read = tokio::time::timeout(SERVICE, work).await;
        expect(
            "the snapshot",
            read.map_err(|_| format!("service does not return through {node}"))??,
            vec![*count],
        )?;
    }
    *count += 1;
    fixture.increment_both((*count).into()).await?.commit().await?;
    fixture.expect_both(*count).await
}

/// One end leads a shard or the catalog. Then the relay is lost too, so that the ends may be the only majority of a shard.
pub(super) async fn all_nodes_serve_while_one_stays_broken(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    let ends = world.pick(&[
        (ANCHOR_NODE, PARTICIPANT_NODE),
        (FIRST_NODE, ANCHOR_NODE),
        (FIRST_NODE, ROUTER),
        (PARTICIPANT_NODE, ROUTER),
    ]);
    let mut count = 0;
    let meanwhile = async {
        sleep_ms(REACTION_MS).await;
        serve(fixture, &mut count).await?;
        for node in world.members() {
            expect(
                &format!("the broken links in the health of {node}"),
                broken_links(fixture, node).await?,
                1,
            )?;
        }
        let relay = world.network.relay(ends.0, ends.1).ok_or("the link has no relay")?;
        world.node(relay).power_off(world);
        sleep_ms(REACTION_MS).await;
        serve(fixture, &mut count).await?;
        faults::start(world, relay).await;
        Outcome::Ok(())
    };
    break_link(world, ends, meanwhile).await?;
    fixture.await_replicas().await?;
    let slow =
        check::catalog(world).map(|catalog| catalog.nodes().filter(|node| node.slow.is_some()).count());
    expect(
        "the slow nodes and the broken links in the end",
        (slow, broken_links(fixture, ROUTER).await?),
        (Some(0), 0),
    )
}

async fn broken_links(fixture: &Fixture, node: NodeId) -> Outcome<usize> {
    let health = fixture
        .call(node, |router| async move { router.health(&OperationContext::default(), false).await })
        .await?;
    Ok(health.get_array("brokenLinks").map_err(|error| error.to_string())?.len())
}
