//! The `_id` of a document, and the filters that select by it.

use std::fmt;

use bson::{Bson, Document, doc};
use document::DocBuf;

use crate::{Error, Result};

/// The most bytes of ids in one filter.
const FILTER_BYTES: usize = 1 << 20;
/// The most ids in one filter.
pub(crate) const IDS_IN_GROUP: usize = 2_000;

/// Kept as `{_id: VALUE}`. Ids are equal if their bytes are: which others are the same, the servers decide.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Id(DocBuf);

impl Id {
    pub(crate) fn new(value: &Bson) -> Result<Id> {
        DocBuf::encode(&doc! { "_id": value }).map(Id).map_err(|error| Error::Refused(error.message))
    }

    pub(crate) fn of(document: &DocBuf) -> Result<Id> {
        let value = document.as_doc().get("_id");
        Id::new(
            &value
                .ok_or_else(|| Error::Refused("the source has a document without an _id".to_owned()))?
                .to_bson(),
        )
    }

    pub(crate) fn value(&self) -> Bson {
        self.0.as_doc().get("_id").map_or(Bson::Null, |value| value.to_bson())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.200}", self.value().to_string())
    }
}

/// Divides ids into groups that fit into a filter, and have at most `count_max`.
pub(crate) fn groups(ids: &[Id], count_max: usize) -> impl Iterator<Item = &[Id]> {
    portions(ids, count_max, FILTER_BYTES, |id| id.0.bytes().len())
}

/// Divides items in order. Only a portion of one item may have more than `bytes_max`.
pub(crate) fn portions<T>(
    mut left: &[T],
    count_max: usize,
    bytes_max: usize,
    size: fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |item: &&T| {
            bytes += size(item);
            bytes <= bytes_max
        };
        let count = left.iter().take(count_max).take_while(fits).count();
        left.split_off(..count.max(1))
    })
}

pub(crate) fn among(ids: &[Id]) -> Document {
    doc! { "_id": { "$in": Vec::from_iter(ids.iter().map(Id::value)) } }
}

/// Unlike the operators of a filter, those of an expression compare values of different types.
pub(crate) fn between(after: Option<&Id>, through: Option<&Id>) -> Document {
    let bound = |(operator, id): (&str, Option<&Id>)| {
        Some(doc! { "$expr": { operator: ["$_id", { "$literal": id?.value() }] } })
    };
    let bounds = Vec::from_iter([("$gt", after), ("$lte", through)].into_iter().filter_map(bound));
    if bounds.is_empty() {
        Document::new()
    } else {
        doc! { "$and": bounds }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portions_keep_both_limits_and_lose_nothing() {
        let sizes = [1, 1, 1, 1, 9, 20, 4, 6, 1];
        let found = Vec::from_iter(portions(&sizes, 3, 10, |size| *size));
        assert_eq!(found, [&[1, 1, 1][..], &[1, 9], &[20], &[4, 6], &[1]]);
    }
}
