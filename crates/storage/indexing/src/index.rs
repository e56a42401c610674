//! The definition of an index: its name, its key and its options.
//!
//! The catalog, the state of each shard, the evaluation of writes and the planner all carry the same [`IndexSpec`]. An
//! option that clients can set is a field of [`IndexOptions`] and of no other type. Always holds: options that a record
//! does not have are the defaults, so records of older programs can be read, and the record of an index without options
//! can be read by older programs.

pub(crate) mod kind;
pub(crate) mod listed;
pub(crate) mod parse;

use std::sync::Arc;

use base::IndexId;
use bson::{Bson, Document};
use document::Collation;
use document::sort::SortDirection;
use document::text::TextFields;
use serde::{Deserialize, Serialize};

use self::kind::geo::PlaneSquare;
use self::kind::wildcard::WildcardProjection;
use self::listed::ListedOptions;
use crate::partial::PartialFilter;

/// The name of the index on `_id`. No other index can have it.
const ID_INDEX: &str = "_id_";
const PLACED_IDS_INDEX: &str = "(implicit) placed _id_";

/// A field of a key: its dotted path, and how it is indexed.
pub type KeyField = (String, KeyKind);

/// The definition of an index. `IndexSpec<()>` is one that has no id yet, because the catalog has not added it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSpec<Id = IndexId> {
    /// Its id within the collection; 0 is the index on `_id`.
    pub id: Id,
    /// Its name.
    pub name: String,
    /// Dotted paths and how each is indexed. At least one.
    pub key: Vec<KeyField>,
    /// Everything else that determines which documents it has and how it is used.
    #[serde(flatten)]
    pub options: IndexOptions,
}

/// The options of an index. The default is an index of all documents that is not unique.
///
/// A new option is a field here, with a default, and a line in `describe`, here or in its kind. If indexes that differ in
/// nothing else may exist side by side, it also needs a line in [`IndexOptions::has_same_signature`], and otherwise in
/// [`IndexOptions::are_same`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexOptions {
    /// Whether no two documents may share a key. Documents that the index does not have are not checked.
    pub unique: bool,
    /// Whether the index leaves out documents without any of its fields.
    #[serde(default, skip_serializing_if = "is_false")]
    pub sparse: bool,
    /// `partialFilterExpression`: the index has only documents that match it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial_filter: Option<PartialFilter>,
    /// `expireAfterSeconds`: how long after the date in the indexed field a document is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expire_after_s: Option<i32>,
    /// Whether the planner ignores the index. Writes maintain it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub hidden: bool,
    /// Whether new duplicate keys are refused although older ones may exist.
    #[serde(default, skip_serializing_if = "is_false")]
    pub prepare_unique: bool,
    /// How strings compare in the index. `None` for the simple collation; in a definition that the catalog has not added
    /// yet, for that of the collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collation: Option<Collation>,
    /// `wildcardProjection`: the paths that the wildcard in the key includes or excludes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wildcard_projection: Option<WildcardProjection>,
    /// The texts of a text index: `weights`, `default_language` and `language_override`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "kind::text::serialize_text",
        deserialize_with = "kind::text::deserialize_text"
    )]
    pub text: Option<Arc<TextFields>>,
    /// `min` and `max` of a `2d` index. `None` if the client has set neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plane: Option<PlaneSquare>,
    /// `bits` of a `2d` index: the precision of locations in MongoDB's index. Only shown, because all locations are exact here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bits: Option<i32>,
    /// The options without an effect that the client gave, such as `sparse: false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<ListedOptions>,
    /// Whether it is the clustered index of its collection. Never stored: it follows from the options of the collection, and
    /// is set when indexes are listed.
    #[serde(skip)]
    pub clustered: bool,
    /// Whether the catalog has added it for its own purposes, so that clients do not see it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_implicit: bool,
    /// How often `collMod` has changed the options. A shard never replaces options by older ones.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub changes: u32,
}

/// How a field of a key is indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyKind {
    /// `1`: by its value.
    Ascending,
    /// `-1`: by its value, in reverse order.
    Descending,
    /// `"hashed"`: by the hash of its value.
    Hashed,
    /// `1` on a path that ends with `$**`: by the paths below it, and each by its value.
    Wildcard,
    /// `-1` on a path that ends with `$**`: by the paths below it, and each by its value in reverse order.
    WildcardDescending,
    /// `"2dsphere"`: by the cells of the sphere that its locations touch.
    Sphere,
    /// `"2d"`: by the cells of the plane that its points are in.
    Plane,
    /// `"text"`: by the terms of the texts in [`IndexOptions::text`]. The path is [`KeyKind::TEXT_PATH`].
    Text,
    /// The field of an implicit index that [is obsolete](IndexSpec::is_obsolete).
    Vector,
}

impl KeyKind {
    /// Whether it is `1` or `-1` on a single path.
    #[inline]
    pub fn is_ordered(self) -> bool {
        matches!(self, KeyKind::Ascending | KeyKind::Descending)
    }

    /// See [`kind::Properties::has_values`].
    #[inline]
    pub fn is_by_value(self) -> bool {
        self.properties().has_values
    }

    /// Whether an entry stands for one whole value at the field's path.
    #[inline]
    pub fn is_plain(self) -> bool {
        let properties = self.properties();
        !properties.has_parts && !properties.has_many_paths
    }

    /// The order of the entries.
    pub fn direction(self) -> SortDirection {
        match self {
            KeyKind::Descending | KeyKind::WildcardDescending => SortDirection::Descending,
            _ => SortDirection::Ascending,
        }
    }

    /// The value in a key pattern: `1`, `-1` or a name.
    pub fn to_bson(self) -> Bson {
        match self.direction() {
            _ if !self.is_by_value() => self.properties().name.into(),
            SortDirection::Ascending => Bson::Int32(1),
            SortDirection::Descending => Bson::Int32(-1),
        }
    }
}

impl From<SortDirection> for KeyKind {
    fn from(direction: SortDirection) -> KeyKind {
        match direction {
            SortDirection::Ascending => KeyKind::Ascending,
            SortDirection::Descending => KeyKind::Descending,
        }
    }
}

impl IndexSpec<()> {
    /// An index to create, named as drivers name it: `a_1_b_-1`.
    pub fn new<Kind: Into<KeyKind>>(
        key: impl IntoIterator<Item = (String, Kind)>,
        unique: bool,
    ) -> IndexSpec<()> {
        let key: Vec<KeyField> = key.into_iter().map(|(path, kind)| (path, kind.into())).collect();
        let text = |kind: KeyKind| match kind.to_bson() {
            Bson::String(name) => name,
            number => number.to_string(),
        };
        let names: Vec<String> = key.iter().map(|(path, kind)| format!("{path}_{}", text(*kind))).collect();
        IndexSpec { id: (), name: names.join("_"), key, options: IndexOptions::unique(unique) }
    }

    /// The index that keeps `_id` unique over all shards under any shard key (`uniqueIds`). It is hidden from the planner, for
    /// which the keys of the documents are cheaper.
    pub fn unique_ids_index() -> IndexSpec<()> {
        let options = IndexOptions { is_implicit: true, hidden: true, ..IndexOptions::unique(true) };
        IndexSpec { name: format!("(implicit) {ID_INDEX}"), options, ..IndexSpec::id_index().without_id() }
    }

    /// The same for a placement key. Its entries have room for the longest `_id`.
    pub fn placed_ids_index() -> IndexSpec<()> {
        IndexSpec { name: PLACED_IDS_INDEX.to_owned(), ..IndexSpec::unique_ids_index() }
    }
}

impl<Id> IndexSpec<Id> {
    /// The same index with this id.
    pub fn with_id(self, id: IndexId) -> IndexSpec {
        let IndexSpec { name, key, options, .. } = self;
        IndexSpec { id, name, key, options }
    }

    /// The same index without its id, to create it in another collection.
    pub fn without_id(&self) -> IndexSpec<()> {
        IndexSpec { id: (), name: self.name.clone(), key: self.key.clone(), options: self.options.clone() }
    }

    /// Whether this is [`IndexSpec::placed_ids_index`].
    #[inline]
    pub fn is_placed_ids_index(&self) -> bool {
        self.options.is_implicit && self.name == PLACED_IDS_INDEX
    }

    /// Whether this is that one or [`IndexSpec::unique_ids_index`]. No other implicit index is unique.
    pub fn is_unique_ids_index(&self) -> bool {
        self.options.is_implicit && self.options.unique
    }

    /// Whether only earlier releases have maintained and read such an index. Its entries may be outdated until it is dropped.
    pub fn is_obsolete(&self) -> bool {
        self.key.iter().any(|(_, kind)| *kind == KeyKind::Vector)
    }

    /// The name that the error for a duplicate key has.
    pub fn name_in_errors(&self) -> &str {
        if self.is_unique_ids_index() { ID_INDEX } else { &self.name }
    }

    /// The key pattern as clients write it.
    pub fn key_document(&self) -> Document {
        key_document(&self.key)
    }

    /// The definition as `listIndexes` shows it.
    pub fn definition(&self) -> Document {
        let mut definition = bson::doc! { "v": 2, "key": self.key_document(), "name": &self.name };
        self.options.describe(&mut definition);
        for option in self.properties().filter_map(|properties| properties.version_option) {
            definition.insert(option, kind::VERSION);
        }
        if let Some(listed) = &self.options.listed {
            listed.describe(&mut definition);
        }
        // As in MongoDB, the index on `_id` has no field `unique`, although it is unique.
        if self.name == ID_INDEX && !self.options.clustered {
            definition.remove("unique");
        }
        definition
    }

    /// The properties of each field of the key.
    pub fn properties(&self) -> impl Iterator<Item = &'static kind::Properties> {
        self.key.iter().map(|(_, kind)| kind.properties())
    }

    /// The kind that generates the entries. A field with many paths precedes the others, and ordered fields come last.
    #[inline]
    pub fn kind(&self) -> &'static dyn kind::IndexKind {
        let others = self.key.iter().map(|(_, kind)| *kind).filter(|kind| !kind.is_ordered());
        others
            .min_by_key(|kind| !kind.properties().has_many_paths)
            .unwrap_or(KeyKind::Ascending)
            .properties()
            .kind
    }

    /// Whether the entries have a whole value, or its hash, for each path of the key.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.key.iter().all(|(_, kind)| kind.is_plain())
    }

    /// Whether both have the same signature: the key and the options by which a collection may have several indexes of
    /// one key. A collection has no two indexes with the same signature.
    pub fn has_same_signature<Other>(&self, other: &IndexSpec<Other>) -> bool {
        self.key == other.key && self.options.has_same_signature(&other.options)
    }
}

/// The key pattern of an index as clients write it.
pub fn key_document(key: &[KeyField]) -> Document {
    let mut pattern = Document::new();
    for (path, kind) in key {
        pattern.insert(path.clone(), kind.to_bson());
        if let Some(path) = kind.properties().shown_after {
            pattern.insert(path, 1);
        }
    }
    pattern
}

impl IndexSpec {
    /// The index on `_id`, which every collection has. The keys of the documents are its entries.
    pub fn id_index() -> IndexSpec {
        IndexSpec {
            id: IndexId(0),
            name: ID_INDEX.to_owned(),
            key: vec![("_id".to_owned(), KeyKind::Ascending)],
            options: IndexOptions::unique(true),
        }
    }

    /// The entries of the index on `_id` in a collection with a collation. The keys of the documents have the bytes of
    /// strings, so this is an index of its own, with the same name. Clients see both as one.
    pub fn collated_id_index(collation: Collation) -> IndexSpec {
        let options = IndexOptions { collation: Some(collation), ..IndexOptions::unique(true) };
        IndexSpec { id: IndexId(1), options, ..IndexSpec::id_index() }
    }

    /// Whether this is the second part of the index on `_id`, after [`IndexSpec::id_index`].
    pub fn is_collated_id_index(&self) -> bool {
        self.id != IndexId(0) && self.name == ID_INDEX
    }

    /// Whether clients see it as an index of its own.
    pub fn is_shown(&self) -> bool {
        !self.options.is_implicit && !self.is_collated_id_index()
    }

    /// Whether each shard can enforce the index's uniqueness on its own: the index is not unique, or has every field of
    /// the shard key. Strings that are equal under a collation may be in different shards, because the shard is determined by
    /// their bytes. Unless `_id` is the shard key, its index is only unique within each shard.
    pub fn is_unique_by_shard(&self, shard_key: &[String]) -> bool {
        if self.name == ID_INDEX {
            return !self.is_collated_id_index() || shard_key != ["_id"];
        }
        let has = |field: &String| self.key.iter().any(|(path, _)| path == field);
        !self.options.refuses_duplicates()
            || shard_key.iter().all(has) && self.options.collation().is_simple()
    }
}

impl IndexOptions {
    /// An index of all documents, unique or not.
    pub fn unique(unique: bool) -> IndexOptions {
        IndexOptions { unique, ..IndexOptions::default() }
    }

    /// How strings compare in the index.
    pub fn collation(&self) -> &Collation {
        self.collation.as_ref().unwrap_or(Collation::simple())
    }

    /// Adds the options to a definition, as `listIndexes` shows them: only those that are set.
    fn describe(&self, definition: &mut Document) {
        let flags = [
            ("unique", self.unique),
            ("prepareUnique", self.prepare_unique),
            ("sparse", self.sparse),
            ("hidden", self.hidden),
            ("clustered", self.clustered),
        ];
        for (name, _) in flags.into_iter().filter(|(_, set)| *set) {
            definition.insert(name, true);
        }
        if let Some(filter) = &self.partial_filter {
            definition.insert("partialFilterExpression", filter.source().to_document());
        }
        if let Some(seconds) = self.expire_after_s {
            definition.insert("expireAfterSeconds", seconds);
        }
        for kind in kind::ALL {
            kind.describe(self, definition);
        }
        if !self.collation().is_simple() {
            definition.insert("collation", self.collation().to_document());
        }
    }

    /// Whether a collection cannot have indexes of one key with both of these options.
    fn has_same_signature(&self, other: &IndexOptions) -> bool {
        self.unique == other.unique
            && self.sparse == other.sparse
            && self.partial_filter == other.partial_filter
            && self.wildcard_projection == other.wildcard_projection
            && self.collation() == other.collation()
    }

    /// Whether both are the same, whether or not `collMod` has changed them.
    pub fn are_same(&self, other: &IndexOptions) -> bool {
        let IndexOptions { expire_after_s, hidden, prepare_unique, .. } = self;
        self.has_same_signature(other)
            && *expire_after_s == other.expire_after_s
            && *hidden == other.hidden
            && *prepare_unique == other.prepare_unique
            && self.text.as_deref().map(TextFields::options) == other.text.as_deref().map(TextFields::options)
            && self.plane == other.plane
            && self.bits == other.bits
    }

    /// Whether new duplicate keys are refused.
    pub fn refuses_duplicates(&self) -> bool {
        self.unique || self.prepare_unique
    }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

fn is_false(value: &bool) -> bool {
    !value
}
