//! The description of a read: as a client wrote it ([`ReadSpec`]), and parsed ([`ReadRequest`]).
//!
//! Every command that looks for documents contains a [`ReadSpec`]: `find`, `count`, `distinct`, `aggregate`, `explain`,
//! and the statements of `update`, `delete` and `findAndModify`. Nodes send it to each other unchanged. The shard that
//! executes it parses it into a [`ReadRequest`], from which `plan` chooses an access path and which `execute` runs.
//! Always holds: an option that matters to the planner or the executor is a field of these two types and of no other.

use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use bytes::Bytes;
use catalog::{CollectionRecord, IndexSpec, KeyKind};
use document::filter::Filter;
use document::metadata::MetadataField;
use document::number::Number;
use document::path::Path;
use document::pipeline::{NeededFields, fields_of_read};
use document::projection::Projection;
use document::script::Scripts;
use document::sort::SortSpec;
use document::{Collation, DocBuf, DocRef, EvalContext, ShardKey, Value, Variables};
use minicbor::data::Type;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};
use storage::Direction;

use crate::demand::Demand;
use crate::position::Position;
use crate::scope::HashScope;
use crate::ties::{SortedRead, TieSpec, Ties};

/// A read as a client wrote it. The default reads all documents of a collection.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ReadSpec {
    /// The filter; `None` for all documents.
    #[n(0)]
    pub filter: Option<DocBuf>,
    /// The order of the documents; `None` for any. `{$natural: ±1}` is the order of a collection scan.
    #[n(1)]
    pub sort: Option<DocBuf>,
    /// The fields to return; `None` for all.
    #[n(2)]
    pub projection: Option<DocBuf>,
    /// How many documents are skipped first.
    #[n(3)]
    pub skip: u64,
    /// How many documents are returned at most; `None` for no limit.
    #[n(4)]
    pub limit: Option<u64>,
    /// Which index to use.
    #[n(5)]
    pub hint: Option<Hint>,
    /// The values of `let`.
    #[n(6)]
    pub variables: Option<DocBuf>,
    /// How strings compare. `None` for the default of the collection, which the coordinator fills in.
    #[n(7)]
    pub collation: Option<Collation>,
    /// The keys of the hinted index between which documents are read.
    #[cbor(n(10), default)]
    pub index_range: IndexRange,
    /// Whether only the fields of the index that the read uses are returned (`returnKey`).
    #[cbor(n(11), default)]
    pub return_key: bool,
    /// Whether each document gets a field `$recordId`.
    #[cbor(n(12), default)]
    pub show_record_id: bool,
    /// Whether the stages of a pipeline must not use temporary files (`allowDiskUse: false`).
    #[cbor(n(13), default)]
    pub memory_only: bool,
    /// The indexes that the query settings of the cluster allow for this read. Empty for all.
    #[cbor(n(20), default)]
    pub allowed_indexes: Vec<Hint>,
    /// What the reader does with the documents, if it does not need all of them. A node may ignore it.
    #[n(21)]
    pub demand: Option<Demand>,
    /// The hashes of the values of a placement key, if the read goes only to their shards.
    #[n(22)]
    pub placed: Option<Vec<u64>>,
    /// Set if the read serves an `explain`, and so counts as no use of an index or of columns. A shard that explains it stops
    /// after this many rows. A node may ignore it.
    #[n(23)]
    pub explained: Option<u64>,
    /// The order of documents with equal sort keys. `None` leaves it to the plan.
    #[n(24)]
    pub ties: Option<TieSpec>,
}

/// `min` and `max` of a find: a range of keys of the hinted index. The default is the whole index.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct IndexRange {
    /// The first key.
    #[n(0)]
    pub min: Option<DocBuf>,
    /// The first key after the range.
    #[n(1)]
    pub max: Option<DocBuf>,
}

/// The index that a client requires.
#[derive(Clone, Debug, PartialEq)]
pub enum Hint {
    /// The index of this name.
    Name(String),
    /// The index with this key pattern.
    Key(Document),
    /// No index: a collection scan in this direction (`$natural`).
    Natural(Direction),
}

/// A parsed read.
#[derive(Clone, Debug)]
pub struct ReadRequest {
    /// The filter.
    pub filter: Arc<Filter>,
    /// The order of the documents; `None` for any.
    pub sort: Option<Arc<SortSpec>>,
    /// The order of documents with equal sort keys. `None` leaves it to the plan.
    pub ties: Option<Ties>,
    /// How many documents are skipped first.
    pub skip: u64,
    /// How many documents are returned at most.
    pub limit: Option<u64>,
    /// Which index to use.
    pub hint: Option<Hint>,
    /// The keys of this index between which documents are read.
    pub index_range: IndexRange,
    /// The indexes that the read may use. Empty for all.
    pub allowed_indexes: Vec<Hint>,
    /// The projection as the client wrote it, for the shape of the read.
    pub projection: Option<DocBuf>,
    /// The position of an earlier execution after which this one continues. `skip` and `limit` apply to the documents
    /// after it.
    pub after: Position,
    /// Only documents in all of these scopes are returned.
    pub scopes: Vec<HashScope>,
    /// Whether the filter is that of a `$geoNear`, and not a `$near`. A time series allows only the former.
    pub is_geo_near: bool,
    /// Whether the read serves an `explain`.
    pub is_explained: bool,
    /// What the reader does with the documents.
    pub demand: Demand,
    /// The only top-level fields that the filter, the sort and the reader need. The documents of the read may lack the others.
    pub fields: NeededFields,
    /// The context in which the filter is evaluated.
    pub context: EvalContext,
}

impl ReadSpec {
    /// All documents that match a filter.
    pub fn matching(filter: DocBuf) -> ReadSpec {
        ReadSpec { filter: Some(filter), ..ReadSpec::default() }
    }

    /// Copies the documents, if they share the memory of a larger message.
    pub fn detach(&mut self) {
        let IndexRange { min, max } = &mut self.index_range;
        let parts = [&mut self.filter, &mut self.sort, &mut self.projection, &mut self.variables, min, max];
        for part in parts.into_iter().flatten() {
            *part = DocBuf::from_validated(Bytes::copy_from_slice(part.bytes()));
        }
    }

    /// Gives the ties of its sort an order. It must have its collation by now.
    pub fn order_ties(&mut self, record: &CollectionRecord) {
        let Some(sort) = self.sort.as_ref().map(DocBuf::as_raw) else { return };
        let (filter, grouped) =
            (self.filter.as_ref().map(DocBuf::as_raw), self.demand.as_ref().and_then(Demand::path));
        let read =
            SortedRead::new(sort, filter, self.collation.as_ref().unwrap_or(Collation::simple()), grouped);
        self.ties = read.and_then(|read| read.ties(record));
    }

    /// The values of `let`, parsed, and the collation.
    pub fn parse_variables(&self) -> Variables {
        if self.variables.is_none() && self.collation.is_none() {
            return Variables::default().with_scripts(Scripts::Analysed);
        }
        let fields = self.variables.iter().flat_map(|document| document.as_doc().iter());
        let variables: Variables = fields.map(|(name, value)| (name.to_owned(), value.to_bson())).collect();
        variables.with_collation(self.collation.clone().unwrap_or_default()).with_scripts(Scripts::Analysed)
    }

    /// The parsed filter. Fails with MongoDB's error code if it is invalid.
    pub fn parse_filter(&self, variables: &Variables) -> Result<Filter> {
        let parse = |document: &DocBuf| Filter::parse(document.as_doc(), variables);
        let everything = || Ok(Filter::everything().with_collation(variables.collation.clone()));
        self.filter.as_ref().map_or_else(everything, parse)
    }

    /// The projection; `None` if it keeps the whole document.
    pub fn parse_projection(&self, variables: &Variables) -> Result<Option<Projection>> {
        let projection = self.projection.as_ref().filter(|projection| !projection.as_doc().is_empty());
        projection.map(|projection| Projection::parse(projection.as_doc(), variables)).transpose()
    }

    /// The parsed read. `context` has the variables.
    #[inline]
    pub fn parse(&self, context: EvalContext) -> Result<ReadRequest> {
        let filter = Arc::new(self.parse_filter(&context.variables)?);
        self.parse_with(filter, context)
    }

    /// The parsed read, if the caller has parsed the filter already.
    pub fn parse_with(&self, filter: Arc<Filter>, context: EvalContext) -> Result<ReadRequest> {
        let (mut sort, hint) = self.parse_order()?;
        if let Some(sort) = &sort {
            filter.check_sort(sort)?;
        } else if filter.near().is_some() {
            sort = Some(Arc::new(SortSpec::by_distance()));
        }
        let (skip, limit) = (self.skip, self.limit);
        let index_range = self.index_range.clone();
        let (allowed_indexes, projection) = (self.allowed_indexes.clone(), self.projection.clone());
        Ok(ReadRequest {
            ties: self.ties.as_ref().filter(|_| sort.is_some()).map(TieSpec::parse).transpose()?,
            sort,
            skip,
            limit,
            hint,
            index_range,
            allowed_indexes,
            projection,
            is_explained: self.explained.is_some(),
            demand: self.demand.clone().unwrap_or_default(),
            ..ReadRequest::new(filter, context)
        })
    }

    /// The sort and the hint. A sort by `$natural` does not sort: it is a hint to scan the collection.
    pub fn parse_order(&self) -> Result<(Option<Arc<SortSpec>>, Option<Hint>)> {
        let hint = self.hint.clone();
        let Some(sort) = self.sort.as_ref().map(DocBuf::as_doc).filter(|sort| !sort.is_empty()) else {
            return Ok((None, hint));
        };
        let Some(direction) = sort.get("$natural") else {
            return Ok((Some(Arc::new(SortSpec::parse(sort)?)), hint));
        };
        if sort.iter().count() > 1 {
            return Err(Error::bad_value("Cannot include '$natural' in compound sort"));
        }
        if !matches!(direction, Value::Int32(1 | -1) | Value::Int64(1 | -1) | Value::Double(1.0 | -1.0)) {
            return Err(Error::bad_value("$natural sort cannot be set to a value other than -1 or 1."));
        }
        let natural = Hint::of_document(sort)?;
        if hint.is_some() && hint != natural {
            return Err(Error::bad_value("index hint not allowed with $natural sort order"));
        }
        Ok((None, natural))
    }
}

impl ReadRequest {
    /// The sort key of a matching document.
    pub(crate) fn sort_key(&self, sort: &SortSpec, document: DocRef<'_>) -> Result<Vec<u8>> {
        if sort.metadata().next().is_none() {
            return sort.key_by(document, self.collation());
        }
        let metadata = match self.filter.metadata(document, &self.context) {
            // The read pauses between documents, not while it sorts one.
            Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                self.context.steps.set_limit(None);
                self.filter.metadata(document, &self.context)
            }
            found => found,
        }?;
        sort.key_with(document, metadata.as_deref(), self.collation())
    }

    /// See [`Ties::extend_key`].
    #[inline]
    pub(crate) fn extend_for_ties(&self, sort_key: &mut Vec<u8>, document: DocRef<'_>, document_key: &[u8]) {
        self.ties
            .iter()
            .for_each(|ties| ties.extend_key(sort_key, (document, document_key), self.collation()));
    }

    /// The further paths that order its ties.
    pub(crate) fn tie_paths(&self) -> impl Iterator<Item = &Path> {
        self.ties.iter().flat_map(|ties| &ties.further.keys).map(|(path, _)| path)
    }

    /// All documents that match a filter.
    pub fn new(filter: Arc<Filter>, context: EvalContext) -> ReadRequest {
        ReadRequest {
            filter,
            sort: None,
            ties: None,
            skip: 0,
            limit: None,
            hint: None,
            index_range: IndexRange::default(),
            allowed_indexes: Vec::new(),
            projection: None,
            after: Position::start(),
            scopes: Vec::new(),
            is_geo_near: false,
            is_explained: false,
            demand: Demand::Documents,
            fields: None,
            context,
        }
    }

    /// Declares that the reader applies this projection, or else needs only these fields.
    pub fn need_only(&mut self, projection: Option<&Projection>, later: NeededFields) {
        // The key of an index is computed from all of its fields.
        let reads_index_key = projection.is_some_and(|parsed| self.projects(parsed, MetadataField::IndexKey));
        let mut fields = fields_of_read((&self.filter, self.sort.as_deref()), projection, later)
            .filter(|_| !reads_index_key);
        if let Some(fields) = &mut fields {
            fields.extend(self.tie_paths().map(|path| path.first().to_owned()));
        }
        self.fields = fields;
    }

    /// Whether its projection, which the caller has parsed, reads this metadata.
    pub(crate) fn projects(&self, parsed: &Projection, field: MetadataField) -> bool {
        parsed.computes() && self.projection.as_ref().is_some_and(|text| field.is_read_in(text.as_doc()))
    }

    /// The rows for which a buffer gets room at first, so that a short page does not make it grow.
    pub fn expected_rows(&self) -> usize {
        const ROWS_MAX: u64 = 32;
        self.limit.map_or(0, |limit| limit.min(ROWS_MAX) as usize)
    }

    /// How strings compare.
    pub fn collation(&self) -> &Collation {
        self.context.collation()
    }
}

impl Hint {
    /// Parses a `hint` field. `None` for an empty document, which has no effect.
    pub fn parse(value: &Value<'_>) -> Result<Option<Hint>> {
        match value {
            Value::String(name) => Ok(Some(Hint::Name((*name).to_owned()))),
            Value::Document(document) => Hint::of_document(*document),
            _ => Err(Error::failed_to_parse("Hint must be a string or an object")),
        }
    }

    /// Whether it names this index.
    pub fn names(&self, spec: &IndexSpec) -> bool {
        match self {
            _ if spec.options.is_implicit => false,
            Hint::Name(name) => *name == spec.name,
            Hint::Key(_) => self.is_key(&spec.key_document()),
            Hint::Natural(_) => false,
        }
    }

    /// Whether this is the implicit index of a shard key, and the hint names the index that MongoDB makes in its place.
    pub(crate) fn names_shard_key(&self, spec: &IndexSpec, key: &ShardKey) -> bool {
        let is_of_key =
            spec.key.first().zip(key.paths().first()).is_some_and(|((path, _), first)| first.is(path));
        // At most one field is hashed.
        let is_named = |hashed: usize| {
            let kind = |field| if field == hashed { KeyKind::Hashed } else { KeyKind::Ascending };
            let fields = spec.key.iter().enumerate().map(|(field, (path, _))| (path.clone(), kind(field)));
            self.names(&IndexSpec::new(fields, false).with_id(spec.id))
        };
        spec.options.is_implicit && is_of_key && !key.acts_as_id() && (0..=spec.key.len()).any(is_named)
    }

    /// Whether it is this key pattern. Of a number, only the sign counts.
    pub fn is_key(&self, pattern: &Document) -> bool {
        let Hint::Key(key) = self else { return false };
        let order = |value: &Bson| match Number::of(&Value::from(value)) {
            Some(number) if number.compare(Number::Int(0)).is_lt() => Bson::Int32(-1),
            Some(_) => Bson::Int32(1),
            None => value.clone(),
        };
        key.keys().eq(pattern.keys()) && key.values().map(order).eq(pattern.values().map(order))
    }

    fn of_document(document: DocRef<'_>) -> Result<Option<Hint>> {
        if document.is_empty() {
            return Ok(None);
        }
        let Some(natural) = document.get("$natural") else {
            return Ok(Some(Hint::Key(document.to_document())));
        };
        if document.iter().count() > 1 {
            return Err(Error::bad_value("Cannot include '$natural' in compound hint"));
        }
        let direction = match Number::of(&natural).and_then(Number::integer) {
            Some(1) => Direction::Forward,
            Some(-1) => Direction::Reverse,
            _ => return Err(Error::bad_value("$natural hint cannot be set to a value other than -1 or 1.")),
        };
        Ok(Some(Hint::Natural(direction)))
    }
}

/// A name is text, a key pattern is bytes, and a direction is a number. The encoding is not derived, because an
/// optional field ignores an unknown variant of a derived encoding, and a read must not lose its hint.
impl<C> Encode<C> for Hint {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        match self {
            Hint::Name(name) => name.encode(encoder, context),
            Hint::Key(key) => document::cbor::encode(key, encoder, context),
            Hint::Natural(Direction::Forward) => 1_i8.encode(encoder, context),
            Hint::Natural(Direction::Reverse) => (-1_i8).encode(encoder, context),
        }
    }
}

impl<'b, C> Decode<'b, C> for Hint {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Hint, minicbor::decode::Error> {
        match decoder.datatype()? {
            Type::String => Decode::decode(decoder, context).map(Hint::Name),
            Type::Bytes => document::cbor::decode(decoder, context).map(Hint::Key),
            _ => match i8::decode(decoder, context)? {
                1 => Ok(Hint::Natural(Direction::Forward)),
                -1 => Ok(Hint::Natural(Direction::Reverse)),
                other => Err(minicbor::decode::Error::message(format!("{other} is not a direction"))),
            },
        }
    }
}
