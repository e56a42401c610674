//! The actions that a privilege can allow, by their names in MongoDB 8.0. Those that begin with `psdb` are PSDB's own.
//!
//! The list of names is the only definition of the actions. Constants refer to them with [`action`] and [`actions`],
//! where an unknown name is a compile error.

/// All actions. Some belong to commands that PSDB does not have, and can be granted all the same.
const NAMES: &[&str] = &[
    "addShard",
    "advanceClusterTime",
    "allCollectionStats",
    "analyze",
    "analyzeShardKey",
    "anyAction",
    "appendOplogNote",
    "applicationMessage",
    "applyOps",
    "auditConfigure",
    "auditLogRotate",
    "authCheck",
    "authSchemaUpgrade",
    "authenticate",
    "bypassDefaultMaxTimeMS",
    "bypassDocumentValidation",
    "bypassWriteBlockingMode",
    "changeCustomData",
    "changeOwnCustomData",
    "changeOwnPassword",
    "changePassword",
    "changeStream",
    "checkFreeMonitoringStatus",
    "checkMetadataConsistency",
    "cleanupOrphaned",
    "cleanupStructuredEncryptionData",
    "clearJumboFlag",
    "closeAllDatabases",
    "collMod",
    "collStats",
    "compact",
    "compactStructuredEncryptionData",
    "configureQueryAnalyzer",
    "connPoolStats",
    "connPoolSync",
    "convertToCapped",
    "cpuProfiler",
    "createCollection",
    "createDatabase",
    "createIndex",
    "createRole",
    "createSearchIndexes",
    "createUser",
    "dbCheck",
    "dbHash",
    "dbStats",
    "dropAllRolesFromDatabase",
    "dropAllUsersFromDatabase",
    "dropCollection",
    "dropConnections",
    "dropDatabase",
    "dropIndex",
    "dropRole",
    "dropSearchIndex",
    "dropUser",
    "enableProfiler",
    "enableSharding",
    "exportCollection",
    "find",
    "flushRouterConfig",
    "forceUUID",
    "fsync",
    "getClusterParameter",
    "getCmdLineOpts",
    "getDatabaseVersion",
    "getDefaultRWConcern",
    "getLog",
    "getParameter",
    "getShardMap",
    "getShardVersion",
    "grantPrivilegesToRole",
    "grantRole",
    "grantRolesToRole",
    "grantRolesToUser",
    "hostInfo",
    "impersonate",
    "importCollection",
    "indexStats",
    "inprog",
    "insert",
    "internal",
    "invalidateUserCache",
    "issueDirectShardOperations",
    "killAnyCursor",
    "killAnySession",
    "killCursors",
    "killop",
    "listCachedAndActiveUsers",
    "listCollections",
    "listCursors",
    "listDatabases",
    "listIndexes",
    "listSampledQueries",
    "listSearchIndexes",
    "listSessions",
    "listShards",
    "logRotate",
    "moveChunk",
    "moveCollection",
    "netstat",
    "oidReset",
    "operationMetrics",
    "planCacheIndexFilter",
    "planCacheRead",
    "planCacheWrite",
    "psdbHistory",
    "psdbUndo",
    "querySettings",
    "queryStatsRead",
    "queryStatsReadTransformed",
    "reIndex",
    "refineCollectionShardKey",
    "remove",
    "removeShard",
    "renameCollection",
    "renameCollectionSameDB",
    "repairDatabase",
    "replSetConfigure",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetHeartbeat",
    "replSetReconfig",
    "replSetResizeOplog",
    "replSetStateChange",
    "reshardCollection",
    "resync",
    "revokePrivilegesFromRole",
    "revokeRole",
    "revokeRolesFromRole",
    "revokeRolesFromUser",
    "rotateCertificates",
    "runAsLessPrivilegedUser",
    "runTenantMigration",
    "serverStatus",
    "setAuthenticationRestriction",
    "setClusterParameter",
    "setDefaultRWConcern",
    "setFeatureCompatibilityVersion",
    "setFreeMonitoring",
    "setParameter",
    "setUserWriteBlockMode",
    "shardCollection",
    "shardedDataDistribution",
    "shardingState",
    "shutdown",
    "splitChunk",
    "splitVector",
    "storageDetails",
    "top",
    "touch",
    "trafficRecord",
    "transitionFromDedicatedConfigServer",
    "transitionToDedicatedConfigServer",
    "unlock",
    "unshardCollection",
    "update",
    "updateRole",
    "updateSearchIndex",
    "updateUser",
    "useTenant",
    "useUUID",
    "validate",
    "viewRole",
    "viewUser",
];

/// An action: its position in the list of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action(u8);

impl Action {
    /// Allows every action.
    const ANY: Action = action("anyAction");

    /// The action with this name.
    pub fn parse(name: &str) -> Option<Action> {
        let position = NAMES.iter().position(|known| *known == name)?;
        u8::try_from(position).ok().map(Action)
    }
}

/// The action with this name. Only for constants: an unknown name is a panic, and there a compile error.
pub const fn action(name: &str) -> Action {
    action_of(name.as_bytes())
}

/// The actions in a list that is separated by spaces. Only for constants, like [`action`].
pub const fn actions(names: &str) -> ActionSet {
    let mut set = ActionSet::EMPTY;
    let mut rest = names.as_bytes();
    while !rest.is_empty() {
        let (name, after) = split_word(rest);
        set = set.with(action_of(name));
        rest = after;
    }
    set
}

const fn action_of(name: &[u8]) -> Action {
    let (mut rest, mut position) = (NAMES, 0);
    while let [first, others @ ..] = rest {
        if is_same(first.as_bytes(), name) {
            return Action(position);
        }
        (rest, position) = (others, position + 1);
    }
    panic!("there is no action with this name")
}

const fn is_same(mut left: &[u8], mut right: &[u8]) -> bool {
    while let ([a, left_rest @ ..], [b, right_rest @ ..]) = (left, right) {
        if *a != *b {
            return false;
        }
        (left, right) = (left_rest, right_rest);
    }
    left.is_empty() && right.is_empty()
}

/// The part before the first space, and the part after it.
const fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    let mut length = 0;
    let mut rest = text;
    while let [byte, others @ ..] = rest {
        if *byte == b' ' {
            return (text.split_at(length).0, others);
        }
        (rest, length) = (others, length + 1);
    }
    (text, rest)
}

/// A set of actions: one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActionSet([u64; 3]);

const _: () = assert!(NAMES.len() <= 3 * 64, "a set has a bit for each action");

impl ActionSet {
    /// No action.
    pub const EMPTY: ActionSet = ActionSet([0; 3]);
    const ALL: ActionSet = ActionSet([u64::MAX; 3]);

    /// The set of one action.
    #[inline]
    pub const fn of(action: Action) -> ActionSet {
        if action.0 == Action::ANY.0 {
            return ActionSet::ALL;
        }
        let bit = 1 << (action.0 % 64);
        ActionSet(match action.0 / 64 {
            0 => [bit, 0, 0],
            1 => [0, bit, 0],
            _ => [0, 0, bit],
        })
    }

    /// The set with another action.
    #[inline]
    pub const fn with(self, action: Action) -> ActionSet {
        self.and(ActionSet::of(action))
    }

    /// The union of two sets.
    #[inline]
    pub const fn and(self, other: ActionSet) -> ActionSet {
        let ([a, b, c], [x, y, z]) = (self.0, other.0);
        ActionSet([a | x, b | y, c | z])
    }

    /// The set without the actions of another one.
    #[inline]
    pub const fn without(self, other: ActionSet) -> ActionSet {
        let ([a, b, c], [x, y, z]) = (self.0, other.0);
        ActionSet([a & !x, b & !y, c & !z])
    }

    /// Whether it has no action.
    #[inline]
    pub fn is_empty(self) -> bool {
        self == ActionSet::EMPTY
    }

    /// The names of the actions, sorted. The set of all actions is `anyAction`.
    pub fn names(self) -> Vec<String> {
        if self == ActionSet::ALL {
            return vec!["anyAction".to_owned()];
        }
        let has = |position: u8| ActionSet::of(Action(position)).without(self).is_empty();
        (0..).zip(NAMES).filter(|(position, _)| has(*position)).map(|(_, name)| (*name).to_owned()).collect()
    }
}

impl FromIterator<Action> for ActionSet {
    fn from_iter<I: IntoIterator<Item = Action>>(actions: I) -> ActionSet {
        actions.into_iter().fold(ActionSet::EMPTY, ActionSet::with)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_each_is_an_action_of_its_own() {
        assert!(NAMES.is_sorted_by(|a, b| a < b), "{NAMES:?}");
        for name in NAMES {
            let action = Action::parse(name).expect("known");
            assert_eq!(ActionSet::of(action).names(), [*name]);
        }
        assert_eq!(Action::parse("fly"), None);
    }

    #[test]
    fn a_set_has_the_actions_of_its_list() {
        const SET: ActionSet = actions("viewUser find insert");
        assert_eq!(SET.names(), ["find", "insert", "viewUser"]);
        assert_eq!(SET.without(ActionSet::of(action("find"))).names(), ["insert", "viewUser"]);
        assert!(SET.without(ActionSet::of(Action::ANY)).is_empty());
    }
}
