//! The documents that exceed a limit, and that an index therefore has only in part.
//!
//! A segment records them beside its terms (`FieldNumber::OMISSIONS`). Invariant: a document is listed exactly as long as its row lives, so
//! restarts and merges change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bson::{Bson, Document, doc};
use document::display::{SHOWN_BYTES_MAX, show_value};
use document::{DocBuf, DocRef, EvalContext, Value, key};
use minicbor::{Decode, Encode};
use segments::{Bitmap, Result, Segment};

use crate::analysis::first_chars;
use crate::definition::Definition;
use crate::dictionary::FieldNumber;
use crate::field::{Content, FieldName, Level, Limit, visit_strings};
use crate::reader::{Reader, RowSet};
use crate::revision::Revision;

/// A wildcard path leaves out the fields that only documents with more than so many have.
const TEXT_FIELDS_MAX: usize = 10_000;
/// A facet counts so many bytes of the distinct strings of one document, each with `FACET_STRING_BYTES` more.
pub(crate) const FACET_BYTES_MAX: usize = 4 << 20;
pub(crate) const FACET_STRING_BYTES: usize = 64;
/// A smaller document reaches neither limit.
const LARGE_BYTES_MIN: usize = 8 * TEXT_FIELDS_MAX;
const SHOWN_PATH_CHARS_MAX: usize = 100;

/// The documents that an index has only in part.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Omissions {
    /// Their number.
    #[n(0)]
    pub documents: u64,
    /// Up to [`Omissions::LISTED_MAX`] of them.
    #[n(1)]
    pub listed: Vec<Omission>,
}

/// One of the [`Omissions`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Omission {
    /// The limit that it exceeds, as the rest of a sentence about the document. It reveals nothing of its contents.
    #[n(0)]
    pub reason: String,
    /// Its `_id`, as text if that is long, and the `path` that exceeds the limit if there is one.
    #[cbor(n(1), with = "document::cbor")]
    pub place: Document,
}

impl Omissions {
    /// The most documents that are named.
    pub const LISTED_MAX: usize = 10;

    /// Adds those of another shard.
    pub fn merge(&mut self, other: &Omissions) {
        self.documents = self.documents.saturating_add(other.documents);
        self.listed.extend(
            other.listed.iter().take(Omissions::LISTED_MAX.saturating_sub(self.listed.len())).cloned(),
        );
    }
}

/// The rows of a segment with an omission, also the dead ones. Empty for most segments.
pub(crate) struct OmittedRows {
    all: Bitmap,
    /// Those with too many fields.
    pub(crate) wide: Bitmap,
}

impl OmittedRows {
    pub(crate) fn of(
        definition: &Definition,
        segment: &Segment,
        cx: &EvalContext,
    ) -> Result<Arc<OmittedRows>> {
        segment.file().decoded(0, || {
            let reader = Reader::new(definition, segment, cx)?;
            let (mut all, mut wide) = (RowSet::new(&reader, Level::ROOT), RowSet::new(&reader, Level::ROOT));
            reader.scan(FieldNumber::OMISSIONS, &(Vec::new()..vec![u8::MAX]), &mut |name, terms| {
                if name.is_empty() || FieldName::from_stored(name).has(Content::Beyond(Limit::TextFields)) {
                    wide.add(&terms.entry()?)?;
                }
                all.add(&terms.entry()?)
            })?;
            let rows = OmittedRows { all: all.finish(), wide: wide.finish() };
            let bytes =
                size_of::<OmittedRows>() + size_of_val(rows.all.words()) + size_of_val(rows.wide.words());
            Ok((rows, bytes))
        })
    }
}

impl Definition {
    /// The omissions in some segments. `fetch` returns the document with a key, if it still exists. Segments that are about to be revised
    /// are left out, because most of their omissions end then.
    pub fn omissions(
        &self,
        segments: &[Segment],
        fetch: &dyn Fn(&[u8]) -> Result<Option<DocBuf>>,
        cx: &EvalContext,
    ) -> Result<Omissions> {
        let mut found = Omissions::default();
        for segment in segments.iter().filter(|segment| Revision::of(segment) > Revision::First) {
            for row in
                OmittedRows::of(self, segment, cx)?.all.iter().filter(|row| segment.live().contains(*row))
            {
                if found.listed.len() < Omissions::LISTED_MAX {
                    let Some(omission) = self.omission(segment, row, fetch, cx)? else { continue };
                    found.listed.push(omission);
                }
                found.documents += 1;
            }
        }
        Ok(found)
    }

    fn omission(
        &self,
        segment: &Segment,
        row: u32,
        fetch: &dyn Fn(&[u8]) -> Result<Option<DocBuf>>,
        cx: &EvalContext,
    ) -> Result<Option<Omission>> {
        // These documents are large, and reports are frequent.
        let cached =
            segment.file().decoded(row.into(), || Ok((OnceLock::<Omission>::new(), 2 * SHOWN_BYTES_MAX)))?;
        if let Some(known) = cached.get() {
            return Ok(Some(known.clone()));
        }
        let Some(document) = fetch(&segment.key(row)?)? else { return Ok(None) };
        let mut first = None;
        Reader::new(self, segment, cx)?.scan(
            FieldNumber::OMISSIONS,
            &(Vec::new()..vec![u8::MAX]),
            &mut |name, terms| {
                if first.is_none() && terms.entry()?.postings(segment.file(), false)?.seek(row)? == row {
                    first = Some(FieldName::from_stored(name));
                }
                Ok(())
            },
        )?;
        let name = first.unwrap_or_default();
        let mut place = doc! { "_id": bounded(&document.as_doc().get("_id").unwrap_or(Value::Null)) };
        if !name.path().is_empty() {
            place.insert("path", first_chars(name.path(), SHOWN_PATH_CHARS_MAX));
        }
        Ok(Some(cached.get_or_init(|| Omission { reason: reason(&name).to_owned(), place }).clone()))
    }
}

fn bounded(id: &Value<'_>) -> Bson {
    let mut encoded = Vec::new();
    key::encode(id, &mut encoded);
    if encoded.len() <= SHOWN_BYTES_MAX / 4 { id.to_bson() } else { show_value(id).into() }
}

fn reason(name: &FieldName) -> &'static str {
    let reasons = [
        (Content::Beyond(Limit::PathBytes), "has a path of more than 1,024 bytes"),
        (
            Content::Beyond(Limit::Tokens),
            "has a string with a term of more than 32,766 bytes, or with over a million n-grams",
        ),
        (
            Content::Beyond(Limit::FacetStrings),
            "has more than 4 MiB of distinct strings in one field, which a facet counts only in part",
        ),
        (
            Content::Beyond(Limit::TextFields),
            "has more than 10,000 fields with text, which a wildcard path searches only in part",
        ),
        (Content::Locations, "has too many or too complex geometries"),
    ];
    match reasons.into_iter().find(|(content, _)| name.has(*content)) {
        Some((_, reason)) => reason,
        None if name.as_bytes().is_empty() => "has too many fields (the limit is about 70,000)",
        None => "needs more than 22 MiB of index (about 250,000 distinct terms or 70,000 fields)",
    }
}

/// The omissions that follow from all strings of a document together. Without them, it could make a search exceed its own limits.
pub(crate) fn of_whole(definition: &Definition, document: DocRef<'_>) -> Vec<FieldName> {
    if matches!(document, DocRef::Raw(raw) if raw.bytes().len() < LARGE_BYTES_MIN) {
        return Vec::new();
    }
    // Hashes stand for the paths and the strings, which could take several times the size of the document.
    let (mut text_fields, mut strings, mut facet_bytes) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    let mut large_facet = None;
    let _ = visit_strings(Value::Document(document), &mut String::new(), &mut |path, text| {
        let field = key::hash(path.as_bytes());
        if text_fields.len() <= TEXT_FIELDS_MAX
            && definition.types_anywhere(path).any(|(_, types)| types.string("").is_some())
        {
            text_fields.insert(field);
        }
        if large_facet.is_none()
            && let Some(term) = definition.types(Level::ROOT, path).and_then(|types| types.facet_term(text))
            && strings.insert(field.wrapping_mul(3) ^ key::hash(&term))
        {
            let bytes: &mut usize = facet_bytes.entry(field).or_default();
            *bytes += FACET_STRING_BYTES + term.len();
            large_facet = (*bytes > FACET_BYTES_MAX)
                .then(|| FieldName::new(Level::ROOT, path, Content::Beyond(Limit::FacetStrings)));
        }
        Ok(())
    });
    let wide = (text_fields.len() > TEXT_FIELDS_MAX)
        .then(|| FieldName::new(Level::ROOT, "", Content::Beyond(Limit::TextFields)));
    wide.into_iter().chain(large_facet).collect()
}
