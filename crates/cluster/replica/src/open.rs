//! Creates, opens and removes replicas on disk, so that a crash at any moment can be repaired.
//!
//! A replica exists if the Raft log has its state, which names its keyspace. Creating and removing a replica each take one
//! fsynced write of that state. The Raft log also has the keys and values with which the replica begins, because the store
//! makes them durable later. A crash can leave a keyspace that no state names. The next start removes it if the Raft
//! log records that decision, or if it has no entry's data, and otherwise keeps it. Always holds after opening:
//! there is no gap between the store's applied index and the Raft log, and
//! every entry to replay has passed its checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{Generation, LogIndex, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use storage::{Fault, KeyspaceName, KvBatch, LogBatch, LogEntry, RaftLog, ReplicaLogState, ReplicaWrites};

use crate::bugs::Bug;
use crate::entry::{self, EntryBuilder};
use crate::group::log_store::LogStore;
use crate::group::{Group, INITIAL_INDEX};
use crate::handle::ReplicaHandle;
use crate::host_context::{HostContext, try_flush};
use crate::inbox::Inbox;
use crate::machine::{Milestone, StateMachine};
use crate::membership::{Membership, stored_membership};
use crate::owner::{Owner, OwnerOptions};
use crate::retention::{KEPT_KEY, LogSizes};
use crate::shared::{Published, ReplicaFaults, Shared};
use crate::snapshot::SnapshotHeader;
use crate::trace::Event;

/// The key among the node's values in the Raft log that names the keyspace of the last installed snapshot.
const INSTALLING_KEY: &str = "installing";
/// The key of the list of replicas that were removed, and whose keyspaces a crash may bring back.
pub(crate) const REMOVED_KEY: &str = "removed";
/// When that list has this many bytes, the store is flushed, and the list begins again.
const REMOVED_BYTES_MAX: usize = 1024;
pub(crate) const INITIAL_TERM: Term = Term(1);
/// The kind of entries that change keys. The others change the membership.
const NORMAL: u8 = 0;
pub(crate) const FIRST_GENERATION: Generation = Generation(1);

/// The state of a replica whose log is empty, and begins after the committed entry at `index` of `term`.
pub(crate) fn state_before_log(
    name: KeyspaceName,
    index: LogIndex,
    term: Term,
    membership: Bytes,
) -> ReplicaLogState {
    ReplicaLogState {
        shard: name.shard,
        term,
        vote: None,
        commit: index,
        generation: name.generation,
        truncated_index: index,
        truncated_term: term,
        membership,
    }
}

/// Creates a replica whose keyspace has the state `initial`. On return, it is fsynced. Does nothing if the replica
/// exists.
pub(crate) async fn create(
    context: &Arc<HostContext>,
    shard: ShardId,
    replica: ReplicaId,
    membership: &Membership,
    initial: KvBatch,
) -> storage::Result<()> {
    if context.options.raft_log.state(replica)?.is_some() {
        return Ok(());
    }
    let name = KeyspaceName { shard, replica, generation: FIRST_GENERATION };
    let mut recorded = EntryBuilder::default();
    recorded.push(&initial);
    context
        .blocking(move |store| {
            store.create_keyspace(name)?;
            store.apply(name, &initial, INITIAL_INDEX)
        })
        .await?;
    let state = state_before_log(name, INITIAL_INDEX, INITIAL_TERM, membership.encode());
    let initial = Some(recorded.finish(Timestamp::default()).into());
    let writes = ReplicaWrites { state: Some(state), initial, ..ReplicaWrites::default() };
    context.write_log(LogBatch { replicas: vec![(replica, writes)], node: Vec::new() }).await
}

/// Replaces the state of a replica by a snapshot, whose keys and values are in the keyspace `name`. The replica's owner
/// loop must have ended. On return, the change is fsynced.
pub(crate) async fn replace(
    context: &Arc<HostContext>,
    name: KeyspaceName,
    header: &SnapshotHeader,
) -> storage::Result<ReplicaLogState> {
    let index = header.index;
    // After a crash, `remove_orphans` must not take this keyspace for one that was in use.
    let note = (INSTALLING_KEY.to_owned(), name.to_string().into());
    context.write_log(LogBatch { replicas: Vec::new(), node: vec![note] }).await?;
    let disk = context.disk.clone();
    let forgets = context.has_bug(Bug::SnapshotWithoutIndex);
    context
        .blocking(move |store| {
            if !forgets {
                store.apply(name, &KvBatch::default(), index)?;
            }
            while !try_flush(store)? {
                if !disk.wait_for_space() {
                    return Err(Fault::full("the disk has no room for the end of a snapshot"));
                }
            }
            Ok(())
        })
        .await?;
    let before = context.options.raft_log.state(name.replica)?;
    let (term, vote) = match &before {
        // A replica votes only once in a term.
        Some(before) if before.term >= header.term => (before.term, before.vote),
        _ => (header.term, None),
    };
    let empty = state_before_log(name, index, header.index_term, header.membership.clone());
    let state = ReplicaLogState { term, vote, ..empty };
    let writes = ReplicaWrites { clean: true, state: Some(state.clone()), ..ReplicaWrites::default() };
    context.write_log(LogBatch { replicas: vec![(name.replica, writes)], node: Vec::new() }).await?;
    if let Some(before) = before {
        let old = KeyspaceName { generation: before.generation, ..name };
        context.blocking(move |store| store.drop_keyspace(old)).await?;
    }
    Ok(state)
}

/// Removes a replica whose owner loop has ended. On return, the removal is fsynced.
pub(crate) async fn remove(context: &Arc<HostContext>, name: KeyspaceName) -> storage::Result<()> {
    let mut removed = context.options.raft_log.node_value(REMOVED_KEY)?.unwrap_or_default().to_vec();
    if removed.len() >= REMOVED_BYTES_MAX && context.blocking(try_flush).await? {
        removed.clear();
    }
    removed.extend(name.replica.get().to_be_bytes());
    let writes = ReplicaWrites { clean: true, ..ReplicaWrites::default() };
    let node = vec![(REMOVED_KEY.to_owned(), removed.into())];
    context.write_log(LogBatch { replicas: vec![(name.replica, writes)], node }).await?;
    context.blocking(move |store| store.drop_keyspace(name)).await
}

/// Removes keyspaces that no replica names, if a record says that they are left over from a crash. Faults and removes nothing
/// if the Raft log has lost the catalog's replica.
pub(crate) async fn remove_orphans(
    context: &Arc<HostContext>,
    named: Vec<KeyspaceName>,
) -> storage::Result<()> {
    let installing = context.options.raft_log.node_value(INSTALLING_KEY)?;
    let removed = context.options.raft_log.node_value(REMOVED_KEY)?.unwrap_or_default();
    let removed: BTreeSet<_> =
        removed.as_chunks().0.iter().map(|id| ReplicaId(u64::from_be_bytes(*id))).collect();
    let has_catalog = named.iter().any(|name| name.shard == CATALOG_SHARD);
    let named: BTreeMap<_, _> = named.into_iter().map(|name| (name.replica, name)).collect();
    context.blocking(move |store| {
        let mut leftovers = Vec::new();
        for name in store.keyspaces()?.into_iter().filter(|name| named.get(&name.replica) != Some(name)) {
            let is_replaced = named.get(&name.replica).is_some_and(|current| current.generation > name.generation);
            // A replica that was being created has only its initial state, and a snapshot that was being received has no index.
            if is_replaced
                || removed.contains(&name.replica)
                || installing == Some(name.to_string().into())
                || store.applied_index(name).is_ok_and(|applied| applied <= INITIAL_INDEX)
            {
                leftovers.push(name);
            } else if name.shard == CATALOG_SHARD && !has_catalog {
                return Err(Fault::corruption(format!(
                    "the Raft log knows nothing of {} of the catalog, which the store has: the log's files are missing, or \
                     belong to another node. Nothing was removed",
                    name.replica
                )));
            } else {
                tracing::warn!(keyspace = %name, "the Raft log neither has this replica nor records its removal; its data is kept");
            }
        }
        leftovers.iter().try_for_each(|name| store.drop_keyspace(*name))?;
        // The records may be replaced from now on.
        if leftovers.is_empty() { Ok(()) } else { try_flush(store).map(drop) }
    })
    .await
}

pub(crate) fn keyspace_of(replica: ReplicaId, state: &ReplicaLogState) -> KeyspaceName {
    KeyspaceName { shard: state.shard, replica, generation: state.generation }
}

/// Opens a replica and starts its owner loop. Faults if the log or the store is damaged, or if there is a gap between
/// them.
pub(crate) fn open<M: StateMachine>(
    context: &Arc<HostContext>,
    replica: ReplicaId,
    state: &ReplicaLogState,
    restarted: bool,
) -> storage::Result<ReplicaHandle<M>> {
    let name = keyspace_of(replica, state);
    open_named(context, name, state, restarted)
        .map_err(|fault| fault.context(format!("opening {replica} of {}", name.shard)))
}

fn open_named<M: StateMachine>(
    context: &Arc<HostContext>,
    name: KeyspaceName,
    state: &ReplicaLogState,
    restarted: bool,
) -> storage::Result<ReplicaHandle<M>> {
    begin_again(context, name, state)?;
    let Range { applied, last } = check_no_gap(context, name, state)?;
    let commit = state.commit.max(applied);
    let view = context.options.store.view(name)?;
    let logged = Membership::decode(&state.membership)?;
    let stored = stored_membership(view.as_ref())?;
    let stored = stored.unwrap_or_else(|| logged.clone());
    let membership = Membership { last_timestamp: logged.last_timestamp, ..stored };
    let faults = Arc::new(ReplicaFaults::new(context.clone(), name));
    let (raft_log, bug) = (context.options.raft_log.as_ref(), context.options.bug);
    let log = LogStore::open(raft_log, name.replica, state, &membership, applied, last, bug)?;
    let newest_time = newest_timestamp(raft_log, name.replica, state, commit)?;
    let silent = restarted && membership.voters != [name.replica];
    let silent = silent && !context.has_bug(Bug::VoteAfterRestart);
    let entropy = context.options.entropy.clone();
    let group = Group::new(name.replica, log, applied, silent, M::IS_WITNESS, entropy)?;
    let published = Arc::new(Published::new(M::load_state(view.as_ref())?));
    let shared =
        Arc::new(Shared::new(faults, commit, applied, state.term, membership.clone(), M::IS_WITNESS));
    shared.applied_time.raise(newest_time.to_u64());
    let now = context.options.clock.monotonic();
    shared.pass(Milestone::Write, now);
    for mark in M::MARKS {
        view.get(mark)?.and(M::milestone(mark)).inspect(|milestone| shared.pass(*milestone, now));
    }
    shared.members_since.raise(context.options.clock.now().to_u64());
    shared.appended.store(last.get(), std::sync::atomic::Ordering::SeqCst);
    context.trace(name.replica, || Event::Opened { term: state.term, commit, applied, last });
    let kept = context.options.raft_log.node_value(KEPT_KEY)?.unwrap_or_default();
    let (sender, inbox) = Inbox::<M>::open();
    let owner = Owner::new(OwnerOptions {
        context: context.clone(),
        shared: shared.clone(),
        published: published.clone(),
        group,
        log_sizes: LogSizes::open(name.replica, applied, &kept),
        newest_time,
        membership,
        durable_membership: logged,
        inbox,
    });
    context.options.spawner.spawn(Box::pin(owner.run()));
    Ok(ReplicaHandle { context: context.clone(), shared, published, owner: sender })
}

/// Creates the keyspace of a new replica again if a crash came before it was durable. The log has all entries since.
fn begin_again(context: &HostContext, name: KeyspaceName, state: &ReplicaLogState) -> storage::Result<()> {
    let (store, raft_log) = (&context.options.store, &context.options.raft_log);
    if name.generation != FIRST_GENERATION || state.truncated_index != INITIAL_INDEX {
        return Ok(());
    }
    if store.contains(name)? && store.applied_index(name)? >= INITIAL_INDEX {
        return Ok(());
    }
    let Some(recorded) = raft_log.initial(name.replica)? else { return Ok(()) };
    store.create_keyspace(name)?;
    store.apply(name, &entry::decode(&recorded)?.batch, INITIAL_INDEX)
}

/// The applied index of the store, and the last index of the log.
struct Range {
    applied: LogIndex,
    last: LogIndex,
}

/// Checks that there is no gap between store and log.
fn check_no_gap(
    context: &HostContext,
    name: KeyspaceName,
    state: &ReplicaLogState,
) -> storage::Result<Range> {
    let options = &context.options;
    if !options.store.contains(name)? {
        return Err(Fault::corruption(format!(
            "the store has lost its keyspace, generation {}",
            name.generation
        )));
    }
    let applied = options.store.applied_index(name)?;
    let bounds = options.raft_log.bounds(name.replica)?;
    let last = bounds.map_or(state.truncated_index, |(_, last)| last.max(state.truncated_index));
    let first = bounds.map_or(state.truncated_index.next(), |(first, _)| first);
    if applied < state.truncated_index || first > applied.next() && applied < last {
        return Err(Fault::corruption(format!(
            "the store has applied up to {applied} but the Raft log begins at {}: entries are lost",
            first.max(state.truncated_index.next())
        )));
    }
    if applied > last {
        return Err(Fault::corruption(format!(
            "the store has applied up to {applied} but the Raft log ends at {last}: acknowledged entries are lost"
        )));
    }
    Ok(Range { applied, last })
}

/// The newest time of the entries up to `index` in a replica's log, including compacted ones. Times increase with the
/// index, so this is the time of the last entry that has one. The first entry of a term and changes of the membership
/// have none.
pub(crate) fn newest_timestamp(
    raft_log: &dyn RaftLog,
    replica: ReplicaId,
    state: &ReplicaLogState,
    index: LogIndex,
) -> storage::Result<Timestamp> {
    let compacted = Membership::decode(&state.membership)?.last_timestamp;
    let last = raft_log.bounds(replica)?.map_or(state.truncated_index, |(_, last)| last);
    let mut index = index.min(last);
    while index > state.truncated_index {
        let entries = raft_log.entries(replica, index, index.next(), usize::MAX)?;
        if let Some(last) = entries.last().filter(|last| carries_changes(last)) {
            return Ok(entry::check_header(&last.data)?.max(compacted));
        }
        index = LogIndex(index.get() - 1);
    }
    Ok(compacted)
}

fn carries_changes(entry: &LogEntry) -> bool {
    entry.kind == NORMAL && !entry.data.is_empty()
}
