//! The order of hits: `sort`, `searchAfter` and `searchBefore`.
//!
//! The position of a hit is its sort key followed by its document's key. A token is a position after a hash of the sort. The rank of
//! a hit is its position, except with `searchBefore`, where the inverted position comes first.
//!
//! Invariant: no sort key is a prefix of another, nor is any position.

use std::sync::Arc;

use base::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use document::key;

use crate::argument::{Argument, unindexed};
use crate::column::Column;
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, check_path};
use crate::reader::Reader;
use crate::scalar;

const CRITERIA_MAX: usize = 32;

#[derive(Debug)]
struct Criterion {
    /// `None` for the score.
    field: Option<FieldName>,
    is_descending: bool,
    /// What stands for null and for a missing value.
    no_data: u8,
}

#[derive(Debug)]
pub(crate) struct Order {
    criteria: Vec<Criterion>,
    pub(crate) is_reversed: bool,
    /// The position in the client's token.
    start: Option<Vec<u8>>,
}

impl Order {
    pub(crate) fn parse(stage: &Argument<'_>, definition: &Definition) -> Result<Order> {
        let mut order = Order {
            criteria: vec![Criterion { field: None, is_descending: true, no_data: 0 }],
            is_reversed: false,
            start: None,
        };
        if let Some(sort) = stage.get("sort") {
            order.criteria = sort
                .fields()?
                .take(CRITERIA_MAX + 1)
                .map(|(path, options)| criterion(path, &options, definition))
                .collect::<Result<_>>()?;
            if !(1..=CRITERIA_MAX).contains(&order.criteria.len()) {
                return Err(sort.invalid(format_args!("must have 1 to {CRITERIA_MAX} fields")));
            }
        }
        let (after, before) = (stage.get("searchAfter"), stage.get("searchBefore"));
        if let (Some(_), Some(before)) = (&after, &before) {
            return Err(before.invalid("cannot be combined with searchAfter"));
        }
        order.is_reversed = before.is_some();
        if let Some(token) = after.or(before) {
            let bytes = STANDARD.decode(token.string()?).unwrap_or_default();
            let position = bytes
                .strip_prefix(&order.hash())
                .ok_or_else(|| token.invalid("is no searchSequenceToken of a search with this sort"))?;
            order.start = Some(position.to_vec());
        }
        Ok(order)
    }

    fn hash(&self) -> [u8; 4] {
        let mut bytes = Vec::new();
        for Criterion { field, is_descending, no_data } in &self.criteria {
            bytes.extend(
                field.iter().flat_map(FieldName::as_bytes).chain(&[u8::from(*is_descending), *no_data]),
            );
        }
        (key::hash(&bytes) as u32).to_le_bytes()
    }

    fn position<'r>(&self, rank: &'r [u8]) -> &'r [u8] {
        if self.is_reversed { &rank[rank.len() / 2..] } else { rank }
    }

    pub(crate) fn token(&self, rank: &[u8]) -> String {
        STANDARD.encode([&self.hash(), self.position(rank)].concat())
    }

    /// The position after which a page begins, in the direction of the search.
    pub(crate) fn start(&self, after: Option<&[u8]>) -> Option<Vec<u8>> {
        after
            .map(|rank| self.position(rank))
            .or(self.start.as_deref())
            .map(|position| self.directed(position))
    }

    /// Inverts bytes if the search is reversed.
    pub(crate) fn directed(&self, bytes: &[u8]) -> Vec<u8> {
        bytes.iter().map(|byte| if self.is_reversed { !byte } else { *byte }).collect()
    }

    pub(crate) fn rank(&self, sort_key: &[u8], key: &[u8]) -> Vec<u8> {
        match self.is_reversed {
            false => [sort_key, key].concat(),
            true => [sort_key, &self.directed(key), &self.directed(sort_key), key].concat(),
        }
    }

    /// Whether a higher score always comes first.
    pub(crate) fn prefers_score(&self) -> bool {
        self.criteria
            .first()
            .is_some_and(|first| first.field.is_none() && first.is_descending != self.is_reversed)
    }

    /// Whether the lower row of a segment comes first among those with an equal first criterion.
    pub(crate) fn breaks_ties_by_row(&self) -> bool {
        self.criteria.len() == 1 && !self.is_reversed
    }

    pub(crate) fn open(&self, reader: &Reader<'_>) -> segments::Result<SortKeys<'_>> {
        let columns = self
            .criteria
            .iter()
            .map(|criterion| criterion.field.as_ref().map(|field| Column::open(reader, field)).transpose());
        Ok(SortKeys { order: self, columns: columns.collect::<segments::Result<_>>()? })
    }
}

fn criterion(path: &str, options: &Argument<'_>, definition: &Definition) -> Result<Criterion> {
    let is_descending = |direction: &Argument<'_>| match direction.number() {
        Ok(1.0) => Ok(false),
        Ok(-1.0) => Ok(true),
        _ => Err(direction.invalid("must be 1 or -1")),
    };
    if let Some(meta) = options.get("$meta") {
        options.allow(&["$meta", "order"])?;
        meta.choice(&[("searchScore", ())])?;
        return Ok(Criterion {
            field: None,
            is_descending: options.get("order").as_ref().map_or(Ok(true), is_descending)?,
            no_data: 0,
        });
    }
    if !definition.types(Level::ROOT, check_path(path, options)?).is_some_and(|types| types.has_scalars()) {
        return Err(unindexed(&options.name, path, "token, number, date, boolean, objectId or uuid"));
    }
    let direction = match options.value.as_document() {
        Some(_) => options.allow(&["order", "noData"]).and_then(|()| options.require("order"))?,
        None => options.clone(),
    };
    Ok(Criterion {
        field: Some(FieldName::new(Level::ROOT, path, Content::Scalars)),
        is_descending: is_descending(&direction)?,
        no_data: options.optional_choice("noData", &[("lowest", 0), ("highest", u8::MAX)])?,
    })
}

/// The sort keys of the rows of one segment.
pub(crate) struct SortKeys<'a> {
    order: &'a Order,
    columns: Vec<Option<Arc<Column>>>,
}

impl SortKeys<'_> {
    /// Whether the first field alone shows that a row comes after another, which is cheaper than comparing their keys.
    #[inline]
    pub(crate) fn is_surely_after(&self, row: u32, other: u32) -> bool {
        let Some(column) = &self.columns[0] else { return false };
        // The least value may be null, whose place depends on `noData`.
        let (&[ours @ 1..=u32::MAX], &[theirs @ 1..=u32::MAX]) =
            (column.ordinals(row), column.ordinals(other))
        else {
            return false;
        };
        if self.order.criteria[0].is_descending == self.order.is_reversed {
            ours > theirs
        } else {
            ours < theirs
        }
    }

    /// Replaces `out` by a key that ascends in the direction of the search.
    #[inline]
    pub(crate) fn write(&self, row: u32, score: f32, out: &mut Vec<u8>) {
        out.clear();
        for (criterion, column) in self.order.criteria.iter().zip(&self.columns) {
            let start = out.len();
            match column {
                None => out.extend_from_slice(&score.to_be_bytes()),
                Some(column) => {
                    let no_data = std::slice::from_ref(&criterion.no_data);
                    let terms = column
                        .ordinals(row)
                        .iter()
                        .map(|ordinal| column.term(*ordinal))
                        .map(|term| if term == [scalar::NULL] { no_data } else { term });
                    scalar::append_delimited(
                        if criterion.is_descending { terms.max() } else { terms.min() }.unwrap_or(no_data),
                        out,
                    );
                }
            }
            if criterion.is_descending != self.order.is_reversed {
                out[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
    }
}
