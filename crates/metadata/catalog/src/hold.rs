//! Holds: what the cluster knows of its backups.
//!
//! A backup says regularly how far it has read the change logs, which then keep their later records beyond the retention. Each hold
//! is a setting. Always holds: a hold that nobody renews ends, and none overrides a limit on the size of the logs.

use base::{Result, Timestamp};
use bson::Bson;
use serde::{Deserialize, Serialize};

use crate::{Catalog, SettingChange, Settings};

/// The start of the name of a hold's setting. The id of its backup follows.
const SETTING: &str = "backup:";
/// For how long after its last renewal a hold keeps records: a weekly backup may be a day late.
const LIFETIME_MS: i64 = 8 * 24 * 60 * 60 * 1000;
/// A continuous backup that has not renewed its hold for this long has stopped.
const SILENCE_MS_MAX: i64 = 60 * 1000;
/// Most backups that a cluster knows.
const HOLDS_MAX: usize = 16;

/// One backup's request to retain change logs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hold {
    /// The random id of the backup's files.
    pub id: String,
    /// Where they are, as the operator has written it.
    pub location: String,
    /// The backup has all events before this time.
    pub held: Timestamp,
    /// Its newest moment that can be restored.
    pub restorable: Option<Timestamp>,
    /// When it has said so.
    pub renewed: Timestamp,
    /// Whether it is meant to run all the time.
    pub follows: bool,
    /// When all its files had last been read back, in milliseconds since 1970. Earlier releases ignore this field and the next one.
    #[serde(default)]
    pub verified_ms: Option<i64>,
    /// When it has last found damage, and what that was.
    #[serde(default)]
    pub damage: Option<(Timestamp, String)>,
    /// Whether it has a key. `None` if an earlier release has made or passed on its report.
    #[serde(default)]
    pub is_encrypted: Option<bool>,
}

impl Hold {
    /// For how long after its last renewal it keeps records.
    pub const LIFETIME_MS: i64 = LIFETIME_MS;

    /// Whether it should run, and does not.
    pub fn has_stopped(&self, now: Timestamp) -> bool {
        self.follows && now.millis() - self.renewed.millis() > SILENCE_MS_MAX
    }
}

/// The holds of the backups.
#[derive(Clone, Copy)]
pub struct Holds<'c> {
    settings: &'c Settings,
}

impl Catalog {
    /// The holds of the backups.
    pub fn holds(&self) -> Holds<'_> {
        Holds { settings: self.settings() }
    }
}

impl Holds<'_> {
    /// The holds of all known backups, also those that have ended.
    pub fn all(self) -> impl Iterator<Item = Hold> {
        self.settings.with_prefix(SETTING).filter_map(|(_, value)| match value {
            Bson::Binary(record) => document::record::from_slice(&record.bytes).ok(),
            _ => None,
        })
    }

    /// The time from which backups need the records of the logs.
    pub fn held_since(self, now_ms: i64) -> Option<Timestamp> {
        self.all().filter(|hold| now_ms - hold.renewed.millis() <= LIFETIME_MS).map(|hold| hold.held).min()
    }

    /// The changes that store a hold. If there are too many, the one that was renewed least recently goes.
    pub fn renew(self, hold: &Hold) -> Result<Vec<SettingChange>> {
        let mut others: Vec<Hold> = self.all().filter(|other| other.id != hold.id).collect();
        others.sort_by_key(|other| std::cmp::Reverse(other.renewed));
        let record = bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes: document::record::to_vec(hold),
        };
        let stored = SettingChange::set(format!("{SETTING}{}", hold.id), record)?;
        Ok(others.iter().skip(HOLDS_MAX - 1).map(removal).chain([stored]).collect())
    }

    /// The changes that remove the holds of the backups in a location.
    pub fn forget(self, location: &str) -> Vec<SettingChange> {
        self.all().filter(|hold| hold.location == location).map(|hold| removal(&hold)).collect()
    }
}

fn removal(hold: &Hold) -> SettingChange {
    SettingChange::reset(format!("{SETTING}{}", hold.id))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::Command;

    fn change(catalog: &mut Catalog, changes: Vec<SettingChange>) {
        let (batch, _) = catalog.evaluate(&Command::ChangeSettings { changes }).expect("valid changes");
        catalog.apply(&batch).expect("valid records");
    }

    #[test]
    fn the_hold_of_an_earlier_release_says_nothing_about_encryption() {
        let time = bson::serialize_to_bson(&Timestamp::from_millis(1)).expect("a value");
        let stored = bson::doc! { "id": "1", "location": "/b", "held": &time, "restorable": &time, "renewed": &time, "follows": true };
        let hold: Hold = document::record::from_slice(&document::record::to_vec(&stored)).expect("a hold");
        assert_eq!(hold.is_encrypted, None);
    }

    #[test]
    fn the_oldest_live_hold_counts_and_their_number_is_limited() {
        let mut catalog = Catalog::default();

        let at = Timestamp::from_millis;
        for number in 1..=20 {
            let (id, location) = (format!("{number}"), format!("/backups/{}", number % 2));
            let hold = Hold {
                id,
                location,
                held: at(number),
                restorable: None,
                renewed: at(number),
                follows: true,
                verified_ms: None,
                damage: None,
                is_encrypted: None,
            };
            let changes = catalog.holds().renew(&hold).expect("a valid hold");
            change(&mut catalog, changes);
        }
        assert_eq!(
            (catalog.holds().all().count(), catalog.holds().held_since(100)),
            (HOLDS_MAX, Some(at(5)))
        );
        assert_eq!(catalog.holds().held_since(LIFETIME_MS + 10), Some(at(10)));
        assert_eq!(catalog.holds().held_since(LIFETIME_MS + 21), None);
        assert_eq!(catalog.holds().all().filter(|hold| hold.has_stopped(at(SILENCE_MS_MAX + 8))).count(), 3);
        let changes = catalog.holds().forget("/backups/1");
        change(&mut catalog, changes);
        assert_eq!(
            (catalog.holds().all().count(), catalog.holds().held_since(100)),
            (HOLDS_MAX / 2, Some(at(6)))
        );
    }
}
