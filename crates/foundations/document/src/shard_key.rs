//! Shard keys: the fields whose values determine the shard of a document.
//!
//! They are used by `query` (whether a shard owns a document or a read concerns it) and `cluster::resolve` (which shards a filter
//! can match).
//!
//! A *placement key* only says where a new document goes, and forbids nothing (`query::placement_key`).
//!
//! Invariants: if a filter matches a document and yields a list of hashes, the document's hash is in the list. A
//! missing field counts as null. Under a placement key, no filter yields such a list.

use std::ops::ControlFlow;

use base::{Code, Epoch, Error, Result};
use bson::Bson;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};
use serde::{Deserialize, Serialize};

use crate::cbor;
use crate::collation::Collation;
use crate::filter::{Filter, Node, Predicate};
use crate::key;
use crate::path::{Leaf, Part, Path, walk};
use crate::value::{DocBuf, DocRef, DocWriter, RawDoc, RawElement, Value};

/// Most fields of a shard key.
pub const SHARD_KEY_FIELDS_MAX: usize = 32;
/// Most hashes that a filter yields. A filter with more is sent to every shard.
const HASHES_MAX: usize = 10_000;
/// As a list of names, a placement key begins with this, its generation, and the hashes that it spreads, each after a colon. No field of a key begins with a dollar sign.
const PLACEMENT_MARK: &str = "$placement";

/// The fields that determine the shard, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub struct ShardKey {
    paths: Vec<Path>,
    /// Only of a placement key. It rises whenever all documents are placed anew.
    generation: Option<Epoch>,
    /// The sorted hashes of values that have too many documents for one shard. Like null, these values name no shard.
    spread: Vec<u64>,
}

impl ShardKey {
    /// A shard key with these dotted paths, at least one.
    pub fn new<'a>(paths: impl IntoIterator<Item = &'a str>) -> ShardKey {
        let paths: Vec<Path> = paths.into_iter().map(Path::parse).collect();
        assert!(!paths.is_empty(), "a shard key has a field");
        ShardKey { paths, generation: None, spread: Vec::new() }
    }

    /// The placement key on a dotted path.
    pub fn placing_by(path: &str, generation: Epoch) -> ShardKey {
        ShardKey { generation: Some(generation), ..ShardKey::new([path]) }
    }

    /// The same placement key, which places the documents of the values with these hashes by `_id`.
    #[must_use]
    pub fn spreading(self, hashes: impl IntoIterator<Item = u64>) -> ShardKey {
        let mut spread = Vec::from_iter(hashes.into_iter().filter(|_| self.generation.is_some()));
        spread.sort_unstable();
        ShardKey { spread, ..self }
    }

    /// Those hashes.
    pub fn spread(&self) -> &[u64] {
        &self.spread
    }

    /// The same key in another generation, if it is a placement key.
    #[must_use]
    pub fn renewed(self, generation: Epoch) -> ShardKey {
        ShardKey { generation: self.generation.and(Some(generation)), ..self }
    }

    /// The key with this list of names, which [`Vec::from`] has made.
    pub fn of_names(names: &[String]) -> ShardKey {
        match ShardKey::placement_in(names) {
            Some((path, generation)) => {
                let spread = names.iter().take(1).flat_map(|mark| mark.split(':').skip(1));
                ShardKey::placing_by(path, generation).spreading(spread.filter_map(|hash| hash.parse().ok()))
            }
            None => ShardKey::new(names.iter().map(String::as_str)),
        }
    }

    /// The path and the generation, if these names are those of a placement key.
    #[inline]
    pub fn placement_in(names: &[String]) -> Option<(&str, Epoch)> {
        let [mark, path] = names else { return None };
        let numbers = mark.strip_prefix(PLACEMENT_MARK)?;
        let digits = numbers.bytes().take_while(u8::is_ascii_digit).count();
        Some((path, Epoch(numbers.get(..digits)?.parse().ok()?)))
    }

    /// `None` unless it is a placement key.
    #[inline]
    pub fn generation(&self) -> Option<Epoch> {
        self.generation
    }

    /// Whether clients see the key `_id`, so that no write changes the shard of a document.
    pub fn acts_as_id(&self) -> bool {
        self.generation.is_some() || self.is_id()
    }

    /// The default shard key: `_id`.
    pub fn on_id() -> ShardKey {
        ShardKey::new(["_id"])
    }

    /// The paths of its fields.
    pub fn paths(&self) -> &[Path] {
        &self.paths
    }

    /// Whether the key is `_id` alone.
    pub fn is_id(&self) -> bool {
        matches!(self.paths.as_slice(), [path] if is_id(path)) && self.generation.is_none()
    }

    /// The key hash of a document. Fails with `ShardKeyNotFound` (61) when the value of a field, or a value above it,
    /// is an array. A placement key takes `_id` then, for null, and for a value that it spreads.
    pub fn hash(&self, document: DocRef<'_>) -> Result<u64> {
        if self.generation.is_some() {
            let value = self.paths.first().and_then(|path| value_at(document, path.parts()));
            let by_id = || hash_of(&document.get("_id").unwrap_or(Value::Null));
            return Ok(value.and_then(|value| self.home_of(&value)).unwrap_or_else(by_id));
        }
        let mut encoded = Vec::with_capacity(32);
        for path in &self.paths {
            let value = value_at(document, path.parts()).ok_or_else(|| has_array(path))?;
            key::encode(&canonical(value), &mut encoded);
        }
        Ok(key::hash(&encoded))
    }

    /// The hash of a value of a placement key, if it names a shard.
    fn home_of(&self, value: &Value<'_>) -> Option<u64> {
        places(value).then(|| hash_of(value)).filter(|hash| !self.spread.contains(hash))
    }

    /// Visits the hashes of all values by which a filter can find a document under a placement key. They may repeat.
    pub fn visit_placed(&self, document: DocRef<'_>, visit: &mut dyn FnMut(u64)) {
        let Some(path) = self.generation.and(self.paths.first()) else { return };
        let _ = walk(document, path.parts(), Leaf::Traverse, None, &mut |value, _| {
            value.and_then(|value| self.home_of(&value)).inspect(|hash| visit(*hash));
            ControlFlow::Continue(())
        });
    }

    /// Under a placement key: hashes of which [`ShardKey::visit_placed`] has one for each document that matches a filter.
    pub fn placed_hashes(&self, filter: &Filter) -> Option<Vec<u64>> {
        self.generation.and_then(|_| self.named_hashes(filter)).filter(|hashes| !self.spreads_any(hashes))
    }

    /// Whether a filter has no such hashes only because it names a value that is spread.
    pub fn names_spread_value(&self, filter: &Filter) -> bool {
        !self.spread.is_empty() && self.named_hashes(filter).is_some_and(|hashes| self.spreads_any(&hashes))
    }

    fn spreads_any(&self, hashes: &[u64]) -> bool {
        self.spread.iter().any(|hash| hashes.binary_search(hash).is_ok())
    }

    /// The `documentKey` of a change event: the fields of the key that a document has, and its `_id`.
    pub fn document_key(&self, document: RawDoc<'_>) -> DocBuf {
        let mut key = DocWriter::with_capacity(48);
        let others = if self.acts_as_id() { &[] } else { self.paths.as_slice() };
        for path in others {
            if let Some(value) = element_at(document, path.parts().iter().map(|part| part.name.as_str())) {
                key.element(&RawElement { name: path.to_string().as_bytes(), ..value });
            }
        }
        if !others.iter().any(is_id) {
            element_at(document, ["_id"].into_iter()).iter().for_each(|id| key.element(id));
        }
        key.finish().expect("the key has the names and the values of a document")
    }

    /// The hashes that matching documents can have, sorted and without duplicates. `None` unless the filter requires
    /// every field of the key to equal a value or one of a list of values: then the documents may be in any shard. The
    /// hash is that of the bytes of a string, so a string does not determine it under a collation.
    pub fn hashes(&self, filter: &Filter) -> Option<Vec<u64>> {
        self.generation.is_none().then(|| self.named_hashes(filter))?
    }

    fn named_hashes(&self, filter: &Filter) -> Option<Vec<u64>> {
        let mut hashes = self.node_hashes(filter.root(), filter.collation())?;
        hashes.sort_unstable();
        hashes.dedup();
        Some(hashes)
    }

    /// Like [`ShardKey::hashes`] for a key of one field and no collation, but unsorted and without parsing. `None` unless the whole
    /// filter is an equality or an `$in` of that field with integers, strings or ObjectIds, which is always valid.
    pub fn plain_hashes(field: &str, filter: DocRef<'_>) -> Option<Vec<u64>> {
        let condition = only_field(filter, field)?;
        let mut encoded = Vec::with_capacity(32);
        let mut hash = |value: Value<'_>| {
            matches!(value, Value::Int32(_) | Value::Int64(_) | Value::String(_) | Value::ObjectId(_)).then(
                || {
                    encoded.clear();
                    key::encode(&value, &mut encoded);
                    key::hash(&encoded)
                },
            )
        };
        let Value::Document(operators) = condition else { return Some(vec![hash(condition)?]) };
        let Value::Array(list) = only_field(operators, "$in")? else { return None };
        list.iter()
            .take(HASHES_MAX + 1)
            .map(hash)
            .collect::<Option<Vec<_>>>()
            .filter(|hashes| hashes.len() <= HASHES_MAX)
    }

    fn node_hashes(&self, node: &Node, collation: &Collation) -> Option<Vec<u64>> {
        match node {
            Node::False => Some(Vec::new()),
            Node::Or(nodes) => {
                let parts: Vec<Vec<u64>> =
                    nodes.iter().map(|node| self.node_hashes(node, collation)).collect::<Option<_>>()?;
                let hashes: Vec<u64> = parts.into_iter().flatten().collect();
                (hashes.len() <= HASHES_MAX).then_some(hashes)
            }
            Node::And(nodes) => {
                let direct = self.hashes_of(nodes, collation);
                direct.or_else(|| nodes.iter().find_map(|node| self.node_hashes(node, collation)))
            }
            Node::Field { .. } => self.hashes_of(std::slice::from_ref(node), collation),
            Node::True | Node::Nor(_) | Node::Schema(_) | Node::Expr(_) | Node::Text(_) | Node::Sample(_) => {
                None
            }
        }
    }

    /// The hashes that remain possible under the conditions `nodes`, which all hold.
    fn hashes_of(&self, nodes: &[Node], collation: &Collation) -> Option<Vec<u64>> {
        let mut encoded = vec![Vec::new()];
        for path in &self.paths {
            let values = nodes.iter().find_map(|node| values_of(node, path))?;
            let is_unplaced = |value: &Bson| self.generation.is_some() && !places(&Value::from(value));
            if values.iter().any(|value| collation.affects(value) || is_unplaced(value)) {
                return None;
            }
            if encoded.len().saturating_mul(values.len()) > HASHES_MAX {
                return None;
            }
            let extended = encoded.iter().flat_map(|before: &Vec<u8>| {
                values.iter().map(move |value| {
                    let mut bytes = before.clone();
                    key::encode(&canonical(Value::from(*value)), &mut bytes);
                    bytes
                })
            });
            encoded = extended.collect();
        }
        Some(encoded.iter().map(|bytes| key::hash(bytes)).collect())
    }
}

/// Checks fields that come from outside. Fails with `FailedToParse` (9).
fn check_fields(fields: &[String]) -> Result<()> {
    if fields.is_empty() || fields.len() > SHARD_KEY_FIELDS_MAX {
        let message = format!("a shard key has 1 to {SHARD_KEY_FIELDS_MAX} fields, not {}", fields.len());
        return Err(Error::failed_to_parse(message));
    }
    fields.iter().try_for_each(|field| Path::parse_bounded(field).map(drop))
}

impl<C> Encode<C> for ShardKey {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        Vec::from(self.clone()).encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for ShardKey {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<ShardKey, minicbor::decode::Error> {
        let fields: Vec<String> = Vec::decode(decoder, context)?;
        check_fields(&fields).map_err(cbor::invalid)?;
        Ok(ShardKey::from(fields))
    }
}

impl From<Vec<String>> for ShardKey {
    fn from(paths: Vec<String>) -> ShardKey {
        ShardKey::of_names(&paths)
    }
}

impl From<ShardKey> for Vec<String> {
    fn from(key: ShardKey) -> Vec<String> {
        let first = key.generation.map(|generation| format!("{PLACEMENT_MARK}{}", generation.get()));
        let mark = first.map(|first| key.spread.iter().fold(first, |mark, hash| format!("{mark}:{hash}")));
        mark.into_iter().chain(key.paths.iter().map(Path::to_string)).collect()
    }
}

/// Whether a value of a placement key names a shard.
fn places(value: &Value<'_>) -> bool {
    !matches!(value, Value::Null | Value::Undefined | Value::Array(_))
}

fn hash_of(value: &Value<'_>) -> u64 {
    let mut encoded = Vec::with_capacity(32);
    key::encode(value, &mut encoded);
    key::hash(&encoded)
}

fn only_field<'a>(document: DocRef<'a>, name: &str) -> Option<Value<'a>> {
    let mut fields = document.iter();
    fields.next().filter(|(first, _)| *first == name && fields.next().is_none()).map(|(_, value)| value)
}

/// The only values at `path` that satisfy a condition, if there is such a list.
fn values_of<'a>(node: &'a Node, path: &Path) -> Option<Vec<&'a Bson>> {
    let Node::Field { path: found, predicate } = node else { return None };
    if found != path {
        return None;
    }
    match predicate {
        Predicate::Eq(value) if names_one(value) => Some(vec![value]),
        Predicate::In(list) if list.regexes().is_empty() && list.values().iter().all(names_one) => {
            Some(list.values().iter().collect())
        }
        _ => None,
    }
}

/// Whether equality with this value determines the key. A regular expression also matches strings, and an array also
/// matches its elements' values.
fn names_one(value: &Bson) -> bool {
    !matches!(value, Bson::RegularExpression(_) | Bson::Array(_))
}

/// The value that the key uses: null for an absent or undefined field.
fn canonical(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Undefined => Value::Null,
        value => value,
    }
}

/// The value at a path without arrays; `None` when there is an array along it.
fn value_at<'a>(document: DocRef<'a>, parts: &[Part]) -> Option<Value<'a>> {
    let Some((part, rest)) = parts.split_first() else { return Some(Value::Null) };
    match (document.get(&part.name), rest.is_empty()) {
        (Some(Value::Array(_)), _) => None,
        (Some(value), true) => Some(value),
        (Some(Value::Document(inner)), false) => value_at(inner, rest),
        _ => Some(Value::Null),
    }
}

/// The field at a path without arrays, as it is stored.
fn element_at<'a, 'n>(
    document: RawDoc<'a>,
    mut names: impl Iterator<Item = &'n str>,
) -> Option<RawElement<'a>> {
    let field = |document: RawDoc<'a>, name: &str| {
        let mut fields = document.iter();
        std::iter::from_fn(|| fields.next_element()).find(|field| field.name == name.as_bytes())
    };
    let first = field(document, names.next()?)?;
    names.try_fold(first, |above, name| field(above.is_document().then(|| RawDoc::new(above.value))?, name))
}

fn is_id(path: &Path) -> bool {
    path.parts().len() == 1 && path.first() == "_id"
}

fn has_array(path: &Path) -> Error {
    let message = format!(
        "Shard key cannot contain array values or array descendants: '{path}' of the document has one"
    );
    Error::new(Code::SHARD_KEY_NOT_FOUND, message)
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;
    use crate::{DocBuf, Variables};

    fn buf(document: &Document) -> DocBuf {
        DocBuf::encode(document).expect("encodes")
    }

    fn hash(key: &ShardKey, document: &Document) -> u64 {
        key.hash(buf(document).as_doc()).expect("no arrays")
    }

    fn hashes(key: &ShardKey, filter: Document) -> Option<Vec<u64>> {
        let filter = Filter::parse(buf(&filter).as_doc(), &Variables::default()).expect("parses");
        key.hashes(&filter)
    }

    #[test]
    fn equal_numbers_of_different_types_have_the_same_hash() {
        let key = ShardKey::on_id();
        let one = hash(&key, &doc! { "_id": 1 });
        assert_eq!(hash(&key, &doc! { "_id": 1.0, "a": 2 }), one);
        assert_eq!(hash(&key, &doc! { "_id": 1_i64 }), one);
        assert_ne!(hash(&key, &doc! { "_id": 2 }), one);
    }

    #[test]
    fn plain_filters_have_the_hashes_of_parsed_ones() {
        let plain = |filter: &Document| ShardKey::plain_hashes("a.b", buf(filter).as_doc());
        let id = bson::oid::ObjectId::from_bytes([7; 12]);
        for filter in
            [doc! { "a.b": 1 }, doc! { "a.b": { "$in": [] } }, doc! { "a.b": { "$in": [2_i64, "x", id] } }]
        {
            let mut found = plain(&filter).expect("plain");
            found.sort_unstable();
            assert_eq!(Some(found), hashes(&ShardKey::new(["a.b"]), filter));
        }
        for filter in [
            doc! { "a": 1 },
            doc! { "a.b": 1, "$bad": 1 },
            doc! { "a.b": { "$in": [1, [2]] } },
            doc! { "a.b": { "$in": [1], "$bad": 1 } },
            doc! { "a.b": { "$nin": [1] } },
        ] {
            assert_eq!(plain(&filter), None, "{filter}");
        }
    }

    #[test]
    fn the_hash_of_a_value_never_changes() {
        let key = ShardKey::on_id();
        assert_eq!(hash(&key, &doc! { "_id": "order-1" }), 0x9136_8ac5_bde3_a219);
        let compound = ShardKey::new(["customer", "place.zip"]);
        let document = doc! { "customer": 7, "place": { "zip": "8000" } };
        assert_eq!(hash(&compound, &document), 0x2be9_aa96_0e66_b241);
    }

    #[test]
    fn a_missing_field_counts_as_null() {
        let key = ShardKey::new(["a.b"]);
        let null = hash(&key, &doc! { "a": { "b": null } });
        for document in [doc! {}, doc! { "a": 5 }, doc! { "a": {} }, doc! { "a": { "b": Bson::Undefined } }] {
            assert_eq!(hash(&key, &document), null);
        }
        assert_eq!(hashes(&key, doc! { "a.b": null }), Some(vec![null]));
    }

    #[test]
    fn a_placement_key_takes_any_document_and_names_each_value_that_finds_it() {
        let key = ShardKey::from(Vec::from(ShardKey::placing_by("a.b", Epoch(7))));
        assert_eq!((key.generation(), key.is_id(), key.acts_as_id()), (Some(Epoch(7)), false, true));
        let values = [
            bson::bson!(1),
            bson::bson!(1.0),
            "x".into(),
            doc! { "c": 1 }.into(),
            Bson::Null,
            bson::bson!([1]),
        ];
        for value in &values {
            let inner = doc! { "b": value };
            for a in
                [bson::bson!(&inner), bson::bson!([&inner, { "b": 9 }]), bson::bson!({ "b": [value, 9] })]
            {
                let (document, mut visited) = (doc! { "_id": 5, "a": a }, Vec::new());
                key.visit_placed(DocRef::Tree(&document), &mut |hash| visited.push(hash));
                let filter = Filter::parse(DocRef::Tree(&doc! { "a.b": value }), &Variables::default())
                    .expect("parses");
                let (named, own) = (key.placed_hashes(&filter), hash(&key, &document));
                assert_eq!(named.is_some(), places(&Value::from(value)), "{value}");
                assert!(named.iter().flatten().all(|hash| visited.contains(hash)), "{document}");
                assert!(visited == [own] || own == hash(&ShardKey::on_id(), &document), "{document}");
                assert_eq!(key.hashes(&filter), None);
            }
        }
    }

    #[test]
    fn an_array_in_the_key_is_refused() {
        let key = ShardKey::new(["a.b"]);
        for document in [doc! { "a": [1] }, doc! { "a": { "b": [1] } }, doc! { "a": [{ "b": 1 }] }] {
            let refused = key.hash(buf(&document).as_doc()).expect_err("refused");
            assert_eq!(refused.code, Code::SHARD_KEY_NOT_FOUND);
        }
    }

    #[test]
    fn only_equality_on_every_field_yields_hashes() {
        let key = ShardKey::new(["a", "b"]);
        let one = hash(&key, &doc! { "a": 1, "b": 2 });
        let other = hash(&key, &doc! { "a": 1, "b": 3 });
        let both = Some(std::collections::BTreeSet::from([one, other]).into_iter().collect::<Vec<_>>());
        assert_eq!(hashes(&key, doc! { "a": 1, "b": 2, "c": { "$gt": 5 } }), Some(vec![one]));
        assert_eq!(hashes(&key, doc! { "a": 1, "b": { "$in": [2, 3] } }), both);
        assert_eq!(hashes(&key, doc! { "$or": [{ "a": 1, "b": 2 }, { "b": 3, "a": 1 }] }), both);
        assert_eq!(hashes(&key, doc! { "$or": [{ "a": 1, "b": 2 }, { "a": 1 }] }), None);
        assert_eq!(hashes(&key, doc! { "a": 1 }), None);
        assert_eq!(hashes(&key, doc! { "a": 1, "b": { "$gt": 2 } }), None);
        assert_eq!(hashes(&key, doc! { "a": 1, "b": [2] }), None);
        assert_eq!(
            hashes(
                &key,
                doc! { "a": 1, "b": { "$in": [Bson::RegularExpression(bson::Regex { pattern: "x".try_into().expect("a pattern"), options: "".try_into().expect("options") })] } }
            ),
            None
        );
    }
}
