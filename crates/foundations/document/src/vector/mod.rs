//! Vectors of numbers, and how similar two of them are: for `$vectorSearch`.
//!
//! A document has a vector as an array of numbers, or as BSON's binary vector (subtype 9) of floats, bytes or bits. The
//! score of a similarity is greater for more similar vectors, and between 0 and 1, as MongoDB documents it.
//!
//! `index` has the definition that says which fields are vectors, `filter` the conditions that a search can have, and
//! `wanted` the vector that a search looks for.

mod filter;
mod index;
mod wanted;

use base::{Code, Error, Result};
use bson::Bson;

pub use index::{VectorField, VectorIndex};
pub use wanted::WantedVector;

use crate::display::show_value;
use crate::value::{ArrayRef, DocRef, Value};

/// The subtype of binary vectors.
const VECTOR_SUBTYPE: u8 = 9;
/// The types of elements, in the first byte of a binary vector.
const INT8: u8 = 0x03;
const PACKED_BIT: u8 = 0x10;
const FLOAT32: u8 = 0x27;

/// How the similarity of two vectors is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Similarity {
    /// `cosine`: by the angle between them.
    Cosine,
    /// `dotProduct`: by the angle and the lengths.
    DotProduct,
    /// `euclidean`: by the distance of their ends.
    Euclidean,
}

impl Similarity {
    /// The similarity with this name in a definition.
    pub fn parse(name: &str) -> Option<Similarity> {
        match name {
            "cosine" => Some(Similarity::Cosine),
            "dotProduct" => Some(Similarity::DotProduct),
            "euclidean" => Some(Similarity::Euclidean),
            _ => None,
        }
    }

    /// Its name in a definition.
    pub fn name(self) -> &'static str {
        match self {
            Similarity::Cosine => "cosine",
            Similarity::DotProduct => "dotProduct",
            Similarity::Euclidean => "euclidean",
        }
    }
}

/// The vector that a search compares with those of the documents. It finds only vectors with elements of the same type.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryVector {
    elements: Elements,
    /// The square of its length.
    square: f64,
}

/// The elements of a vector.
#[derive(Clone, Debug, PartialEq)]
pub enum Elements {
    /// Finite numbers.
    Floats(Vec<f32>),
    /// Signed bytes.
    Bytes(Vec<i8>),
    /// Eight elements in each byte.
    Bits(Vec<u8>),
}

/// What the similarities of two vectors are computed from.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    dot: f64,
    /// The square of the length of the document's vector.
    square: f64,
    /// The square of the distance.
    distance: f64,
}

/// The error for an argument that the search refuses, as MongoDB's search process reports it.
pub(crate) fn refused(message: impl Into<String>) -> Error {
    Error::new(Code::UNKNOWN_ERROR, message)
}

impl QueryVector {
    /// Reads `queryVector`. Fails with `UnknownError` (8) for anything but finite numbers.
    pub(crate) fn parse(value: &Value<'_>) -> Result<QueryVector> {
        let elements = match value {
            Value::Array(array) => {
                let number = |element: Value<'_>| {
                    component(&element).ok_or_else(|| {
                        let shown = show_value(&element);
                        refused(format!("\"queryVector\" can only have finite numbers, found {shown}"))
                    })
                };
                Elements::Floats(array.iter().map(number).collect::<Result<_>>()?)
            }
            Value::Binary { subtype: VECTOR_SUBTYPE, bytes } => Elements::decode(bytes)?,
            other => {
                let kind = other.kind().name();
                return Err(refused(format!(
                    "\"queryVector\" must be an array or a binary vector, not {kind}"
                )));
            }
        };
        let square = match &elements {
            Elements::Floats(own) => own.iter().map(|x| f64::from(*x).powi(2)).sum(),
            Elements::Bytes(own) => own.iter().map(|x| f64::from(*x).powi(2)).sum(),
            Elements::Bits(own) => own.iter().map(|byte| f64::from(byte.count_ones())).sum(),
        };
        Ok(QueryVector { elements, square })
    }

    /// Fails with `UnknownError` (8) if the vector cannot be compared with those of a field.
    pub(crate) fn check(&self, field: &VectorField) -> Result<()> {
        let (found, wanted) = (self.dimensions(), field.dimensions);
        if found != wanted {
            return Err(refused(format!(
                "vector field is indexed with {wanted} dimensions but queried with {found}"
            )));
        }
        let similarity = field.similarity;
        if matches!(self.elements, Elements::Bits(_)) && similarity != Similarity::Euclidean {
            return Err(refused("binary vectors can only be compared with the similarity euclidean"));
        }
        if similarity == Similarity::Cosine && self.square == 0.0 {
            return Err(refused("the similarity cosine cannot be used with a zero vector"));
        }
        Ok(())
    }

    /// The number of elements.
    pub fn dimensions(&self) -> usize {
        match &self.elements {
            Elements::Floats(own) => own.len(),
            Elements::Bytes(own) => own.len(),
            Elements::Bits(own) => own.len() * 8,
        }
    }

    /// The score of a document's vector, between 0 and 1. `None` if the value is no vector of the same kind and length.
    pub fn score(&self, value: &Value<'_>, similarity: Similarity) -> Option<f64> {
        let score = match (&self.elements, value) {
            (Elements::Floats(own), Value::Array(array)) => {
                let found = match array {
                    ArrayRef::Raw(raw) => Comparison::of_doubles(own, raw.bytes()),
                    ArrayRef::Tree(_) => None,
                };
                let found =
                    found.or_else(|| Comparison::of(own, array.iter().map(|element| component(&element))));
                self.float_score(found?, similarity)?
            }
            (own, Value::Binary { subtype: VECTOR_SUBTYPE, bytes }) => {
                self.binary_score(own, bytes, similarity)?
            }
            _ => return None,
        };
        // MongoDB computes with this precision.
        Some(f64::from(score as f32))
    }

    fn binary_score(&self, own: &Elements, bytes: &[u8], similarity: Similarity) -> Option<f64> {
        let ([kind, padding], other) = bytes.split_first_chunk()?;
        match (own, *kind) {
            (Elements::Floats(own), FLOAT32) => {
                self.float_score(Comparison::of_floats(own, other)?, similarity)
            }
            (Elements::Bytes(own), INT8) => {
                let own: Vec<f32> = own.iter().map(|x| f32::from(*x)).collect();
                let other = other.iter().map(|x| Some(f32::from(x.cast_signed())));
                let found = Comparison::of(&own, other)?;
                match similarity {
                    // The greatest product of two bytes counts as 1.
                    Similarity::DotProduct => Some(0.5 + found.dot / (own.len() as f64 * 32_768.0)),
                    _ => self.float_score(found, similarity),
                }
            }
            (Elements::Bits(own), PACKED_BIT) if *padding == 0 && own.len() == other.len() => {
                let different: u32 = own.iter().zip(other).map(|(a, b)| (a ^ b).count_ones()).sum();
                Some(1.0 - f64::from(different) / (own.len() * 8) as f64)
            }
            _ => None,
        }
    }

    fn float_score(&self, found: Comparison, similarity: Similarity) -> Option<f64> {
        let score = match similarity {
            Similarity::Cosine if found.square == 0.0 => return None,
            Similarity::Cosine => f64::midpoint(1.0, found.dot / (self.square * found.square).sqrt()),
            Similarity::DotProduct => f64::midpoint(1.0, found.dot),
            Similarity::Euclidean => 1.0 / (1.0 + found.distance),
        };
        Some(score.max(0.0))
    }

    /// The vector as a value, for [`QueryVector::parse`].
    pub(crate) fn to_bson(&self) -> Bson {
        let (kind, data) = match &self.elements {
            Elements::Floats(own) => (FLOAT32, own.iter().flat_map(|x| x.to_le_bytes()).collect()),
            Elements::Bytes(own) => (INT8, own.iter().map(|x| x.cast_unsigned()).collect()),
            Elements::Bits(own) => (PACKED_BIT, own.clone()),
        };
        let bytes = [vec![kind, 0], data].concat();
        Bson::Binary(bson::Binary { subtype: VECTOR_SUBTYPE.into(), bytes })
    }
}

impl Elements {
    /// The vector of a document. `None` if no query can be compared with what the field has.
    pub fn of(document: DocRef<'_>, field: &VectorField) -> Option<Elements> {
        let wanted = field.dimensions;
        let own = match value_at(document, &field.path)? {
            Value::Array(array) => components(array, wanted + 1)?,
            Value::Binary { subtype: VECTOR_SUBTYPE, bytes } => match bytes {
                [FLOAT32, _, data @ ..] if data.len() / size_of::<f32>() == wanted => floats(data).collect(),
                [INT8, _, data @ ..] if data.len() == wanted => {
                    return Some(Elements::Bytes(data.iter().map(|byte| byte.cast_signed()).collect()));
                }
                [PACKED_BIT, 0, data @ ..] if data.len() * 8 == wanted => {
                    return (field.similarity == Similarity::Euclidean)
                        .then(|| Elements::Bits(data.to_vec()));
                }
                _ => return None,
            },
            _ => return None,
        };
        (own.iter().filter(|x| x.is_finite()).count() == wanted && own.len() == wanted)
            .then_some(Elements::Floats(own))
    }

    fn decode(bytes: &[u8]) -> Result<Elements> {
        let damaged = || refused("\"queryVector\" is not a valid binary vector");
        let ([kind, padding], data) = bytes.split_first_chunk().ok_or_else(damaged)?;
        match (*kind, *padding) {
            (FLOAT32, 0) if data.len() % size_of::<f32>() == 0 => {
                let own: Vec<f32> = floats(data).collect();
                match own.iter().all(|x| x.is_finite()) {
                    true => Ok(Elements::Floats(own)),
                    false => Err(refused("\"queryVector\" can only have finite numbers")),
                }
            }
            (INT8, 0) => Ok(Elements::Bytes(data.iter().map(|byte| byte.cast_signed()).collect())),
            (PACKED_BIT, 0) => Ok(Elements::Bits(data.to_vec())),
            (PACKED_BIT, _) => {
                Err(refused("\"queryVector\" must have a multiple of 8 bits, without padding"))
            }
            _ => Err(damaged()),
        }
    }
}

/// The number of sums that are kept side by side, so that the compiler can use vector instructions for them.
const LANES: usize = 4;

/// The sums of a [`Comparison`], for every [`LANES`]th element.
#[derive(Default)]
struct Lanes {
    dot: [f64; LANES],
    square: [f64; LANES],
    distance: [f64; LANES],
}

impl Lanes {
    /// Compares a vector with the one whose elements `next` returns.
    #[inline]
    fn compare(own: &[f32], mut next: impl FnMut() -> Option<f32>) -> Option<Comparison> {
        let (mut lanes, (chunks, rest)) = (Lanes::default(), own.as_chunks::<LANES>());
        for own in chunks {
            lanes.add(own, &[next()?, next()?, next()?, next()?]);
        }
        let mut last = ([0.0; LANES], [0.0; LANES]);
        for (lane, own) in rest.iter().enumerate() {
            (last.0[lane], last.1[lane]) = (*own, next()?);
        }
        lanes.add(&last.0, &last.1);
        let [dot, square, distance] =
            [lanes.dot, lanes.square, lanes.distance].map(|sums| sums.iter().sum::<f64>());
        (next().is_none() && square.is_finite()).then_some(Comparison { dot, square, distance })
    }

    #[inline]
    fn add(&mut self, own: &[f32; LANES], other: &[f32; LANES]) {
        for lane in 0..LANES {
            let (own, other) = (f64::from(own[lane]), f64::from(other[lane]));
            self.dot[lane] += own * other;
            self.square[lane] += other * other;
            self.distance[lane] += (own - other) * (own - other);
        }
    }
}

impl Comparison {
    /// The same as [`Comparison::of`], for the data of a binary vector of floats.
    fn of_floats(own: &[f32], data: &[u8]) -> Option<Comparison> {
        let mut other = floats(data);
        Lanes::compare(own, || other.next())
    }

    /// The same for the bytes of an array. `None` also if an element is no double.
    fn of_doubles(own: &[f32], array: &[u8]) -> Option<Comparison> {
        let mut doubles = Doubles::of(array)?;
        Lanes::compare(own, || doubles.next()).filter(|_| doubles.is_at_end())
    }

    /// `None` if the other vector has another length, or an element that is no finite number.
    fn of(own: &[f32], mut other: impl Iterator<Item = Option<f32>>) -> Option<Comparison> {
        let mut is_valid = true;
        let found = Lanes::compare(own, || {
            other.next()?.or_else(|| {
                is_valid = false;
                None
            })
        });
        found.filter(|_| is_valid)
    }
}

/// Reads the bytes of an array while its elements are doubles.
struct Doubles<'a> {
    rest: &'a [u8],
    name_bytes: usize,
}

impl Doubles<'_> {
    fn of(array: &[u8]) -> Option<Doubles<'_>> {
        Some(Doubles { rest: array.get(4..)?, name_bytes: 1 })
    }

    fn is_at_end(&self) -> bool {
        self.rest == [0]
    }
}

impl Iterator for Doubles<'_> {
    type Item = f32;

    #[inline(always)]
    fn next(&mut self) -> Option<f32> {
        // Names are positions, which get longer but never shorter. Any other name is left to the general reader.
        while *self.rest.get(1 + self.name_bytes)? != 0 {
            self.name_bytes += 1;
        }
        let (head, value) = self.rest.split_at_checked(self.name_bytes + 2)?;
        let [0x01, name @ .., _] = head else { return None };
        let (number, after) = value.split_first_chunk().filter(|_| name.iter().all(|byte| *byte != 0))?;
        self.rest = after;
        Some(f64::from_le_bytes(*number) as f32)
    }
}

/// The first elements of an array of numbers.
fn components(array: ArrayRef<'_>, count_max: usize) -> Option<Vec<f32>> {
    if let ArrayRef::Raw(raw) = array {
        let (mut doubles, mut found) = (Doubles::of(raw.bytes())?, Vec::with_capacity(count_max));
        found.extend(doubles.by_ref().take(count_max));
        if doubles.is_at_end() {
            return Some(found);
        }
    }
    array.iter().take(count_max).map(|element| component(&element)).collect()
}

/// The element of an array as MongoDB stores it in a vector. `None` if it is no finite number, or a decimal.
fn component(value: &Value<'_>) -> Option<f32> {
    let number = match value {
        Value::Double(number) => *number as f32,
        Value::Int32(number) => *number as f32,
        Value::Int64(number) => *number as f32,
        _ => return None,
    };
    number.is_finite().then_some(number)
}

fn floats(bytes: &[u8]) -> impl Iterator<Item = f32> {
    let (chunks, _) = bytes.as_chunks();
    chunks.iter().map(|chunk| f32::from_le_bytes(*chunk))
}

/// The value at a dotted path that leads through documents only.
pub(crate) fn value_at<'a>(document: DocRef<'a>, path: &crate::path::Path) -> Option<Value<'a>> {
    let (last, parents) = path.parts().split_last()?;
    let mut inner = document;
    for parent in parents {
        inner = inner.get(&parent.name)?.as_document()?;
    }
    inner.get(&last.name)
}

/// The elements of an array, or none for any other value.
fn elements_of<'a>(value: Option<Value<'a>>) -> impl Iterator<Item = Value<'a>> {
    value.and_then(|value| value.as_array()).into_iter().flat_map(ArrayRef::iter)
}

#[cfg(test)]
mod tests {
    use bson::bson;

    use super::*;

    fn query(value: Bson) -> QueryVector {
        QueryVector::parse(&Value::from(&value)).expect("is a vector")
    }

    fn score(own: Bson, other: &Bson, similarity: Similarity) -> Option<f64> {
        query(own).score(&Value::from(other), similarity)
    }

    #[test]
    fn scores_are_normalised() {
        let other = bson!([0.8, 0.2, 0]);
        let score = |similarity| score(bson!([1, 0, 0]), &other, similarity).expect("is a vector");
        assert!((score(Similarity::Cosine) - 0.985_071_24).abs() < 1e-6);
        assert!((score(Similarity::Euclidean) - 0.925_925_9).abs() < 1e-6);
        assert!((score(Similarity::DotProduct) - 0.9).abs() < 1e-6);
    }

    #[test]
    fn a_vector_survives_its_binary_form_and_finds_both_forms() {
        for value in [bson!([1, 0.5, -2]), query(bson!([3, 4])).to_bson()] {
            let parsed = query(value.clone());
            assert_eq!(query(parsed.to_bson()), parsed);
            let score = parsed.score(&Value::from(&parsed.to_bson()), Similarity::Euclidean);
            assert_eq!(score, Some(1.0));
        }
    }

    #[test]
    fn only_vectors_of_the_same_kind_and_length_are_compared() {
        let similarity = Similarity::Euclidean;
        assert_eq!(score(bson!([1, 2]), &bson!([1]), similarity), None);
        assert_eq!(score(bson!([1, 2]), &bson!([1, 2, 3]), similarity), None);
        assert_eq!(score(bson!([1, 2]), &bson!([1, "2"]), similarity), None);
        let bytes = Bson::Binary(bson::Binary { subtype: 9.into(), bytes: vec![INT8, 0, 1, 2] });
        assert_eq!(score(bson!([1, 2]), &bytes, similarity), None);
        assert_eq!(score(bytes.clone(), &bytes, similarity), Some(1.0));
    }
}
