//! Repeats the writes that have changed nothing, if they arrived between the plan of an undo and the step of their document.
//!
//! A step is conditional on values, so its shard cannot notice such a write. Always holds: afterwards the document is as if the write had
//! come just after the undo.

use std::collections::BTreeMap;

use base::{CollectionId, Result, Stamp, Timestamp};
use cluster::OperationContext;
use document::DocBuf;
use query::change_log::{HistoryRead, LoggedEvent};

use super::entry::Act;
use super::goal::Goal;
use super::paths::{field, overlaps};
use super::step::{BATCH, Batcher, Ordinal, Remedy, Step};
use super::writer::Writer;
use crate::history::History;
use crate::history::report::{Conflict, REWRITTEN, Report};

/// About the memory of a [`Rewrite`] without its paths and acts.
const REWRITE_BYTES: usize = 256;

/// The writes of other statements to a document, and what the undo has then done to it.
#[derive(Default)]
struct Rewrite {
    paths: BTreeMap<String, ()>,
    has_missed: bool,
    by: Option<(Stamp, Timestamp)>,
    undone: Option<(DocBuf, Vec<Act>)>,
}

impl History {
    /// `planned` is the time up to which the plan has read the events.
    pub(super) async fn repeat_rewrites(
        &self,
        cx: &OperationContext,
        (goal, planned): (&Goal, Timestamp),
        report: &mut Report,
    ) -> Result<()> {
        let (now, ids) =
            (self.changes.present(cx, &goal.chooser.sight.scope).await?, goal.collections.clone());
        let mut reader =
            self.changes.read_past((planned, now), HistoryRead::Everything, move |own| ids.contains(&own.id));
        reader.has_unchanged = true;
        let (mut found, mut bytes) = (BTreeMap::<(CollectionId, Vec<u8>), Rewrite>::new(), 0);
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        while let Some(events) = reader.next(cx).await? {
            for past in
                events.iter().filter(|past| past.logged.position.time > planned && !goal.chooser.has(past))
            {
                let (event, place) = (&past.logged.event, |id| (past.collection.id, id));
                if event.stamp.as_ref().is_some_and(|stamp| stamp.statement == goal.id) {
                    let known = event.id_key().and_then(|id| found.get_mut(&place(id)));
                    bytes += known.map_or(0, |rewrite| rewrite.add_undo(&past.logged));
                } else if let Some(id) = event.rewritten.as_ref().and_then(|_| event.id_key()) {
                    bytes += id.len() + found.entry(place(id)).or_default().add(&past.logged);
                }
            }
            memory.set(bytes + REWRITE_BYTES * found.len())?;
        }
        let (mut writer, mut batcher) = (Writer::new(self, cx, false), Batcher::new(BATCH));
        for ((collection, _), rewrite) in found {
            let Some((key, remedy)) = rewrite.remedy() else { continue };
            let field = match &remedy {
                Remedy::Revert(edits) => edits.first().and_then(|edit| field(&edit.path)),
                _ => None,
            };
            let message = Some(REWRITTEN.to_owned());
            let conflict = Conflict { field, by: rewrite.by, message, ..Conflict::new("laterWrite") };
            report.add_conflict(collection, Some(&key), conflict);
            let step = Step { collection, key, remedy, ordinal: Ordinal(0), is_plain: true };
            // A step that fails has met a still later write, which stays.
            writer.write(batcher.add(step).unwrap_or_default()).await?;
        }
        writer.write(batcher.take()).await.map(drop)
    }
}

impl Rewrite {
    /// Adds a write of another statement. Returns the bytes by which it has grown.
    fn add(&mut self, logged: &LoggedEvent) -> usize {
        if self.undone.is_some() {
            return 0;
        }
        self.has_missed |= logged.event.is_missed_delete();
        self.by = logged.event.stamp.clone().map(|stamp| (stamp, logged.statement_time()));
        let paths = logged.event.rewritten.iter().flatten();
        paths.filter(|path| self.paths.insert((*path).clone(), ()).is_none()).map(String::len).sum()
    }

    /// The same for a write of the undo, which deletes and inserts a document to move it or to free its keys.
    fn add_undo(&mut self, LoggedEvent { event, .. }: &LoggedEvent) -> usize {
        let acts = Act::all_of(event);
        let acts =
            self.undone.as_ref().and_then(|(_, earlier)| Act::replacing(earlier, &acts)).unwrap_or(acts);
        self.undone = event.identity().map(|key| (key.clone(), acts));
        event.size_bytes()
    }

    fn remedy(&self) -> Option<(DocBuf, Remedy)> {
        let (key, acts) = self.undone.as_ref()?;
        let remedy = match &acts[..] {
            [Act::Insert(new)] => self.has_missed.then(|| Remedy::Remove(new.clone()))?,
            [Act::Delete(old)] => Remedy::Insert(old.clone().filter(|_| !self.paths.is_empty())?),
            _ => {
                let written =
                    acts.iter().filter(|act| act.path().is_some_and(|path| overlaps(&self.paths, path)));
                let edits = Vec::from_iter(written.filter_map(Act::edit).cloned());
                (!edits.is_empty()).then_some(Remedy::Revert(edits))?
            }
        };
        Some((key.clone(), remedy))
    }
}
