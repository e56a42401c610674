//! What a backup reads besides the changes: the definitions, and the documents of a collection by its id
//! (`docs/decisions/044-backups.md`).
//!
//! Always holds: a scan returns the documents of one snapshot, in the order of their `_id`s or, if they are capped, of their insertion.

use std::sync::Arc;

use base::{Code, CollectionId, Error, Namespace, Result, Timestamp};
use bson::{Bson, Document, doc};
use catalog::log::Definition;
use catalog::settings::APPROXIMATE_VECTOR_SEARCH;
use catalog::{Catalog, CollectionRecord, CollectionState, Hold, KeyChoice, Protection};
use cluster::command::{CountCommand, CursorReply, FindCommand, Hint, ReadPreference, ReadSpec};
use cluster::context::read_time::ReadAt;
use cluster::{Cluster, OperationContext};
use document::{Collation, DocBuf};
use futures::{FutureExt, StreamExt};

use crate::changes::raw;
use crate::reads::Reads;
use crate::transactions::Transactions;

/// How many collections are counted at a time.
const COUNTS_AT_A_TIME: usize = 16;

/// Serves the commands of `psdb backup`.
pub struct Backups {
    cluster: Arc<Cluster>,
    transactions: Arc<Transactions>,
    reads: Arc<Reads>,
}

impl Backups {
    pub fn new(cluster: &Arc<Cluster>, transactions: &Arc<Transactions>, reads: &Arc<Reads>) -> Backups {
        Backups {
            cluster: Arc::clone(cluster),
            transactions: Arc::clone(transactions),
            reads: Arc::clone(reads),
        }
    }

    /// See `router::BackupBackend::admit_earlier_tool`.
    pub async fn admit_earlier_tool(&self) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        if !catalog.requires(Protection::Encryption) || catalog.holds().all().next().is_some() {
            return Ok(());
        }
        let message = "the cluster is encrypted, and an earlier release of psdb may back it up in clear text without asking: begin the \
                       backup with the release of the cluster";
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }

    /// See `router::BackupBackend::definitions`.
    pub async fn definitions(&self, cx: &OperationContext, is_whole: bool) -> Result<CursorReply> {
        let counted = match is_whole {
            true => Some(self.transactions.at_read_time(&at_snapshot(cx)).await?),
            false => None,
        };
        let catalog = self.cluster.catalog.now().await?;
        let mut records = vec![doc! {
            "kind": "cluster",
            "time": bson_time(self.cluster.clock.tick()),
            "wall": self.cluster.clock.wall_ms(),
            "counted": counted.as_ref().and_then(|counted| counted.at.shown_time()).map(bson_time),
            "version": unlogged_version(&catalog),
            "backups": Vec::from_iter(catalog.holds().all().map(|hold| hold.id)),
            "restorable": Vec::from_iter(catalog.holds().all().filter_map(describe_restorable)),
            "encrypted": catalog.requires(Protection::Encryption),
            "placements": Vec::from_iter(placements(&catalog)),
            "layouts": Vec::from_iter(layouts(&catalog)),
        }];
        self.cluster.threads.offload(cx).await;
        if let Some(counted) = &counted {
            let described = catalog.active().map(|record| self.describe(counted, record).boxed());
            let described = futures::stream::iter(Vec::from_iter(described)).buffered(COUNTS_AT_A_TIME);
            records.extend(described.collect::<Vec<_>>().await.into_iter().flatten());
            for view in catalog.views() {
                records.push(raw::of_view(&view.namespace, Some(&DocBuf::encode(&view.options())?)));
            }
        }
        records.extend(unlogged(&catalog));
        self.reads.cursor_over(cx, Namespace::of_command("psdbDefinitions"), records, None).await
    }

    /// Without `documents` if the snapshot lacks the collection.
    async fn describe(&self, cx: &OperationContext, record: &Arc<CollectionRecord>) -> Option<Document> {
        let mut described = raw::of_collection(&Definition::of(record)?);
        described.insert("shards", i64::try_from(record.shard_map.shards.len()).unwrap_or(i64::MAX));
        let then = self.cluster.names.collection_for(cx, &record.namespace).await;
        if then.is_ok_and(|then| then.is_some_and(|then| then.id == record.id)) {
            let command = CountCommand { namespace: record.namespace.clone(), read: ReadSpec::default() };
            let count = self.reads.count(cx, command).await.ok();
            described.extend(count.map(|count| ("documents".to_owned(), count.cast_signed().into())));
        }
        Some(described)
    }

    /// See `router::BackupBackend::scan`.
    pub async fn scan(
        &self,
        cx: &OperationContext,
        collection: CollectionId,
        after: Option<Bson>,
    ) -> Result<CursorReply> {
        let catalog = self.cluster.catalog.now().await?;
        let record = catalog.collection(collection).filter(|record| record.state == CollectionState::Active);
        let record = record.filter(|record| !record.is_archive());
        let record =
            record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "The collection was dropped"))?;
        let chosen = self.transactions.at_read_time(&at_snapshot(cx)).await?;
        if self
            .cluster
            .names
            .collection_for(&chosen, &record.namespace)
            .await?
            .is_none_or(|then| then.id != collection)
        {
            return Err(Error::new(
                Code::SNAPSHOT_UNAVAILABLE,
                "The collection has just been renamed or dropped",
            ));
        }
        // Unlike `$gt` in a filter, this also compares values of different types.
        let later = |after| DocBuf::encode(&doc! { "$expr": { "$gt": ["$_id", { "$literal": after }] } });
        let mut read = ReadSpec { collation: Some(Collation::default()), ..ReadSpec::default() };
        match (record.options.capped, after) {
            (Some(_), None) => read.hint = Some(Hint::Natural(storage::Direction::Forward)),
            (Some(_), Some(_)) => {
                return Err(Error::new(Code::INVALID_OPTIONS, "A capped collection is read as a whole"));
            }
            (None, after) => {
                (read.filter, read.sort) =
                    (after.map(later).transpose()?, Some(DocBuf::encode(&doc! { "_id": 1 })?));
            }
        }
        self.reads.find(&chosen, FindCommand::new(record.namespace.clone(), read)).await
    }

    /// See `router::BackupBackend::hold`.
    pub async fn hold(&self, hold: Hold) -> Result<i64> {
        let catalog = self.cluster.catalog.now().await?;

        let hold = Hold { renewed: self.cluster.clock.now(), ..hold };
        self.cluster.catalog.change_settings(catalog.holds().renew(&hold)?).await?;
        Ok(unlogged_version(&catalog))
    }

    /// See `router::BackupBackend::forget_backups`.
    pub async fn forget_backups(&self, location: &str) -> Result<()> {
        let changes = self.cluster.catalog.now().await?.holds().forget(location);
        if changes.is_empty() {
            let message =
                format!("The cluster knows no backup in {location}. Write it as 'psdb status' does");
            return Err(Error::bad_value(message));
        }
        self.cluster.catalog.change_settings(changes).await
    }
}

/// A secondary may lack what the log has.
fn at_snapshot(cx: &OperationContext) -> OperationContext {
    OperationContext { at: ReadAt::Snapshot(None), reads: ReadPreference::default(), ..cx.clone() }
}

fn describe_restorable(hold: Hold) -> Option<Document> {
    hold.restorable.map(|_| doc! { "id": hold.id, "location": hold.location, "held": bson_time(hold.held) })
}

fn bson_time(time: Timestamp) -> bson::Timestamp {
    bson::Timestamp { time: time.seconds, increment: time.counter }
}

/// The definitions whose changes the catalog's log lacks: users, roles and search indexes.
fn unlogged(catalog: &Catalog) -> impl Iterator<Item = Document> {
    let stored = |kind, name: &catalog::AccessName, bytes| doc! { "kind": kind, "name": name.to_string(), "bytes": raw::binary(bytes) };
    let access = catalog.access();
    let users = access
        .users
        .values()
        .map(move |user| stored("user", &user.name, document::record::to_vec(user.as_ref())));
    let roles = access
        .roles
        .values()
        .map(move |role| stored("role", &role.name, document::record::to_vec(role.as_ref())));
    let search_indexes = catalog.active().flat_map(|record| {
        record.search_indexes.iter().map(|index| {
            let spec =
                doc! { "name": &index.name, "type": index.kind.name(), "definition": index.definition.clone() };
            let mut described = doc! { "kind": "searchIndex", "id": record.id.get().cast_signed(), "bytes": raw::encoded(&spec) };
if index.approximate().is_none() && catalog.settings().is_approximate(index) { described.insert("approximateByDefault", true); }
described
        })
    });
    roles.chain(users).chain(search_indexes)
}

/// They are no records of their own, because an earlier `psdb backup` refuses records that it does not know.
fn placements(catalog: &Catalog) -> impl Iterator<Item = Document> {
    catalog.policies().all().map(|(database, policy)| doc! { "database": database, "placement": policy.describe(), "region": policy.region })
}

/// The shards and the placement key of each collection that has ever had more than one shard, or a choice of its key.
fn layouts(catalog: &Catalog) -> impl Iterator<Item = Document> {
    catalog.active().filter_map(|record| {
        let (shards, choice) = (record.shard_map.shards.len(), record.key_choice.as_ref());
        let resharded = record.last_reshard.as_ref().map_or(Some(0), |last| last.ended_ms);
        (shards > 1 || choice.is_some() || record.last_reshard.is_some()).then(|| {
            doc! {
                "id": record.id.get().cast_signed(),
                "shards": i64::try_from(shards).unwrap_or(i64::MAX),
                "shardsMin": i64::from(record.shards_min.max(1)),
                "placementKey": choice.and_then(KeyChoice::path),
                "pinned": choice.is_some_and(|choice| choice.is_pinned),
                "since": resharded.map(|ms| ms.max(choice.map_or(0, |choice| choice.at_ms))),
            }
        })
    })
}

/// A number that changes with [`unlogged`], [`placements`] and [`layouts`].
fn unlogged_version(catalog: &Catalog) -> i64 {
    let changed = catalog.active().filter(|record| record.search_index_changes > 0);
    let numbers = changed.flat_map(|record| [record.id.get(), record.search_index_changes]);
    let mut bytes: Vec<u8> = numbers.chain([catalog.access().version]).flat_map(u64::to_le_bytes).collect();
    bytes.extend(catalog.settings().flag(APPROXIMATE_VECTOR_SEARCH).then_some(1));
    bytes.extend(placements(catalog).flat_map(|placement| placement.to_string().into_bytes()));
    bytes.extend(layouts(catalog).flat_map(|layout| layout.to_string().into_bytes()));
    document::key::hash(&bytes).cast_signed()
}
