//! Begins and completes the handovers of `crate::watermarks`.
//!
//! Always holds: handovers follow from the records that a batch has changed, and not from its command. So no way to take a name from a
//! collection can lack them.

use std::sync::Arc;

use base::versions::Feature;
use base::{CollectionId, Timestamp};
use storage::KvBatch;

use crate::record::encode;
use crate::watermarks::{Handover, RECORDS_MAX, SessionNumbers, Watermark};
use crate::{Catalog, CollectionRecord, CollectionState, Reply};

/// The most that one command removes. It adds fewer.
const REMOVED_MAX: usize = if cfg!(test) { RECORDS_MAX } else { 2 * Handover::PAGE_SESSIONS };

/// The handovers of the collections that have lost their names. `before` has the former records of all that have changed.
pub(super) fn begin(
    catalog: &Catalog,
    before: &[(CollectionId, Option<Arc<CollectionRecord>>)],
    time: Timestamp,
) -> KvBatch {
    let mut batch = KvBatch::default();
    let has_lost_name = |old: &&Arc<CollectionRecord>| {
        old.state == CollectionState::Active
            && !old.is_archive()
            && !old.namespace.is_temporary()
            && catalog.find(&old.namespace).is_none_or(|holder| holder.id != old.id)
    };
    let lost = Vec::from_iter(before.iter().filter_map(|(_, old)| old.as_ref()).filter(has_lost_name));
    if lost.is_empty() || !catalog.has(Feature::RetriesAcrossRenames) {
        return batch;
    }
    remove_expired(catalog, &mut batch, time);
    for old in lost {
        for placement in &old.shard_map.shards {
            let (namespace, epoch) = (old.namespace.clone(), old.served_since(placement));
            let handover = Handover {
                namespace,
                collection: old.id,
                shard: placement.shard,
                epoch,
                time,
                has_overflowed: false,
            };
            batch.put(handover.key(), encode(&handover));
        }
    }
    batch
}

/// Stores one page of a report.
pub(super) fn complete(
    catalog: &Catalog,
    batch: &mut KvBatch,
    handover: &Handover,
    sessions: &SessionNumbers,
    time: Timestamp,
) -> Reply {
    let Handover { namespace, collection, shard, .. } = handover;
    if !catalog.watermarks().handovers_of(*shard).any(|owed| owed == handover) {
        return Reply::Done;
    }
    let watermarks = catalog.watermarks();
    let is_higher = |(session, number): &(_, i64)| {
        watermarks.get(namespace, *session).is_none_or(|known| known.number < *number)
    };
    let raised = Vec::from_iter(sessions.iter().filter(is_higher));
    let added = raised.iter().filter(|(session, _)| watermarks.get(namespace, *session).is_none()).count();
    let room = RECORDS_MAX.saturating_sub(watermarks.count - remove_expired(catalog, batch, time));
    // A large report leaves room for the small reports of other names.
    if added > room / 2 {
        batch.put(handover.key(), encode(&Handover { has_overflowed: true, ..handover.clone() }));
        return Reply::Done;
    }
    if sessions.iter().count() < Handover::PAGE_SESSIONS {
        batch.delete(handover.key());
    }
    for (session, number) in raised {
        batch.put(
            Watermark::key(namespace, session),
            encode(&Watermark { number, collection: *collection, time }),
        );
    }
    Reply::Done
}

/// Returns how many records it has removed.
fn remove_expired(catalog: &Catalog, batch: &mut KvBatch, time: Timestamp) -> usize {
    let before = batch.ops.len();
    for key in catalog.watermarks().expired(time).take(REMOVED_MAX) {
        batch.delete(key.clone());
    }
    batch.ops.len() - before
}

#[cfg(test)]
mod tests {
    use base::id::CATALOG_SHARD;
    use base::limits::SESSION_IDLE_MS_MAX;
    use base::versions::{SUPPORTED, Versions};
    use base::{EventPosition, Namespace, SessionId};

    use super::*;
    use crate::{Command, NodeFacts, apply_logged};

    fn run(catalog: &mut Catalog, at_ms: i64, command: &Command) {
        let time = Timestamp::from_millis(at_ms);
        let (mut batch, _) = catalog.evaluate_at(command, time).expect("accepted");
        let position = EventPosition { time, shard: CATALOG_SHARD, command: 0, number: 0 };
        // As on a follower, only the batch may carry the change.
        apply_logged(&mut catalog.clone(), command, &mut batch, position, at_ms).expect("valid");
        catalog.apply(&batch).expect("valid");
    }

    fn cluster(versions: Versions) -> Catalog {
        let (name, listen, peer) = ("n1".to_owned(), "n1".to_owned(), "n1".to_owned());
        let node = NodeFacts {
            name,
            listen,
            peer,
            storage: true,
            witness: false,
            protections: Default::default(),
            labels: Default::default(),
            versions,
        };
        let mut catalog = Catalog::default();
        run(&mut catalog, 0, &Command::Found { name: "shop".into(), replication_factor: 1, node });
        catalog
    }

    fn inbox() -> Namespace {
        Namespace::new("shop", "inbox").expect("valid")
    }

    /// Creates and drops the collection.
    fn vacate(catalog: &mut Catalog, at_ms: i64) -> Option<Handover> {
        let (options, drops_seen) = (Default::default(), catalog.drops());
        let create = Command::CreateCollection {
            namespace: inbox(),
            uuid: [1; 16],
            options,
            sharding: None,
            drops_seen,
        };
        run(catalog, at_ms, &create);
        let collection = catalog.find(&inbox()).expect("created").id;
        run(catalog, at_ms, &Command::DropCollection { collection });
        catalog.watermarks().handovers_for(&inbox()).find(|owed| owed.collection == collection).cloned()
    }

    fn report(catalog: &mut Catalog, at_ms: i64, handover: &Handover, sessions: &[(u8, i64)]) {
        let sessions =
            sessions.iter().map(|(session, number)| (SessionId([*session; 16]), *number)).collect();
        run(catalog, at_ms, &Command::HandOverSessions { handover: handover.clone(), sessions });
    }

    fn covers(catalog: &Catalog, holder: Option<CollectionId>, session: u8, number: i64) -> bool {
        catalog.watermarks().covers(&inbox(), holder, (SessionId([session; 16]), number))
    }

    #[test]
    fn a_watermark_covers_earlier_writes_and_never_falls() {
        let mut catalog = cluster(SUPPORTED);
        let first = vacate(&mut catalog, 1).expect("owed");
        report(&mut catalog, 2, &first, &[(1, 7)]);
        assert_eq!(catalog.watermarks().handovers_of(first.shard).count(), 0);
        report(&mut catalog, 3, &first, &[(2, 7)]);
        assert!(!covers(&catalog, None, 2, 7), "a duplicate has no effect");
        let second = vacate(&mut catalog, 4).expect("owed");
        report(&mut catalog, 5, &second, &[(1, 3)]);
        assert_eq!([6, 7, 8].map(|number| covers(&catalog, None, 1, number)), [true, true, false]);
        let is_back = Some(first.collection);
        assert_eq!([6, 7, 8].map(|number| covers(&catalog, is_back, 1, number)), [true, false, false]);
    }

    #[test]
    fn a_report_ends_with_its_first_page_that_is_not_full() {
        let mut catalog = cluster(SUPPORTED);
        let handover = vacate(&mut catalog, 1).expect("owed");
        report(&mut catalog, 2, &handover, &[(1, 1), (2, 1), (3, 1)]);
        assert!(catalog.watermarks().handovers_of(handover.shard).eq([&handover]));
        report(&mut catalog, 3, &handover, &[(4, 1)]);
        assert_eq!(catalog.watermarks().handovers_for(&inbox()).count(), 0);
        assert!((1..=4).all(|session| covers(&catalog, None, session, 1)));
    }

    #[test]
    fn a_full_catalog_forgets_no_session_before_it_expires() {
        let mut catalog = cluster(SUPPORTED);
        let mut reported = Vec::new();
        for session in 0..11 {
            let handover = vacate(&mut catalog, 2).expect("owed");
            report(&mut catalog, 2, &handover, &[(session, 1)]);
            assert_eq!(catalog.watermarks().handovers_of(handover.shard).count(), 0);
            reported.push(handover);
        }
        assert!((0..10).all(|session| covers(&catalog, None, session, 1)));
        let overflowed = Handover { has_overflowed: true, ..reported.pop().expect("reported") };
        assert!(catalog.watermarks().handovers_for(&inbox()).eq([&overflowed]));
        let of_last = catalog.watermarks().collections_with(SessionId([10; 16]), 1, overflowed.time);
        assert!(of_last.eq([overflowed.collection]));
        let last = vacate(&mut catalog, 100 + i64::try_from(SESSION_IDLE_MS_MAX).expect("small"));
        assert!(!covers(&catalog, None, 0, 1));
        assert!(catalog.watermarks().handovers_for(&inbox()).eq(&last));
    }

    #[test]
    fn an_older_cluster_has_no_handovers() {
        let max = Feature::RetriesAcrossRenames.since().previous();
        assert_eq!(vacate(&mut cluster(Versions { max, ..SUPPORTED }), 1), None);
    }
}
