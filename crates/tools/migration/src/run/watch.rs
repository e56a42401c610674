//! Notices writes that the target has not refused: those of a client that bypasses the refusal, or that were under way when it began.
//! Each document that the target's change log names is compared with the source.
//!
//! Events do not say who has written, so the migration's own writes are compared too. Always holds: every write to a collection is seen
//! by its verification or has an event after the stored token. If events are lost, the verification is repeated.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use base::Code;
use bson::doc;
use tokio::time::Instant;

use super::{Migrator, TURN, Turn};
use crate::Result;
use crate::error::{differs, ignoring};
use crate::events::{Event, Events, time_of};
use crate::id::Id;
use crate::state::{CopyState, Phase};

impl Migrator<'_> {
    /// Compares for one turn. Returns whether that has covered all writes that were acknowledged before the call.
    pub(super) async fn compare_changes(&mut self) -> Result<bool> {
        let backlog = self.state.backlog.take().or(self.state.position());
        let Some(mut events) = self.target_events() else { return Ok(true) };
        let Some(now) = self.target.now().await? else { return self.verify_again().await.map(|()| false) };
        let deadline = Instant::now() + TURN;
        while Instant::now() < deadline && !(self.pauses)() {
            let Some((batch, token)) = ignoring(Code::CHANGE_STREAM_HISTORY_LOST, events.next().await)?
            else {
                return self.verify_again().await.map(|()| false);
            };
            self.compare_batch(batch).await?;
            if time_of(self.state.target_token.insert(token)) >= Some(now) {
                return Ok(true);
            }
        }
        self.state.backlog = backlog;
        Ok(false)
    }

    /// `None` if no verification has begun. A new stream reaches the present at once, and an open one only after a second.
    fn target_events(&self) -> Option<Events> {
        let start = self.state.comparison_start()?;
        let watched = self.state.entries.values().filter(|entry| entry.place.watched.is_some());
        let names = BTreeSet::from_iter(watched.map(|entry| &entry.definition.name.collection));
        let filter =
            doc! { "$or": [{ "ns.coll": { "$in": Vec::from_iter(names) } }, { "operationType": "rename" }] };
        Some(Events::new(&self.target.server, start, Some(filter)))
    }

    async fn compare_batch(&mut self, events: Vec<Event>) -> Result<()> {
        let (mut changed, is_cutover) = (BTreeMap::<&String, HashSet<Id>>::new(), self.is_cutover());
        for (event, name) in events.iter().flat_map(|event| event.names.iter().map(move |name| (event, name)))
        {
            let entry = self.state.entries.get_mut(name);
            let Some(entry) =
                entry.filter(|entry| entry.place.watched.is_some_and(|since| since <= event.time))
            else {
                continue;
            };
            changed.entry(name).or_default().extend(event.id.clone());
            if event.replaces_collection() {
                let found = format!("{name} was dropped or replaced in the target");
                if is_cutover {
                    return Err(differs(&found));
                }
                self.progress.say(format!("{found}. Copying it again"));
                (entry.place, self.is_outdated) = (CopyState::at(Phase::Creating), true);
                changed.remove(name);
            }
        }
        let turn =
            Turn { source: self.source, target: self.target, progress: self.progress, is_over: &|| false };
        for (name, ids) in changed {
            if let Some(entry) = self.state.entries.get_mut(name) {
                turn.verify_these(entry, &Vec::from_iter(ids)).await?;
                self.verified_at = Some(self.source.time()?);
            }
        }
        Ok(())
    }

    async fn verify_again(&mut self) -> Result<()> {
        self.progress.say(
            "the target's change log does not go back to the verification. Verifying all documents again",
        );
        for entry in self.state.entries.values_mut().filter(|entry| entry.place.watched.is_some()) {
            entry.place = CopyState::at(Phase::Verifying);
        }
        self.state.target_token = None;
        self.checkpoint().await
    }
}
