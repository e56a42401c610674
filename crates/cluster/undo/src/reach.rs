//! How far back the history reaches. Under heavy writes, the limits of size remove events long before their retention ends.
//!
//! Always holds: this reads only the heads of logs, and waits for no primary. A history that was removed on request does not count.

use std::collections::BTreeMap;

use base::{CollectionId, Namespace, NodeId, Result, ShardId, Timestamp};
use bson::{Document, doc};
use catalog::Catalog;
use catalog::settings::CHANGE_LOG_SECONDS;
use cluster::OperationContext;
use cluster::resolve::sole_shard;
use futures::future::join_all;
use query::change_log::LogId;

use crate::history::History;
use crate::shown::Dates;
use crate::sight::Sight;

/// The log of one shard of a collection.
struct Log {
    collection: CollectionId,
    name: Namespace,
    /// The shard whose keyspace has it, and its id there. `None` if its archive was discarded.
    place: Option<(ShardId, LogId)>,
    /// It never had a later event.
    newest: Timestamp,
}

impl History {
    /// The `reach` of a listing. It names a `collection` if that has lost events within the retention. Empty if the history is off.
    pub(crate) async fn reach(&self, cx: &OperationContext, sight: &Sight) -> Result<Document> {
        let (catalog, now) = (self.cluster.catalog.copy(), self.cluster.clock.now());
        if !catalog.logging().keeps_history() {
            return Ok(Document::new());
        }
        let logs = self.logs(&catalog, sight, now).await?;
        let (mut by_node, mut losses) = (BTreeMap::<NodeId, (Vec<_>, Vec<_>)>::new(), Vec::new());
        for log in &logs {
            match log.place.map(|place| (place, self.holder(&catalog, place.0))) {
                Some((place, Some(node))) => by_node.entry(node).or_default().extend([(log, place)]),
                Some((_, None)) => losses.push((log, None)),
                None => losses.push((log, Some(log.newest))),
            }
        }
        let asked = Vec::from_iter(
            by_node.iter().map(|(node, (_, places))| self.changes.trimmed_until(cx, *node, places)),
        );
        let times = join_all(asked).await;
        losses.extend(by_node.into_values().flat_map(|(logs, _)| logs).zip(times.into_iter().flatten()));

        let retention_s = i64::from(catalog.settings().number(CHANGE_LOG_SECONDS));
        let retained = Timestamp::from_millis(self.cluster.clock.now().millis() - 1_000 * retention_s);
        let begun = catalog.log_head().map_or(retained, |head| head.trimmed.max(retained));
        let shortest = losses
            .iter()
            .filter_map(|(log, until)| Some((log, log.newest.min((*until)?))))
            .filter(|(log, until)| *until > begun && !catalog.forgotten().covers(log.collection, *until))
            .max_by_key(|(_, until)| *until);
        // Events of the same millisecond may be missing.
        let since_ms = shortest.map_or(begun, |(_, until)| until).millis() + 1;
        let mut reach = doc! {
            "since": Dates::of(&self.cluster).date(Timestamp::from_millis(since_ms)),
            "seconds": if shortest.is_none() && begun == retained { retention_s } else { (now.millis() - since_ms).max(0) / 1_000 },
            "retentionSeconds": retention_s,
            "complete": losses.iter().all(|(_, until)| until.is_some()),
        };
        reach.extend(shortest.map(|(log, _)| ("collection".to_owned(), log.name.full_name().into())));
        Ok(reach)
    }

    /// The logs of the collections whose writes the client could undo.
    async fn logs(&self, catalog: &Catalog, sight: &Sight, now: Timestamp) -> Result<Vec<Log>> {
        let mut logs = Vec::new();
        for record in catalog.active().filter(|record| record.log.is_complete && !record.is_archive()) {
            logs.extend(record.shard_map.shards.iter().map(|placement| Log {
                collection: record.id,
                name: record.namespace.clone(),
                place: Some((placement.shard, LogId::Own)),
                newest: now,
            }));
        }
        for ended in self.changes.ended_logs().await? {
            let archive = catalog.archive(ended.archive.as_deref()).and_then(sole_shard);
            let place = archive.map(|archive| (archive.shard, LogId::Archived(ended.shard)));
            logs.push(Log {
                collection: ended.collection,
                name: ended.namespace,
                place,
                newest: ended.newest,
            });
        }
        logs.retain(|log| {
            sight.sees(&log.name)
                && !sight.is_former(&log.name, log.newest)
                && catalog
                    .collection(log.collection)
                    .is_some_and(|record| record.options.time_series.is_none())
        });
        Ok(logs)
    }

    /// A node that has a replica of a shard.
    fn holder(&self, catalog: &Catalog, shard: ShardId) -> Option<NodeId> {
        match self.cluster.host.shard(shard) {
            Some(_) => Some(self.cluster.node),
            None => self.dispatcher.primary_node(catalog.placement(shard)?.1, None),
        }
    }
}
