//! Checks after each drain of a month that the history is whole: no log has lost events, and the kept drops can come back.
//!
//! Invariant: only what an operator or a fault has destroyed is excused, never a drain.

use base::NodeId;
use router::command::history::HistoryCommand;
use router::{HistoryBackend, OperationContext};

use super::operator::{LastingFault, Operator};
use crate::cluster::check::catalog;
use crate::cluster::client::choice_of;
use crate::rpc::call_router;

const LISTING_TIMEOUT_MS: u64 = 5_000;

/// Looks at the history if a drain has ended since the last look.
pub(super) async fn check(operator: &mut Operator<'_>) {
    let world = operator.world;
    let is_full = operator.faults.iter().any(|fault| matches!(fault, LastingFault::FullDisk(_)));
    operator.history.may_lack_drops |= is_full || !operator.is_upgraded && !operator.kept_drops.is_empty();
    let machines = &operator.machines;
    operator.history.checked.retain(|node| machines.get(node).is_some_and(|machine| machine.is_draining));
    let Some(catalog) = catalog(world).filter(|_| !operator.history.has_lost_disk) else { return };
    let is_drained = |node: &NodeId| {
        machines[node].is_draining
            && catalog.members_on(*node).next().is_none()
            && !operator.history.checked.contains(node)
    };
    let drained = Vec::from_iter(machines.keys().copied().filter(is_drained));
    let Some(asked) = operator.up().into_iter().next().filter(|_| !drained.is_empty()) else { return };
    for (stamp, _) in operator.kept_drops.iter().filter(|_| !operator.history.may_lack_drops) {
        let mut kept = catalog.collections().filter(|record| record.can_be_restored());
        if !kept.any(|record| record.kept_drop.as_ref().is_some_and(|kept| kept.stamp == *stamp)) {
            world.violation(format!("after the drain of {drained:?}, the drop {stamp:?} cannot be undone"));
        }
    }
    let choice = choice_of(Vec::new());
    let listing = call_router(world, asked, LISTING_TIMEOUT_MS, |router| {
        Box::pin(async move {
            let listed = router
                .history(&OperationContext::default(), HistoryCommand::Statements(choice, 1), None)
                .await;
            listed.map(|reply| reply.fields)
        })
    });
    // A shard without a primary delays the check to the next step.
    let Ok(listing) = listing.await else { return };
    if !listing.get_array("gaps").is_ok_and(Vec::is_empty) {
        world.violation(format!(
            "after the drain of {drained:?}, the history has gaps: {:?}",
            listing.get("gaps")
        ));
    }
    world.count("check: the history after a drain", "whole");
    operator.history.checked.extend(drained);
}
