//! Reads events from a log.
//!
//! Always holds: a page has all events between the position where it was asked to begin and the one where it says that it ends.

use base::{Code, Error, EventPosition};
use minicbor::{Decode, Encode};
use storage::Direction;

use super::{LogHead, LogId, LoggedEvent, Record, StoredEvent, position_of};
use crate::reader::Reader;
use crate::{Failure, encoding};

/// Which events to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogRead {
    /// The log.
    #[n(0)]
    pub log: LogId,
    /// The first position.
    #[n(1)]
    pub from: EventPosition,
    /// The position after the last one. The log must be closed up to it.
    #[n(2)]
    pub until: EventPosition,
    /// Most bytes of events.
    #[n(3)]
    pub bytes_max: u32,
    /// Whether the page has the first event even if that is larger.
    #[n(4)]
    pub takes_first: bool,
}

/// Consecutive events of a log.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct LogPage {
    /// The events.
    #[n(0)]
    pub events: Vec<LoggedEvent>,
    /// Where the next page begins.
    #[n(1)]
    pub next: EventPosition,
}

/// The error of a reader that needs events which are gone.
pub fn history_lost(reason: &str) -> Error {
    let message = format!(
        "Resume of change stream was not possible, as the resume point is no longer in the change log: {reason}. Copy the \
         data again, and open a new stream"
    );
    Error::new(Code::CHANGE_STREAM_HISTORY_LOST, message)
}

/// Reads a page. Fails with `ChangeStreamHistoryLost` (286) if the log has lost one of its events, unless that is not `checked`,
/// which is an injected bug.
pub fn read(reader: &dyn Reader, read: &LogRead, is_checked: bool) -> Result<LogPage, Failure> {
    let head = LogHead::read(reader, read.log)?;
    if is_checked && (read.from < head.start() || read.log != LogId::Own && !head.is_copied) {
        return Err(history_lost("a shard has removed older events").into());
    }
    let mut page = LogPage { events: Vec::new(), next: read.until };
    if head.newest.is_none_or(|newest| newest < read.from) {
        return Ok(page);
    }
    let mut range = read.log.range(read.from);
    range.end = Some(read.log.key(EventPosition::first_after(read.until.time)));
    let mut bytes = 0;
    for pair in reader.scan(range, Direction::Forward) {
        let (key, value) = pair?;
        let last = position_of(&key)?;
        let Record { wall_ms, events } = minicbor::decode(encoding::decode_record(&key, &value)?)
            .map_err(|error| encoding::damaged(&key, &format!("is not a list of events: {error}")))?;
        for StoredEvent { command, number, event, transaction } in events {
            let position = EventPosition { command, number, ..last };
            if position < read.from {
                continue;
            }
            bytes += event.size_bytes();
            let fits = bytes <= read.bytes_max as usize || read.takes_first && page.events.is_empty();
            if position >= read.until || !fits {
                return Ok(LogPage { next: position.min(read.until), ..page });
            }
            page.events.push(LoggedEvent { position, wall_ms, event, transaction });
        }
    }
    Ok(page)
}
