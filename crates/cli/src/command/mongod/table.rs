//! The options of `mongod`: each flag, its key in `mongod.conf`, and what PSDB does with it.
//!
//! Invariant: an option that only tunes MongoDB's internals is logged and ignored. One that changes meaning or security works or is
//! refused, and so an option that is not listed here is refused.

use Support::{Honoured, NoEffect, Only, WiredTiger};

/// What follows a flag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Takes {
    /// Nothing. Its key is true or false.
    Nothing,
    /// A value, which the help calls so.
    Value(&'static str),
}

#[derive(Clone, Copy)]
pub(super) enum Support {
    /// With its help.
    Honoured(&'static str),
    /// With the reason why PSDB does not need it.
    NoEffect(&'static str),
    /// A configuration string of WiredTiger, whose settings are judged one by one (`tuning`).
    WiredTiger,
    /// With the values that describe what PSDB does anyway, and the reason for refusing others.
    Only(&'static [&'static str], &'static str),
}

pub(super) struct MongodOption {
    pub(super) flag: &'static str,
    /// Empty if the file has none.
    pub(super) key: &'static str,
    pub(super) takes: Takes,
    pub(super) support: Support,
}

const fn switch(flag: &'static str, key: &'static str, support: Support) -> MongodOption {
    MongodOption { flag, key, takes: Takes::Nothing, support }
}

const fn value(flag: &'static str, name: &'static str, key: &'static str, support: Support) -> MongodOption {
    MongodOption { flag, key, takes: Takes::Value(name), support }
}

const OFF: &[&str] = &["false"];
const ON: &[&str] = &["true"];
const DURABLE: &str = "every write is durable before it is acknowledged";
const LAYOUT: &str = "PSDB has its own layout of files";
const ROLES: &str = "every node routes and stores: form a cluster with 'psdb start --join'";
const SOCKET: &str = "PSDB has no Unix socket";
const COMPRESSION: &str = "only the compressor of collections can be chosen";
pub(super) const INTERNAL: &str = "it tunes a part that PSDB does not have";

#[rustfmt::skip]
pub(super) const OPTIONS: &[MongodOption] = &[
    value("config", "FILE", "", Honoured("A mongod.conf. Flags override it")),
    value("dbpath", "DIR", "storage.dbPath", Honoured("The data directory [default: /data/db]")),
    value("port", "PORT", "net.port", Honoured("The port for clients [default: 27017]")),
    value("bind_ip", "HOSTS", "net.bindIp", Honoured("The addresses for clients, separated by commas [default: 127.0.0.1]")),
    switch("bind_ip_all", "net.bindIpAll", Honoured("Listen on all addresses. This needs --auth and TLS, or --insecure")),
    switch("ipv6", "net.ipv6", Honoured("Also listen on the IPv6 addresses of these hosts")),
    value("maxConns", "NUMBER", "net.maxIncomingConnections", Honoured("Most simultaneous connections")),
    value("replSet", "NAME", "replication.replSetName", Honoured("Look like a replica set of one member")),
    value("oplogSize", "SIZE", "replication.oplogSizeMB", Honoured("The size of the change log, in MiB or with a unit")),
    switch("auth", "security.authorization", Honoured("Clients must sign in")),
    switch("noauth", "", Honoured("Clients need not sign in, even if they had to at the last start")),
    switch("noscripting", "", Honoured("Refuse JavaScript in queries")),
    value("keyFile", "FILE", "security.keyFile", Honoured("Implies --auth. The file is not read, because there is no other member")),
    switch("insecure", "", Honoured("Serve other machines without TLS, and without --auth also without a password [env: PSDB_INSECURE]")),
    value("tlsMode", "MODE", "net.tls.mode", Honoured("disabled, allowTLS, preferTLS or requireTLS")),
    value("tlsCertificateKeyFile", "FILE", "net.tls.certificateKeyFile", Honoured("The certificate and its key [default: from the node's own authority]")),
    value("tlsCAFile", "FILE", "net.tls.CAFile", Honoured("The authorities that sign the certificates of clients")),
    switch("tlsAllowConnectionsWithoutCertificates", "net.tls.allowConnectionsWithoutCertificates", Honoured("Needed with --tlsCAFile")),
    value("wiredTigerCacheSizeGB", "SIZE", "storage.wiredTiger.engineConfig.cacheSizeGB", Honoured("The size of the cache, in GiB or with a unit")),
    value("wiredTigerCollectionBlockCompressor", "NAME", "storage.wiredTiger.collectionConfig.blockCompressor", Honoured("lz4 or snappy, zstd or zlib, or none. It stays until it is changed")),
    value("setParameter", "NAME=VALUE", "", Honoured("Set a server parameter")),
    value("slowms", "MS", "operationProfiling.slowOpThresholdMs", Honoured("An operation that takes longer is slow [default: 100]")),
    value("profile", "LEVEL", "operationProfiling.mode", Honoured("What system.profile records: 0 or off, 1 or slowOp, 2 or all")),
    value("logpath", "FILE", "systemLog.path", Honoured("Log to this file [default: standard output]")),
    switch("logappend", "systemLog.logAppend", Honoured("Append to that file, and do not rename it first")),
    value("logRotate", "MODE", "systemLog.logRotate", Honoured("What SIGUSR1 does with that file: rename or reopen")),
    switch("quiet", "systemLog.quiet", Honoured("Log nothing about connections")),
    value("verbose", "LEVEL", "systemLog.verbosity", Honoured("Log more: -v to -vvvvv")),
    switch("fork", "processManagement.fork", Honoured("Go on in the background once clients are served. Needs --logpath")),
    value("pidfilepath", "FILE", "processManagement.pidFilePath", Honoured("Write the id of the process to this file")),
    switch("shutdown", "", Honoured("Stop the node that runs in --dbpath, and wait for that")),
    value("initdb", "DIR", "", Honoured("Fill a new data directory from MONGO_INITDB_* and the .js and .sh files in DIR")),

    switch("journal", "storage.journal.enabled", NoEffect(DURABLE)),
    switch("nojournal", "", NoEffect(DURABLE)),
    value("journalCommitInterval", "MS", "storage.journal.commitIntervalMs", NoEffect(DURABLE)),
    value("syncdelay", "SECONDS", "storage.syncPeriodSecs", NoEffect(DURABLE)),
    switch("smallfiles", "storage.mmapv1.smallFiles", NoEffect(LAYOUT)),
    switch("noprealloc", "", NoEffect(LAYOUT)),
    switch("nounixsocket", "", NoEffect(SOCKET)),
    value("unixSocketPrefix", "DIR", "net.unixDomainSocket.pathPrefix", NoEffect(SOCKET)),
    value("filePermissions", "MODE", "net.unixDomainSocket.filePermissions", NoEffect(SOCKET)),
    switch("directoryperdb", "storage.directoryPerDB", NoEffect(LAYOUT)),
    switch("wiredTigerDirectoryForIndexes", "storage.wiredTiger.engineConfig.directoryForIndexes", NoEffect(LAYOUT)),
    value("nssize", "SIZE", "storage.mmapv1.nsSize", NoEffect(LAYOUT)),
    value("wiredTigerJournalCompressor", "NAME", "storage.wiredTiger.engineConfig.journalCompressor", NoEffect(COMPRESSION)),
    value("wiredTigerIndexPrefixCompression", "BOOL", "storage.wiredTiger.indexConfig.prefixCompression", NoEffect(COMPRESSION)),
    value("zstdDefaultCompressionLevel", "LEVEL", "storage.wiredTiger.engineConfig.zstdCompressionLevel", NoEffect(COMPRESSION)),
    value("wiredTigerCacheSizePct", "SHARE", "storage.wiredTiger.engineConfig.cacheSizePct", NoEffect("--wiredTigerCacheSizeGB sets the size of the cache")),
    value("wiredTigerMaxCacheOverflowFileSizeGB", "SIZE", "storage.wiredTiger.engineConfig.maxCacheOverflowFileSizeGB", NoEffect(INTERNAL)),
    value("wiredTigerStatisticsLogDelaySecs", "SECONDS", "storage.wiredTiger.engineConfig.statisticsLogDelaySecs", NoEffect(INTERNAL)),
    value("wiredTigerStatisticsSetting", "NAME", "storage.wiredTiger.engineConfig.statisticsSetting", NoEffect(INTERNAL)),
    value("serviceExecutor", "NAME", "net.serviceExecutor", NoEffect(INTERNAL)),
    switch("traceExceptions", "systemLog.traceAllExceptions", NoEffect(INTERNAL)),
    switch("cpu", "", NoEffect("the metrics and 'psdb top' show the CPU time")),
    value("listenBacklog", "NUMBER", "net.listenBacklog", NoEffect("PSDB chooses the length of this queue")),
    value("networkMessageCompressors", "NAMES", "net.compression.compressors", NoEffect("each client chooses its compressor")),
    value("timeStampFormat", "FORMAT", "systemLog.timeStampFormat", NoEffect("the log has times in UTC")),
    switch("nohttpinterface", "", NoEffect("PSDB lacks MongoDB's status page; PSDB_ADMIN=off turns its own console off")),
    switch("tlsAllowInvalidHostnames", "net.tls.allowInvalidHostnames", NoEffect("there is no other member")),
    value("wiredTigerEngineConfigString", "TEXT", "storage.wiredTiger.engineConfig.configString", WiredTiger),
    value("wiredTigerCollectionConfigString", "TEXT", "storage.wiredTiger.collectionConfig.configString", WiredTiger),
    value("wiredTigerIndexConfigString", "TEXT", "storage.wiredTiger.indexConfig.configString", WiredTiger),

    value("tlsDisabledProtocols", "NAMES", "net.tls.disabledProtocols", Only(&["TLS1_0", "TLS1_1", "TLS1_0,TLS1_1", "TLS1_1,TLS1_0"], "PSDB always offers TLS 1.2 and 1.3")),
    value("timeZoneInfo", "DIR", "processManagement.timeZoneInfo", Only(&["/usr/share/zoneinfo"], "PSDB cannot read other time zones")),
    value("storageEngine", "NAME", "storage.engine", Only(&["wiredTiger", "ephemeralForTest"], "PSDB has one engine, which writes to --dbpath")),
    value("enableMajorityReadConcern", "BOOL", "replication.enableMajorityReadConcern", Only(ON, "it is always enabled")),
    value("slowOpSampleRate", "RATE", "operationProfiling.slowOpSampleRate", Only(&["1", "1.0"], "use db.setProfilingLevel() with sampleRate")),
    value("clusterAuthMode", "MODE", "security.clusterAuthMode", Only(&["keyFile"], "there is no other member")),
    value("oplogMinRetentionHours", "HOURS", "storage.oplogMinRetentionHours", Only(&["0"], "use --setParameter changeLogRetentionSeconds=SECONDS")),
    value("tlsCertificateKeyFilePassword", "TEXT", "net.tls.certificateKeyFilePassword", Only(&[], "decrypt the key first")),
    switch("enableEncryption", "security.enableEncryption", Only(OFF, "set PSDB_ENCRYPTION_KEY_FILE to encrypt the data directory")),
    switch("transitionToAuth", "security.transitionToAuth", Only(OFF, "without --auth, clients may sign in and need not")),
    switch("notablescan", "", Only(OFF, "the console shows the queries that need an index")),
    switch("syslog", "", Only(OFF, "PSDB cannot send its log to syslog; use --logpath, or let the service manager collect standard output")),
    switch("repair", "", Only(OFF, "a normal start recovers from a crash; for damaged data, run 'psdb recover', which first says what may be lost")),
    switch("configsvr", "", Only(OFF, ROLES)),
    switch("shardsvr", "", Only(OFF, ROLES)),
];

/// Flags with a former flag and a former key, which MongoDB 8.0 still takes.
#[rustfmt::skip]
pub(super) const FORMER_NAMES: &[(&str, [&str; 2])] = &[
    ("tlsMode", ["sslMode", "net.ssl.mode"]),
    ("tlsCertificateKeyFile", ["sslPEMKeyFile", "net.ssl.PEMKeyFile"]),
    ("tlsCertificateKeyFilePassword", ["sslPEMKeyPassword", "net.ssl.PEMKeyPassword"]),
    ("tlsCAFile", ["sslCAFile", "net.ssl.CAFile"]),
    ("tlsAllowConnectionsWithoutCertificates", ["sslAllowConnectionsWithoutCertificates", "net.ssl.allowConnectionsWithoutCertificates"]),
    ("tlsAllowInvalidHostnames", ["sslAllowInvalidHostnames", "net.ssl.allowInvalidHostnames"]),
    ("tlsDisabledProtocols", ["sslDisabledProtocols", "net.ssl.disabledProtocols"]),
];

/// The keys that have no flag of the same meaning.
pub(super) const FILE_ONLY: &[(&str, Support)] = &[
    ("systemLog.destination", Only(&["file"], "PSDB logs to a file or to standard output")),
    ("net.unixDomainSocket.enabled", NoEffect(SOCKET)),
    ("net.http.enabled", Only(OFF, "PSDB_ADMIN sets the address of PSDB's own console")),
    ("net.wireObjectCheck", Only(ON, "PSDB checks every message")),
    ("security.javascriptEnabled", Honoured("The opposite of --noscripting")),
    ("operationProfiling.filter", Only(&[], "use db.setProfilingLevel() with a filter")),
    ("sharding.clusterRole", Only(&[], ROLES)),
];

/// The flags that set a server parameter, each with its name.
pub(super) const PARAMETER_FLAGS: [(&str, &str); 4] = [
    ("quiet", "quiet"),
    ("verbose", "logLevel"),
    ("oplogSize", "changeLogNodeMiB"),
    ("wiredTigerCollectionBlockCompressor", "blockCompressor"),
];
