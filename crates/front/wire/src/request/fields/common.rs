//! The fields that several commands share, so that each is supported to the same extent in all of them.

use super::{Accepts, Field, Unless, field, ignored, refused};

const SERVERS: &str = "only for communication between MongoDB servers";
const NO_RESUMED_SCANS: &str = "scans cannot be resumed with a token";
const NO_BUCKETS: &str = "a time series has no collection of buckets";

/// The fields that every command accepts.
pub(crate) const GENERIC: &[Field] = &[
    ignored("$audit", Accepts::Any, SERVERS),
    ignored("$client", Accepts::Any, SERVERS),
    field("$clusterTime", Accepts::Object),
    ignored("$configServerState", Accepts::Any, SERVERS),
    ignored("$configTime", Accepts::Any, SERVERS),
    field("$db", Accepts::String),
    ignored("$oplogQueryData", Accepts::Any, SERVERS),
    ignored("$queryOptions", Accepts::Object, "legacy form of `$readPreference`"),
    field("$readPreference", Accepts::Object),
    ignored("$replData", Accepts::Any, SERVERS),
    ignored("$topologyTime", Accepts::Any, SERVERS),
    ignored("allowImplicitCollectionCreation", Accepts::Any, SERVERS),
    field("apiDeprecationErrors", Accepts::Bool),
    field("apiStrict", Accepts::Bool),
    field("apiVersion", Accepts::String),
    field("autocommit", Accepts::Bool),
    ignored("clientOperationKey", Accepts::Any, SERVERS),
    field("comment", Accepts::Any),
    ignored("coordinator", Accepts::Any, SERVERS),
    ignored("databaseVersion", Accepts::Any, SERVERS),
    ignored("expectPrefix", Accepts::Any, SERVERS),
    field("lsid", Accepts::Object),
    field("maxTimeMS", Accepts::Integer),
    ignored("maxTimeMSOpOnly", Accepts::Integer, SERVERS),
    field("mayBypassWriteBlocking", Accepts::Bool),
    field("readConcern", Accepts::Object),
    ignored("requestGossipRoutingCache", Accepts::Any, SERVERS),
    ignored("shardVersion", Accepts::Any, SERVERS),
    ignored("startOrContinueTransaction", Accepts::Bool, SERVERS),
    field("startTransaction", Accepts::Bool),
    field("stmtId", Accepts::Integer),
    ignored("tracking_info", Accepts::Any, SERVERS),
    field("txnNumber", Accepts::Long),
    ignored("txnRetryCounter", Accepts::Integer, SERVERS),
    ignored("usesDefaultMaxTimeMS", Accepts::Any, SERVERS),
    field("writeConcern", Accepts::Object),
];

pub(crate) const ALLOW_SHARD_KEY_UPDATES: Field =
    ignored("$_allowShardKeyUpdatesWithoutFullShardKeyInQuery", Accepts::Bool, SERVERS);

pub(crate) const BYPASS_EMPTY_TIMESTAMPS: Field = field("bypassEmptyTsReplacement", Accepts::BoolOrNumber);

pub(crate) const BYPASS_VALIDATION: Field = field("bypassDocumentValidation", Accepts::BoolOrNumber);

pub(crate) const COLLATION: Field = field("collation", Accepts::Object);

pub(crate) const COLLECTION_UUID: Field = field("collectionUUID", Accepts::Binary);

pub(crate) const ENCRYPTION: Field = refused(
    "encryptionInformation",
    Accepts::Object,
    Unless::Null,
    "Queryable Encryption is not supported; use client-side field level encryption",
);

pub(crate) const MIRRORED: Field = ignored("mirrored", Accepts::BoolOrNumber, SERVERS);

pub(crate) const ORIGINAL_COLLATION: Field = ignored("$_originalCollation", Accepts::Object, SERVERS);

pub(crate) const ORIGINAL_QUERY: Field = ignored("$_originalQuery", Accepts::Object, SERVERS);

pub(crate) const QUERY_SETTINGS: Field =
    refused("querySettings", Accepts::Object, Unless::Empty, "use setQuerySettings");

pub(crate) const QUERY_STATISTICS: Field = refused(
    "includeQueryStatsMetrics",
    Accepts::BoolOrNumber,
    Unless::False,
    "replies include no metrics; use explain",
);

pub(crate) const REQUEST_RESUME_TOKEN: Field =
    refused("$_requestResumeToken", Accepts::BoolOrNumber, Unless::False, NO_RESUMED_SCANS);

pub(crate) const RESUME_AFTER: Field =
    refused("$_resumeAfter", Accepts::Object, Unless::Empty, NO_RESUMED_SCANS);

pub(crate) const RUNTIME_CONSTANTS: Field =
    refused("runtimeConstants", Accepts::Object, Unless::Null, "use let");

pub(crate) const SAMPLE_ID: Field = ignored("sampleId", Accepts::Any, SERVERS);

pub(crate) const START_AT: Field = refused("$_startAt", Accepts::Object, Unless::Empty, NO_RESUMED_SCANS);

pub(crate) const STATEMENT_IDS: Field = field("stmtIds", Accepts::Array);

pub(crate) const SHARD_KEY_COLLATION: Field = refused(
    "collation",
    Accepts::Object,
    Unless::Simple,
    "the shard key is a hash of bytes, so its collation is {locale: \"simple\"}",
);

pub(crate) const TIME_SERIES: Field =
    refused("isTimeseriesNamespace", Accepts::BoolOrNumber, Unless::False, NO_BUCKETS);
