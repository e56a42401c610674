//! Reads events from a log.
//!
//! Always holds: a page has all events between the position where it was asked to begin and the one where it says that it ends.
//! A page of the history has those that its reader wants, and says what the log has lost.

use base::{Code, Error, EventPosition, Timestamp};
use minicbor::{Decode, Encode};
use storage::Direction;

use super::{Authors, HistoryRead, LogHead, LogId, LoggedEvent, Record, StoredEvent, position_of};
use crate::reader::Reader;
use crate::{Failure, encoding};

/// A page of the history ends when this many times its size were examined.
const EXAMINED_FACTOR: usize = 16;

/// Which events to read.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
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
    /// `None` for a change stream.
    #[n(5)]
    pub history: Option<HistoryRead>,
}

/// Consecutive events of a log.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct LogPage {
    /// The events, without repeated authors ([`Authors`]).
    #[n(0)]
    pub events: Vec<LoggedEvent>,
    /// Where the next page begins.
    #[n(1)]
    pub next: EventPosition,
    /// For a reader of the history: the newest event that it may want and cannot get.
    #[n(2)]
    pub lost: Option<EventPosition>,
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
    let lost = match read.log {
        LogId::Archived(_) if !head.is_copied => Some(EventPosition::first_at(Timestamp::from_u64(u64::MAX))),
        _ => head.trimmed.filter(|_| read.from < head.start()),
    };
    if is_checked && lost.is_some() && read.history.is_none() {
        return Err(history_lost("a shard has removed older events").into());
    }
    let mut page = LogPage { events: Vec::new(), next: read.until, lost: read.history.as_ref().and(lost) };
    if head.newest.is_none_or(|newest| newest < read.from) {
        return Ok(page);
    }
    let mut range = read.log.range(read.from.max(head.start()));
    range.end = Some(read.log.key(EventPosition::first_after(read.until.time)));
    if range.is_empty() {
        return Ok(page);
    }
    let (mut bytes, mut examined_bytes, mut sent) = (0, 0, Authors::default());
    let examined_max = EXAMINED_FACTOR * read.bytes_max as usize;
    for pair in reader.scan(range, Direction::Forward) {
        let (key, value) = pair?;
        let (last, mut stored) = (position_of(&key)?, Authors::default());
        let record = encoding::decode_record(&key, &value)?;
        if examined_bytes <= examined_max && read.history.as_ref().is_some_and(|own| own.skips(record)) {
            examined_bytes += record.len();
            continue;
        }
        let Record { wall_ms, events } = minicbor::decode(record)
            .map_err(|error| encoding::damaged(&key, &format!("is not a list of events: {error}")))?;
        for StoredEvent { command, number, mut event, transaction } in events {
            let position = EventPosition { command, number, ..last };
            if position >= read.until {
                return Ok(page);
            }
            let is_hidden = read.history.is_none() && event.is_unchanged();
            match read.history {
                Some(_) => stored.fill(&mut event),
                None => (event.stamp, event.past, event.rewritten) = (None, None, None),
            }
            if position < read.from {
                continue;
            }
            if examined_bytes > examined_max {
                return Ok(LogPage { next: position, ..page });
            }
            examined_bytes += event.size_bytes();
            let logged = LoggedEvent { position, wall_ms, event, transaction };
            let selected = match &read.history {
                Some(history) => history.select(logged, &mut page.lost),
                None => (!is_hidden).then_some(logged),
            };
            let Some(mut logged) = selected else { continue };
            sent.omit(&mut logged.event);
            if page.events.last_mut().is_some_and(|last| last.absorb(&logged)) {
                continue;
            }
            bytes += logged.event.size_bytes();
            if bytes > read.bytes_max as usize && !(read.takes_first && page.events.is_empty()) {
                return Ok(LogPage { next: position, ..page });
            }
            page.events.push(logged);
        }
    }
    Ok(page)
}
