//! Scenarios with two copies and a witness. The third node is only a witness, or has data while the replication factor is 2.
//!
//! Invariants: either copy and the witness together have every acknowledged write, and serve again. The witness never counts as a copy.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, NodeId, ShardId};
use bson::doc;
use catalog::ShardPlacement;
use catalog::locality::Domain;
use catalog::policy::Policy;
use futures::join;
use router::read_time::ReadAt;
use router::{ClusterBackend, FIRST_NODE, OperationContext, WriteBackend};
use storage::Fault;
use tokio::time::{Instant, timeout};

use super::fixture::{ANCHOR, Fixture, OTHER_ROUTER, PARTICIPANT, ROUTER, expect, increment, insertion};
use super::{Outcome, births, recoveries, regions};
use crate::boot::{self, WITNESS_MACHINE};
use crate::cluster::client::namespace;
use crate::cluster::streams::Follower;
use crate::cluster::{check, drain, nodes};
use crate::faults::{self, isolation};
use crate::groups::{self, Member};
use crate::rpc::CallFailure;
use crate::world::sleep_ms;

const THIRD_NODE: NodeId = NodeId(3);
/// The machine of the first node that joins later.
const NEW_MACHINE: u32 = 6;
/// More entries than a log usually has, and fewer than a quarter of a witness's budget.
const MISSED_WRITES: i32 = 45;
/// The time within which everything works again after the loss of a node.
const FAILOVER: Duration = Duration::from_secs(5);
/// One way to a distant witness. It is far longer than any operation between the copies.
const DISTANCE_MS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ThirdNode {
    OnlyWitness,
    WithData,
    Either,
}

/// The shard of [`PARTICIPANT`], and the nodes of its replicas.
#[derive(Clone, Copy)]
pub(super) struct Group {
    shard: ShardId,
    pub(super) primary: NodeId,
    pub(super) secondary: NodeId,
    pub(super) witness: NodeId,
}

/// Adds two more nodes with replicas and the two routers to the first node, and creates both collections.
pub(super) async fn form(fixture: &Fixture, third: ThirdNode) -> Outcome<Group> {
    let world = &fixture.world;
    world.network.report_outages();
    fixture.join(2, true).await?;
    if third == ThirdNode::OnlyWitness || third == ThirdNode::Either && world.chance(50) {
        nodes::join(world, WITNESS_MACHINE).await;
    } else {
        fixture.join(THIRD_NODE.get(), true).await?;
        nodes::set_factor(world, 2).await;
    }
    for router in [ROUTER, OTHER_ROUTER] {
        fixture.join(router.get(), false).await?;
    }
    fixture.command(|router, _| async move { router.set_balancer(false).await }).await?;
    for collection in [PARTICIPANT, ANCHOR] {
        fixture.write(collection, insertion(&doc! { "_id": 0, "n": 0 })).await?;
    }
    fixture.await_replicas().await?;
    let ShardPlacement { shard, replicas, witness, .. } = placement(fixture)?;
    let primary = groups::leader_node(world, shard).ok_or("the shard has no primary")?;
    let secondary = replicas.iter().find(|copy| copy.node != primary).ok_or("the shard has one copy")?.node;
    Ok(Group { shard, primary, secondary, witness: witness.ok_or("the shard has no witness")?.node })
}

fn placement(fixture: &Fixture) -> Outcome<ShardPlacement> {
    let catalog = check::catalog(&fixture.world).ok_or("the catalog has no leader")?;
    Ok(catalog.placement(fixture.shard(PARTICIPANT)?).ok_or("the shard is missing")?.1.clone())
}

pub(super) fn switch_off(fixture: &Fixture, node: NodeId) {
    fixture.world.schedule(&format!("{node} loses its power"));
    fixture.world.node(node).power_off(&fixture.world);
}

/// Switches the secondary off, and writes. Then all nodes are asked to give up the entries that they keep.
async fn leave_behind(fixture: &Fixture, group: Group) -> Outcome {
    switch_off(fixture, group.secondary);
    for _ in 0..MISSED_WRITES {
        fixture.write(PARTICIPANT, increment()).await?;
    }
    for (_, process) in fixture.world.processes() {
        process.host.release_logs("a scenario asks for it");
    }
    sleep_ms(1_000).await;
    Ok(())
}

/// Switches the primary off and starts the secondary, which must then have this counter. Its node is asked while the witness leads.
async fn fail_over(fixture: &Fixture, group: Group, counter: i32) -> Outcome {
    let world = &fixture.world;
    switch_off(fixture, group.primary);
    faults::start(world, group.secondary).await;
    let witness = world.node(group.witness).process().ok_or("the witness is down")?;
    let secondary = world.node(group.secondary).process().ok_or("the secondary is down")?;
    let copy = secondary.host.shard(group.shard).ok_or("the copy is missing")?;
    let needed = witness.host.witness(group.shard).ok_or("the witness is missing")?.commit;
    let began = Instant::now();
    secondary.slow_down_disk(100);
    while !copy.is_leader() {
        expect("whether the copy takes over in time", began.elapsed() < FAILOVER, true)?;
        let report = witness.host.activity().report(witness.host.clock(), None, world.options.bug);
        let offers = report.standings.iter().any(|(shard, at)| *shard == group.shard && at.offer.is_some());
        expect("whether the witness closes a time", offers, false)?;
        if let Ok(Ok((view, _))) = timeout(Duration::from_millis(5), copy.read()).await {
            let is_stale = view.applied_index().is_ok_and(|applied| applied < needed);
            expect("whether a read lacks committed entries", is_stale, false)?;
        }
        if began.elapsed() > FAILOVER / 2 {
            // With this disk, a full log alone can take longer than a failover.
            secondary.heal_disk();
        }
        sleep_ms(5).await;
    }
    secondary.heal_disk();
    fixture.expect(PARTICIPANT, &[counter]).await
}

/// The primary must refuse the witness's node, also once the witness has all entries.
async fn ask_for_read_leases(fixture: &Fixture, group: Group) -> Outcome {
    let process = fixture.world.node(group.primary).process().ok_or("the primary is down")?;
    let primary = process.host.shard(group.shard).ok_or("the copy is missing")?;
    for _ in 0..5 {
        sleep_ms(100).await;
        let lease = primary.grant_read_lease(group.witness, u64::MAX).await;
        expect("whether the witness gets a read lease", lease.is_some(), false)?;
    }
    Ok(())
}

pub(super) async fn the_primary_dies_while_the_other_copy_lags(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::Either).await?;
    let mut stream = Follower::new(&fixture.world, Some(PARTICIPANT), Some(OTHER_ROUTER));
    stream.open().await?;
    ask_for_read_leases(fixture, group).await?;
    leave_behind(fixture, group).await?;
    if fixture.world.chance(50) {
        fixture.crash(group.witness).await;
    }
    fail_over(fixture, group, MISSED_WRITES).await?;
    fixture.write(PARTICIPANT, increment()).await?;
    stream.check_against_replay().await?;
    expect("the number of events", i32::try_from(stream.events.len()), Ok(MISSED_WRITES + 1))
}

/// The factor rises to 2 while the witness's node is down. The new copy has its vote and not yet that change, when it fails. So the witness
/// must begin without it, and later brings it up to date alone.
pub(super) async fn a_copy_fails_as_an_absent_witness_gets_its_vote(fixture: &Fixture) -> Outcome {
    let (world, Group { shard, witness, .. }) =
        (&fixture.world, form(fixture, ThirdNode::OnlyWitness).await?);
    nodes::set_factor(world, 1).await;
    let is_alone =
        |leader: Member| leader.membership().copies().len() == 1 && !leader.membership().is_joint();
    let lingering =
        || (!groups::leader(world, shard).is_some_and(is_alone)).then(|| "the second copy stays".to_owned());
    check::await_none(30, lingering).await?;
    fixture.await_replicas().await?;
    let primary = groups::leader_node(world, shard).ok_or("the shard has no primary")?;
    let secondary = if primary == FIRST_NODE { NodeId(2) } else { FIRST_NODE };
    switch_off(fixture, witness);
    world.node(secondary).process().ok_or("the secondary is down")?.slow_down_disk(40);
    let has_failed = Cell::new(false);
    let writes = async {
        let mut counter = 0;
        while !has_failed.get() {
            fixture.write(PARTICIPANT, increment()).await?;
            counter += 1;
        }
        Outcome::Ok(counter)
    };
    let failure = async {
        while !groups::leader(world, shard).is_some_and(|leader| leader.membership().is_joint()) {
            sleep_ms(1).await;
        }
        switch_off(fixture, secondary);
        has_failed.set(true);
        faults::start(world, witness).await;
    };
    let (counter, (), ()) = join!(writes, failure, nodes::set_factor(world, 2));
    fixture.write(PARTICIPANT, increment()).await?;
    switch_off(fixture, primary);
    faults::start(world, secondary).await;
    fixture.expect(PARTICIPANT, &[counter? + 1]).await
}

/// The new copy needs a snapshot, which the old primary could not send.
pub(super) async fn the_witness_leads_beside_an_empty_copy(fixture: &Fixture) -> Outcome {
    let (world, group) = (&fixture.world, form(fixture, ThirdNode::Either).await?);
    nodes::set_factor(world, 2).await;
    let (shard, new) = (group.shard, fixture.join(NEW_MACHINE, true).await?);
    world.network.block(&[(group.primary, new), (new, group.primary)].into());
    fixture.move_replica(shard, group.secondary, new).await?;
    let has_learner =
        || groups::leader(world, shard).is_some_and(|leader| leader.membership().copies().len() == 3);
    check::await_none(30, || (!has_learner()).then(|| "the move does not begin".to_owned())).await?;
    leave_behind(fixture, group).await?;
    fail_over(fixture, group, MISSED_WRITES).await?;
    world.network.heal();
    faults::start(world, group.primary).await;
    fixture.await_replicas().await?;
    fixture.expect(PARTICIPANT, &[MISSED_WRITES]).await
}

/// Writes without the secondary until that is refused. Returns the counter.
async fn fill_log(fixture: &Fixture, group: Group) -> Outcome<i32> {
    switch_off(fixture, group.secondary);
    for counter in 0..20 * MISSED_WRITES {
        let error =
            match fixture.write_with(ROUTER, OperationContext::default(), PARTICIPANT, increment()).await {
                Err(CallFailure::Refused(error)) => Some(error),
                reply => reply?.write_errors.pop().map(|(_, error)| error),
            };
        if let Some(error) = error {
            let advice = format!("psdb node remove {}", boot::facts(group.secondary.get()).name);
            let is_expected = error.code == Code::OUT_OF_DISK_SPACE && error.message.contains(&advice);
            expect(&format!("whether \"{error}\" says what to do"), is_expected, true)?;
            return fixture.expect(PARTICIPANT, &[counter]).await.map(|()| counter);
        }
        sleep_ms(20).await;
    }
    Err("the witness's log has no limit".to_owned())
}

pub(super) async fn the_primary_dies_when_the_log_is_full(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::OnlyWitness).await?;
    let counter = fill_log(fixture, group).await?;
    fail_over(fixture, group, counter).await?;
    faults::start(&fixture.world, group.primary).await;
    sleep_ms(5_000).await;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.expect(PARTICIPANT, &[counter + 1]).await
}

/// One copy goes on alone. A new node brings the witness back, and then the old copy may fail.
pub(super) async fn a_node_is_given_up_when_the_log_is_full(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::OnlyWitness).await?;
    let counter = fill_log(fixture, group).await?;
    drain::remove_dead(&fixture.world, group.secondary).await;
    fixture.world.remove_member(group.secondary);
    fixture.await_replicas().await?;
    sleep_ms(1_000).await;
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.join(NEW_MACHINE, true).await?;
    switch_off(fixture, group.primary);
    fixture.expect(PARTICIPANT, &[counter + 1]).await
}

/// The node would count as dead only much later. No write is refused.
pub(super) async fn a_copy_is_built_beside_the_witness_before_its_log_is_full(fixture: &Fixture) -> Outcome {
    let (world, group) = (&fixture.world, form(fixture, ThirdNode::WithData).await?);
    fixture.command(|router, _| async move { router.set_balancer(true).await }).await?;
    switch_off(fixture, group.secondary);
    let is_built = |leader: Member| {
        let membership = leader.membership();
        membership.voting_copies().any(|copy| membership.nodes[&copy] == group.witness)
    };
    let mut counter = 0;
    while !groups::leader(world, group.shard).is_some_and(is_built) {
        expect(
            "the errors of a write",
            fixture.write(PARTICIPANT, increment()).await?.write_errors,
            Vec::new(),
        )?;
        counter += 1;
        sleep_ms(300).await;
    }
    sleep_ms(3_000).await;
    faults::start(world, group.secondary).await;
    // Otherwise the new copy needs the vote of a witness that no primary has created.
    if world.chance(50) {
        fixture.await_replicas().await?;
    }
    switch_off(fixture, group.primary);
    fixture.expect(PARTICIPANT, &[counter]).await
}

pub(super) async fn a_write_waits_for_two_copies(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::Either).await?;
    let two_copies = || {
        fixture
            .command(|router, cx| async move { router.await_copies(&cx, &namespace(PARTICIPANT), 2).await })
    };
    switch_off(fixture, group.secondary);
    fixture.write(PARTICIPANT, increment()).await?;
    expect("the answer with one copy", timeout(FAILOVER, two_copies()).await.ok(), None)?;
    faults::start(&fixture.world, group.secondary).await;
    switch_off(fixture, group.witness);
    two_copies().await
}

pub(super) async fn a_lagging_copy_and_the_witness_are_recovered(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::Either).await?;
    leave_behind(fixture, group).await?;
    recoveries::recover(&fixture.world, &[group.primary]).await?;
    fixture.expect(PARTICIPANT, &[MISSED_WRITES]).await?;
    nodes::join(&fixture.world, NEW_MACHINE).await;
    fixture.await_replicas().await?;
    switch_off(fixture, group.secondary);
    fixture.expect(PARTICIPANT, &[MISSED_WRITES]).await
}

/// The other region would be the most independent place for the witnesses.
pub(super) async fn a_confined_database_has_its_witnesses_at_home(fixture: &Fixture) -> Outcome {
    form(fixture, ThirdNode::Either).await?;
    nodes::set_factor(&fixture.world, 2).await;
    let [home, ..] = regions::label(fixture, Domain::Region, &[&[1, 2, NEW_MACHINE], &[3, 4], &[5]]).await?;
    regions::place(fixture, Policy { only: Some("a".to_owned()), ..Policy::default() }).await?;
    expect_witnesses_on(fixture, &home).await?;
    fixture.split(PARTICIPANT).await?;
    fixture.write("new", insertion(&doc! { "_id": 0 })).await?;
    expect_witnesses_on(fixture, &home).await
}

async fn expect_witnesses_on(fixture: &Fixture, home: &BTreeSet<NodeId>) -> Outcome {
    sleep_ms(5_000).await;
    let processes = fixture.world.processes();
    let abroad =
        processes.iter().find(|(node, process)| !home.contains(node) && !process.host.witnesses().is_empty());
    expect("the node abroad with a witness", abroad.map(|(node, _)| *node), None)
}

/// The secondary's node fails during the scan. It returns after the split, when the primary's node is gone.
pub(super) async fn a_shard_is_split_while_a_copy_is_away(fixture: &Fixture) -> Outcome {
    let group = form(fixture, ThirdNode::Either).await?;
    births::prepare(fixture).await?;
    let pages = births::hold_pages(fixture);
    let (split, ()) = join!(births::split(fixture), async move {
        pages.reached().await;
        switch_off(fixture, group.secondary);
    });
    split?;
    fixture.write(PARTICIPANT, increment()).await?;
    switch_off(fixture, group.primary);
    faults::start(&fixture.world, group.secondary).await;
    fixture.expect(PARTICIPANT, &[1; births::DOCUMENTS]).await
}

/// The damaged copy stays until the other one has returned and has caught up from the witness.
pub(super) async fn a_copy_is_damaged_while_the_other_is_away(fixture: &Fixture) -> Outcome {
    let (world, group) = (&fixture.world, form(fixture, ThirdNode::Either).await?);
    leave_behind(fixture, group).await?;
    let primary = world.node(group.primary).process().ok_or("the primary is down")?;
    primary.expect_damage();
    primary
        .host
        .shard(group.shard)
        .ok_or("the copy is missing")?
        .report(Fault::corruption("a bit has flipped"));
    sleep_ms(8_000).await;
    let set_aside = Vec::from_iter(primary.host.damaged().iter().map(|damage| damage.is_set_aside));
    expect("whether the last copy that runs is set aside", set_aside, vec![false])?;
    faults::start(world, group.secondary).await;
    fixture.expect(PARTICIPANT, &[MISSED_WRITES]).await?;
    check::await_none(60, || primary.host.damaged().pop().map(|damage| format!("{damage:?} stays"))).await?;
    fixture.await_replicas().await
}

/// Nothing waits for the distant witness. Then each of the three nodes is switched off or cut off.
pub(super) async fn each_site_is_lost(fixture: &Fixture) -> Outcome {
    let (world, group) = (&fixture.world, form(fixture, ThirdNode::OnlyWitness).await?);
    world.processes().iter().for_each(|(_, process)| process.heal_disk());
    world.network.set_distance(&isolation(world, group.witness), DISTANCE_MS);
    let mut stream = Follower::new(world, Some(PARTICIPANT), Some(OTHER_ROUTER));
    stream.open().await?;
    let (mut fastest, mut number) = (Duration::MAX, 0);
    while number < 5 {
        number += 1;
        let began = Instant::now();
        fixture.increment_both(number.into()).await?.commit().await?;
        fastest = fastest.min(began.elapsed());
        sleep_ms(300).await;
    }
    expect(
        "whether transactions wait for the witness",
        fastest >= Duration::from_millis(2 * DISTANCE_MS),
        false,
    )?;
    world.network.set_distance(&isolation(world, group.witness), 35);
    for lost in [FIRST_NODE, NodeId(2), THIRD_NODE] {
        let (cut, name) = (isolation(world, lost), format!("without-{lost}"));
        let is_off = world.chance(50);
        world.schedule(&format!("{lost} is cut off"));
        world.network.block(&cut);
        if is_off {
            switch_off(fixture, lost);
        }
        number += 1;
        let (written, created) = (
            async {
                fixture.write(PARTICIPANT, increment()).await?;
                let read = fixture.read(ROUTER, ReadAt::Snapshot(None), PARTICIPANT).await?;
                expect("the snapshot", read, vec![number])?;
                while i32::try_from(stream.events.len()) != Ok(number) {
                    stream.poll(50).await?;
                }
                Outcome::Ok(())
            },
            fixture.write(&name, insertion(&doc! { "_id": 0 })),
        );
        let both = timeout(FAILOVER, futures::future::try_join(written, created)).await;
        both.map_err(|_| format!("service does not return without {lost}"))??;
        fixture.drop_collection(&name).await?;
        world.network.unblock(&cut);
        if is_off {
            faults::start(world, lost).await;
        }
        fixture.await_replicas().await?;
    }
    stream.check_against_replay().await
}
