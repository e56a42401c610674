//! What the roles report of a collection: its entry in `listCollections`, and its sizes.

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use catalog::{CappedLimits, CollectionOptions};
use columns::derived::{ColumnState, ColumnStats};
use minicbor::{Decode, Encode};

use super::ViewDefinition;

/// An entry of `listCollections`.
#[derive(Clone, Debug, PartialEq)]
pub struct CollectionInfo {
    /// Its name without the database.
    pub name: String,
    /// Its UUID.
    pub uuid: [u8; 16],
    /// Its options. A view has only a collation.
    pub options: CollectionOptions,
    /// What it reads, if it is a view.
    pub view: Option<ViewDefinition>,
}

impl CollectionInfo {
    /// `collection`, `timeseries` or `view`.
    pub fn kind(&self) -> &'static str {
        match (&self.view, &self.options.time_series) {
            (Some(_), _) => "view",
            (None, Some(_)) => "timeseries",
            (None, None) => "collection",
        }
    }

    /// The entry of `listCollections`.
    pub fn to_document(&self) -> Document {
        let collation = &self.options.collation;
        if let Some(view) = &self.view {
            let mut options = doc! { "viewOn": &view.view_on, "pipeline": view.pipeline.clone() };
            if !collation.is_simple() {
                options.insert("collation", collation.to_document());
            }
            let info = doc! { "readOnly": true };
            return doc! { "name": &self.name, "type": self.kind(), "options": options, "info": info };
        }
        let options = self.options.to_document();
        if self.options.time_series.is_some() {
            let info = doc! { "readOnly": false };
            return doc! { "name": &self.name, "type": self.kind(), "options": options, "info": info };
        }
        let uuid = Binary { subtype: BinarySubtype::Uuid, bytes: self.uuid.to_vec() };
        let mut described = doc! {
            "name": &self.name,
            "type": self.kind(),
            "options": options,
            "info": { "readOnly": false, "uuid": uuid },
        };
        if self.options.clustered_index.is_none() {
            let mut id_index = doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" };
            if !collation.is_simple() {
                id_index.insert("collation", collation.to_document());
            }
            described.insert("idIndex", id_index);
        }
        described
    }
}

/// The sizes of a collection.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct CollectionStats {
    /// The number of documents.
    #[n(0)]
    pub documents: u64,
    /// Bytes of documents.
    #[n(1)]
    pub data_bytes: u64,
    /// Bytes on disk, of documents and indexes.
    #[n(2)]
    pub storage_bytes: u64,
    /// The name of each index and its part of these bytes.
    #[n(3)]
    pub indexes: Vec<(String, u64)>,
    /// The number of shards.
    #[n(4)]
    pub shards: usize,
    /// How often reads have used each index.
    #[cbor(n(5), default)]
    pub index_uses: Vec<IndexUse>,
    /// The limits of a capped collection.
    #[n(6)]
    pub capped: Option<CappedLimits>,
    /// How far a time series is packed.
    #[n(12)]
    pub series: Option<query::series::Statistics>,
    /// Bytes on disk of the change log, if it has any. They are not in `storage_bytes`.
    #[n(7)]
    pub log_bytes: Option<u64>,
    /// Its derived columns, if it has any. They are not in `storage_bytes`.
    #[n(9)]
    pub columns: Option<columns::derived::ColumnStats>,
    /// The compressor of its new blocks.
    #[n(13)]
    pub compressor: Option<String>,
}

impl CollectionStats {
    /// `totalIndexSize`: the bytes of its indexes on disk.
    pub fn index_bytes(&self) -> u64 {
        self.indexes.iter().map(|(_, bytes)| bytes).sum()
    }

    /// `storageSize`: the bytes on disk without those of the indexes.
    pub fn document_bytes(&self) -> u64 {
        self.storage_bytes.saturating_sub(self.index_bytes())
    }

    /// The field `psdbColumns`, with sizes in units of `scale` bytes.
    pub fn columns_document(&self, scale: u64) -> Option<Document> {
        let columns = self.columns.as_ref()?;
        let state = match columns.state {
            ColumnState::Ready => "ready",
            ColumnState::Stale => "stale",
            ColumnState::Building => "building",
        };
        Some(doc! {
            "state": state,
            "paths": Vec::from_iter(columns.paths.iter().cloned()),
            "size": number(columns.bytes / scale),
            "shards": number(columns.shards),
            "scans": number(columns.scans),
        })
    }

    /// Adds the statistics of another shard of the collection.
    pub fn add(&mut self, part: CollectionStats) {
        self.documents += part.documents;
        self.data_bytes += part.data_bytes;
        self.storage_bytes += part.storage_bytes;
        self.log_bytes = self.log_bytes.into_iter().chain(part.log_bytes).reduce(u64::saturating_add);
        self.shards += part.shards;
        self.columns = self.columns.take().into_iter().chain(part.columns).reduce(ColumnStats::with);
        self.compressor = self.compressor.take().or(part.compressor);
        self.capped = self.capped.or(part.capped);
        self.series = self.series.into_iter().chain(part.series).reduce(query::series::Statistics::plus);
        for (name, bytes) in part.indexes {
            match self.indexes.iter_mut().find(|(known, _)| *known == name) {
                Some((_, sum)) => *sum += bytes,
                None => self.indexes.push((name, bytes)),
            }
        }
        for part in part.index_uses {
            match self.index_uses.iter_mut().find(|known| known.index == part.index) {
                Some(sum) => {
                    sum.reads += part.reads;
                    sum.since_ms = sum.since_ms.min(part.since_ms);
                }
                None => self.index_uses.push(part),
            }
        }
    }
}

/// How often reads have used an index. Reads of a single document by its `_id` are not counted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct IndexUse {
    /// The name of the index.
    #[n(0)]
    pub index: String,
    /// The number of reads.
    #[n(1)]
    pub reads: u64,
    /// Since when they are counted, in milliseconds since 1970.
    #[n(2)]
    pub since_ms: i64,
}

/// A count in the type that MongoDB uses: 32 bits if it fits.
pub fn number(value: u64) -> Bson {
    i32::try_from(value).map_or_else(|_| (value as i64).into(), Into::into)
}
