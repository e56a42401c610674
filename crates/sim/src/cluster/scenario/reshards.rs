//! Scenarios in which the primary of a source does not learn that a split has replaced it. Invariant: its seal alone keeps it
//! from serving.

use std::sync::Arc;

use catalog::{Command, ReshardStep};
use futures::join;
use router::OperationContext;
use router::peer::PeerRequest;
use router::read_time::ReadAt;

use super::Outcome;
use super::fixture::{Fixture, PARTICIPANT, PARTICIPANT_NODE, expect, increment};
use crate::world::gates::{Effect, Gate};
use crate::world::sleep_ms;

/// How long the node gets no entries of the catalog.
const BEHIND_MS: u64 = 2_500;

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
