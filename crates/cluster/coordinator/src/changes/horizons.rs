//! Keeps the past of a dropped database from the next owner of its name (`docs/decisions/145-history-of-a-dropped-database.md`).
//!
//! Privileges name a database, and the name can be used again. The catalog's log says when a database has ended, by `dropDatabase` or with
//! its last collection, and when a user or a role was stored. A client whose user or roles were stored after such an end sees nothing of
//! the database up to that end, unless it may read all databases.

use std::collections::BTreeMap;

use access::{Securable, actions};
use base::{Code, Error, EventPosition, Result, Timestamp};
use catalog::log::{DefinitionChange, LogRecord};
use cluster::OperationContext;
use cluster::command::Scope;

use super::ChangeStreams;
use super::token::{Kind, StreamPlace};

/// The times up to which a client sees nothing of databases.
#[derive(Clone, Default)]
pub struct Horizons {
    ends: BTreeMap<String, Timestamp>,
    /// The log no longer tells which databases have ended up to this time.
    trimmed: Option<Timestamp>,
}

/// What one record of the log means for a client.
#[derive(Default)]
struct Step {
    has_granted: bool,
    /// By how many collections each database has grown.
    growth: BTreeMap<String, i64>,
    dropped: Option<String>,
}

impl Horizons {
    /// Whether the history of a database at this time is withheld.
    pub fn hides(&self, database: &str, time: Timestamp) -> bool {
        self.ends.get(database).copied().max(self.trimmed) >= Some(time)
    }
}

impl ChangeStreams {
    /// The horizons of an operation's client, as far as they concern times from `since` on.
    pub async fn horizons(&self, cx: &OperationContext, since: Timestamp) -> Result<Horizons> {
        let reads_all = |roles| {
            let privileges = access::roles::privileges(self.cluster.catalog.copy().access(), roles);
            privileges.allow(Securable::Database(""), const { actions("find") })
        };
        let Some(roles) = cx.roles.as_deref().filter(|roles| !reads_all(*roles)) else {
            return Ok(Horizons::default());
        };
        let (user, mut steps) = (cx.user_name.as_deref(), Vec::new());
        let mut visit = |position: EventPosition, record: LogRecord| {
            let has_granted =
                record.stored_access.iter().any(|name| Some(name) == user || roles.contains(name));
            let mut step = Step { has_granted, ..Step::default() };
            record.changes.into_iter().for_each(|change| step.add(change));
            steps.push((position.time, step));
        };
        let catalog = self.read_definitions(EventPosition::first_at(since), &mut visit).await?;
        let mut sizes = BTreeMap::<String, i64>::new();
        for record in catalog.active() {
            *sizes.entry(record.namespace.database.clone()).or_default() += 1;
        }
        // Nothing tells since when the user of a token has had its roles.
        let mut is_granted_later = user.is_none_or(|user| !catalog.access().users.contains_key(user));
        let mut ends = BTreeMap::new();
        for (time, Step { has_granted, growth, dropped }) in steps.into_iter().rev() {
            let mut ended = Vec::from_iter(dropped);
            for (database, grown) in growth {
                let size = sizes.entry(database.clone()).or_default();
                ended.extend((*size == 0 && grown < 0).then_some(database));
                *size -= grown;
            }
            for database in ended.into_iter().filter(|_| is_granted_later) {
                ends.entry(database).or_insert(time);
            }
            is_granted_later |= has_granted;
        }
        Ok(Horizons { ends, trimmed: catalog.log_head().map(|head| head.trimmed) })
    }

    /// Fails with `Unauthorized` (13) if a stream would start before the horizon of its client.
    pub(super) async fn check_start(
        &self,
        cx: &OperationContext,
        scope: &Scope,
        start: StreamPlace,
    ) -> Result<()> {
        let database = match scope {
            Scope::Collection(name) => &name.database,
            Scope::Database(name) => name,
            Scope::Cluster | Scope::Everything => return Ok(()),
        };
        let time = start.position.time;
        let end = self.horizons(cx, time).await?.ends.remove(database);
        // A client that has seen the drop itself can go on.
        if end.is_none_or(|end| end == time && start.kind != Kind::HighWaterMark) {
            return Ok(());
        }
        let message = format!(
            "not authorized to start a change stream at that time: the database {database} was dropped since, and your user \
             or its roles are newer than that drop. Copy the data again, and open a new stream"
        );
        Err(Error::new(Code::UNAUTHORIZED, message))
    }
}

impl Step {
    fn add(&mut self, change: DefinitionChange) {
        match change {
            DefinitionChange::Collection { before, after, .. } => {
                for (definition, sign) in before.zip(Some(-1)).into_iter().chain(after.zip(Some(1))) {
                    *self.growth.entry(definition.namespace.database).or_default() += sign;
                }
            }
            DefinitionChange::DatabaseDropped(database) => self.dropped = Some(database),
            DefinitionChange::View { .. } | DefinitionChange::ShardEnded { .. } => {}
        }
    }
}
