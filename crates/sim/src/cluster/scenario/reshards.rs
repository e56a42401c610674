//! Scenarios in which a node does not learn that a split has ended. Invariants: the seal alone keeps a source from serving, and a
//! plan that names the source is made again.

use std::sync::Arc;

use catalog::{Command, ReshardStep};
use futures::join;
use router::peer::PeerRequest;
use router::read_time::ReadAt;
use router::{OperationContext, Router, ShardingBackend};
use tokio::sync::Notify;

use super::Outcome;
use super::fixture::{Fixture, PARTICIPANT, PARTICIPANT_NODE, expect, increment};
use crate::cluster::client::namespace;
use crate::world::gates::{Effect, Gate};
use crate::world::sleep_ms;

/// How long the node gets no entries of the catalog.
const BEHIND_MS: u64 = 2_500;

pub(super) async fn one_is_planned_during_a_split_and_proposed_after_it(fixture: &Fixture) -> Outcome {
    let hold = |is_held: fn(&Command) -> bool| {
        fixture.world.gates.add(Effect::Hold, move |_, request| {
            matches!(request, PeerRequest::CatalogWrite(command) if is_held(command.unstamped().0))
        })
    };
    let end =
        hold(|command| matches!(command, Command::StepReshard { step: ReshardStep::Complete { .. }, .. }));
    let begin =
        hold(|command| matches!(command, Command::BeginReshard { plan, .. } if plan.targets.len() == 3));
    let (has_begun, is_planned) = (Notify::new(), Arc::clone(&begin));
    let (split, resharded, ()) = join!(
        async move {
            let split = fixture.split(PARTICIPANT).await;
            drop(begin);
            split
        },
        async {
            has_begun.notified().await;
            let divide = |router: Arc<Router>, cx| async move {
                router.set_shard_count(&cx, &namespace(PARTICIPANT), 3.into()).await
            };
            fixture.command(divide).await
        },
        async {
            end.reached().await;
            has_begun.notify_one();
            is_planned.reached().await;
            drop((end, is_planned));
        }
    );
    split.and(resharded)
}

pub(super) async fn a_node_reads_that_has_missed_a_split(fixture: &Fixture) -> Outcome {
    after_missed_split(fixture, async {
        expect("the counter", fixture.read(PARTICIPANT_NODE, ReadAt::Now, PARTICIPANT).await?, vec![1])
    })
    .await
}

pub(super) async fn a_node_writes_that_has_missed_a_split(fixture: &Fixture) -> Outcome {
    after_missed_split(fixture, async {
        fixture.write_with(PARTICIPANT_NODE, OperationContext::default(), PARTICIPANT, increment()).await?;
        fixture.expect(PARTICIPANT, &[2]).await
    })
    .await
}

/// Keeps sources sealed, because the catalog does not learn that they are complete.
pub(super) fn hold_switch(fixture: &Fixture) -> Arc<Gate> {
    fixture.world.gates.add(Effect::Hold, |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command)
            if matches!(**command, Command::StepReshard { step: ReshardStep::Complete { .. }, .. }))
    })
}

/// Splits the shard, increments its counter in a target, and runs `then`.
async fn after_missed_split(fixture: &Fixture, then: impl Future<Output = Outcome>) -> Outcome {
    let network = &fixture.world.network;
    let sealed = hold_switch(fixture);
    let (split, outcome) = join!(fixture.split(PARTICIPANT), async move {
        sealed.reached().await;
        network.withhold_catalog_from(Some(PARTICIPANT_NODE));
        drop(sealed);
        let catch_up = async {
            sleep_ms(BEHIND_MS).await;
            network.withhold_catalog_from(None);
        };
        let clients = async {
            fixture.write(PARTICIPANT, increment()).await?;
            then.await
        };
        join!(catch_up, clients).1
    });
    split.and(outcome)
}
