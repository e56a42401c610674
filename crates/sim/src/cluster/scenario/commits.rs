//! Scenarios in which something happens between the steps of a commit. Invariant: the transaction has one outcome, for both
//! shards and for the client.

use bson::doc;
use catalog::{Command, ReshardStep};
use futures::join;
use query::transaction::TransactionStep::{self, Commit, Forget, Prepare, Resolve};
use router::command::{ReadSpec, WriteStatement};
use router::peer::PeerRequest;
use router::{FIRST_NODE, ShardingBackend};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
    insertion, open_after,
};
use crate::cluster::client::{encode, namespace};
use crate::faults;
use crate::world::gates::Effect;

const STEPS: [fn(&TransactionStep) -> bool; 4] = [
    |step| matches!(step, Prepare(_)),
    |step| matches!(step, Commit(_)),
    |step| matches!(step, Resolve(_)),
    |step| matches!(step, Forget),
];

pub(super) async fn a_node_crashes_between_two_steps(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let transaction = fixture.increment_both(1).await?;
    let gate = fixture.gate_steps(world.pick(&[Effect::LoseRequest, Effect::LoseAnswer]), world.pick(&STEPS));
    let (is_committed, ()) = join!(transaction.outcome(), async move {
        gate.reached().await;
        drop(gate);
        fixture.crash(world.pick(&[ROUTER, ANCHOR_NODE, PARTICIPANT_NODE])).await;
    });
    fixture.expect_both(is_committed.into()).await?;
    expect("a repeated commit", transaction.try_commit(OTHER_ROUTER).await, Some(is_committed))
}

/// The router gives up. It must not take the last refusal for the outcome.
pub(super) async fn the_anchor_has_no_primary_after_it_has_committed(fixture: &Fixture) -> Outcome {
    let transaction = fixture.increment_both(1).await?;
    let withheld = fixture.withhold_outcomes();
    let lost = fixture.gate_steps(Effect::LoseAnswer, |step| matches!(step, Commit(_)));
    let (first, refused) = join!(transaction.try_commit(ROUTER), async {
        lost.reached().await;
        fixture.gate_steps(Effect::Refuse, |step| matches!(step, Commit(_)))
    });
    expect("the outcome of the first commit", first, None)?;
    drop((withheld, lost, refused));
    transaction.commit().await?;
    fixture.expect_both(1).await
}

pub(super) async fn a_commit_arrives_after_the_anchor_was_sealed_asked_and_reopened(
    fixture: &Fixture,
) -> Outcome {
    let transaction = fixture.increment_both(1).await?;
    let withheld = fixture.withhold_outcomes();
    let delayed = fixture.gate_steps(Effect::Hold, |step| matches!(step, Commit(_)));
    let (_, commit) = join!(transaction.try_commit(ROUTER), async move {
        let commit = delayed.reached().await;
        fixture.crash(ROUTER).await;
        commit
    });
    let sealed = fixture.world.gates.add(Effect::Hold, |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command)
            if matches!(**command, Command::StepReshard { step: ReshardStep::Complete { .. }, .. }))
    });
    let (_, aborted) = join!(fixture.split(ANCHOR), async move {
        sealed.reached().await;
        drop(withheld);
        fixture.expect(PARTICIPANT, &[0]).await?;
        fixture.command(|router, cx| async move { router.abort_reshard(&cx, &namespace(ANCHOR)).await }).await
    });
    aborted?;
    fixture.expect_both(0).await?;
    fixture.deliver_late(commit).await;
    fixture.expect_both(0).await
}

/// The document has been deleted since, so its version is that of the snapshot again.
pub(super) async fn a_prepare_arrives_after_the_transaction_has_ended(fixture: &Fixture) -> Outcome {
    let mut transaction = fixture.begin(1).await?;
    transaction.write(PARTICIPANT, insertion(&doc! { "_id": 1, "n": 1 })).await?;
    transaction.write(ANCHOR, increment()).await?;
    let gate = fixture.gate_steps(Effect::Hold, |step| matches!(step, Prepare(_)));
    let (committed, prepare) = join!(transaction.commit(), async move { gate.reached().await });
    committed?;
    let inserted = ReadSpec::matching(encode(&doc! { "_id": 1 }));
    fixture.write(PARTICIPANT, WriteStatement::Delete(Box::new(inserted))).await?;
    fixture.deliver_late(prepare).await;
    fixture.expect(PARTICIPANT, &[0]).await
}

pub(super) async fn the_anchor_is_dropped_before_the_others_know(fixture: &Fixture) -> Outcome {
    let withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    // The anchor's other replicas may not have applied the commit yet.
    let crashes =
        async { join!(fixture.crash(ROUTER), fixture.crash(fixture.world.pick(&[ROUTER, ANCHOR_NODE]))) };
    let (dropped, ..) = join!(fixture.drop_collection(ANCHOR), crashes, open_after(withheld, 8_000));
    dropped?;
    fixture.expect(PARTICIPANT, &[1]).await
}

/// The prepared shard must not wait until the anchor's last replica is removed.
pub(super) async fn the_anchor_is_dropped_while_a_node_is_down(fixture: &Fixture) -> Outcome {
    let transaction = fixture.increment_both(1).await?;
    let withheld = fixture.withhold_outcomes();
    let delayed = fixture.gate_steps(Effect::Hold, |step| matches!(step, Commit(_)));
    join!(transaction.try_commit(ROUTER), async {
        delayed.reached().await;
        fixture.crash(ROUTER).await;
    });
    fixture.world.node(FIRST_NODE).kill();
    fixture.drop_collection(ANCHOR).await?;
    drop(withheld);
    fixture.expect(PARTICIPANT, &[0]).await?;
    faults::start(&fixture.world, FIRST_NODE).await;
    Ok(())
}

pub(super) async fn both_collections_are_dropped(fixture: &Fixture) -> Outcome {
    let _withheld = fixture.withhold_outcomes();
    fixture.increment_both(1).await?.commit().await?;
    let (anchor, participant) = join!(fixture.drop_collection(ANCHOR), fixture.drop_collection(PARTICIPANT));
    anchor.and(participant)
}

pub(super) async fn a_shard_is_split_before_the_others_know(fixture: &Fixture) -> Outcome {
    let withheld = fixture.withhold_outcomes();
    let transaction = fixture.increment_both(1).await?;
    transaction.commit().await?;
    let split = fixture.split(fixture.world.pick(&[ANCHOR, PARTICIPANT]));
    let (split, ..) = join!(split, fixture.crash(ROUTER), open_after(withheld, 4_000));
    split?;
    fixture.expect_both(1).await?;
    expect("a repeated commit", transaction.try_commit(OTHER_ROUTER).await, Some(true))
}
