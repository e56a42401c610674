//! Text indexes: inverted indexes whose entries have a term, and its score as their payload.
//!
//! The key has one field for the terms of all texts, whose paths are in the options. `$text` requires the index. A read of the best
//! scores adds up the payloads of each document, and fetches the highest sums first. Always holds: only indexes with such a field have
//! these options.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::filter::{Node, Predicate, no_text_index};
use document::key_values::Others;
use document::metadata::MetadataField;
use document::number::Number;
use document::sort::{SortDirection, SortSpec};
use document::text::{ALL_FIELDS, Language, StopList, TextFields};
use document::update::Update;
use document::{DocRef, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Entry, IndexKind, Properties, Required, VisitEntry, cannot, check_version, count, named, no_plan, parts,
};
use crate::bounds::{Bounds, Interval};
use crate::conditions::Conditions;
use crate::index::{IndexOptions, IndexSpec, KeyField, KeyKind};
use crate::search::{ScoreBounds, Search, TopK};

/// The second field of a text index in MongoDB's definitions: the scores of the terms.
const SCORE_PATH: &str = "_ftsx";
/// The first weight that is too large.
const WEIGHT_END: u32 = 100_000;
const VERSION_OPTION: &str = "textIndexVersion";
/// An array in a field beside the texts of a text index.
const ARRAY_BESIDE_TEXT: Code = Code(16_675);

pub(super) const PROPERTIES: Properties = Properties {
    kind: &Text,
    name: "text",
    can_collate: false,
    can_index_series: false,
    is_one_per_collection: true,
    is_in_stable_api: false,
    version_option: Some(VERSION_OPTION),
    shown_after: Some(SCORE_PATH),
    ..parts::PROPERTIES
};

impl KeyKind {
    /// The path of the field with the terms of a text index.
    pub const TEXT_PATH: &str = "_fts";
}

#[derive(Debug)]
pub(super) struct Text;

impl IndexKind for Text {
    fn parse_field(&self, _: &str, value: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(named(&[KeyKind::Text], value))
    }

    /// Replaces the text fields by one field for the terms.
    fn normalize(&self, key: &mut Vec<KeyField>) -> Result<()> {
        let Some(start) = key.iter().position(is_text) else { return Ok(()) };
        let adjacent = key.iter().skip(start).take_while(|field| is_text(field)).count();
        if adjacent < count(key, KeyKind::Text) {
            return Err(cannot("'text' fields in index must all be adjacent"));
        }
        let terms = [(KeyKind::TEXT_PATH.to_owned(), KeyKind::Text)];
        let is_definition = key.splice(start..start + adjacent, terms.clone()).eq(terms);
        if is_definition && key.get(start + 1).is_some_and(|(path, _)| path == SCORE_PATH) {
            key.remove(start + 1);
        }
        Ok(())
    }

    fn read_options(
        &self,
        written: &[KeyField],
        source: DocRef<'_>,
        options: &mut IndexOptions,
    ) -> Result<()> {
        check_version(source, VERSION_OPTION)?;
        let paths: Vec<String> =
            written.iter().filter(|field| is_text(field)).map(|(path, _)| path.clone()).collect();
        options.text = text_fields(&paths, source)?;
        Ok(())
    }

    fn describe(&self, options: &IndexOptions, definition: &mut Document) {
        if let Some(text) = &options.text {
            let weights =
                text.weights.iter().map(|(path, weight)| (path.clone(), Bson::Int32(weight.cast_signed())));
            definition.insert("weights", weights.collect::<Document>());
            definition.insert("default_language", text.default_language.name());
            definition.insert("language_override", &text.language_override);
        }
    }

    fn complete(&self, options: &mut IndexOptions) {
        if let Some(text) = &mut options.text {
            Arc::make_mut(text).stop_list = StopList::MongoDb;
        }
    }

    fn entries(
        &self,
        index: &IndexSpec,
        source: (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        let (Some(fields), Some(position)) = (&index.options.text, index.key.iter().position(is_text)) else {
            return Ok(());
        };
        let scores = fields.index_terms(source.0)?;
        let terms = |_: &KeyField| Ok(scores.keys().map(|term| Some(Value::String(term))).collect());
        parts::entries(index, source, &terms, refuse_array, &mut |entry| {
            let score = entry.values.get(position).and_then(|term| scores.get(term.as_ref()?.as_str()?));
            let payload = score.map(|score| (*score as f32).to_le_bytes());
            visit(&Entry { payload: payload.as_slice().as_flattened(), ..*entry })
        })
    }

    fn is_touched(&self, index: &IndexSpec, _: &str, update: &Update) -> bool {
        index.options.text.as_ref().is_some_and(|fields| fields.is_touched(&|path| update.touches(path)))
    }

    fn part_bounds(&self, _: &IndexSpec, _: &KeyField, conditions: &Conditions<'_>) -> Bounds {
        let Some(search) = conditions.text else { return Bounds::full() };
        Bounds::from_intervals(
            search.index_terms().into_iter().map(|term| Interval::point(term.into())).collect(),
        )
    }

    fn implies_parts(&self, _: &str, conditions: &Conditions<'_>) -> bool {
        conditions.text.is_some()
    }

    /// Fails with `IndexNotFound` (27) without a text index, `NoQueryExecutionPlans` (291) if it is not usable, and `BadValue` (2) for
    /// a hint.
    fn check_required(&self, read: &Required<'_>) -> Result<()> {
        if read.filter.text().is_none() {
            return Ok(());
        }
        if read.has_hint {
            return Err(Error::bad_value("text and hint not allowed in same query"));
        }
        let has_text = |index: &&IndexSpec| index.options.text.is_some();
        match read.indexes.iter().copied().find(has_text) {
            Some(index) => check_usable(index, read),
            None if read.hidden.iter().any(has_text) => {
                Err(no_plan("need exactly one text index for $text query"))
            }
            None => Err(no_text_index()),
        }
    }

    fn search(&self, _: &IndexSpec, read: TopK<'_>, is_chosen: bool) -> Option<Search> {
        let first = read
            .sort?
            .keys
            .first()
            .filter(|(_, direction)| is_chosen && *direction == SortDirection::Descending)?;
        let by_score = SortSpec { keys: vec![first.clone()] }.metadata().eq([MetadataField::TextScore]);
        (by_score && Conditions::of(read.filter).text.is_some())
            .then(|| Search::BestFirst { scores: Arc::new(Text) })
    }
}

impl ScoreBounds for Text {
    fn of_entry(&self, payload: &[u8]) -> Option<f32> {
        payload.try_into().ok().map(f32::from_le_bytes)
    }
}

fn is_text((_, kind): &KeyField) -> bool {
    *kind == KeyKind::Text
}

/// The texts of a text index: those in the key and those with a weight. `None` if it is no text index.
///
/// Fails with `CannotCreateIndex` (67) for invalid weights or languages, and with `TypeMismatch` (14).
fn text_fields(paths: &[String], source: DocRef<'_>) -> Result<Option<Arc<TextFields>>> {
    let string = |name: &str| source.get(name).and_then(|value| value.as_str());
    let given = weights(source)?;
    if paths.is_empty() {
        return match given {
            Some(_) => Err(cannot("the field 'weights' can only be specified with text indexes")),
            None => Ok(None),
        };
    }
    let in_key = paths.iter().filter(|path| *path != KeyKind::TEXT_PATH);
    let mut weights: BTreeMap<String, u32> = in_key.map(|path| (path.clone(), 1)).collect();
    weights.extend(given.unwrap_or_default());
    if weights.is_empty() {
        return Err(cannot("a text index needs at least one field with text, in its key or in 'weights'"));
    }
    for path in weights.keys() {
        let is_valid = |part: &str| !part.is_empty() && !part.starts_with('$');
        if path != ALL_FIELDS && !path.split('.').all(is_valid) {
            return Err(cannot(format!("'{path}' is no field that a text index can have")));
        }
    }
    let language = string("default_language").unwrap_or("english");
    let default_language = Language::find(language).ok_or_else(|| {
        cannot(format!("default_language is not valid: the language '{language}' is not supported"))
    })?;
    let language_override = string("language_override").unwrap_or("language");
    if language_override.is_empty() || language_override.starts_with('$') {
        return Err(cannot("language_override is not valid: it must be the name of a field"));
    }
    Ok(Some(Arc::new(TextFields {
        weights,
        default_language,
        language_override: language_override.to_owned(),
        stop_list: StopList::default(),
    })))
}

fn weights(source: DocRef<'_>) -> Result<Option<BTreeMap<String, u32>>> {
    let document = match source.get("weights") {
        None => return Ok(None),
        Some(Value::String(ALL_FIELDS)) => return Ok(Some(BTreeMap::from([(ALL_FIELDS.to_owned(), 1)]))),
        Some(Value::String(_) | Value::Array(_)) => return Err(cannot("'weights' must be an object")),
        Some(Value::Document(document)) => document,
        Some(other) => {
            let found = other.kind().name();
            return Err(Error::type_mismatch(format!(
                "The field 'weights' must be an object, but got {found}"
            )));
        }
    };
    let weight = |(path, value): (&str, Value<'_>)| {
        let number =
            Number::of(&value).and_then(Number::truncated).and_then(|weight| u32::try_from(weight).ok());
        let weight = number.filter(|weight| (1..WEIGHT_END).contains(weight)).ok_or_else(|| {
            cannot(format!(
                "text index weight must be in the exclusive interval (0,{WEIGHT_END}): the weight of '{path}'"
            ))
        })?;
        Ok((path.to_owned(), weight))
    };
    document.iter().map(weight).collect::<Result<_>>().map(Some)
}

fn refuse_array(path: &str) -> Result<()> {
    let message =
        format!("cannot have a multi-key as a prefix to a text index: there is an array at '{path}'");
    Err(Error::new(ARRAY_BESIDE_TEXT, message))
}

fn check_usable(index: &IndexSpec, read: &Required<'_>) -> Result<()> {
    let conditions = Conditions::of(read.filter);
    let is_usable = |conditions: &Conditions<'_>| {
        let mut prefix = index.key.iter().take_while(|field| !is_text(field));
        conditions.text.is_some()
            && prefix.all(|(path, _)| {
                conditions.on_path(path).any(|predicate| matches!(predicate, Predicate::Eq(_)))
            })
    };
    if conditions.text.is_some() && !is_usable(&conditions) {
        return Err(no_plan(
            "failed to use text index to satisfy $text query (if text index is compound, are equality predicates given \
             for all prefix fields?)",
        ));
    }
    let has_text = |node: &Node| Conditions::of_node(node, &conditions.collation).text.is_some();
    let ors = conditions.ors.iter().filter(|branches| branches.iter().any(has_text));
    for branch in ors.flat_map(|branches| branches.iter()) {
        let conditions = Conditions::of_branch(branch, &conditions);
        if !is_usable(&conditions) && !(read.is_indexed)(&conditions) {
            return Err(no_plan(
                "Failed to produce a solution for TEXT under OR - other non-TEXT clauses under OR have to be indexed as \
                 well.",
            ));
        }
    }
    Ok(())
}

pub(in crate::index) fn serialize_text<S: Serializer>(
    fields: &Option<Arc<TextFields>>,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    fields.as_deref().serialize(serializer)
}

pub(in crate::index) fn deserialize_text<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<Arc<TextFields>>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(Arc::new))
}
