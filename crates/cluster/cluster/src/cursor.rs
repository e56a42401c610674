//! The registry of open cursors.
//!
//! The coordinator has one for its clients, and the shard service has one for routers. Always holds:
//! - A cursor is used by one `getMore` at a time, which takes it out of the registry.
//! - It belongs to the session that opened it, and is closed when the session ends.
//! - It belongs to the user who opened it. Whoever acts for no user can use and close every cursor.
//! - Killing it cancels the `getMore` that uses it.
//! - It is closed after it has been idle for `CURSOR_IDLE_MS_MAX`, unless it is kept.
//! - The number of cursors is limited, and that of each connection too. Opening one costs the same however many are open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::limits::{CURSOR_IDLE_MS_MAX, SESSION_IDLE_MS_MAX};
use base::{
    Code, CollectionId, Entropy, Error, Interrupt, InterruptReason, MonoTime, Namespace, Result, SessionId,
    UserId,
};
use parking_lot::Mutex;

use crate::PlanStatistics;
use crate::command::{CursorId, OperationContext, Watch};

const CURSOR_IN_USE: Code = Code(12_051);
const CURSOR_HAS_NO_SESSION: Code = Code(50_736);
const CURSOR_NEEDS_SESSION: Code = Code(50_737);
const CURSOR_OF_OTHER_SESSION: Code = Code(50_738);

/// An open cursor, and what is checked before it is used.
pub struct OpenCursor<C> {
    /// The name under which the client asks for more.
    pub namespace: String,
    /// The collection whose read view it has. Another one may get its name.
    pub collection: Option<CollectionId>,
    /// The connection that opened it.
    pub connection: u64,
    /// The session that has opened it.
    pub session: Option<SessionId>,
    /// The user who opened it.
    pub user: Option<UserId>,
    /// The collections from which it reads in addition to its own, if the rights to them are checked.
    pub inputs: Option<Arc<Vec<Namespace>>>,
    /// The plans of a client's cursor, which each `getMore` reports.
    pub plans: Option<PlanStatistics>,
    /// The rest of the result.
    pub cursor: C,
}

enum Slot<C> {
    Idle {
        open: Box<OpenCursor<C>>,
        since: MonoTime,
    },
    InUse(Use),
    /// Its collection was dropped or renamed. The next request for it gets this error, and removes it.
    Ended {
        by: Box<OpenCursor<()>>,
        since: MonoTime,
        error: Error,
    },
}

/// A cursor in use by a `getMore`.
struct Use {
    namespace: String,
    collection: Option<CollectionId>,
    connection: u64,
    session: Option<SessionId>,
    user: Option<UserId>,
    killed: bool,
    /// Cancels the `getMore`.
    interrupt: Interrupt,
}

impl Use {
    fn kill(&mut self) {
        self.killed = true;
        self.interrupt.raise(InterruptReason::CursorKilled);
    }
}

/// The cursors of a node, for `serverStatus`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CursorMetrics {
    /// Cursors that are open now.
    pub open: u64,
    /// Those of them that a `getMore` is using.
    pub in_use: u64,
    /// Cursors that were opened since the start.
    pub opened: u64,
    /// Cursors that were closed because they were idle for too long.
    pub timed_out: u64,
}

/// The open cursors of a node.
pub struct Registry<C> {
    slots: Mutex<Slots<C>>,
    /// Maximum number of cursors.
    cursors_max: usize,
    /// Maximum number of cursors of one connection.
    per_connection_max: usize,
}

struct Slots<C> {
    by_id: BTreeMap<CursorId, Slot<C>>,
    /// The number of open cursors of each connection.
    by_connection: BTreeMap<u64, usize>,
    /// See [`Registry::keep`].
    kept: BTreeSet<CursorId>,
    /// The change streams.
    watches: BTreeMap<CursorId, Arc<Watch>>,
    opened: u64,
    timed_out: u64,
}

impl<C> Slots<C> {
    fn insert(&mut self, id: CursorId, slot: Slot<C>) {
        *self.by_connection.entry(slot.connection()).or_default() += 1;
        self.by_id.insert(id, slot);
        self.opened += 1;
    }

    fn remove(&mut self, id: CursorId) -> Option<Slot<C>> {
        let slot = self.by_id.remove(&id)?;
        self.note_removed(id, &slot);
        Some(slot)
    }

    fn note_removed(&mut self, id: CursorId, slot: &Slot<C>) {
        self.kept.remove(&id);
        self.watches.remove(&id);
        let connection = slot.connection();
        match self.by_connection.get_mut(&connection) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.by_connection.remove(&connection);
            }
        }
    }
}

impl<C> Registry<C> {
    /// A registry without cursors.
    pub fn new(cursors_max: usize, per_connection_max: usize) -> Registry<C> {
        let slots = Slots {
            by_id: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            kept: BTreeSet::new(),
            watches: BTreeMap::new(),
            opened: 0,
            timed_out: 0,
        };
        Registry { slots: Mutex::new(slots), cursors_max, per_connection_max }
    }

    /// Registers a cursor under a new id. Fails with `OperationFailed` (96) if its connection or the node already has the
    /// maximum number of cursors.
    pub fn insert(&self, open: OpenCursor<C>, entropy: &dyn Entropy, now: MonoTime) -> Result<CursorId> {
        let mut slots = self.slots.lock();
        let limit = self.per_connection_max;
        if slots.by_connection.get(&open.connection).is_some_and(|count| *count >= limit) {
            let message = format!(
                "this connection has {limit} open cursors, the maximum: read some to their end, or close them \
                 with killCursors"
            );
            return Err(Error::new(Code::OPERATION_FAILED, message));
        }
        if slots.by_id.len() >= self.cursors_max {
            let message = format!(
                "this node has {} open cursors, the maximum: retry when other clients have closed some",
                self.cursors_max
            );
            return Err(Error::new(Code::OPERATION_FAILED, message));
        }
        loop {
            let id = CursorId(i64::try_from(entropy.next_u64() >> 1).expect("63 bits fit"));
            if id.0 != 0 && !slots.by_id.contains_key(&id) {
                slots.insert(id, Slot::Idle { open: Box::new(open), since: now });
                return Ok(id);
            }
        }
    }

    /// Lets a cursor live as long as its session. Without a session, it may be idle as long as one.
    pub fn keep(&self, id: CursorId) {
        let mut slots = self.slots.lock();
        if slots.by_id.contains_key(&id) {
            slots.kept.insert(id);
        }
    }

    /// Lets the idle time of these cursors begin again.
    pub fn renew(&self, ids: &[CursorId], now: MonoTime) {
        let mut slots = self.slots.lock();
        for id in ids {
            if let Some(Slot::Idle { since, .. }) = slots.by_id.get_mut(id) {
                *since = now;
            }
        }
    }

    /// Notes that a cursor is a change stream. It outlives its collection, to report the drop.
    pub fn add_watch(&self, id: CursorId, watch: Arc<Watch>) {
        let mut slots = self.slots.lock();
        if slots.by_id.contains_key(&id) {
            slots.watches.insert(id, watch);
        }
    }

    /// The change stream of a cursor, if it is one.
    pub fn watch(&self, id: CursorId) -> Option<Arc<Watch>> {
        self.slots.lock().watches.get(&id).cloned()
    }

    /// All change streams.
    pub fn watches(&self) -> Vec<(CursorId, Arc<Watch>)> {
        self.slots.lock().watches.iter().map(|(id, watch)| (*id, Arc::clone(watch))).collect()
    }

    /// Takes a cursor out of the registry to use it. Fails with `CursorNotFound` (43), with `CursorInUse` (12051) while
    /// another operation uses it, with `Unauthorized` (13) if it belongs to another user, and with 50736 to 50738 if
    /// the session is not the cursor's.
    pub fn take(&self, id: CursorId, namespace: &str, cx: &OperationContext) -> Result<OpenCursor<C>> {
        let mut slots = self.slots.lock();
        let slot = slots.by_id.get_mut(&id).ok_or_else(|| not_found(id))?;
        let found = slot.namespace();
        if found != namespace {
            let message =
                format!("Requested getMore on namespace '{namespace}', but cursor belongs to '{found}'");
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        check_user(id, slot.user(), cx.user)?;
        check_session(id, slot.session(), cx.session)?;
        if let Slot::Ended { error, .. } = slot {
            let error = error.clone();
            slots.remove(id);
            return Err(error);
        }
        let in_use = Use {
            namespace: namespace.to_owned(),
            collection: slot.collection(),
            connection: slot.connection(),
            session: cx.session,
            user: slot.user(),
            killed: false,
            interrupt: cx.interrupt.clone(),
        };
        match std::mem::replace(slot, Slot::InUse(in_use)) {
            Slot::Idle { open, .. } => Ok(*open),
            busy => {
                *slot = busy;
                Err(Error::new(CURSOR_IN_USE, format!("cursor id {} is already in use", id.0)))
            }
        }
    }

    /// The collections from which an idle cursor reads in addition to its own.
    pub fn inputs(&self, id: CursorId) -> Option<Arc<Vec<Namespace>>> {
        match self.slots.lock().by_id.get(&id) {
            Some(Slot::Idle { open, .. }) => open.inputs.clone(),
            _ => None,
        }
    }

    /// Returns a cursor to the registry after use, unless it was killed meanwhile. Returns whether it is still open.
    pub fn put_back(&self, id: CursorId, open: OpenCursor<C>, now: MonoTime) -> bool {
        let mut slots = self.slots.lock();
        match slots.by_id.get_mut(&id) {
            Some(slot @ Slot::InUse(Use { killed: false, .. })) => {
                *slot = Slot::Idle { open: Box::new(open), since: now };
                true
            }
            _ => {
                slots.remove(id);
                false
            }
        }
    }

    /// Removes a cursor that was taken out and is exhausted.
    pub fn finish(&self, id: CursorId) {
        self.slots.lock().remove(id);
    }

    /// Fails with `Unauthorized` (13) if one of these cursors belongs to another user. `may_close` selects the namespaces on
    /// which this does not matter.
    pub fn check_users(
        &self,
        ids: &[CursorId],
        user: Option<UserId>,
        may_close: &(dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
    ) -> Result<()> {
        let slots = self.slots.lock();
        let mut found = ids.iter().filter_map(|id| Some((*id, slots.by_id.get(id)?)));
        found.try_for_each(|(id, slot)| match check_user(id, slot.user(), user) {
            Err(_) if may_close(slot.namespace()) => Ok(()),
            checked => checked,
        })
    }

    /// Closes a cursor. Returns whether it was open.
    pub fn kill(&self, id: CursorId) -> bool {
        let mut slots = self.slots.lock();
        match slots.by_id.get_mut(&id) {
            Some(Slot::InUse(used)) => {
                let was_open = !used.killed;
                used.kill();
                was_open
            }
            Some(_) => {
                let closed = slots.remove(id);
                // Dropping a cursor can take time, and other operations need the lock.
                drop(slots);
                closed.is_some()
            }
            None => false,
        }
    }

    /// Closes the cursors of the namespaces that `dropped` selects, because their collections were dropped or renamed. The
    /// next request for such a cursor fails with `QueryPlanKilled` (175).
    pub fn end_namespaces(&self, dropped: impl Fn(&str) -> bool) {
        let mut slots = self.slots.lock();
        let mut closed = Vec::new();
        let Slots { by_id, watches, .. } = &mut *slots;
        for (_, slot) in
            by_id.iter_mut().filter(|(id, slot)| dropped(slot.namespace()) && !watches.contains_key(id))
        {
            match slot {
                Slot::Idle { open, since } => {
                    let OpenCursor { namespace, connection, session, user, .. } = &**open;
                    let (namespace, since) = (namespace.clone(), *since);
                    let error = Error::new(
                        Code::QUERY_PLAN_KILLED,
                        format!("collection {namespace} was dropped or renamed"),
                    );
                    let by = OpenCursor {
                        namespace,
                        collection: None,
                        connection: *connection,
                        session: *session,
                        user: *user,
                        inputs: None,
                        plans: None,
                        cursor: (),
                    };
                    closed.push(std::mem::replace(slot, Slot::Ended { by: Box::new(by), since, error }));
                }
                Slot::InUse(used) => used.kill(),
                Slot::Ended { .. } => {}
            }
        }
        // Dropping a cursor can take time, and other operations need the lock.
        drop(slots);
        drop(closed);
    }

    /// Closes the cursors of the sessions that `ended` selects by their id and their user. A cursor in use is closed
    /// after its use.
    pub fn kill_sessions(&self, ended: impl Fn(SessionId, Option<UserId>) -> bool) {
        self.close(|slot| slot.session().is_some_and(|session| ended(session, slot.user())));
    }

    /// Closes the cursors that a connection has opened. A cursor in use is closed after its use.
    pub fn kill_connection(&self, closed: u64) {
        let has_any = self.slots.lock().by_connection.contains_key(&closed);
        if has_any {
            self.close(|slot| slot.connection() == closed);
        }
    }

    /// Closes the cursors of a collection. A cursor in use is closed after its use.
    pub fn kill_collection(&self, dropped: CollectionId) {
        self.close(|slot| slot.collection() == Some(dropped));
    }

    fn close(&self, concerns: impl Fn(&Slot<C>) -> bool) {
        self.remove(|slot, _| {
            let concerned = concerns(slot);
            match slot {
                Slot::Idle { .. } | Slot::Ended { .. } => concerned,
                Slot::InUse(used) => {
                    if concerned {
                        used.kill();
                    }
                    false
                }
            }
        });
    }

    /// Closes the cursors that `ends` selects by their slot and by whether they are kept, and drops them after releasing the lock.
    fn remove(&self, mut ends: impl FnMut(&mut Slot<C>, bool) -> bool) {
        let mut slots = self.slots.lock();
        let Slots { by_id, kept, .. } = &mut *slots;
        let closed: Vec<_> = by_id.extract_if(.., |id, slot| ends(slot, kept.contains(id))).collect();
        closed.iter().for_each(|(id, slot)| slots.note_removed(*id, slot));
        drop(slots);
        drop(closed);
    }

    /// Closes cursors that have been idle for too long.
    pub fn expire(&self, now: MonoTime) {
        let mut timed_out = 0;
        self.remove(|slot, is_kept| {
            let idle_max = Duration::from_millis(match (is_kept, slot.session()) {
                (false, _) => CURSOR_IDLE_MS_MAX,
                (true, None) => SESSION_IDLE_MS_MAX,
                (true, Some(_)) => return false,
            });
            let (Slot::Idle { since, .. } | Slot::Ended { since, .. }) = slot else { return false };
            let is_expired = now.since(*since) > idle_max;
            timed_out += u64::from(is_expired && matches!(slot, Slot::Idle { .. }));
            is_expired
        });
        self.slots.lock().timed_out += timed_out;
    }

    /// Visits the cursors that no `getMore` is using, while the registry is locked.
    pub fn visit_idle(&self, mut visit: impl FnMut(&mut C)) {
        for slot in self.slots.lock().by_id.values_mut() {
            if let Slot::Idle { open, .. } = slot {
                visit(&mut open.cursor);
            }
        }
    }

    /// The selected cursors that no `getMore` is using: the connection that opened each, and the time of its last batch.
    pub fn idle(&self, selects: impl Fn(&C) -> bool) -> Vec<(u64, MonoTime)> {
        let describe = |slot: &Slot<C>| match slot {
            Slot::Idle { open, since } if selects(&open.cursor) => Some((open.connection, *since)),
            _ => None,
        };
        self.slots.lock().by_id.values().filter_map(describe).collect()
    }

    /// The current metrics.
    pub fn metrics(&self) -> CursorMetrics {
        let slots = self.slots.lock();
        CursorMetrics {
            open: slots.by_id.len() as u64,
            in_use: slots.by_id.values().filter(|slot| matches!(slot, Slot::InUse(_))).count() as u64,
            opened: slots.opened,
            timed_out: slots.timed_out,
        }
    }

    /// The number of open cursors.
    pub fn open(&self) -> usize {
        self.slots.lock().by_id.len()
    }
}

impl<C> Slot<C> {
    fn namespace(&self) -> &str {
        match self {
            Slot::Idle { open, .. } => &open.namespace,
            Slot::InUse(used) => &used.namespace,
            Slot::Ended { by, .. } => &by.namespace,
        }
    }

    fn collection(&self) -> Option<CollectionId> {
        match self {
            Slot::Idle { open, .. } => open.collection,
            Slot::InUse(used) => used.collection,
            Slot::Ended { by, .. } => by.collection,
        }
    }

    fn connection(&self) -> u64 {
        match self {
            Slot::Idle { open, .. } => open.connection,
            Slot::InUse(used) => used.connection,
            Slot::Ended { by, .. } => by.connection,
        }
    }

    fn session(&self) -> Option<SessionId> {
        match self {
            Slot::Idle { open, .. } => open.session,
            Slot::InUse(used) => used.session,
            Slot::Ended { by, .. } => by.session,
        }
    }

    fn user(&self) -> Option<UserId> {
        match self {
            Slot::Idle { open, .. } => open.user,
            Slot::InUse(used) => used.user,
            Slot::Ended { by, .. } => by.user,
        }
    }
}

fn check_user(id: CursorId, opened_by: Option<UserId>, asked_by: Option<UserId>) -> Result<()> {
    match asked_by {
        Some(user) if opened_by != Some(user) => {
            let message = format!("cursor id {} was not created by the authenticated user", id.0);
            Err(Error::new(Code::UNAUTHORIZED, message))
        }
        _ => Ok(()),
    }
}

fn check_session(id: CursorId, opened_in: Option<SessionId>, asked_in: Option<SessionId>) -> Result<()> {
    let id = id.0;
    let (code, reason) = match (opened_in, asked_in) {
        (None, Some(asked)) => {
            (CURSOR_HAS_NO_SESSION, format!("was not created in a session, in session {asked:?}"))
        }
        (Some(own), None) => {
            (CURSOR_NEEDS_SESSION, format!("was created in session {own:?}, without an lsid"))
        }
        (Some(own), Some(asked)) if own != asked => {
            (CURSOR_OF_OTHER_SESSION, format!("was created in session {own:?}, in session {asked:?}"))
        }
        _ => return Ok(()),
    };
    Err(Error::new(code, format!("Cannot run getMore on cursor {id}, which {reason}")))
}

fn not_found(id: CursorId) -> Error {
    Error::new(Code::CURSOR_NOT_FOUND, format!("cursor id {} not found", id.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Count(std::sync::atomic::AtomicU64);

    impl Entropy for Count {
        fn next_u64(&self) -> u64 {
            self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
        }
    }

    const PER_CONNECTION_MAX: usize = 100;
    const OWN: Option<SessionId> = Some(SessionId([1; 16]));
    const OTHER: Option<SessionId> = Some(SessionId([2; 16]));

    fn of(session: Option<SessionId>) -> OperationContext {
        OperationContext { session, ..OperationContext::default() }
    }

    fn open() -> OpenCursor<()> {
        opened_by(1)
    }

    fn opened_by(connection: u64) -> OpenCursor<()> {
        OpenCursor {
            namespace: "a.b".into(),
            collection: Some(CollectionId(1)),
            connection,
            session: OWN,
            user: None,
            inputs: None,
            plans: None,
            cursor: (),
        }
    }

    #[test]
    fn a_cursor_has_one_user_at_a_time_and_its_id_is_never_zero() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(0.into()));
        let id = registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        assert_ne!(id.0, 0);
        assert_eq!(
            registry.take(id, "a.c", &of(OWN)).err().map(|error| error.code),
            Some(Code::UNAUTHORIZED)
        );
        let taken = registry.take(id, "a.b", &of(OWN)).expect("idle");
        assert_eq!(registry.take(id, "a.b", &of(OWN)).err().map(|error| error.code), Some(Code(12_051)));
        assert!(registry.put_back(id, taken, MonoTime::default()));
        assert!(registry.take(id, "a.b", &of(OWN)).is_ok());
    }

    #[test]
    fn only_the_session_that_opened_a_cursor_can_use_it() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let id = registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        let refused = |id, session| registry.take(id, "a.b", &of(session)).err().map(|error| error.code);
        assert_eq!(refused(id, None), Some(Code(50_737)));
        assert_eq!(refused(id, OTHER), Some(Code(50_738)));
        let free = OpenCursor { session: None, ..open() };
        let free = registry.insert(free, &entropy, MonoTime::default()).expect("registered");
        assert_eq!(refused(free, OWN), Some(Code(50_736)));
        assert_eq!(refused(free, None), None);
        assert_eq!(refused(id, OWN), None);
    }

    #[test]
    fn only_the_user_who_opened_a_cursor_can_use_it() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let alice = Some(UserId([1; 16]));
        let cursor = OpenCursor { user: alice, ..open() };
        let id = registry.insert(cursor, &entropy, MonoTime::default()).expect("registered");
        let by = |user| OperationContext { user, ..of(OWN) };
        let bob = Some(UserId([2; 16]));
        let refusal = registry.take(id, "a.b", &by(bob)).err().expect("refused");
        assert_eq!(refusal.code, Code::UNAUTHORIZED);
        assert!(registry.check_users(&[id], bob, &|_| false).is_err());
        assert!(registry.check_users(&[id], bob, &|namespace| namespace == "a.b").is_ok());
        assert!(registry.check_users(&[id], alice, &|_| false).is_ok());
        assert!(registry.check_users(&[id], None, &|_| false).is_ok());
        assert!(registry.take(id, "a.b", &by(alice)).is_ok());
    }

    #[test]
    fn the_end_of_a_session_closes_only_its_cursors() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let insert = |session| {
            let open = OpenCursor { session, ..open() };
            registry.insert(open, &entropy, MonoTime::default()).expect("registered")
        };
        let (idle, used, other, free) = (insert(OWN), insert(OWN), insert(OTHER), insert(None));
        let taken = registry.take(used, "a.b", &of(OWN)).expect("idle");
        registry.kill_sessions(|session, _| Some(session) == OWN);
        assert!(!registry.put_back(used, taken, MonoTime::default()), "the cursor is closed after its use");
        assert!(registry.take(idle, "a.b", &of(OWN)).is_err());
        assert!(registry.take(other, "a.b", &of(OTHER)).is_ok());
        assert!(registry.take(free, "a.b", &of(None)).is_ok());
    }

    #[test]
    fn dropping_a_collection_spares_the_cursors_of_a_new_one_with_its_name() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(0.into()));
        let insert = |open| registry.insert(open, &entropy, MonoTime::default()).expect("registered");
        let (idle, used) = (insert(open()), insert(open()));
        let other = insert(OpenCursor { collection: Some(CollectionId(2)), ..open() });
        let taken = registry.take(used, "a.b", &of(OWN)).expect("idle");
        registry.kill_collection(CollectionId(1));
        assert_eq!(
            registry.take(idle, "a.b", &of(OWN)).err().map(|error| error.code),
            Some(Code::CURSOR_NOT_FOUND)
        );
        assert!(!registry.put_back(used, taken, MonoTime::default()));
        assert!(registry.take(other, "a.b", &of(OWN)).is_ok());
    }

    #[test]
    fn the_next_request_for_a_cursor_of_a_dropped_collection_says_so_once() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let id = registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        registry.end_namespaces(|namespace| namespace == "a.b");
        let refused = |session| registry.take(id, "a.b", &of(session)).err().map(|error| error.code);
        assert_eq!(refused(OTHER), Some(Code(50_738)), "only to the session that opened it");
        assert_eq!(refused(OWN), Some(Code::QUERY_PLAN_KILLED));
        assert_eq!(refused(OWN), Some(Code::CURSOR_NOT_FOUND));
        assert_eq!(registry.open(), 0);
    }

    #[test]
    fn a_cursor_that_is_killed_while_in_use_is_closed() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let id = registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        let interrupt = Interrupt::new();
        let cx = OperationContext { interrupt: interrupt.clone(), ..of(OWN) };
        let taken = registry.take(id, "a.b", &cx).expect("idle");
        assert!(registry.kill(id));
        assert_eq!(interrupt.reason(), Some(InterruptReason::CursorKilled));
        assert!(!registry.put_back(id, taken, MonoTime::default()));
        assert_eq!(registry.open(), 0);
    }

    #[test]
    fn an_idle_cursor_expires() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        registry.expire(MonoTime(Duration::from_millis(CURSOR_IDLE_MS_MAX)));
        assert_eq!(registry.open(), 1);
        let used = registry.insert(open(), &entropy, MonoTime::default()).expect("registered");
        registry.take(used, "a.b", &of(OWN)).expect("idle");
        registry.expire(MonoTime(Duration::from_millis(CURSOR_IDLE_MS_MAX + 1)));
        assert_eq!(registry.metrics(), CursorMetrics { open: 1, in_use: 1, opened: 2, timed_out: 1 });
    }

    #[test]
    fn a_kept_cursor_ends_with_its_session() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        for session in [OWN, None] {
            let open = OpenCursor { session, ..open() };
            registry.keep(registry.insert(open, &entropy, MonoTime::default()).expect("registered"));
        }
        registry.expire(MonoTime(Duration::from_millis(SESSION_IDLE_MS_MAX)));
        assert_eq!(registry.open(), 2);
        registry.expire(MonoTime(Duration::from_millis(100 * SESSION_IDLE_MS_MAX)));
        assert_eq!(registry.open(), 1);
        registry.kill_sessions(|session, _| Some(session) == OWN);
        assert_eq!((registry.open(), registry.slots.lock().kept.len()), (0, 0));
    }

    #[test]
    fn the_cursors_of_all_connections_are_limited() {
        let (registry, entropy) = (Registry::new(2, PER_CONNECTION_MAX), Count(7.into()));
        let insert = |connection| registry.insert(opened_by(connection), &entropy, MonoTime::default());
        let first = insert(1).expect("within the limit");
        insert(2).expect("within the limit");
        assert_eq!(insert(3).map_err(|error| error.code), Err(Code::OPERATION_FAILED));
        assert!(registry.kill(first));
        assert!(insert(3).is_ok(), "a closed cursor makes room");
    }

    #[test]
    fn each_connection_has_its_own_limit_of_cursors() {
        let (registry, entropy) = (Registry::new(usize::MAX, PER_CONNECTION_MAX), Count(7.into()));
        let insert = |connection| registry.insert(opened_by(connection), &entropy, MonoTime::default());
        let mut ids = Vec::new();
        for _ in 0..PER_CONNECTION_MAX {
            ids.push(insert(1).expect("within the limit"));
        }
        let refusal = insert(1).expect_err("one too many");
        assert_eq!(refusal.code, Code::OPERATION_FAILED);
        assert!(insert(2).is_ok(), "another connection has its own limit");
        let last = ids.pop().expect("there are many");
        assert!(registry.kill(last));
        assert!(insert(1).is_ok(), "a closed cursor makes room");
    }
}
