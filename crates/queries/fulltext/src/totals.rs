//! The count and the facets of all matches.
//!
//! Invariant: they are exact, and a document counts at most once in a bucket. So shards send all their values of a string facet.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::{Reservation, Result};
use bson::{Bson, Document, doc};
use minicbor::{Decode, Encode};

use crate::analysis::MAX_TOKEN_BYTES;
use crate::argument::{Argument, invalid, unindexed};
use crate::column::Column;
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, parse_path};
use crate::matcher::Match;
use crate::omissions::{FACET_BYTES_MAX, FACET_STRING_BYTES};
use crate::reader::Reader;
use crate::scalar;

const FACETS_MAX: usize = 100;
const BUCKETS_MAX: u32 = 1000;
/// For the distinct strings of all facets in one shard, each with `FACET_STRING_BYTES` more.
const STRINGS_BYTES_MAX: usize = 16 << 20;
/// So many strings are within the limit of their document, however long they are.
const FEW_STRINGS: usize = FACET_BYTES_MAX / (FACET_STRING_BYTES + MAX_TOKEN_BYTES);

/// What a search counts in all its matches.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Totals {
    #[n(0)]
    pub(crate) matches: u64,
    /// By the number of the facet.
    #[n(1)]
    facets: BTreeMap<usize, BTreeMap<Bucket, u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
enum Bucket {
    #[n(0)]
    String(#[n(0)] String),
    /// The index of its lower boundary. That of the last boundary stands for the default bucket.
    #[n(1)]
    Range(#[n(0)] usize),
}

impl Totals {
    /// Adds those of another shard.
    pub fn merge(&mut self, other: Totals) {
        self.matches = self.matches.saturating_add(other.matches);
        for (facet, buckets) in other.facets {
            for (bucket, count) in buckets {
                self.add(facet, bucket, count);
            }
        }
    }

    /// Returns whether the bucket is new.
    fn add(&mut self, facet: usize, bucket: Bucket, count: u64) -> bool {
        let sum = self.facets.entry(facet).or_default().entry(bucket).or_default();
        std::mem::replace(sum, sum.saturating_add(count)) == 0
    }
}

#[derive(Debug)]
pub(crate) struct Facet {
    number: usize,
    name: String,
    field: FieldName,
    tag: u8,
    buckets: Buckets,
}

#[derive(Debug)]
enum Buckets {
    /// So many of the most frequent.
    Strings(usize),
    /// With the `_id` of each bucket, also of the default one if there is one.
    Ranges { boundaries: Vec<Vec<u8>>, ids: Vec<Bson> },
}

impl Facet {
    pub(crate) fn parse_all(
        facets: &Argument<'_>,
        definition: &Definition,
        memory: &Reservation,
    ) -> Result<Vec<Facet>> {
        if !(1..=FACETS_MAX).contains(&facets.document()?.iter().count()) {
            return Err(facets.invalid(format_args!("must have 1 to {FACETS_MAX} facets")));
        }
        facets
            .fields()?
            .enumerate()
            .map(|(number, (name, options))| {
                let facet = Facet::parse(number, name, &options, definition)?;
                // Each boundary is kept as a term and as a value.
                memory.grow(name.len() + 3 * options.parsed_bytes()).map(|()| facet)
            })
            .collect()
    }

    fn parse(number: usize, name: &str, options: &Argument<'_>, definition: &Definition) -> Result<Facet> {
        let kinds = [
            ("string", (scalar::STRING, "token")),
            ("number", (scalar::NUMBER, "number")),
            ("date", (scalar::DATE, "date")),
        ];
        let ((tag, needed), path) =
            (options.require("type")?.choice(&kinds)?, parse_path(&options.require("path")?)?);
        let content = match (tag, definition.types(Level::ROOT, path)) {
            (scalar::STRING, Some(types)) if types.has_string_facet => Content::Facet,
            (scalar::STRING, Some(types)) if types.token.is_some() => Content::Scalars,
            (scalar::NUMBER, Some(types)) if types.number.is_some() => Content::Scalars,
            (scalar::DATE, Some(types)) if types.has_date => Content::Scalars,
            _ => return Err(unindexed(&options.name, path, needed)),
        };
        let buckets = if tag == scalar::STRING {
            options.allow(&["type", "path", "numBuckets"])?;
            Buckets::Strings(options.integer_or("numBuckets", 10, 1..=BUCKETS_MAX)? as usize)
        } else {
            parse_ranges(options, tag, needed)?
        };
        Ok(Facet {
            number,
            name: name.to_owned(),
            field: FieldName::new(Level::ROOT, path, content),
            tag,
            buckets,
        })
    }

    pub(crate) fn open(&self, reader: &Reader<'_>) -> segments::Result<FacetCounter<'_>> {
        let column = Column::open(reader, &self.field)?;
        let (boundaries, buckets) = match &self.buckets {
            Buckets::Strings(_) => (Vec::new(), column.values()),
            Buckets::Ranges { boundaries, .. } => {
                (boundaries.iter().map(|term| column.values_before(term)).collect(), boundaries.len())
            }
        };
        reader.memory.grow(buckets * size_of::<Tally>())?;
        let of_type = column.values_before(&[self.tag])..column.values_before(&[self.tag + 1]);
        Ok(FacetCounter {
            facet: self,
            column,
            of_type,
            boundaries,
            tallies: vec![Tally::default(); buckets],
        })
    }

    /// Its field in the metadata of the search.
    pub(crate) fn report(&self, totals: &mut Totals) -> (String, Bson) {
        let counts = totals.facets.remove(&self.number).unwrap_or_default();
        let bucket = |id: Bson, count: u64| doc! { "_id": id, "count": count.cast_signed() };
        let buckets: Vec<Document> = match &self.buckets {
            Buckets::Strings(limit) => {
                let mut strings =
                    Vec::from_iter(counts.into_iter().filter_map(|(bucket, count)| match bucket {
                        Bucket::String(text) => Some((text, count)),
                        Bucket::Range(_) => None,
                    }));
                strings.sort_by_key(|(_, count)| !count);
                strings.into_iter().take(*limit).map(|(text, count)| bucket(text.into(), count)).collect()
            }
            Buckets::Ranges { ids, .. } => ids
                .iter()
                .zip(0..)
                .map(|(id, index)| {
                    bucket(id.clone(), counts.get(&Bucket::Range(index)).copied().unwrap_or(0))
                })
                .collect(),
        };
        (self.name.clone(), doc! { "buckets": buckets }.into())
    }
}

fn parse_ranges(options: &Argument<'_>, tag: u8, type_name: &str) -> Result<Buckets> {
    options.allow(&["type", "path", "boundaries", "default"])?;
    let (mut boundaries, mut ids) = (Vec::new(), Vec::new());
    for boundary in options.require("boundaries")?.list(2..=BUCKETS_MAX as usize)? {
        let term = scalar::term(&boundary.value)
            .filter(|term| term[0] == tag)
            .ok_or_else(|| boundary.expected(&format!("a {type_name}")))?;
        if boundaries.last() >= Some(&term) {
            return Err(boundary.invalid("must be above the boundary before it"));
        }
        boundaries.push(term);
        ids.push(boundary.value.to_bson());
    }
    ids.pop();
    ids.extend(options.get("default").map(|name| name.string()).transpose()?.map(Bson::from));
    Ok(Buckets::Ranges { boundaries, ids })
}

#[derive(Clone, Default)]
struct Tally {
    rows: u32,
    /// The last row plus one.
    rows_end: u32,
}

/// Counts one facet in one segment. Values are ordinals of the column.
pub(crate) struct FacetCounter<'a> {
    facet: &'a Facet,
    column: Arc<Column>,
    of_type: Range<u32>,
    /// Empty for strings, of which each has a tally.
    boundaries: Vec<u32>,
    tallies: Vec<Tally>,
}

impl FacetCounter<'_> {
    pub(crate) fn add(&mut self, matches: &[Match]) {
        for found in matches {
            let mut ordinals = self.column.ordinals(found.row);
            if ordinals.len() > FEW_STRINGS && self.boundaries.is_empty() {
                ordinals = within_limit(&self.column, ordinals, &self.of_type);
            }
            for &ordinal in ordinals.iter().filter(|ordinal| self.of_type.contains(ordinal)) {
                let bucket = match self.boundaries.len() {
                    0 => ordinal as usize,
                    all => self
                        .boundaries
                        .partition_point(|boundary| *boundary <= ordinal)
                        .checked_sub(1)
                        .unwrap_or(all - 1),
                };
                let tally = &mut self.tallies[bucket];
                tally.rows += u32::from(std::mem::replace(&mut tally.rows_end, found.row + 1) <= found.row);
            }
        }
    }

    /// `memory` is that of the strings in `totals`.
    pub(crate) fn finish(self, totals: &mut Totals, memory: &Reservation) -> Result<()> {
        for (index, tally) in self.tallies.iter().enumerate().filter(|(_, tally)| tally.rows > 0) {
            if !self.boundaries.is_empty() {
                totals.add(self.facet.number, Bucket::Range(index), tally.rows.into());
                continue;
            }
            let text = self.column.term(index as u32).get(1..).unwrap_or_default();
            if totals.add(
                self.facet.number,
                Bucket::String(String::from_utf8_lossy(text).into_owned()),
                tally.rows.into(),
            ) {
                memory.grow(FACET_STRING_BYTES + text.len())?;
            }
            if memory.used() > STRINGS_BYTES_MAX {
                return Err(invalid(
                    &format!("facet.facets.{}", self.facet.name),
                    "has too many distinct strings; narrow the search",
                ));
            }
        }
        Ok(())
    }
}

/// The first values of a row, as far as its strings are within the limit of one document.
#[cold]
fn within_limit<'a>(column: &Column, ordinals: &'a [u32], strings: &Range<u32>) -> &'a [u32] {
    let mut bytes = 0;
    let fitting = ordinals.iter().take_while(|ordinal| {
        bytes +=
            if strings.contains(ordinal) { FACET_STRING_BYTES + column.term(**ordinal).len() } else { 0 };
        bytes <= FACET_BYTES_MAX
    });
    &ordinals[..fitting.count()]
}
