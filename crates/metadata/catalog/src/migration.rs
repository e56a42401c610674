//! The collections and views that a migration is filling. Only the migration may write to them, because it would undo other writes.
//!
//! Their full names are spread over a fixed number of settings by their hashes, since one setting is too small for all.
//! Always holds: each setting is a sorted array, and none is empty.

use std::collections::BTreeSet;

use base::{Code, Error, Namespace, Result};
use bson::Bson;

use crate::{SettingChange, Settings};

/// The start of the names of the settings. The number of a part follows.
pub(crate) const SETTING: &str = "migration:";
const PARTS: u64 = 64;

/// A view of the settings that list the namespaces under migration.
#[derive(Clone, Copy)]
pub struct MigratedNames<'s> {
    settings: &'s Settings,
}

impl Settings {
    /// The names that only a migration may write to.
    pub fn migrated(&self) -> MigratedNames<'_> {
        MigratedNames { settings: self }
    }
}

impl<'s> MigratedNames<'s> {
    /// The changes that replace all names by these full names.
    pub fn replacement(names: &BTreeSet<&str>) -> Result<Vec<SettingChange>> {
        let change = |part| {
            let (setting, names) =
                (format!("{SETTING}{part}"), names.iter().copied().filter(|name| part_of(name) == part));
            match Vec::from_iter(names) {
                names if names.is_empty() => Ok(SettingChange::reset(setting)),
                names => SettingChange::set(setting, names),
            }
        };
        (0..PARTS).map(change).collect()
    }

    /// Whether a migration is filling this collection or view.
    pub fn has(self, database: &str, collection: &str) -> bool {
        if self.settings.with_prefix(SETTING).next().is_none() {
            return false;
        }
        let name = [database, ".", collection].concat();
        let part = self.settings.get(&format!("{SETTING}{}", part_of(&name))).and_then(Bson::as_array);
        part.is_some_and(|names| names.binary_search_by_key(&Some(name.as_str()), Bson::as_str).is_ok())
    }

    /// Fails with `IllegalOperation` (20) if a migration is filling this collection or view.
    pub fn check(self, name: &Namespace) -> Result<()> {
        if self.has(&name.database, &name.collection) { Err(refusal(&name.full_name())) } else { Ok(()) }
    }

    /// The same for all collections and views of a database.
    pub fn check_database(self, database: &str) -> Result<()> {
        let is_inside = |name: &&str| name.split_once('.').is_some_and(|(own, _)| own == database);
        self.all().find(is_inside).map_or(Ok(()), |name| Err(refusal(name)))
    }

    fn all(self) -> impl Iterator<Item = &'s str> {
        let parts = self.settings.with_prefix(SETTING).filter_map(|(_, names)| names.as_array());
        parts.flatten().filter_map(Bson::as_str)
    }
}

fn part_of(name: &str) -> u64 {
    document::key::hash(name.as_bytes()) % PARTS
}

fn refusal(name: &str) -> Error {
    let message = format!(
        "{name} is the target of a migration, which would undo this write. End the migration first: with 'psdb migrate cutover', with \
         'psdb migrate finish' if its source is lost, or with 'psdb migrate abandon'"
    );
    Error::new(Code::ILLEGAL_OPERATION, message)
}

#[cfg(test)]
mod tests {
    use base::versions::Feature;

    use super::*;
    use crate::{Catalog, ClusterRecord, Command};

    fn catalog_with(feature: Feature) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.cluster = ClusterRecord { version: feature.since(), ..ClusterRecord::default() }.into();
        catalog
    }

    fn replacement(names: &[String]) -> Vec<SettingChange> {
        MigratedNames::replacement(&names.iter().map(String::as_str).collect()).expect("valid names")
    }

    #[test]
    fn exactly_the_latest_names_are_refused_also_if_they_are_many() {
        let mut catalog = catalog_with(Feature::MigrationTargets);
        let all = Vec::from_iter((0..20_000).map(|number| format!("tenant{}.orders.{number}", number / 100)));
        for range in [0..20_000, 150..170, 0..0] {
            let changes = replacement(&all[range.clone()]);
            let (batch, _) = catalog.evaluate(&Command::ChangeSettings { changes }).expect("valid changes");
            catalog.apply(&batch).expect("valid records");
            let migrated = catalog.settings().migrated();
            for (number, name) in all.iter().enumerate() {
                let name = Namespace::parse(name).expect("a valid name");
                assert_eq!(migrated.check(&name).is_err(), range.contains(&number), "{name}");
            }
            assert_eq!(migrated.check_database("tenant1").is_err(), !range.is_empty());
            assert_eq!(migrated.check_database("tenant"), Ok(()));
        }
        assert_eq!(catalog.settings().with_prefix(SETTING).count(), 0);
    }

    #[test]
    fn names_wait_for_the_upgrade_of_all_nodes() {
        let gate = Catalog::default().gate();
        assert!(gate.check_settings(&replacement(&["shop.orders".to_owned()])).is_err());
        assert_eq!(gate.check_settings(&replacement(&[])), Ok(()));
    }
}
