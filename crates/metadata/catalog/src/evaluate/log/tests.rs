//! Tests of what the catalog's log records, and of when streams lose their history.

use std::collections::BTreeMap;

use base::Code;
use base::versions::SUPPORTED;
use storage::KeyRange;

use super::*;
use crate::settings::CHANGE_LOG_ENABLED;
use crate::{CollectionOptions, NodeFacts, SettingChange};

const FIRST: CollectionId = CollectionId(1);

/// A catalog with its log. Each command is one second later than the one before.
#[derive(Default)]
struct Logged {
    catalog: Catalog,
    records: BTreeMap<Bytes, Bytes>,
    now: Timestamp,
}

fn node() -> NodeFacts {
    let (name, listen, peer) = ("n1".into(), "localhost:1".into(), String::new());
    NodeFacts {
        name,
        listen,
        peer,
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions: SUPPORTED,
    }
}

impl Logged {
    fn founded() -> Logged {
        let mut logged = Logged::default();
        logged.run(Command::Found { name: "shop".into(), replication_factor: 1, node: node() });
        logged
    }

    /// Returns the changes that it has recorded.
    fn run(&mut self, command: Command) -> Vec<String> {
        self.now.seconds += 1;
        let (mut batch, _) = self.catalog.evaluate(&command).expect("accepted");
        if let Command::TrimLog { until } = command {
            let records = self.records.clone().into_iter().map(Ok);
            trim_log(&self.catalog, &mut batch, until, records).expect("intact");
        }
        let position = EventPosition::first_at(self.now);
        apply_logged(&mut self.catalog, &command, &mut batch, position, 0).expect("intact");
        let KeyRange { start, end } = LogRecord::range(EventPosition::first_at(Timestamp::default()));
        for op in batch.ops.iter().filter(|op| *op.key() >= start && Some(op.key()) < end.as_ref()) {
            match op {
                KvOp::Put { key, value } => self.records.insert(key.clone(), value.clone()),
                KvOp::Delete { key } => self.records.remove(key),
            };
        }
        let record = self.records.get_key_value(&LogRecord::key(position));
        let record = record.map(|(key, value)| LogRecord::decode(key, value).expect("intact"));
        record.into_iter().flat_map(|record| record.changes).map(describe).collect()
    }

    fn create(&mut self, database: &str, collection: &str) -> Vec<String> {
        let namespace = Namespace::new(database, collection).expect("valid");
        let (options, drops_seen) = (CollectionOptions::default(), self.catalog.drops());
        let uuid = [self.now.seconds as u8; 16];
        self.run(Command::CreateCollection { namespace, uuid, options, sharding: None, drops_seen })
    }

    fn first(&self) -> &CollectionRecord {
        self.catalog.collection(FIRST).expect("it exists")
    }

    /// Does what the catalog's leader does when a log must be switched.
    fn switch(&mut self) {
        assert!(self.catalog.logging().is_switching(self.first()));
        self.run(Command::SwitchLog { collection: FIRST });
        self.run(Command::LogStarted { collection: FIRST, switch: self.first().log.switch });
        assert!(!self.catalog.logging().is_switching(self.first()));
    }

    fn trimmed(&self) -> Timestamp {
        self.catalog.log_head().expect("it has a log").trimmed
    }
}

fn describe(change: DefinitionChange) -> String {
    let name = |definition: Option<Box<Definition>>| {
        definition.map_or("none".to_owned(), |definition| definition.namespace.to_string())
    };
    match change {
        DefinitionChange::Collection { before, after, .. } => format!("{} to {}", name(before), name(after)),
        DefinitionChange::View { namespace, .. } => format!("view {namespace}"),
        DefinitionChange::DatabaseDropped(database) => format!("dropped {database}"),
        DefinitionChange::ShardEnded { shard, .. } => format!("ended {}", shard.get()),
    }
}

#[test]
fn a_database_is_dropped_in_one_record_and_its_shards_end_when_they_are_archived() {
    let mut logged = Logged::founded();
    assert_eq!(logged.create("shop", "a"), ["none to shop.a"]);
    logged.create("shop", "b");
    logged.create("other", "a");
    let shard = logged.first().shard_map.shards[0].shard;
    let archived =
        Command::LogArchived { shard, newest: None, area: Some(crate::confinement::NO_ARCHIVE.to_owned()) };
    assert!(logged.run(archived.clone()).is_empty(), "it is in use");

    let drop = Command::DropDatabase { database: "shop".into(), drops_seen: 0 };
    assert_eq!(logged.run(drop.clone()), ["shop.a to none", "shop.b to none", "dropped shop"]);
    assert_eq!(logged.catalog.evaluate(&drop).expect_err("delayed").code, Code::WRITE_CONFLICT);
    assert!(logged.run(Command::OpenArchive { database: "shop".into() }).is_empty(), "clients do not see it");
    assert_eq!(logged.catalog.active().count(), 1);

    assert!(logged.first().must_archive(shard));
    assert_eq!(logged.run(archived.clone()), ["ended 100"]);
    assert!(logged.run(archived).is_empty());
    assert_eq!(logged.trimmed(), Timestamp::default());
}

#[test]
fn only_the_switch_of_the_cluster_ends_the_history_of_other_collections() {
    let mut logged = Logged::founded();
    logged.create("shop", "a");
    for (token, skips_change_log) in [(1, true), (2, false)] {
        let options = CollectionOptions { skips_change_log, ..CollectionOptions::default() };
        let revision_seen = logged.first().revision.since;
        logged.run(Command::ChangeOptions { collection: FIRST, revision_seen, token, options });
        logged.switch();
        assert_eq!(
            (logged.first().log.is_complete, logged.trimmed()),
            (!skips_change_log, Timestamp::default())
        );
    }
    for is_enabled in [false, true] {
        let before = logged.now;
        let change = SettingChange::set(CHANGE_LOG_ENABLED.name, is_enabled).expect("valid");
        logged.run(Command::ChangeSettings { changes: vec![change] });
        logged.switch();
        assert!(logged.trimmed() > before && logged.first().log.is_complete == is_enabled);
    }
    assert_eq!(logged.trimmed(), logged.now);
}

#[test]
fn a_late_report_does_not_complete_a_log_that_was_switched_again() {
    let mut logged = Logged::founded();
    logged.create("shop", "a");
    let late = Command::LogStarted { collection: FIRST, switch: logged.first().log.switch };
    for is_enabled in [false, true] {
        let change = SettingChange::set(CHANGE_LOG_ENABLED.name, is_enabled).expect("valid");
        logged.run(Command::ChangeSettings { changes: vec![change] });
        logged.run(Command::SwitchLog { collection: FIRST });
    }
    logged.run(late);
    assert!(!logged.first().log.is_complete);
}

#[test]
fn old_records_are_trimmed() {
    let mut logged = Logged::founded();
    logged.create("shop", "a");
    let until = logged.now;
    logged.create("shop", "b");
    assert!(logged.catalog.logging().must_trim(until));
    logged.run(Command::TrimLog { until });
    assert!(!logged.catalog.logging().must_trim(until));
    let bytes: Vec<u64> = logged.records.values().map(|value| value.len() as u64).collect();
    assert_eq!((logged.trimmed(), bytes), (until, vec![logged.catalog.log_head().expect("a log").bytes]));
}
