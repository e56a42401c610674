//! The page of metrics: all families with their names, types and descriptions.
//!
//! It is created for `GET /metrics`. `docs/reference/METRICS.md` lists the same descriptions, which a test checks. Invariant:
//! the number of samples does not depend on the number of shards, collections or clients.

use std::sync::atomic::{AtomicU64, Ordering};

use access::audit::AuditLog;
use base::LogIndex;
use catalog::NodeState;
use replica::pace::{Kind, Scheduler};
use replica::{HostMetrics, ReplicaStatus};
use router::command::ChangeMetrics;
use router::{Host, MonitoringBackend};
use wire::metrics::{Counter, Metrics};

use super::exposition::Exposition;
use super::health::{NodeView, Running};
use crate::facts;
use crate::logging::QUEUE;

/// Collects the page. Before the node serves clients, it only has the metrics of the process.
pub(super) fn collect(view: &NodeView) -> Result<String, String> {
    let mut out = Exposition::default();
    node(&mut out, view);
    process(&mut out);
    if let (Some(host), Some(running)) = (view.host(), view.running()) {
        clients(&mut out, running);
        commands(&mut out, running);
        raft_log(&mut out, running);
        store(&mut out, running);
        replicas(&mut out, &host.replicas());
        replication(&mut out, &host.metrics());
        snapshots(&mut out, running, &host.metrics());
        witnesses(&mut out, host);
        damage(&mut out, host);
        background(&mut out, host.scheduler());
        frames(&mut out, running);
        copies(&mut out, running);
        changes(&mut out, &running.router.change_metrics());
        cluster(&mut out, host, running);
        running.cluster_health.expose(&mut out);
    }
    out.finish()
}

fn node(out: &mut Exposition, view: &NodeView) {
    let version = env!("CARGO_PKG_VERSION");
    out.gauges(
        "psdb_build_info",
        "Always 1; the label is the version of the node.",
        "version",
        [(version, 1.0)],
    );
    out.gauge("psdb_uptime_seconds", "Time since the node was started.", view.uptime_seconds());
    let ready = if view.readiness().is_ok() { 1.0 } else { 0.0 };
    out.gauge("psdb_ready", "1 while /readyz answers 200, else 0.", ready);
    out.counter(
        "psdb_log_lines_lost_total",
        "Lines that could not be written to the log.",
        number(QUEUE.dropped()),
    );
}

fn process(out: &mut Exposition) {
    let process = facts::process_numbers();
    out.counter(
        "process_cpu_seconds_total",
        "CPU time of the process, user and system.",
        process.cpu_seconds,
    );
    out.gauge(
        "process_resident_memory_bytes",
        "Resident memory of the process.",
        number(process.resident_bytes),
    );
    out.gauge(
        "process_virtual_memory_bytes",
        "Virtual memory of the process.",
        number(process.virtual_bytes),
    );
    out.gauge(
        "process_start_time_seconds",
        "Start time of the process, in seconds since the Unix epoch.",
        process.start_time_seconds,
    );
    out.gauge("process_open_fds", "Open file descriptors.", number(process.open_files));
    out.gauge("process_max_fds", "Limit of open file descriptors.", number(process.open_files_max));
}

fn clients(out: &mut Exposition, running: &Running) {
    let state = &running.state;
    let metrics = state.metrics();
    let open = metrics.connections.load(Ordering::Relaxed);
    out.gauge("psdb_connections", "Open client connections.", open as f64);
    out.gauge(
        "psdb_connections_active",
        "Client connections that are executing a command.",
        size(state.active_connections()),
    );
    out.gauge("psdb_connections_max", "Limit of open client connections.", size(state.connections_max()));
    let memory = state.memory();
    out.gauge(
        "psdb_request_memory_bytes",
        "Memory that the requests, replies and operations of clients have reserved.",
        size(memory.reserved()),
    );
    out.gauge(
        "psdb_request_memory_max_bytes",
        "Limit of the memory for clients.",
        size(memory.bytes_max().unwrap_or(0)),
    );
    out.counter(
        "psdb_request_memory_shortages_total",
        "How often a client waited or was refused because this memory was exhausted.",
        memory.shortages() as f64,
    );
    out.counter(
        "psdb_connections_accepted_total",
        "Accepted client connections.",
        count(&metrics.connections_created),
    );
    out.counter(
        "psdb_connections_rejected_total",
        "Client connections refused because too many were open.",
        count(&metrics.connections_rejected),
    );
    out.counter(
        "psdb_sign_in_failures_total",
        "Wrong proofs of clients that tried to sign in.",
        count(&metrics.sign_in_failures),
    );
    out.counter(
        "psdb_audit_lines_lost_total",
        "Lines that could not be written to the audit log.",
        number(state.audit_log().map_or(0, AuditLog::lost_lines)),
    );
    out.counter("psdb_received_bytes_total", "Bytes received from clients.", count(&metrics.bytes_in));
    out.counter("psdb_sent_bytes_total", "Bytes sent to clients.", count(&metrics.bytes_out));
    out.counter("psdb_requests_total", "Messages received from clients.", count(&metrics.requests));
    let expired = state.expiry_metrics();
    out.counter(
        "psdb_expired_documents_total",
        "Documents that this node has deleted because of TTL indexes.",
        expired.deleted_documents as f64,
    );
    out.counter(
        "psdb_expiry_passes_total",
        "Rounds in which expired documents are deleted.",
        expired.passes as f64,
    );
    derived_columns(out, &state.query_metrics());
    key_directory(out, &state.directory_metrics());
    out.gauge("psdb_cursors_open", "Open cursors.", size(state.open_cursors()));
    transactions(out, &state.transaction_metrics());
}

fn derived_columns(out: &mut Exposition, router::QueryMetrics { columns, .. }: &router::QueryMetrics) {
    out.counter("psdb_column_scans_total", "Scans that have read derived columns.", number(columns.scans));
    out.counter(
        "psdb_column_fallbacks_total",
        "Scans that have read documents although their paths had columns.",
        number(columns.fallbacks),
    );
    out.counter("psdb_column_builds_total", "Builds of the columns of a replica.", number(columns.builds));
    out.counter(
        "psdb_column_drops_total",
        "Times that a replica has lost its columns.",
        number(columns.drops),
    );
    out.gauge("psdb_column_bytes", "Size of the derived columns.", number(columns.bytes));
}

fn key_directory(out: &mut Exposition, directory: &router::DirectoryMetrics) {
    out.counter(
        "psdb_key_directory_answered_total",
        "Lookups of unique keys for which this node has named the shards.",
        directory.answered as f64,
    );
    out.counter(
        "psdb_key_directory_unanswered_total",
        "Lookups of unique keys after which all shards were asked.",
        directory.unanswered as f64,
    );
    out.counter(
        "psdb_key_directory_builds_total",
        "Builds of the key directory that this node has completed.",
        directory.builds as f64,
    );
    out.counter(
        "psdb_key_directory_inherited_total",
        "Tables of the key directory that this node has copied from a former primary, without a scan.",
        directory.inherited as f64,
    );
    out.gauge("psdb_key_directory_bytes", "Memory of the key directory.", directory.bytes as f64);
}

fn transactions(out: &mut Exposition, transactions: &router::TransactionMetrics) {
    out.gauge("psdb_transactions_open", "Open multi-document transactions.", transactions.open as f64);
    out.gauge(
        "psdb_transactions_oldest_seconds",
        "Age of the oldest open transaction.",
        transactions.oldest.as_secs_f64(),
    );
    out.gauge(
        "psdb_transactions_open_bytes",
        "Bytes that the open transactions have written.",
        transactions.open_bytes as f64,
    );
    out.gauge(
        "psdb_transactions_open_documents",
        "Documents that the open transactions have written.",
        transactions.open_documents as f64,
    );
    out.counter("psdb_transactions_started_total", "Started transactions.", transactions.started as f64);
    out.counter(
        "psdb_transactions_committed_total",
        "Committed transactions.",
        transactions.committed as f64,
    );
    out.counter("psdb_transactions_aborted_total", "Aborted transactions.", transactions.aborted as f64);
    out.counter(
        "psdb_transactions_conflicts_total",
        "Transactions that a write conflict has aborted.",
        transactions.conflicts as f64,
    );
    out.counter(
        "psdb_transactions_timed_out_total",
        "Transactions that were aborted at their time limit.",
        transactions.timed_out as f64,
    );
}

fn commands(out: &mut Exposition, running: &Running) {
    let state = &running.state;
    let of = |counter: fn(&wire::metrics::CommandCounts) -> &Counter| {
        state.command_counts().map(move |(name, counts)| (name, count(counter(counts))))
    };
    out.counters(
        "psdb_commands_total",
        "Executed commands, including those that failed.",
        "command",
        of(|counts| &counts.total),
    );
    out.counters(
        "psdb_commands_failed_total",
        "Commands that returned an error.",
        "command",
        of(|counts| &counts.failed),
    );
    operations(out, state.metrics());
    let durations = &state.metrics().durations;
    out.histograms(
        "psdb_command_duration_seconds",
        "Duration of commands that read documents, write documents, or do neither. Commands that may wait \
         on purpose (hello, and a getMore that awaits new data) are not counted.",
        "kind",
        [
            ("read", durations.read.read()),
            ("write", durations.write.read()),
            ("command", durations.command.read()),
        ],
    );
}

fn operations(out: &mut Exposition, metrics: &Metrics) {
    let operations = &metrics.operations;
    out.counters(
        "psdb_operations_total",
        "Client operations: inserted documents, update and delete statements, queries, further batches, and \
         other commands.",
        "operation",
        [
            ("insert", count(&operations.insert)),
            ("query", count(&operations.query)),
            ("update", count(&operations.update)),
            ("delete", count(&operations.delete)),
            ("getmore", count(&operations.get_more)),
            ("command", count(&operations.command)),
        ],
    );
}

fn raft_log(out: &mut Exposition, running: &Running) {
    let log = running.log_writer.statistics();
    out.counter("psdb_raft_log_fsyncs_total", "Fsyncs of the Raft log.", number(log.fsyncs));
    out.histogram(
        "psdb_raft_log_fsync_duration_seconds",
        "Duration of writes to the Raft log, fsync included.",
        &log.durations,
    );
    out.counter(
        "psdb_raft_log_fsynced_batches_total",
        "Batches of replicas written by fsyncs of the Raft log; batches per fsync is the group commit.",
        number(log.batches),
    );
    out.counter(
        "psdb_raft_log_fsynced_entries_total",
        "Entries written by fsyncs of the Raft log.",
        number(log.entries),
    );
    out.counter(
        "psdb_raft_log_fsynced_bytes_total",
        "Bytes of entries written by fsyncs of the Raft log.",
        number(log.bytes),
    );
}

fn store(out: &mut Exposition, running: &Running) {
    let encryption = running.encryption.as_ref().map(|encryption| encryption.status());
    out.gauge(
        "psdb_encryption_enabled",
        "1 if the node encrypts what it writes.",
        number(u64::from(encryption.is_some())),
    );
    out.gauge(
        "psdb_encryption_outdated_bytes",
        "Size of the files that are not yet under the current data key.",
        number(encryption.map_or(0, |status| status.outdated_bytes.unsigned_abs())),
    );
    let store = running.store.statistics();
    out.gauge(
        "psdb_store_cache_bytes",
        "Bytes of table blocks in the store's cache.",
        number(store.cache_bytes),
    );
    out.gauge("psdb_store_cache_max_bytes", "Limit of the store's cache.", number(store.cache_bytes_max));
    out.gauge(
        "psdb_store_memtable_bytes",
        "Changes in memory that are not in a table yet.",
        number(store.memtable_bytes),
    );
    out.gauge(
        "psdb_store_pinned_bytes",
        "Memory that the store keeps only for open cursors and snapshots.",
        number(store.pinned_bytes),
    );
    out.counter(
        "psdb_store_tombstones_skipped_total",
        "Tombstones that reads have stepped over.",
        number(store.tombstones_skipped),
    );
    out.gauge("psdb_store_table_bytes", "Size of the store's tables on disk.", number(store.table_bytes));
    out.gauge("psdb_store_compactions_active", "Running compactions.", number(store.compactions_active));
    out.counter("psdb_store_compactions_total", "Completed compactions.", number(store.compactions));
    let free_bytes = running.disk.free_bytes();
    out.gauge(
        "psdb_disk_free_bytes",
        "Free space on the disk of the data directory, checked at least every second unless the disk stalls.",
        number(free_bytes),
    );
    out.gauge(
        "psdb_disk_reserve_bytes",
        "Free space below which the node transfers leadership and refuses writes.",
        number(running.disk.reserve_bytes()),
    );
}

fn replicas(out: &mut Exposition, replicas: &[ReplicaStatus]) {
    let among = |wanted: &dyn Fn(&ReplicaStatus) -> bool| {
        size(replicas.iter().filter(|replica| wanted(replica)).count())
    };
    out.gauges(
        "psdb_replicas",
        "Replicas on this node by role, including the catalog's.",
        "role",
        [
            ("leader", among(&|replica| replica.is_leader)),
            ("follower", among(&|replica| !replica.is_leader && replica.is_voter)),
            ("learner", among(&|replica| !replica.is_leader && !replica.is_voter)),
        ],
    );
    let behind = |replica: &ReplicaStatus| entries_between(replica.applied, replica.commit);
    out.gauge(
        "psdb_raft_unapplied_entries",
        "Committed entries that are not applied yet, over all replicas of this node.",
        number(replicas.iter().map(behind).sum()),
    );
    out.gauge(
        "psdb_raft_unapplied_entries_max",
        "Committed entries that are not applied yet, in the replica of this node that has the most of them.",
        number(replicas.iter().map(behind).max().unwrap_or(0)),
    );
}

fn replication(out: &mut Exposition, metrics: &HostMetrics) {
    let mut add = |name, help, counter: &AtomicU64| out.counter(name, help, load(counter));
    add(
        "psdb_shard_commands_evaluated_total",
        "Commands that replicas of this node evaluated as leaders.",
        &metrics.commands_evaluated,
    );
    add(
        "psdb_shard_commands_proposed_total",
        "Evaluated commands that were proposed; commands per proposed entry is the batching.",
        &metrics.commands_proposed,
    );
    add("psdb_raft_entries_proposed_total", "Proposed entries.", &metrics.entries_proposed);
    add("psdb_raft_proposed_bytes_total", "Bytes of proposed entries.", &metrics.bytes_proposed);
    add("psdb_raft_entries_applied_total", "Entries applied to the store.", &metrics.entries_applied);
    add(
        "psdb_raft_batches_applied_total",
        "Batches of entries applied to the store.",
        &metrics.batches_applied,
    );
    add(
        "psdb_shard_reads_delayed_total",
        "Reads that waited for the store or for a leader.",
        &metrics.reads_delayed,
    );
    add(
        "psdb_shard_throttled_total",
        "Times that a leader stopped evaluating commands because too many proposed bytes were not applied \
         yet.",
        &metrics.throttled,
    );
    add(
        "psdb_shard_deferred_total",
        "Times that a write was put aside until its data was read from the disk.",
        &metrics.commands_deferred,
    );
    add(
        "psdb_raft_messages_refused_total",
        "Raft messages of other nodes that no correct node can have sent.",
        &metrics.messages_refused,
    );
    add("psdb_raft_log_compactions_total", "Compactions of replicas' Raft logs.", &metrics.compactions);
    add("psdb_store_flushes_total", "Flushes that made the store durable.", &metrics.flushes);
    kept_logs(out, metrics);
}

fn kept_logs(out: &mut Exposition, metrics: &HostMetrics) {
    let mut add =
        |name, help, gauge: &AtomicU64| out.gauge(name, help, number(gauge.load(Ordering::Relaxed)));
    add(
        "psdb_raft_log_kept_bytes",
        "Bytes of entries that the Raft log keeps for absent or lagging replicas.",
        &metrics.kept_bytes,
    );
    add(
        "psdb_raft_log_kept_limit_bytes",
        "The most bytes that the Raft log may keep for absent or lagging replicas.",
        &metrics.kept_bytes_max,
    );
    add(
        "psdb_raft_log_kept_entries",
        "Entries that the Raft log keeps for absent or lagging replicas.",
        &metrics.kept_entries,
    );
    add(
        "psdb_raft_log_kept_limit_entries",
        "The most entries that the Raft log may keep for absent or lagging replicas.",
        &metrics.kept_entries_max,
    );
    out.counter(
        "psdb_raft_log_releases_total",
        "Times that a shard stopped keeping a long log for a replica, which then needs a snapshot.",
        load(&metrics.kept_logs_released),
    );
}

fn witnesses(out: &mut Exposition, host: &Host) {
    let log = host.witness_log();
    out.gauge("psdb_witnesses", "Witnesses of shards on this node.", size(host.witnesses().len()));
    for (name, help, value) in [
        (
            "psdb_witness_log_bytes",
            "Bytes of entries that this node's witnesses keep because a copy lacks them.",
            log.bytes,
        ),
        (
            "psdb_witness_log_limit_bytes",
            "The most bytes that this node's witnesses can keep before writes are refused.",
            log.bytes_max,
        ),
        (
            "psdb_witness_log_entries",
            "Entries that this node's witnesses keep because a copy lacks them.",
            log.entries,
        ),
        (
            "psdb_witness_log_limit_entries",
            "The most entries that this node's witnesses can keep before writes are refused.",
            log.entries_max,
        ),
    ] {
        out.gauge(name, help, number(value));
    }
}

fn snapshots(out: &mut Exposition, running: &Running, metrics: &HostMetrics) {
    let sent = running.network.snapshot_counts();
    out.counter("psdb_snapshots_sent_total", "Snapshots of replicas sent to other nodes.", load(&sent.sent));
    out.counter(
        "psdb_snapshots_failed_total",
        "Failed attempts to send a snapshot; each is repeated.",
        load(&sent.failed),
    );
    out.counter(
        "psdb_snapshot_sent_bytes_total",
        "Bytes of snapshots sent to other nodes, including failed attempts.",
        load(&sent.bytes),
    );
    out.counter(
        "psdb_snapshots_installed_total",
        "Snapshots received from other nodes and installed.",
        load(&metrics.snapshots_installed),
    );
}

fn background(out: &mut Exposition, scheduler: &Scheduler) {
    let tasks = scheduler.tasks();
    let running = |kind: Kind| tasks.iter().filter(move |task| task.kind == kind);
    let each = |value: &dyn Fn(Kind) -> f64| Kind::ALL.map(|kind| (kind.name(), value(kind)));
    out.gauges(
        "psdb_background_tasks",
        "Running background tasks.",
        "kind",
        each(&|kind| running(kind).count() as f64),
    );
    out.gauges(
        "psdb_background_remaining_seconds",
        "The longest time that a running background task has left at its recent rate; 0 if none is known.",
        "kind",
        each(&|kind| running(kind).filter_map(|task| task.time_left).max().unwrap_or_default().as_secs_f64()),
    );
    out.counters(
        "psdb_background_bytes_total",
        "Bytes that background tasks have copied, read or rewritten.",
        "kind",
        each(&|kind| number(scheduler.totals(kind).bytes)),
    );
    out.counters(
        "psdb_background_paused_seconds_total",
        "Time that background tasks have paused for clients or for the ceiling.",
        "kind",
        each(&|kind| scheduler.totals(kind).paused.as_secs_f64()),
    );
}

fn damage(out: &mut Exposition, host: &Host) {
    let (metrics, damaged) = (host.metrics(), host.damaged());
    let rebuilding = damaged.iter().filter(|damage| damage.is_set_aside).count();
    out.gauges(
        "psdb_replicas_damaged",
        "Damaged replicas of this node: waiting for a majority of the other copies, or being rebuilt.",
        "state",
        [("waiting", (damaged.len() - rebuilding) as f64), ("rebuilding", rebuilding as f64)],
    );
    out.counter(
        "psdb_replica_damages_total",
        "Replicas that were found damaged.",
        load(&metrics.damages_found),
    );
    out.counter("psdb_scrubs_total", "Complete scrubs of this node.", load(&metrics.scrub_passes));
    out.counter(
        "psdb_scrubbed_bytes_total",
        "Bytes of keys and values that were checked for scrubs of this node and of others.",
        load(&metrics.scrubbed_bytes),
    );
}

fn frames(out: &mut Exposition, running: &Running) {
    let sent = running.network.frame_counts();
    out.counter(
        "psdb_peer_frames_sent_total",
        "Frames with Raft messages and requests sent to other nodes.",
        load(&sent.frames),
    );
    out.counter(
        "psdb_peer_raft_messages_sent_total",
        "Raft messages sent to other nodes; several share a frame.",
        load(&sent.raft_messages),
    );
    out.counter(
        "psdb_peer_requests_sent_total",
        "Requests sent to other nodes; several share a frame.",
        load(&sent.requests),
    );
}

fn copies(out: &mut Exposition, running: &Running) {
    let counts = running.router.copy_counts();
    out.counter(
        "psdb_reshard_shards_copied_total",
        "Source shards of reshards that this node has copied completely.",
        load(&counts.shards),
    );
    out.counter(
        "psdb_reshard_copied_bytes_total",
        "Bytes of keys and values that this node has copied to the targets of reshards.",
        load(&counts.bytes),
    );
    out.histogram(
        "psdb_reshard_sealed_duration_seconds",
        "Time for which a source shard was sealed, with its requests waiting, at the end of a reshard.",
        &counts.sealed.read(),
    );
}

fn changes(out: &mut Exposition, changes: &ChangeMetrics) {
    out.gauge(
        "psdb_change_log_enabled",
        "1 while the cluster keeps change logs, else 0.",
        f64::from(changes.is_enabled),
    );
    out.gauge(
        "psdb_change_log_bytes",
        "Size of the change logs on this node, before they are compressed.",
        number(changes.log_bytes),
    );
    out.gauge(
        "psdb_change_log_max_bytes",
        "Limit of the change logs on this node.",
        number(changes.log_bytes_max),
    );
    out.gauge(
        "psdb_change_log_oldest_time_seconds",
        "Time after which the change logs on this node have all events, in seconds since the Unix epoch.",
        changes.oldest_usable.millis() as f64 / 1000.0,
    );
    out.gauge("psdb_change_streams_open", "Open change streams.", size(changes.streams.len()));
    out.gauge(
        "psdb_change_streams_lag_seconds_max",
        "How far the slowest open change stream is behind.",
        number(changes.lag_ms_max()) / 1000.0,
    );
    out.counter(
        "psdb_change_events_sent_total",
        "Events that change streams have sent to clients.",
        number(changes.events_sent),
    );
    let newest = changes.backups.iter().filter_map(|backup| backup.restorable).max();
    out.gauge(
        "psdb_backup_newest_time_seconds",
        "Newest moment that a backup can restore, in seconds since the Unix epoch; 0 without one.",
        newest.map_or(0.0, |(time, _)| time.millis() as f64 / 1000.0),
    );
    let stopped = changes.backups.iter().filter(|backup| backup.has_stopped).count();
    out.gauge(
        "psdb_backups_stopped",
        "Continuous backups that have not reported for a minute.",
        size(stopped),
    );
    let verified = changes.backups.iter().filter_map(|backup| backup.verified).max();
    out.gauge(
        "psdb_backup_verified_time_seconds",
        "When all files of a backup had last been read back, in seconds since the Unix epoch; 0 if never.",
        verified.map_or(0.0, |(ms, _)| ms as f64 / 1000.0),
    );
    out.gauge(
        "psdb_backups_damaged",
        "Backups that have found missing or changed files within a day, or have no later moment since.",
        size(changes.backups.iter().filter(|backup| backup.damage.is_some()).count()),
    );
}

fn cluster(out: &mut Exposition, host: &Host, running: &Running) {
    let (mut nodes, mut draining, mut collections) = (0, 0, 0);
    let (mut shards, mut moves, mut reshards) = (0, 0, 0);
    if let Some(catalog) = host.catalog_state() {
        nodes = catalog.nodes().filter(|node| node.is_member()).count();
        draining = catalog.nodes().filter(|node| node.state == NodeState::Draining).count();
        collections = catalog.active().count();
        shards = catalog.active().map(|collection| collection.shard_map.shards.len()).sum();
        let placed = catalog.active().flat_map(|collection| &collection.shard_map.shards);
        moves = placed.map(|shard| shard.leaving.len()).sum();
        reshards = catalog.active().filter(|collection| collection.reshard.is_some()).count();
    }
    out.gauge(
        "psdb_cluster_nodes_draining",
        "Nodes that are being drained, according to this node's copy of the catalog.",
        size(draining),
    );
    out.gauge(
        "psdb_cluster_replica_moves",
        "Replicas that are moving to another node or being removed, according to this node's copy of the \
         catalog.",
        size(moves),
    );
    out.gauge(
        "psdb_cluster_reshards",
        "Collections that are being resharded, according to this node's copy of the catalog.",
        size(reshards),
    );
    out.gauge(
        "psdb_cluster_nodes",
        "Nodes of the cluster, according to this node's copy of the catalog.",
        size(nodes),
    );
    out.gauge(
        "psdb_cluster_collections",
        "Collections of the cluster, according to this node's copy of the catalog.",
        size(collections),
    );
    out.gauge(
        "psdb_cluster_shards",
        "Shards of all collections, according to this node's copy of the catalog.",
        size(shards),
    );
    let connected = running.network.health().values().filter(|peer| peer.connected).count();
    out.gauge("psdb_peers_connected", "Other nodes with a live connection to this node.", size(connected));
    let clocks = host.clock().state();
    out.gauge("psdb_clock_expiry_lag_seconds", "How far the time by which documents expire is behind this machine's clock, after a jump or a downtime.", clocks.wall_ms.saturating_sub(clocks.expiry_ms()) as f64 / 1000.0);
    out.gauge(
        "psdb_clock_ahead_seconds",
        "How far the hybrid clock, from which timestamps come, is ahead of this machine's clock.",
        host.clock().ahead_ms() as f64 / 1000.0,
    );
}

fn entries_between(applied: LogIndex, commit: LogIndex) -> u64 {
    commit.get().saturating_sub(applied.get())
}

fn count(counter: &Counter) -> f64 {
    number(counter.get())
}

fn load(counter: &AtomicU64) -> f64 {
    number(counter.load(Ordering::Relaxed))
}

fn size(value: usize) -> f64 {
    value as f64
}

/// Exact up to 2^53, which is also the limit of the format.
fn number(value: u64) -> f64 {
    value as f64
}
