//! Changes the names, so that the check for other statements' writes and the change are one step.
//!
//! Always holds: a collection loses its name only by a plan that was made while it was fenced. The fence is lifted if the plan changes or
//! anything fails, and expires if this node dies.

use base::{Code, CollectionId, Error, Result};
use catalog::Rearrangement;
use futures::FutureExt;
use replica::bugs::Bug;

use super::Arrangement;

impl Arrangement<'_> {
    /// Makes the first changes. Returns false if it has changed nothing, and has a new plan. Collections with documents are removed only if
    /// it `may_remove` them.
    pub(crate) async fn swap(&mut self, may_remove: bool) -> Result<bool> {
        // Another run may have done the work, and little should be left to read while clients wait.
        self.refresh().boxed().await?;
        let token = self.new_token();
        let swapped = self.swap_fenced(token, may_remove).boxed().await;
        let is_done = self.end_fence(token, swapped).await?;
        if !is_done {
            self.refresh().boxed().await?;
        }
        Ok(is_done)
    }

    async fn swap_fenced(&mut self, token: u64, may_remove: bool) -> Result<bool> {
        let (history, fenced) = (self.history, self.in_use(&self.first_changes()));
        if !fenced.is_empty() {
            self.check()?;
            history.definitions.fence(self.cx, &fenced, token).await?;
            if !history.cluster.host.has_bug(Bug::SwapUnchecked) {
                self.refresh().await?;
            }
        }
        let wanted = self.first_changes();
        if self.removes_documents() && !may_remove
            || self.in_use(&wanted).iter().any(|id| !fenced.contains(id))
        {
            return Ok(false);
        }
        self.check()?;
        if wanted != Rearrangement::default() {
            history.definitions.rearrange(self.cx, &wanted, token).await?;
        }
        Ok(true)
    }

    fn in_use(&self, wanted: &Rearrangement) -> Vec<CollectionId> {
        wanted
            .collections
            .iter()
            .map(|(id, _)| *id)
            .filter(|id| self.journal.name_of(*id).is_some())
            .collect()
    }

    pub(super) fn new_token(&self) -> u64 {
        (self.history.cluster.entropy.next_u64() >> 1).max(1)
    }

    /// Lifts what is left of a fence. Returns false if the work under it has met another client's change of the catalog.
    pub(super) async fn end_fence(&self, token: u64, outcome: Result<bool>) -> Result<bool> {
        // Otherwise it expires.
        let _ = self.history.definitions.lift_fence(token).await;
        let is_overtaken = |error: &Error| {
            matches!(
                error.code,
                Code::NAMESPACE_EXISTS | Code::NAMESPACE_NOT_FOUND | Code::CONFLICTING_OPERATION_IN_PROGRESS
            )
        };
        outcome.or_else(|error| if is_overtaken(&error) { Ok(false) } else { Err(error) })
    }
}
