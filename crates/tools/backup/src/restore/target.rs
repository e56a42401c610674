//! A collection of the backup in the cluster: the commands that create it, build its indexes, read it back and give it its name.
//!
//! Always holds: each step can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use base::namespace::RESTORE_PREFIX;
use base::{Code, CollectionId, Namespace};
use bson::{Bson, Document, doc};
use client::{Client, ClientError};
use document::DocBuf;
use job::Progress;

use super::names::Renaming;
use super::{Options, Tally};
use crate::patience::Patience;
use crate::replay::Stored;
use crate::{Error, Result};

pub(super) const READING_BACK: &str = "reading back";
const EXPIRY: &str = "expireAfterSeconds";
/// The size of a capped collection while it is filled. One whose limits were lowered may have more documents than these allow.
const UNLIMITED_BYTES: i64 = 1 << 50;
/// About the size of a batch that is read back. For the default of 16 MiB, both sides would get new pages from the system each time.
const READ_BYTES: u64 = 3 << 20;
/// The most attempts to create a collection. A restore has fewer inserts under way.
const CREATIONS_MAX: u32 = 20;

/// One collection that is being restored.
pub(super) struct RestoreTarget<'t> {
    pub(super) client: &'t Client,
    pub(super) stored: &'t Stored<'t>,
    pub(super) name: Namespace,
    /// Its name in the same database until it is complete.
    pub(super) temporary: String,
}

/// The collections and views that the cluster has in the databases of a restore. True for a view.
pub(super) struct Existing(BTreeMap<(String, String), bool>);

impl Existing {
    pub(super) async fn read(client: &Client, names: impl Iterator<Item = &Namespace>) -> Result<Existing> {
        let mut all = BTreeMap::new();
        for database in BTreeSet::from_iter(names.map(|name| &name.database)) {
            let cursor = client
                .open_cursor(database, doc! { "listCollections": 1, "nameOnly": true })
                .await
                .map_err(explained)?;
            for found in cursor.collect().await? {
                let is_view = found.get_str("type").is_ok_and(|kind| kind == "view");
                all.insert((database.clone(), found.get_str("name").unwrap_or_default().to_owned()), is_view);
            }
        }
        Ok(Existing(all))
    }

    fn get(&self, database: &str, name: &str) -> Option<bool> {
        self.0.get(&(database.to_owned(), name.to_owned())).copied()
    }

    /// Fails if one of the names is taken.
    pub(super) fn check_free<'n>(&self, names: impl Iterator<Item = &'n Namespace>) -> Result<()> {
        let mut taken = names.filter(|name| self.get(&name.database, &name.collection).is_some());
        let Some(first) = taken.next() else { return Ok(()) };
        let others = Some(taken.count()).filter(|count| *count > 0).map(|count| format!(" and {count} more"));
        Err(Error::Refused(format!(
            "the cluster has {first}{} already, and nothing was changed. Use --as for another name, --exclude, or --replace",
            others.unwrap_or_default()
        )))
    }
}

impl<'t> RestoreTarget<'t> {
    pub(super) fn new(
        client: &'t Client,
        stored: &'t Stored<'t>,
        renaming: &Renaming,
        key: &str,
    ) -> Result<RestoreTarget<'t>> {
        let temporary = format!("{RESTORE_PREFIX}{key}.{}", stored.id.get());
        Ok(RestoreTarget { client, stored, name: renaming.apply(stored.name())?, temporary })
    }

    pub(super) fn id(&self) -> CollectionId {
        self.stored.id
    }

    pub(super) fn index_count(&self) -> usize {
        self.stored.definition.indexes.len() + 1
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.stored.definition.is_capped()
    }

    /// Whether inserting a batch twice does no harm.
    pub(super) fn has_unique_ids(&self) -> bool {
        !self.is_ordered() && !self.is_series()
    }

    pub(super) fn is_series(&self) -> bool {
        self.stored.definition.options.contains_key("timeseries")
    }

    /// The fields of its shard key, unless they determine the shard of each `_id`.
    pub(super) fn shard_key_besides_id(&self) -> Option<&Document> {
        let definition = &self.stored.definition;
        // Strings that a collation takes for equal have different hashes.
        let is_collated = definition.options.contains_key("collation");
        Some(&definition.shard_key).filter(|key| key.keys().any(|field| field != "_id" || is_collated))
    }

    /// How many of the documents that an earlier command has `loaded` can stay.
    pub(super) fn resumable(&self, existing: &Existing, loaded: u64) -> u64 {
        if self.has_unique_ids() && existing.get(&self.name.database, &self.temporary).is_some() {
            loaded
        } else {
            0
        }
    }

    /// Creates it without documents.
    pub(super) async fn create(&self, existing: &Existing) -> Result<()> {
        if existing.get(&self.name.database, &self.temporary).is_some() {
            drop_collection(self.client, &self.name.database, &self.temporary).await?;
        }
        let (definition, mut create) = (&self.stored.definition, doc! { "create": &self.temporary });
        create.extend(
            definition.options.clone().into_iter().filter(|(name, _)| name != EXPIRY && name != "max"),
        );
        create.insert("psdbChangeLog", false);
        if definition.is_capped() {
            create.insert("size", UNLIMITED_BYTES);
        }
        // The inserts of a killed restore go on in the cluster, and may create the collection again with default options.
        for attempt in 1..=CREATIONS_MAX {
            match self.run(&self.name.database, create.clone()).await {
                Ok(()) => break,
                Err(error) if error.has_code(Code::NAMESPACE_EXISTS) && attempt < CREATIONS_MAX => {
                    drop_collection(self.client, &self.name.database, &self.temporary).await?;
                }
                Err(error) => return Err(error),
            }
        }
        if self.is_series() {
            // It has got an index, which the original may no longer have had in that form.
            self.run(&self.name.database, doc! { "dropIndexes": &self.temporary, "index": "*" }).await?;
        }
        let shards = if definition.is_capped() { Some(1) } else { self.stored.shards() };
        self.shard(doc! { "numInitialChunks": shards }).await
    }

    /// Runs `shardCollection` with these options, if a client has sharded the original.
    async fn shard(&self, options: Document) -> Result<()> {
        let key = &self.stored.definition.shard_key;
        if key.is_empty() {
            return Ok(());
        }
        let mut command = doc! { "shardCollection": self.temporary_name(), "key": key.clone(), "collation": { "locale": "simple" } };
        command.extend(options);
        self.run("admin", command).await
    }

    pub(super) async fn build_indexes(&self) -> Result<()> {
        let (definition, database) = (&self.stored.definition, &self.name.database);
        let without_expiry = |index: &Document| {
            let mut index: Document = index.clone().into_iter().filter(|(name, _)| name != EXPIRY).collect();
            // It would get that of the collection.
            if definition.options.contains_key("collation") && !index.contains_key("collation") {
                index.insert("collation", doc! { "locale": "simple" });
            }
            index
        };
        if !definition.indexes.is_empty() {
            let indexes = Vec::from_iter(definition.indexes.iter().map(without_expiry));
            self.run(database, doc! { "createIndexes": &self.temporary, "indexes": indexes }).await?;
        }
        if definition.keeps_ids_unique && !definition.is_capped() {
            self.shard(doc! { "uniqueIds": true }).await?;
        }
        for stored in &self.stored.search_indexes {
            let mut index = stored.spec.to_document();
            // The parameter itself would also change the indexes that are not restored.
            if stored.is_approximate_by_default
                && !self.approximates_by_default().await?
                && let Ok(definition) = index.get_document_mut("definition")
            {
                definition.insert("approximate", true);
            }
            match self
                .run(database, doc! { "createSearchIndexes": &self.temporary, "indexes": [index] })
                .await
            {
                Err(error) if error.has_code(Code::INDEX_ALREADY_EXISTS) => {}
                created => created?,
            }
        }
        Ok(())
    }

    async fn approximates_by_default(&self) -> Result<bool> {
        let parameters =
            self.client.run_command("admin", doc! { "getParameter": "*" }).await.map_err(explained)?;
        Ok(parameters.get_bool("approximateVectorSearch").unwrap_or(false))
    }

    pub(super) async fn read_back(&self, expected: &Tally, progress: &Progress) -> Result<Tally> {
        let batch_size =
            READ_BYTES.div_ceil((expected.bytes / expected.documents.max(1)).max(1)).cast_signed();
        let mut patience = Patience::new(progress, false);
        loop {
            let read = async {
                let find = doc! { "find": &self.temporary, "batchSize": batch_size, "$readPreference": { "mode": "primary" } };
                let (mut cursor, mut tally) =
                    (self.client.open_cursor(&self.name.database, find).await?, Tally::default());
                while let Some(documents) = cursor.next_batch().await? {
                    let before = tally.bytes;
                    tally.add(&documents, self.is_ordered());
                    progress.add(READING_BACK, documents.len() as u64, tally.bytes - before);
                }
                Ok::<_, ClientError>(tally)
            };
            match read.await {
                Err(error) if error.is_resumable() => patience.bear(error.into()).await?,
                read => return Ok(read?),
            }
        }
    }

    /// The UUID of the collection with this name in its database, which a rename keeps.
    pub(super) async fn uuid_of(&self, name: &str) -> Result<Option<Bson>> {
        let list = doc! { "listCollections": 1, "filter": { "name": { "$in": [name, format!("system.buckets.{name}")] } } };
        let found =
            self.client.open_cursor(&self.name.database, list).await.map_err(explained)?.collect().await?;
        Ok(found.iter().find_map(|entry| entry.get_document("info").ok()?.get("uuid").cloned()))
    }

    /// Gives it its limits, its log, its name and its expiry. `uuid` is that of the collection which was read back.
    pub(super) async fn publish(
        &self,
        existing: &Existing,
        options: &Options,
        uuid: Option<&Bson>,
    ) -> Result<()> {
        let (Namespace { database, collection }, definition) = (&self.name, &self.stored.definition);
        if existing.get(database, &self.temporary).is_some() {
            let mut change = doc! { "collMod": &self.temporary, "psdbChangeLog": true };
            let limits = [("cappedSize", "size"), ("cappedMax", "max")];
            change.extend(limits.into_iter().filter_map(|(name, option)| {
                Some((name.to_owned(), definition.options.get(option)?.clone()))
            }));
            self.run(database, change).await?;
            if options.replaces && existing.get(database, collection) == Some(true) {
                drop_collection(self.client, database, collection).await?;
            }
            let rename = doc! { "renameCollection": self.temporary_name(), "to": self.name.full_name(), "dropTarget": options.replaces };
            self.run("admin", rename).await?;
        } else if existing.get(database, collection).is_none()
            || self.uuid_of(collection).await?.as_ref() != uuid
        {
            return Err(Error::Mismatch(format!(
                "{} was dropped during the restore; --restart begins again",
                self.name
            )));
        }
        let of_index = |index: &Document| {
            Some(doc! { "index": { "name": index.get("name")?.clone(), EXPIRY: index.get(EXPIRY)?.clone() } })
        };
        let own = definition.options.get(EXPIRY).map(|seconds| doc! { EXPIRY: seconds.clone() });
        for expiry in definition.indexes.iter().filter_map(of_index).chain(own).filter(|_| options.expires) {
            self.run(
                database,
                [("collMod".to_owned(), Bson::from(collection))].into_iter().chain(expiry).collect(),
            )
            .await?;
        }
        Ok(())
    }

    pub(super) fn temporary_name(&self) -> String {
        format!("{}.{}", self.name.database, self.temporary)
    }

    pub(super) async fn run(&self, database: &str, command: Document) -> Result<()> {
        let step = command.keys().next().cloned().unwrap_or_default();
        self.client.run_command(database, command).await.map(drop).map_err(|error| match explained(error) {
            Error::Cluster { code, message } => {
                Error::Cluster { code, message: format!("{step} has failed for {}: {message}", self.name) }
            }
            other => other,
        })
    }
}

pub(super) async fn create_view(
    client: &Client,
    name: &Namespace,
    options: &DocBuf,
    existing: &Existing,
    replaces: bool,
) -> Result<()> {
    if replaces && existing.get(&name.database, &name.collection).is_some() {
        drop_collection(client, &name.database, &name.collection).await?;
    }
    let mut create = doc! { "create": &name.collection };
    create.extend(options.to_document());
    client.run_command(&name.database, create).await.map(drop).map_err(explained)
}

pub(super) async fn drop_collection(client: &Client, database: &str, name: &str) -> Result<()> {
    match client.run_command(database, doc! { "drop": name }).await {
        Err(error) if error.code() != Some(Code::NAMESPACE_NOT_FOUND) => Err(explained(error)),
        _ => Ok(()),
    }
}

pub(super) fn explained(error: ClientError) -> Error {
    match error.code() {
        Some(code @ Code::UNAUTHORIZED) => Error::Cluster {
            code,
            message: format!("{error}. A restore needs a user with the role 'restore'"),
        },
        _ => error.into(),
    }
}
