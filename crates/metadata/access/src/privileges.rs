//! Privileges, merged by resource, and the question whether they allow an action.
//!
//! A privilege on all databases does not extend to `local` and `config`, and one on all collections of a database does
//! not extend to its system collections. These need privileges of their own, as in MongoDB. The buckets of a time
//! series are another form of its measurements, so exactly the privileges on the time series apply to them.

use std::collections::BTreeMap;

use base::namespace::BUCKETS_PREFIX;
use catalog::access::{Privilege, Resource};

use crate::action::{Action, ActionSet};

/// What an action is about.
#[derive(Clone, Copy, Debug)]
pub enum Securable<'a> {
    /// The cluster as a whole.
    Cluster,
    /// A database as a whole.
    Database(&'a str),
    /// A collection of a database.
    Collection(&'a str, &'a str),
}

/// What a role or a user may do.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Privileges {
    anywhere: ActionSet,
    cluster: ActionSet,
    /// On all collections of all normal databases.
    everywhere: ActionSet,
    /// By database and collection. An empty name stands for all; one of them is not empty.
    collections: BTreeMap<String, BTreeMap<String, ActionSet>>,
}

impl Privileges {
    /// Adds a privilege.
    pub fn add(&mut self, resource: &Resource, actions: ActionSet) {
        let granted = match resource {
            Resource::Any => &mut self.anywhere,
            Resource::Cluster => &mut self.cluster,
            Resource::Collection { database, collection } if database.is_empty() && collection.is_empty() => {
                &mut self.everywhere
            }
            Resource::Collection { database, collection } => {
                self.collections.entry(database.clone()).or_default().entry(collection.clone()).or_default()
            }
        };
        *granted = granted.and(actions);
    }

    /// Adds a stored privilege. Ignores actions that this program does not know.
    pub fn add_stored(&mut self, privilege: &Privilege) {
        self.add(&privilege.resource, known_actions(privilege));
    }

    /// Removes the actions of a stored privilege from exactly its resource.
    pub fn remove_stored(&mut self, privilege: &Privilege) {
        let granted = match &privilege.resource {
            Resource::Any => Some(&mut self.anywhere),
            Resource::Cluster => Some(&mut self.cluster),
            Resource::Collection { database, collection } if database.is_empty() && collection.is_empty() => {
                Some(&mut self.everywhere)
            }
            Resource::Collection { database, collection } => {
                self.collections.get_mut(database).and_then(|database| database.get_mut(collection))
            }
        };
        if let Some(granted) = granted {
            *granted = granted.without(known_actions(privilege));
        }
    }

    /// Whether all of `actions` are allowed.
    pub fn allow(&self, target: Securable<'_>, actions: ActionSet) -> bool {
        let mut missing = actions;
        self.grants(target, |granted| {
            missing = missing.without(granted);
            missing.is_empty()
        });
        missing.is_empty()
    }

    /// Whether any action is allowed.
    pub fn allow_any(&self, target: Securable<'_>) -> bool {
        self.grants(target, |granted| !granted.is_empty())
    }

    /// Whether one of `actions` is allowed on any collection.
    pub fn allow_one_somewhere(&self, actions: ActionSet) -> bool {
        let mut granted = [&self.anywhere, &self.everywhere]
            .into_iter()
            .chain(self.collections.values().flat_map(BTreeMap::values));
        granted.any(|granted| actions.without(*granted) != actions)
    }

    /// Whether any action is allowed on a database or on one of its collections.
    pub fn allow_any_within(&self, database: &str) -> bool {
        let in_it = self.collections.get(database);
        let has_own = in_it.is_some_and(|collections| collections.values().any(|found| !found.is_empty()));
        let mut named = self.collections.get("").into_iter().flatten().filter(|(name, _)| !name.is_empty());
        has_own || self.allow_any(Securable::Database(database)) || named.any(|(_, found)| !found.is_empty())
    }

    /// Calls `visit` with the actions of each privilege that is about `target`, until it returns true. Returns whether
    /// it did.
    fn grants(&self, target: Securable<'_>, mut visit: impl FnMut(ActionSet) -> bool) -> bool {
        match target {
            Securable::Cluster => visit(self.cluster) || visit(self.anywhere),
            Securable::Database(database) => {
                (is_normal_database(database) && visit(self.everywhere))
                    || visit(self.granted(database, ""))
                    || visit(self.anywhere)
            }
            Securable::Collection(database, collection) => {
                let (collection, is_normal) = if collection.starts_with("system.") {
                    behind_system_name(collection)
                } else {
                    (collection, true)
                };
                (is_normal && is_normal_database(database) && visit(self.everywhere))
                    || (is_normal && visit(self.granted(database, "")))
                    || visit(self.granted(database, collection))
                    || visit(self.granted("", collection))
                    || visit(self.anywhere)
            }
        }
    }

    fn granted(&self, database: &str, collection: &str) -> ActionSet {
        let granted = self.collections.get(database).and_then(|collections| collections.get(collection));
        granted.copied().unwrap_or_default()
    }

    /// The privileges, sorted by resource.
    pub fn list(&self) -> Vec<Privilege> {
        let collections = self.collections.iter().flat_map(|(database, collections)| {
            collections.iter().map(|(collection, actions)| {
                let (database, collection) = (database.clone(), collection.clone());
                (Resource::Collection { database, collection }, *actions)
            })
        });
        let everywhere = Resource::Collection { database: String::new(), collection: String::new() };
        let whole = [(Resource::Cluster, self.cluster), (Resource::Any, self.anywhere)];
        let granted = std::iter::once((everywhere, self.everywhere)).chain(collections).chain(whole);
        let granted = granted.filter(|(_, actions)| !actions.is_empty());
        granted.map(|(resource, actions)| Privilege { resource, actions: actions.names() }).collect()
    }
}

/// The collection whose privileges apply to a name that begins with `system.`, and whether it is a normal one.
#[cold]
fn behind_system_name(name: &str) -> (&str, bool) {
    match name.strip_prefix(BUCKETS_PREFIX) {
        Some(series) if !series.is_empty() && !series.starts_with("system.") => (series, true),
        _ => (name, false),
    }
}

fn known_actions(privilege: &Privilege) -> ActionSet {
    privilege.actions.iter().filter_map(|name| Action::parse(name)).collect()
}

/// Whether privileges on all databases are about this one.
fn is_normal_database(database: &str) -> bool {
    !matches!(database, "local" | "config")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::actions;

    const FIND: ActionSet = actions("find");

    fn on(database: &str, collection: &str) -> Privileges {
        let mut privileges = Privileges::default();
        let resource = Resource::Collection { database: database.into(), collection: collection.into() };
        privileges.add(&resource, FIND);
        privileges
    }

    #[test]
    fn empty_names_stand_for_all_except_system_collections_and_the_servers_databases() {
        let allowed = |privileges: &Privileges, database, collection| {
            privileges.allow(Securable::Collection(database, collection), FIND)
        };
        let (all, shop, orders, one) = (on("", ""), on("shop", ""), on("", "orders"), on("shop", "orders"));
        for (database, collection, expected) in [
            ("shop", "orders", [true, true, true, true]),
            ("shop", "users", [true, true, false, false]),
            ("other", "orders", [true, false, true, false]),
            ("shop", "system.js", [false, false, false, false]),
            ("shop", "system.buckets.orders", [true, true, true, true]),
            ("shop", "system.buckets.users", [true, true, false, false]),
            ("shop", "system.buckets.system.js", [false, false, false, false]),
            ("config", "orders", [false, false, true, false]),
        ] {
            let found = [&all, &shop, &orders, &one].map(|from| allowed(from, database, collection));
            assert_eq!(found, expected, "{database}.{collection}");
        }
    }

    #[test]
    fn actions_of_several_privileges_add_up() {
        let mut privileges = on("shop", "");
        let orders = Resource::Collection { database: "shop".into(), collection: "orders".into() };
        privileges.add(&orders, actions("insert"));
        let both = actions("find insert");
        assert!(privileges.allow(Securable::Collection("shop", "orders"), both));
        assert!(!privileges.allow(Securable::Collection("shop", "users"), both));
        privileges.remove_stored(&Privilege { resource: orders, actions: both.names() });
        assert!(!privileges.allow(Securable::Collection("shop", "orders"), both));
        assert!(privileges.allow(Securable::Collection("shop", "orders"), FIND));
    }

    #[test]
    fn a_privilege_on_one_collection_shows_its_database_only() {
        let privileges = on("shop", "orders");
        assert!(privileges.allow_any_within("shop"));
        assert!(!privileges.allow_any_within("other"));
        assert!(!privileges.allow_any(Securable::Database("shop")));
    }
}
