//! How a home recognises the first attempt at a statement of a retryable write, which gets a *ticket*: the right to the lowest ballot.
//!
//! A session's statements ascend, so a high-water mark is enough. Always holds: no ticket is given for a statement that the home
//! has seen in a lookup, in a probe, or in a retry record during a build.

use std::collections::BTreeMap;
use std::time::Duration;

use base::limits::SESSION_IDLE_MS_MAX;
use base::{BootId, MonoTime, SessionId};
use cluster::peer::Attempt;

use super::quota::Share;

/// How long a mark is kept: longer than a retry can count on its record.
const KEPT: Duration = Duration::from_millis(2 * SESSION_IDLE_MS_MAX);
/// The memory of a mark, in a tree whose nodes are two thirds full.
const MARK_BYTES: usize = size_of::<(SessionId, Mark)>() * 3 / 2;

/// A transaction number and the id of a statement.
type Position = (i64, i32);

/// The last statement for which a router has a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    last: Position,
    router: BootId,
}

struct Mark {
    seen: Position,
    /// `None` if the home has renewed its fences since the last one.
    ticket: Option<Ticket>,
    used: MonoTime,
}

/// See the module's comment.
pub(super) struct Tickets {
    marks: BTreeMap<SessionId, Mark>,
    /// Since when sessions have found no room. A session without a mark may not be new.
    overflowed: Option<MonoTime>,
    memory: Share,
}

impl Tickets {
    pub(super) fn new(memory: Share) -> Tickets {
        Tickets { marks: BTreeMap::new(), overflowed: None, memory }
    }

    /// The mark of a session, raised to a position, and its position before. `None` if the session's past is unknown.
    fn raise(&mut self, session: SessionId, to: Position, now: MonoTime) -> Option<(&mut Mark, Position)> {
        if !self.marks.contains_key(&session) && (self.overflowed.is_some() || !self.memory.grow(MARK_BYTES))
        {
            self.overflowed.get_or_insert(now);
            return None;
        }
        // Builds skip the number 0, which all writes without a session have.
        let mark = self.marks.entry(session).or_insert(Mark { seen: (0, i32::MAX), ticket: None, used: now });
        let before = mark.seen;
        (mark.seen, mark.used) = (before.max(to), now);
        Some((mark, before))
    }

    /// Notes a retry record.
    pub(super) fn note_executed(&mut self, session: SessionId, txn: i64, now: MonoTime) {
        self.raise(session, (txn, i32::MAX), now);
    }

    /// Whether the attempt gets a ticket.
    pub(super) fn claim(&mut self, attempt: &Attempt, now: MonoTime) -> bool {
        let Attempt { session, txn, statements: (first, last), router } = *attempt;
        let Some((mark, before)) = self.raise(session, (txn, last), now) else { return false };
        let is_shared = mark.ticket.is_some_and(|ticket| ticket.last.0 == txn && ticket.router != router);
        let is_first = before < (txn, first) && !is_shared;
        if is_first {
            mark.ticket = Some(Ticket { last: (txn, last), router });
        }
        is_first
    }

    /// Notes a probe. Returns the last ticket if another router may have one for the same statements.
    pub(super) fn note_probe(&mut self, attempt: &Attempt, now: MonoTime) -> Option<Ticket> {
        let Attempt { session, txn, statements: (first, last), router } = *attempt;
        let ticket = self.raise(session, (txn, last), now)?.0.ticket?;
        ((txn, first) <= ticket.last && (ticket.last.0, ticket.router) != (txn, router)).then_some(ticket)
    }

    /// Notes that the home has renewed its fences after this ticket.
    pub(super) fn settle(&mut self, session: SessionId, ticket: Ticket) {
        if let Some(mark) = self.marks.get_mut(&session) {
            mark.ticket.take_if(|last| *last == ticket);
        }
    }

    /// Forgets idle sessions. Returns true if it admits new ones again after an overflow. The tables must then be built again.
    pub(super) fn expire(&mut self, now: MonoTime) -> bool {
        let before = self.marks.len();
        self.marks.retain(|_, mark| now.since(mark.used) < KEPT);
        self.memory.shrink((before - self.marks.len()) * MARK_BYTES);
        self.overflowed.take_if(|since| now.since(*since) >= KEPT).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::super::quota::Quota;
    use super::*;

    const NOW: MonoTime = MonoTime(Duration::ZERO);

    fn attempt(session: u8, (txn, statement): Position, router: u64) -> Attempt {
        Attempt {
            session: SessionId([session; 16]),
            txn,
            statements: (statement, statement),
            router: BootId(router),
        }
    }

    #[test]
    fn only_the_first_attempt_gets_a_ticket() {
        let mut tickets = Tickets::new(Quota::new(usize::MAX).share());
        let claims =
            [(0, 0), (1, 0), (1, 0), (1, 1), (3, 0), (2, 0)].map(|at| tickets.claim(&attempt(1, at, 1), NOW));
        assert_eq!(claims, [false, true, false, true, true, false]);
        assert!(!tickets.claim(&attempt(1, (3, 1), 2), NOW), "another router has begun the command");
        tickets.note_probe(&attempt(1, (4, 0), 1), NOW);
        assert!(!tickets.claim(&attempt(1, (4, 0), 1), NOW));
        tickets.note_executed(SessionId([1; 16]), 5, NOW);
        assert!(!tickets.claim(&attempt(1, (5, 9), 1), NOW));
    }

    #[test]
    fn a_probe_of_another_router_meets_the_ticket_until_it_is_settled() {
        let mut tickets = Tickets::new(Quota::new(usize::MAX).share());
        let (own, rival) = (attempt(1, (1, 0), 1), attempt(1, (1, 0), 2));
        assert!(tickets.claim(&own, NOW));
        assert_eq!(tickets.note_probe(&own, NOW), None);
        let ticket = tickets.note_probe(&rival, NOW).expect("is met");
        tickets.settle(rival.session, ticket);
        assert_eq!(tickets.note_probe(&rival, NOW), None);
    }

    #[test]
    fn a_session_that_found_no_room_gets_no_ticket_before_a_build() {
        let mut tickets = Tickets::new(Quota::new(MARK_BYTES).share());
        assert!(tickets.claim(&attempt(1, (1, 0), 1), NOW));
        assert!(!tickets.claim(&attempt(2, (1, 0), 1), NOW + KEPT / 2));
        assert!(!tickets.expire(NOW + KEPT));
        assert!(!tickets.claim(&attempt(2, (1, 0), 1), NOW + KEPT));
        assert!(tickets.expire(NOW + KEPT * 3 / 2));
        assert!(tickets.claim(&attempt(2, (2, 0), 1), NOW + KEPT * 2));
    }
}
