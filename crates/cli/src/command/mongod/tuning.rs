//! The server parameters and the settings of WiredTiger that only tune MongoDB's internals. `given` logs and ignores them.
//!
//! Invariant: no name here decides who may do what, what a query returns, or whether a write is durable.

/// Server parameters. A `*` at the end stands for any rest of a name.
#[rustfmt::skip]
const PARAMETERS: &[&str] = &[
    // Storage and memory.
    "wiredTiger*", "storageEngineConcurren*", "throughputProbing*", "tcmalloc*", "heapProfiling*", "journalCommitInterval", "syncdelay",
    "operationMemoryPool*", "timeseriesBucket*", "timeseriesIdleBucket*", "temporarilyUnavailable*", "transactionTooLargeForCacheThreshold",
    "maxTransactionLockRequestTimeoutMillis", "enableAutoCompaction", "lockCodeSegmentsInMemory",
    // Queries and background work.
    "internalQuery*", "internalDocumentSource*", "internalLookup*", "internalInsertMaxBatchSize", "planCacheSize", "batchedDeletes*",
    "batchUserMultiDeletes", "deprioritizeUnbounded*", "maxIndexBuild*", "maxNumActiveUserIndexBuilds", "indexBuildMinAvailableDiskSpaceMB",
    "maxValidate*", "ttlIndexDelete*", "ttlMonitorBatchDeletes", "ttlMonitorSubPassTargetSecs", "clientCursorMonitorFrequencySecs",
    "expiredChangeStreamPreImageRemovalJobSleepSecs", "disableJavaScriptJIT",
    // The caches of sessions and users.
    "logicalSessionRefreshMillis", "disableLogicalSessionCacheRefresh", "maxSessions", "sessionMaxBatchSize", "authorizationManagerCacheSize",
    "userCacheInvalidationIntervalSecs",
    // Replication and sharding.
    "enableFlowControl", "flowControl*", "oplog*", "replBatchLimit*", "replWriter*", "initialSync*", "numInitialSync*", "collectionCloner*",
    "periodicNoopIntervalSecs", "writePeriodicNoops", "waitForSecondaryBeforeNoopWriteMS", "mirrorReads*", "enableElectionHandoff",
    "heartBeatFrequencyMs", "rollbackTimeLimitSecs", "createRollbackDataFiles", "maxSyncSourceLagSecs", "disableSplitHorizonIPCheck",
    "shutdownTimeoutMillisForSignaledShutdown", "fassertOnLockTimeoutForStepUpDown", "skipShardingConfigurationChecks", "catalogCache*",
    "chunkMigration*", "migrateClone*", "rangeDeleter*", "orphanCleanupDelaySecs", "resharding*",
    // Connections and threads.
    "connPoolMax*", "globalConnPoolIdleTimeoutMinutes", "ShardingTaskExecutorPool*", "taskExecutorPoolSize", "tcpFastOpen*",
    "fixedServiceExecutorThreadLimit", "ingressAdmissionControl*",
    // Diagnostics.
    "diagnosticDataCollection*", "logComponentVerbosity*", "maxLogSizeKB", "backtraceLogFile", "traceExceptions",
    "traceWriteConflictExceptions", "slowConnectionThresholdMillis", "enableDetailedConnectionHealthMetricLogLines",
    "suppressNoTLSPeerCertificateWarning", "disableNonTLSConnectionLogging", "reportOpWriteConcernCountersInServerStatus",
];

/// The parameters that match a pattern above, but change what a query returns or a script may use.
const PARAMETERS_WITH_MEANING: &[&str] = &[
    "internalQueryIgnoreUnknownJSONSchemaKeywords",
    "internalQueryTdigestDelta",
    "internalQueryJavaScript*",
];

/// Settings of WiredTiger. `encryption`, `in_memory` and `readonly` are among those that are missing on purpose.
#[rustfmt::skip]
const WIRED_TIGER_SETTINGS: &[&str] = &[
    "access_pattern_hint", "allocation_size", "block_*", "buffer_alignment", "builtin_extension_config", "cache_*", "checkpoint*", "checksum",
    "dictionary", "direct_io", "eviction*", "file_extend", "file_manager", "hash", "hazard_max", "history_store", "internal_*", "io_capacity",
    "leaf_*", "log", "memory_page_*", "mmap*", "os_cache_*", "prefetch", "prefix_compression*", "session_*", "split_*", "statistics*",
    "transaction_sync", "verbose",
];

/// The setting of WiredTiger that PSDB honours.
pub(super) const CACHE_SIZE: &str = "cache_size";

fn is_listed(patterns: &[&str], name: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| pattern.strip_suffix('*').map_or(*pattern == name, |start| name.starts_with(start)))
}

pub(super) fn is_parameter(name: &str) -> bool {
    is_listed(PARAMETERS, name) && !is_listed(PARAMETERS_WITH_MEANING, name)
}

pub(super) fn is_wired_tiger_setting(name: &str) -> bool {
    is_listed(WIRED_TIGER_SETTINGS, name)
}

/// The names and values in a text such as `cache_size=1G,eviction=(threads_min=1,threads_max=4)`. `None` if its brackets do not match.
pub(super) fn wired_tiger_settings(text: &str) -> Option<Vec<(&str, &str)>> {
    let (mut depth, mut is_quoted) = (Some(0_usize), false);
    let is_separator = |character: char| {
        match character {
            '"' => is_quoted = !is_quoted,
            '(' | '[' | '{' if !is_quoted => depth = depth.map(|depth| depth + 1),
            ')' | ']' | '}' if !is_quoted => depth = depth.and_then(|depth| depth.checked_sub(1)),
            _ => {}
        }
        character == ',' && depth == Some(0) && !is_quoted
    };
    // Launchers without a shell pass the quotes of their configuration on.
    let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    let settings = text.split(is_separator).filter(|setting| !setting.trim().is_empty());
    let pairs = settings.map(|setting| setting.split_once(['=', ':']).unwrap_or((setting, "")));
    let pairs = Vec::from_iter(pairs.map(|(name, value)| (name.trim(), value.trim())));
    (depth == Some(0) && !is_quoted).then_some(pairs)
}
