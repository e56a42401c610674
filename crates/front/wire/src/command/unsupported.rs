//! The commands of MongoDB 8.0 that PSDB does not support, with alternatives.
//!
//! The alternatives are in the error message and in the documentation. The error code is `CommandNotFound`, as for
//! unknown commands, because drivers and tools check for it.

/// An alternative or a reason, and the commands that it applies to.
pub(crate) type Group = (&'static str, &'static [&'static str]);

/// All unsupported commands, except those for communication between MongoDB servers and for MongoDB's own tests.
pub(crate) const UNSUPPORTED: &[Group] = &[
    ("use aggregate with $match and $group", &["analyze"]),
    ("use psdbSuggestShardKey", &["analyzeShardKey", "configureQueryAnalyzer"]),
    (
        "Queryable Encryption is not supported; use client-side field level encryption",
        &[
            "cleanupStructuredEncryptionData",
            "compactStructuredEncryptionData",
            "getQueryableEncryptionCountInfo",
        ],
    ),
    ("use collStats, dbStats or validate", &["checkMetadataConsistency", "dbCheck"]),
    ("use dropIndexes and createIndexes", &["reIndex", "setIndexCommitQuorum"]),
    ("the store compacts its files automatically", &["autoCompact"]),
    (
        "use serverStatus, getLog or the metrics of the node over HTTP",
        &["netstat", "rotateFTDC", "setProfilingFilterGlobally", "shardingState"],
    ),
    ("use the configuration of the node", &["rotateCertificates", "setUserWriteBlockMode"]),
    ("use buildInfo or hello", &["features"]),
    ("compute the hash of a GridFS file in the client", &["filemd5"]),
    (
        "nodes reconnect to each other automatically; use killOp to end an operation",
        &["connPoolSync", "dropConnections"],
    ),
    (
        "change streams need no preparation; the parameter changeLogEnabled switches their log",
        &["getChangeStreamState", "setChangeStreamState"],
    ),
    ("use the profiler or the audit log", &["startRecordingTraffic", "stopRecordingTraffic"]),
    (
        "the catalog places replicas; use `psdb node` and `psdb shard`",
        &[
            "applyOps",
            "appendOplogNote",
            "replSetAbortPrimaryCatchUp",
            "replSetFreeze",
            "replSetMaintenance",
            "replSetResizeOplog",
            "replSetStepDown",
            "replSetStepUp",
            "replSetSyncFrom",
        ],
    ),
    ("start a node with --join", &["addShard", "addshard"]),
    ("use `psdb node remove`", &["removeShard", "removeshard"]),
    ("use moveChunk", &["abortMoveCollection", "moveCollection", "movePrimary", "moveRange"]),
    ("use split", &["splitChunk"]),
    ("use splitVector", &["autoSplitVector"]),
    ("use mergeChunks", &["mergeAllChunksOnShard"]),
    (
        "use reshardCollection",
        &[
            "abortUnshardCollection",
            "cleanupReshardCollection",
            "commitReshardCollection",
            "refineCollectionShardKey",
            "unshardCollection",
        ],
    ),
    (
        "ranges of keys have no zones; see psdb placement",
        &[
            "addShardToZone",
            "addshardtozone",
            "removeShardFromZone",
            "removeshardfromzone",
            "updateZoneKeyRange",
        ],
    ),
    ("use balancerStart and balancerStop", &["configureCollectionBalancing", "setAllowMigrations"]),
    ("shards of any size can be moved", &["clearJumboFlag"]),
    ("moves leave no orphaned documents", &["cleanupOrphaned"]),
    ("use psdbStatus", &["getDatabaseVersion"]),
];

/// The alternative to an unsupported command of MongoDB.
pub(crate) fn advice(name: &str) -> Option<&'static str> {
    UNSUPPORTED.iter().find(|(_, names)| names.contains(&name)).map(|(advice, _)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_commands_are_unique_and_not_in_the_table() {
        let mut names: Vec<&str> = UNSUPPORTED.iter().flat_map(|(_, names)| *names).copied().collect();
        assert!(names.iter().all(|name| super::super::find(name).is_none()));
        names.sort_unstable();
        assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
    }
}
