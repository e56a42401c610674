//! The built-in roles of MongoDB 8.0.
//!
//! The roles in the first half exist in every database and are about that database. The others exist only in `admin`.
//! Privileges on the buckets of time series are left out, because those on a time series apply to its buckets.

use catalog::AccessName;
use catalog::access::Resource;

use crate::action::{ActionSet, actions};
use crate::privileges::Privileges;

/// What a grant of a built-in role is about.
enum On {
    /// A collection of the role's database. An empty name stands for all, here and below.
    Own(&'static str),
    /// A collection of every database.
    Every(&'static str),
    /// A collection of this database.
    In(&'static str, &'static str),
    /// The cluster.
    Cluster,
    /// Everything.
    Anything,
}

/// A built-in role: its name, the roles whose privileges it has too, and its own.
struct Role(&'static str, &'static [&'static str], &'static [(On, ActionSet)]);

const READ: ActionSet = actions(
    "changeStream collStats dbHash dbStats find killCursors listCollections listIndexes listSearchIndexes planCacheRead",
);
const READ_WRITE: ActionSet = READ.and(actions(
    "cleanupStructuredEncryptionData compactStructuredEncryptionData convertToCapped createCollection createIndex \
     createSearchIndexes dropCollection dropIndex dropSearchIndex insert remove renameCollectionSameDB update \
     updateSearchIndex",
));
const DATABASE_ADMIN: ActionSet = actions(
    "analyze bypassDocumentValidation collMod collStats compact convertToCapped createCollection createIndex \
     createSearchIndexes dbStats dropCollection dropDatabase dropIndex dropSearchIndex enableProfiler listCollections \
     listIndexes listSearchIndexes planCacheIndexFilter planCacheRead planCacheWrite psdbHistory psdbUndo reIndex \
     renameCollectionSameDB storageDetails updateSearchIndex validate",
);
const PROFILE: ActionSet = READ.and(actions("convertToCapped createCollection dropCollection"));
const USER_ADMIN: ActionSet = actions(
    "changeCustomData changePassword createRole createUser dropRole dropUser grantRole revokeRole \
     setAuthenticationRestriction viewRole viewUser",
);
const SHARDING: ActionSet =
    actions("enableSharding moveCollection refineCollectionShardKey reshardCollection unshardCollection");
const MONITOR_DATABASE: ActionSet =
    actions("collStats dbStats getDatabaseVersion getShardVersion indexStats");
const MANAGE_DATABASE: ActionSet = actions(
    "analyzeShardKey clearJumboFlag configureQueryAnalyzer enableSharding moveChunk moveCollection \
     refineCollectionShardKey reshardCollection splitChunk splitVector unshardCollection",
);
const RESTORE: ActionSet = actions(
    "bypassDocumentValidation collMod convertToCapped createCollection createIndex createSearchIndexes dropCollection \
     insert",
);
const WRITE: ActionSet = actions("insert remove update");
const FIND: ActionSet = actions("find");

/// The roles that exist in every database.
const OF_DATABASES: &[Role] = &[
    Role("read", &[], &[(On::Own(""), READ), (On::Own("system.js"), READ)]),
    Role("readWrite", &[], &[(On::Own(""), READ_WRITE), (On::Own("system.js"), READ_WRITE)]),
    Role("dbAdmin", &[], &[(On::Own(""), DATABASE_ADMIN), (On::Own("system.profile"), PROFILE)]),
    Role("userAdmin", &[], &[(On::Own(""), USER_ADMIN)]),
    Role("dbOwner", &["readWrite", "dbAdmin", "userAdmin"], &[]),
    Role("enableSharding", &[], &[(On::Every(""), SHARDING)]),
];

/// The roles that exist only in `admin`.
const OF_CLUSTER: &[Role] = &[
    Role(
        "readAnyDatabase",
        &[],
        &[(On::Every(""), READ), (On::Every("system.js"), READ), (On::Cluster, actions("listDatabases"))],
    ),
    Role(
        "readWriteAnyDatabase",
        &[],
        &[
            (On::Every(""), READ_WRITE),
            (On::Every("system.js"), READ_WRITE),
            (On::Cluster, actions("listDatabases")),
        ],
    ),
    Role(
        "dbAdminAnyDatabase",
        &[],
        &[
            (On::Every(""), DATABASE_ADMIN),
            (On::Every("system.profile"), PROFILE),
            (On::Cluster, actions("applyOps listDatabases")),
        ],
    ),
    Role(
        "userAdminAnyDatabase",
        &[],
        &[
            (On::Every(""), USER_ADMIN.and(actions("listCachedAndActiveUsers"))),
            (On::In("local", ""), USER_ADMIN),
            (On::In("config", ""), USER_ADMIN),
            (On::Every("system.users"), READ),
            (On::In("admin", "system.users"), READ.and(actions("createIndex dropIndex"))),
            (On::In("admin", "system.roles"), READ.and(actions("createIndex dropIndex"))),
            (On::In("admin", "system.version"), READ),
            (On::In("admin", "system.backup_users"), READ),
            (On::Cluster, actions("authSchemaUpgrade invalidateUserCache listDatabases viewUser")),
        ],
    ),
    Role(
        "clusterMonitor",
        &[],
        &[
            (
                On::Cluster,
                actions(
                    "allCollectionStats checkFreeMonitoringStatus connPoolStats getClusterParameter getCmdLineOpts \
                     getDefaultRWConcern getLog getParameter getShardMap hostInfo inprog listDatabases listSessions \
                     listShards netstat operationMetrics queryStatsRead queryStatsReadTransformed replSetGetConfig \
                     replSetGetStatus serverStatus shardedDataDistribution shardingState top useUUID",
                ),
            ),
            (On::Every(""), MONITOR_DATABASE),
            (On::In("config", ""), MONITOR_DATABASE.and(READ)),
            (On::In("config", "system.js"), READ),
            (On::In("config", "system.sessions"), MONITOR_DATABASE),
            (On::In("local", ""), MONITOR_DATABASE.and(READ)),
            (On::In("local", "system.js"), READ),
            (On::In("local", "system.replset"), FIND),
            (On::In("local", "replset.election"), FIND),
            (On::In("local", "replset.minvalid"), FIND),
            (On::Every("system.profile"), FIND),
            (On::Anything, actions("checkMetadataConsistency")),
        ],
    ),
    Role(
        "hostManager",
        &[],
        &[
            (
                On::Cluster,
                actions(
                    "applicationMessage auditConfigure auditLogRotate connPoolSync dropConnections flushRouterConfig \
                     fsync invalidateUserCache killAnyCursor killAnySession killop logRotate oidReset \
                     replSetResizeOplog resync rotateCertificates setParameter shutdown touch trafficRecord unlock",
                ),
            ),
            (On::Every(""), actions("killCursors")),
        ],
    ),
    Role(
        "clusterManager",
        &[],
        &[
            (
                On::Cluster,
                actions(
                    "addShard appendOplogNote applicationMessage cleanupOrphaned flushRouterConfig \
                     getClusterParameter getDefaultRWConcern listSessions listShards querySettings removeShard \
                     replSetConfigure replSetGetConfig replSetGetStatus replSetStateChange resync runTenantMigration \
                     setClusterParameter setDefaultRWConcern setFeatureCompatibilityVersion setFreeMonitoring \
                     transitionFromDedicatedConfigServer transitionToDedicatedConfigServer",
                ),
            ),
            (On::Every(""), MANAGE_DATABASE),
            (On::In("config", ""), MANAGE_DATABASE.and(READ).and(WRITE)),
            (On::In("config", "system.js"), READ),
            (On::In("local", ""), MANAGE_DATABASE.and(WRITE)),
            (On::In("local", "system.replset"), READ),
            (On::In("local", "system.healthlog"), READ),
            (On::In("local", "replset.election"), WRITE),
            (On::In("local", "replset.minvalid"), WRITE),
            (On::Anything, actions("checkMetadataConsistency dbCheck")),
        ],
    ),
    Role(
        "clusterAdmin",
        &["clusterMonitor", "hostManager", "clusterManager"],
        &[
            (On::Every(""), actions("dropDatabase")),
            (On::Anything, actions("exportCollection importCollection")),
        ],
    ),
    Role(
        "backup",
        &[],
        &[
            (
                On::Cluster,
                actions(
                    "appendOplogNote getParameter listDatabases serverStatus setUserWriteBlockMode useUUID",
                ),
            ),
            (On::Anything, actions("collStats listCollections listIndexes listSearchIndexes")),
            (On::Every(""), FIND),
            (On::Every("system.js"), FIND),
            (On::Every("system.profile"), FIND),
            (On::Every("system.users"), FIND),
            (On::In("admin", "system.backup_users"), FIND),
            (On::In("admin", "system.roles"), FIND),
            (On::In("admin", "system.version"), FIND),
            (On::In("config", ""), FIND),
            (On::In("config", "settings"), actions("find insert update")),
            (On::In("local", ""), FIND),
            (On::In("local", "replset.election"), FIND),
            (On::In("local", "replset.minvalid"), FIND),
        ],
    ),
    Role(
        "restore",
        &[],
        &[
            (
                On::Cluster,
                actions(
                    "applyOps bypassWriteBlockingMode forceUUID getParameter setUserWriteBlockMode useUUID",
                ),
            ),
            (On::Anything, actions("listCollections")),
            (On::Every(""), RESTORE.and(USER_ADMIN)),
            (On::Every("system.js"), RESTORE),
            (On::Every("system.users"), RESTORE.and(actions("find remove update"))),
            (On::In("admin", "system.backup_users"), RESTORE),
            (On::In("admin", "system.roles"), actions("createIndex")),
            (On::In("admin", "system.version"), RESTORE.and(FIND)),
            (On::In("admin", "temproles"), FIND),
            (On::In("admin", "tempusers"), FIND),
            (On::In("config", ""), RESTORE),
            (On::In("local", ""), RESTORE),
            (On::In("local", "system.replset"), RESTORE),
            (On::In("local", "replset.election"), RESTORE),
            (On::In("local", "replset.minvalid"), RESTORE),
        ],
    ),
    Role(
        "root",
        &[
            "clusterAdmin",
            "userAdminAnyDatabase",
            "dbAdminAnyDatabase",
            "readWriteAnyDatabase",
            "restore",
            "backup",
        ],
        &[
            (On::Cluster, actions("useTenant")),
            (On::Anything, actions("validate")),
            (On::In("config", "system.preimages"), actions("find remove")),
        ],
    ),
    Role("directShardOperations", &[], &[(On::Cluster, actions("issueDirectShardOperations"))]),
    Role("__system", &[], &[(On::Anything, actions("anyAction"))]),
];

/// Whether a name is that of a built-in role.
pub fn is_builtin(name: &AccessName) -> bool {
    find(&name.database, &name.name).is_some()
}

/// Adds the privileges of a built-in role. Returns whether there is one with this name.
pub(crate) fn add_privileges(name: &AccessName, privileges: &mut Privileges) -> bool {
    let role = find(&name.database, &name.name);
    role.map(|role| add(role, &name.database, privileges)).is_some()
}

/// The names of the built-in roles of a database.
pub fn names(database: &str) -> Vec<AccessName> {
    of(database).map(|Role(name, ..)| AccessName::new(database, *name)).collect()
}

fn of(database: &str) -> impl Iterator<Item = &'static Role> {
    let everywhere = if has_roles(database) { OF_DATABASES } else { &[] };
    let cluster = if database == "admin" { OF_CLUSTER } else { &[] };
    everywhere.iter().chain(cluster)
}

fn has_roles(database: &str) -> bool {
    database != catalog::access::EXTERNAL_DATABASE
}

fn find(database: &str, name: &str) -> Option<&'static Role> {
    of(database).find(|Role(known, ..)| *known == name)
}

fn add(Role(_, included, grants): &Role, database: &str, privileges: &mut Privileges) {
    let others = included.iter().filter_map(|name| find(database, name));
    others.for_each(|role| add(role, database, privileges));
    for (on, actions) in *grants {
        let in_database = |database: &str, collection: &str| Resource::Collection {
            database: database.to_owned(),
            collection: collection.to_owned(),
        };
        let resource = match on {
            On::Own(collection) => in_database(database, collection),
            On::Every(collection) => in_database("", collection),
            On::In(database, collection) => in_database(database, collection),
            On::Cluster => Resource::Cluster,
            On::Anything => Resource::Any,
        };
        privileges.add(&resource, *actions);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::privileges::Securable;

    fn privileges(database: &str, name: &str) -> Privileges {
        let mut privileges = Privileges::default();
        assert!(add_privileges(&AccessName::new(database, name), &mut privileges), "{name}@{database}");
        privileges
    }

    #[test]
    fn every_included_role_exists() {
        for Role(_, included, _) in OF_DATABASES.iter().chain(OF_CLUSTER) {
            assert!(included.iter().all(|name| find("admin", name).is_some()), "{included:?}");
        }
    }

    #[test]
    fn roles_of_the_cluster_exist_only_in_admin() {
        assert!(is_builtin(&AccessName::new("admin", "root")));
        assert!(!is_builtin(&AccessName::new("shop", "root")));
        assert!(is_builtin(&AccessName::new("shop", "read")));
        assert!(!is_builtin(&AccessName::new("$external", "read")));
    }

    #[test]
    fn a_role_of_a_database_ends_at_its_border() {
        let owner = privileges("shop", "dbOwner");
        let all = READ_WRITE.and(DATABASE_ADMIN).and(USER_ADMIN);
        assert!(owner.allow(Securable::Collection("shop", "orders"), all));
        assert!(!owner.allow_any(Securable::Collection("other", "orders")));
        assert!(!owner.allow_any(Securable::Cluster));
    }

    #[test]
    fn root_administers_everything_but_cannot_write_the_collections_of_users() {
        let root = privileges("admin", "root");
        assert!(root.allow(Securable::Cluster, actions("killop inprog removeShard shutdown")));
        assert!(root.allow(Securable::Database("any"), USER_ADMIN.and(DATABASE_ADMIN)));
        assert!(root.allow(Securable::Collection("admin", "system.roles"), FIND));
        assert!(!root.allow(Securable::Collection("admin", "system.roles"), WRITE));
        assert!(privileges("admin", "__system").allow(Securable::Collection("admin", "system.roles"), WRITE));
    }
}
