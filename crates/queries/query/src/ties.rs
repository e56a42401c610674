//! The order of documents with equal sort keys (`docs/decisions/161-ties.md`).
//!
//! The router chooses it, so that the likeliest index has it already: by the further fields of that index, and then by the keys of the
//! documents, in the direction of its scan. Always holds: the choice depends on neither a shard, a plan, a hint, a skip nor a limit.

use std::cmp::Reverse;

use base::Result;
use catalog::{CollectionRecord, IndexSpec, IndexState};
use document::number::Number;
use document::sort::{SortDirection, SortSpec};
use document::{Collation, DocBuf, DocRef, RawDoc, Value};
use minicbor::{Decode, Encode};
use storage::Direction;

/// The order of ties, as nodes send it to each other. The default is that of the documents' keys.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct TieSpec {
    /// A sort by further fields.
    #[n(0)]
    pub further: Option<DocBuf>,
    /// Whether the keys of the documents then descend.
    #[n(1)]
    pub is_reversed: bool,
}

/// The same, parsed.
#[derive(Clone, Debug)]
pub struct Ties {
    pub(crate) further: SortSpec,
    pub(crate) direction: Direction,
}

/// What the order of a read's ties depends on. Every sorted read needs it, so its filter and its sort are decoded only once.
pub(crate) struct SortedRead<'a> {
    /// Each path, and whether it descends.
    sort: Vec<(&'a [u8], bool)>,
    /// The paths that the filter has a condition on, and whether they have one value in all documents that the reader compares.
    conditions: Vec<(&'a [u8], bool)>,
    collation: &'a Collation,
}

impl<'a> SortedRead<'a> {
    /// `None` if there are no ties, or if the sort is not by fields. The reader may need only one document for each value of `grouped`.
    pub(crate) fn new(
        sort: RawDoc<'a>,
        filter: Option<RawDoc<'a>>,
        collation: &'a Collation,
        grouped: Option<&'a str>,
    ) -> Option<SortedRead<'a>> {
        let mut read =
            SortedRead { sort: Vec::with_capacity(2), conditions: Vec::with_capacity(4), collation };
        let mut fields = sort.iter();
        while let Some(field) = fields.next_element() {
            if field.name.starts_with(b"$") || field.name == b"_id" && collation.is_simple() {
                return None;
            }
            read.sort.push((field.name, Number::of(&field.decode()?)?.compare(Number::Int(0)).is_lt()));
        }
        read.conditions.extend(
            grouped.filter(|path| find(&read.sort, path).is_none()).map(|path| (path.as_bytes(), true)),
        );
        filter.inspect(|filter| read.add_conditions(*filter));
        (!read.sort.is_empty()).then_some(read)
    }

    /// Adds the conditions that every match of a filter meets.
    fn add_conditions(&mut self, filter: RawDoc<'a>) {
        let mut fields = filter.iter();
        while let Some(field) = fields.next_element() {
            match field.decode() {
                Some(Value::Array(all)) if field.name == b"$and" => {
                    for part in all.iter() {
                        if let Value::Document(DocRef::Raw(part)) = part {
                            self.add_conditions(part);
                        }
                    }
                }
                condition => self.conditions.push((field.name, condition.is_some_and(is_equality))),
            }
        }
    }

    /// `None` for a time series.
    pub(crate) fn ties(&self, record: &CollectionRecord) -> Option<TieSpec> {
        record.options.time_series.is_none().then_some(())?;
        // An implicit index comes and goes with a shard key.
        let offered = record.indexes.iter().filter(|(_, state)| *state == IndexState::Ready);
        let scans = offered.filter_map(|(index, _)| Some((index, self.scan_of(index)?)));
        let best = scans
            .filter(|(index, _)| index.is_shown() && !index.options.hidden)
            .reduce(|best, next| std::cmp::min_by_key(best, next, |(index, _)| self.unlikeliness(index)));
        let Some((index, (sorted, is_reversed))) = best else { return Some(TieSpec::default()) };
        let mut further = index.key.iter().skip(sorted).filter(|(path, _)| !self.is_fixed(path)).peekable();
        let further = further.peek().is_some().then(|| {
            let sign = if is_reversed { -1 } else { 1 };
            further
                .map(|(path, kind)| (path.clone(), (sign * kind.direction().to_i32()).into()))
                .collect::<bson::Document>()
        });
        Some(TieSpec { further: further.and_then(|further| DocBuf::encode(&further).ok()), is_reversed })
    }

    /// Least for the index that a planner most likely chooses.
    fn unlikeliness(&self, index: &IndexSpec) -> impl Ord + use<> {
        let filtered = index.key.iter().filter(|(path, _)| find(&self.conditions, path).is_some());
        let lacks_documents = index.options.partial_filter.is_some() || index.options.sparse;
        (
            index.options.collation() != self.collation,
            Reverse(filtered.count()),
            lacks_documents,
            index.key.len(),
        )
    }

    /// If an index provides the sort: the number of its fields that this takes, and whether its scan is reversed.
    fn scan_of(&self, index: &IndexSpec) -> Option<(usize, bool)> {
        let (first, _) = index.key.first()?;
        if find(&self.sort, first).is_none() && !self.is_fixed(first) {
            return None;
        }
        let (mut fields, mut is_reversed) = (index.key.iter(), None);
        for (name, descends) in self.sort.iter().filter(|(name, _)| !self.is_fixed(name)) {
            let (path, kind) = fields.find(|(path, _)| !self.is_fixed(path))?;
            let differs = *descends != (kind.direction() == SortDirection::Descending);
            if path.as_bytes() != *name
                || !kind.is_ordered()
                || *is_reversed.get_or_insert(differs) != differs
            {
                return None;
            }
        }
        let sorted = index.key.len() - fields.len();
        // A sort cannot name the fields of a reference.
        fields
            .all(|(path, kind)| kind.is_ordered() && !path.contains('$'))
            .then_some((sorted, is_reversed.unwrap_or(false)))
    }

    fn is_fixed(&self, path: impl AsRef<[u8]>) -> bool {
        find(&self.conditions, path) == Some(true)
    }
}

/// What a list first says of a path.
#[inline]
fn find(list: &[(&[u8], bool)], path: impl AsRef<[u8]>) -> Option<bool> {
    list.iter().find(|(listed, _)| *listed == path.as_ref()).map(|(_, flag)| *flag)
}

fn is_equality(condition: Value<'_>) -> bool {
    match condition {
        Value::Document(operators) if document::filter::is_operator_document(operators) => {
            let has_one =
                |list: Value<'_>| matches!(list, Value::Array(list) if list.iter().take(2).count() == 1);
            operators.get("$eq").is_some() || operators.get("$in").is_some_and(has_one)
        }
        other => !matches!(other, Value::Regex { .. }),
    }
}

impl TieSpec {
    /// Fails like [`SortSpec::parse`].
    pub(crate) fn parse(&self) -> Result<Ties> {
        let further = self.further.as_ref().map(|further| SortSpec::parse(further.as_doc())).transpose()?;
        let direction = if self.is_reversed { Direction::Reverse } else { Direction::Forward };
        Ok(Ties { further: further.unwrap_or_default(), direction })
    }
}

impl Ties {
    /// Appends to the sort key of a document what orders it among its ties. If that is equal too, the documents' keys ascend.
    #[inline]
    pub(crate) fn extend_key(
        &self,
        key: &mut Vec<u8>,
        (document, document_key): (DocRef<'_>, &[u8]),
        collation: &Collation,
    ) {
        if !self.further.is_empty() {
            // No read fails for a field that it has not named. Such a document is in no index that has this order.
            key.extend(self.further.key_by(document, collation).unwrap_or_default());
        }
        if self.direction == Direction::Reverse {
            key.extend(document_key.iter().map(|byte| !byte));
        }
    }

    /// The opposite order.
    pub(crate) fn reversed(&self) -> Ties {
        let keys =
            self.further.keys.iter().map(|(path, direction)| (path.clone(), direction.reversed())).collect();
        let direction =
            if self.direction == Direction::Forward { Direction::Reverse } else { Direction::Forward };
        Ties { further: SortSpec { keys }, direction }
    }
}
