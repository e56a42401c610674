//! Scenarios in which a collection is dropped during its split. Invariant: all its replicas go, without a restart of their nodes.

use catalog::{CollectionState, Command, ReshardStep};
use futures::join;
use router::peer::PeerRequest;

use super::Outcome;
use super::fixture::{Fixture, PARTICIPANT};
use crate::cluster::check;
use crate::world::gates::Effect;

pub(super) async fn a_source_is_dropped_when_it_has_caught_up(fixture: &Fixture) -> Outcome {
    drop_before(fixture, |step| matches!(step, ReshardStep::CaughtUp { .. })).await
}

pub(super) async fn a_source_is_dropped_when_it_is_sealed(fixture: &Fixture) -> Outcome {
    drop_before(fixture, |step| matches!(step, ReshardStep::Complete { .. })).await
}

async fn drop_before(fixture: &Fixture, is_held: fn(&ReshardStep) -> bool) -> Outcome {
    let gate = fixture.world.gates.add(Effect::Hold, move |_, request| {
        matches!(request, PeerRequest::CatalogWrite(command) if matches!(&**command, Command::StepReshard { step, .. } if is_held(step)))
    });
    // The split fails, because its collection is gone.
    let (_, dropped) = join!(fixture.split(PARTICIPANT), async move {
        gate.reached().await;
        fixture.drop_collection(PARTICIPANT).await
    });
    dropped?;
    check::await_none(check::RECOVERY_SECONDS_MAX, || {
        let Some(catalog) = check::catalog(&fixture.world) else {
            return Some("the catalog has no leader".to_owned());
        };
        let left = catalog.collections().find(|record| record.state == CollectionState::Dropping);
        left.map(|record| format!("{} still has replicas", record.namespace))
    })
    .await
}
