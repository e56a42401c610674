//! Finds the statements at the ends of a period whose dates are in doubt.
//!
//! The history is dated by the hybrid clock, which is seconds ahead of the wall clock after a node has restarted. A client's date may come
//! from either. Always holds: a statement that only one of the two clocks puts into the period is not chosen, and the reply says so.

use base::{EventPosition, Namespace, Result, Timestamp};
use catalog::log::{DefinitionChange, LogRecord};
use cluster::OperationContext;
use cluster::command::history::{Choice, Moment};
use coordinator::changes::PastEvent;
use query::change_log::{HistoryRead, Selection};

use crate::history::History;
use crate::shown::{Dates, events_from};
use crate::sight::Sight;

/// Wall clocks that follow a time server differ by less than this.
const TOLERANCE_MS: i64 = 100;
/// How far beyond a date the search goes. This is twice the lead of a restarted node.
const LEAD_MS_MAX: i64 = 10_000;

impl History {
    /// Lets a period begin after the doubtful statements. Returns a sentence about those at each of its ends.
    pub(crate) async fn spare_misdated(
        &self,
        cx: &OperationContext,
        (sight, dates): (&Sight, Dates),
        choice: &Choice,
        selection: &mut Selection,
        as_of: Timestamp,
    ) -> Result<Vec<String>> {
        let after = |time: Timestamp| Timestamp::from_u64(time.to_u64().saturating_add(1));
        let mut sentences = Vec::new();
        for (end, moment, since) in
            [("since", choice.since, selection.since), ("until", choice.until, after(selection.until))]
        {
            let Some(Moment::Date(date_ms)) = moment.filter(|_| choice.ids.is_empty() && since <= as_of)
            else {
                continue;
            };
            let until = Timestamp::from_millis(since.millis().saturating_add(LEAD_MS_MAX)).min(as_of);
            let (window, seen) = (Selection { since, until, ..selection.clone() }, sight.clone());
            let read = HistoryRead::Outlines(window.clone());
            let mut reader =
                self.changes.read_past((events_from(since), until), read, move |own| seen.follows(own));
            let is_before = |wall_ms: i64| wall_ms.saturating_add(TOLERANCE_MS) < date_ms;
            let is_early = |past: &&PastEvent| is_before(past.logged.wall_ms) && !sight.is_former_event(past);
            let mut last = None;
            while let Some(events) = reader.next(cx).await? {
                last =
                    last.max(events.iter().filter(is_early).map(|past| past.logged.statement_time()).max());
            }
            let mut add_definition = |_, record: LogRecord| {
                let is_seen = is_before(record.wall_ms) && names(&record).any(|name| sight.sees(name));
                let stamp = record.stamp.filter(|stamp| is_seen && window.has(stamp, stamp.began));
                last = last.max(stamp.map(|stamp| stamp.began));
            };
            self.changes
                .read_definitions(EventPosition::first_at(events_from(since)), &mut add_definition)
                .await?;
            let Some(last) = last else { continue };
            if end == "since" {
                selection.since = after(last);
            }
            let date = dates.date(last).try_to_rfc3339_string().unwrap_or_default();
            sentences.push(format!(
                "statements that the history dates between '{end}' and {date}, but that have run before '{end}'. The cluster's \
                 clock was ahead, as it is for seconds after a restart. If they are wrong too, choose them by their ids"
            ));
        }
        Ok(sentences)
    }
}

/// The collections and views that a command has changed.
fn names(record: &LogRecord) -> impl Iterator<Item = &Namespace> {
    record
        .changes
        .iter()
        .flat_map(|change| match change {
            DefinitionChange::Collection { before, after, .. } => {
                [before, after].map(|side| side.as_ref().map(|definition| &definition.namespace))
            }
            DefinitionChange::View { namespace, .. } => [Some(namespace), None],
            _ => [None, None],
        })
        .flatten()
}
