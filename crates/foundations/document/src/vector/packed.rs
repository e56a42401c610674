//! Packed vectors: a byte for each element, as an index entry has them. They tell a score that the vector itself cannot exceed.
//!
//! A packed vector has three floats and the bytes: the value of one step of a byte, the length of the vector, and the length of its
//! difference from what the bytes stand for. By the inequality of Cauchy and Schwarz, the product with another vector is off by no
//! more than that difference times the other's length.

use super::{
    Elements, FLOAT32, QueryVector, Similarity, VECTOR_SUBTYPE, component, floats, index::DIMENSIONS_MAX,
    value_at,
};
use crate::context::EvalContext;
use crate::path::Path;
use crate::value::{DocRef, Value};

/// The number of products that are added side by side.
const LANES: usize = 16;
/// More than the errors of rounding, relative to the product of two lengths.
const ROUNDING: f64 = 1e-4;
/// Beyond these lengths, floats of 32 bits may overflow or lose their precision.
const LENGTHS: std::ops::RangeInclusive<f64> = 1e-15..=1e15;

/// The number of elements of the vector of floats at a path, and its packed form. That is empty if it could give no bound.
pub fn pack(document: DocRef<'_>, path: &Path) -> Option<(i32, Vec<u8>)> {
    let elements: Vec<f32> = match value_at(document, path)? {
        Value::Array(array) => array
            .iter()
            .take(DIMENSIONS_MAX as usize + 1)
            .map(|element| component(&element))
            .collect::<Option<_>>()?,
        Value::Binary { subtype: VECTOR_SUBTYPE, bytes: [FLOAT32, _, data @ ..] } => {
            floats(data).take(DIMENSIONS_MAX as usize + 1).collect()
        }
        _ => return None,
    };
    let dimensions =
        i32::try_from(elements.len()).ok().filter(|count| i64::from(*count) <= DIMENSIONS_MAX)?;
    let length = elements.iter().map(|x| f64::from(*x).powi(2)).sum::<f64>().sqrt();
    if !LENGTHS.contains(&length) {
        return Some((dimensions, Vec::new()));
    }
    let step = elements.iter().fold(0.0_f32, |greatest, x| greatest.max(x.abs())) / 127.0;
    let bytes: Vec<i8> = elements.iter().map(|x| (x / step + 0.5_f32.copysign(*x)) as i8).collect();
    let error = |(x, byte): (&f32, &i8)| (f64::from(*x) - f64::from(step) * f64::from(*byte)).powi(2);
    let difference = elements.iter().zip(&bytes).map(error).sum::<f64>().sqrt();
    let head = [step, length as f32, difference as f32].into_iter().flat_map(f32::to_le_bytes);
    Some((dimensions, head.chain(bytes.into_iter().map(i8::cast_unsigned)).collect()))
}

/// What a search compares the vectors of documents with.
#[derive(Clone, Debug)]
pub struct WantedVector {
    path: Path,
    query: QueryVector,
    similarity: Similarity,
}

impl WantedVector {
    pub(crate) fn new(path: Path, query: QueryVector, similarity: Similarity) -> WantedVector {
        WantedVector { path, query, similarity }
    }

    /// Where documents have their vectors.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The elements of the query's vector.
    pub fn elements(&self) -> &Elements {
        &self.query.elements
    }

    /// How vectors are compared.
    pub fn similarity(&self) -> Similarity {
        self.similarity
    }

    /// The score of a document. `None` if it has no vector that can be compared. Fails if the operation was cancelled.
    pub fn score(&self, document: DocRef<'_>, cx: &EvalContext) -> base::Result<Option<f64>> {
        let Some(vector) = value_at(document, &self.path) else { return Ok(None) };
        cx.read(&vector)?;
        Ok(self.query.score(&vector, self.similarity))
    }

    /// The number of its elements. `None` if it is not compared with vectors that [`pack`] knows.
    pub fn packed_dimensions(&self) -> Option<i32> {
        let is_packable =
            matches!(self.query.elements, Elements::Floats(_)) && LENGTHS.contains(&self.query.square.sqrt());
        i32::try_from(self.query.dimensions()).ok().filter(|_| is_packable)
    }

    /// A score that the vector with this packed form does not exceed.
    pub fn bound(&self, packed: &[u8]) -> Option<f32> {
        let Elements::Floats(own) = &self.query.elements else { return None };
        let (head, bytes) =
            packed.split_at_checked(3 * size_of::<f32>()).filter(|(_, bytes)| bytes.len() == own.len())?;
        let mut head = floats(head).map(f64::from);
        let (step, length, difference) = (head.next()?, head.next()?, head.next()?);
        let own_length = self.query.square.sqrt();
        let dot = step * f64::from(product(own, bytes)) + own_length * (difference + ROUNDING * length);
        let score = match self.similarity {
            Similarity::Cosine => f64::midpoint(1.0, dot / (own_length * length)),
            Similarity::DotProduct => f64::midpoint(1.0, dot),
            Similarity::Euclidean => {
                let squares = (self.query.square + length * length) * (1.0 - 1e-6);
                1.0 / (1.0 + (squares - 2.0 * dot).max(0.0))
            }
        };
        Some(score.max(0.0) as f32)
    }
}

fn product(own: &[f32], bytes: &[u8]) -> f32 {
    let ((own, own_rest), (bytes, bytes_rest)) = (own.as_chunks::<LANES>(), bytes.as_chunks::<LANES>());
    let mut sums = [0.0; LANES];
    for (own, bytes) in own.iter().zip(bytes) {
        for lane in 0..LANES {
            sums[lane] += own[lane] * f32::from(bytes[lane].cast_signed());
        }
    }
    let rest = own_rest.iter().zip(bytes_rest).map(|(own, byte)| own * f32::from(byte.cast_signed()));
    sums.into_iter().chain(rest).sum()
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::Random;

    #[test]
    fn a_bound_is_at_least_the_score_and_close_to_it() {
        let (random, path) = (Random::new(1), Path::parse("v"));
        for (dimensions, scale) in [(1, 1.0), (3, 1e6), (37, 1e-6), (384, 0.1), (8_192, 0.02)] {
            let element = |_| ((random.next_u64() % 2_001) as f64 / 1_000.0 - 1.0001) * scale;
            let vectors: Vec<_> =
                (0..12).map(|_| doc! { "v": (0..dimensions).map(element).collect::<Vec<_>>() }).collect();
            let query =
                QueryVector::parse(&DocRef::Tree(&vectors[0]).get("v").expect("there")).expect("valid");
            for similarity in [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean] {
                let wanted = WantedVector::new(path.clone(), query.clone(), similarity);
                for document in vectors.iter().map(DocRef::Tree) {
                    let score =
                        query.score(&document.get("v").expect("there"), similarity).expect("comparable");
                    let bound = wanted
                        .bound(&pack(document, &path).expect("a vector").1)
                        .map(f64::from)
                        .expect("packed");
                    assert!(bound >= score, "{bound} < {score} for {similarity:?} of {dimensions}");
                    assert!(similarity != Similarity::Cosine || bound < score + 0.01, "{bound} for {score}");
                }
            }
        }
    }
}
