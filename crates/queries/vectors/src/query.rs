//! Turns all similarities into distances, and bounds the distance of a query from a stored vector.
//!
//! The distance is the negated product for `dotProduct`, and otherwise the square of the Euclidean distance. For `cosine` the vectors are
//! normalized first. Bounds follow from the inequality of Cauchy and Schwarz, and from the triangle inequality.
//!
//! Invariant: a greater distance never has a greater score.

use document::vector::{Elements, Similarity, WantedVector};
use minicbor::{Decode, Encode};

use crate::kernels::{LANES, dot, hamming};
use crate::quantized::{Quantized, Wide};

/// More than the relative error of a sum of 8,192 doubles, here and in the score of a document.
const ROUNDING: f64 = 1e-11;
/// The standard deviations that [`Confidence::Likely`] covers.
const LIKELY_DEVIATIONS: f64 = 3.0;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum ElementType {
    #[n(0)]
    Float,
    #[n(1)]
    Byte,
    #[n(2)]
    Bit,
}

impl ElementType {
    pub(crate) fn of(elements: &Elements) -> ElementType {
        match elements {
            Elements::Floats(_) => ElementType::Float,
            Elements::Bytes(_) => ElementType::Byte,
            Elements::Bits(_) => ElementType::Bit,
        }
    }
}

/// The padded vector whose distances count. `None` if it has no score.
pub(crate) fn point(elements: &Elements, similarity: Similarity) -> Option<Vec<f64>> {
    let mut point = match elements {
        Elements::Floats(floats) => padded(floats.iter().map(|x| f64::from(*x))),
        Elements::Bytes(bytes) => padded(bytes.iter().map(|x| f64::from(*x))),
        Elements::Bits(bits) => point_of_bits(bits),
    };
    if similarity == Similarity::Cosine {
        let inverse = Some(dot(&point, &point)).filter(|square| *square > 0.0)?.sqrt().recip();
        point.iter_mut().for_each(|x| *x *= inverse);
    }
    Some(point)
}

/// The squared distance of two such points is the number of bits that differ.
pub(crate) fn point_of_bits(bits: &[u8]) -> Vec<f64> {
    padded((0..8 * bits.len()).map(|bit| f64::from(bits[bit / 8] >> (bit % 8) & 1) - 0.5))
}

fn padded(elements: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut point = Vec::from_iter(elements);
    point.resize(point.len().next_multiple_of(LANES), 0.0);
    point
}

/// Subtracts the center of a column, which may be empty.
pub(crate) fn centered(mut point: Vec<f64>, center: &[f64]) -> Vec<f64> {
    point.iter_mut().zip(center).for_each(|(x, center)| *x -= center);
    point
}

pub(crate) struct Query {
    pub(crate) wanted: WantedVector,
    similarity: Similarity,
    pub(crate) element_type: ElementType,
    pub(crate) point: Vec<f64>,
    pub(crate) length: f64,
    pub(crate) dimensions: usize,
}

impl Query {
    pub(crate) fn new(wanted: WantedVector) -> Option<Query> {
        let point = point(wanted.elements(), wanted.similarity())?;
        let dimensions = match wanted.elements() {
            Elements::Floats(floats) => floats.len(),
            Elements::Bytes(bytes) => bytes.len(),
            Elements::Bits(bits) => 8 * bits.len(),
        };
        Some(Query {
            length: dot(&point, &point).sqrt(),
            point,
            similarity: wanted.similarity(),
            element_type: ElementType::of(wanted.elements()),
            wanted,
            dimensions,
        })
    }

    pub(crate) fn is_product(&self) -> bool {
        self.similarity == Similarity::DotProduct
    }

    /// The score at a distance, rounded like those of documents. Different distances can tie.
    #[inline]
    pub(crate) fn score(&self, distance: f64) -> f32 {
        let dimensions = self.dimensions as f64;
        let score = match (self.similarity, self.element_type) {
            (_, ElementType::Bit) => 1.0 - distance / dimensions,
            (Similarity::DotProduct, ElementType::Byte) => 0.5 - distance / (dimensions * 32_768.0),
            (Similarity::DotProduct, _) => (1.0 - distance) / 2.0,
            (Similarity::Cosine, _) => 1.0 - distance / 4.0,
            (Similarity::Euclidean, _) => 1.0 / (1.0 + distance),
        };
        score.max(0.0) as f32
    }
}

/// The least and the greatest distance that a vector can have.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) near: f64,
    pub(crate) far: f64,
}

#[derive(Clone, Copy)]
pub(crate) enum Confidence {
    /// Bounds always hold.
    Certain,
    /// They assume that an error of quantization has a random direction.
    Likely,
}

/// The distance from a quantized vector, and what its bounds depend on.
#[derive(Clone, Copy)]
pub(crate) struct Measurement {
    pub(crate) distance: f64,
    square: f64,
    error: f64,
}

/// Compares a query with the records of one column.
pub(crate) struct Comparer<'a> {
    query: &'a Query,
    wide: Wide,
    /// What the center adds to each product.
    center_product: f64,
    slack: f64,
    error_share: f64,
}

impl<'a> Comparer<'a> {
    pub(crate) fn new(query: &'a Query, center: &[f64], confidence: Confidence) -> Comparer<'a> {
        let wide = Wide::new(&centered(query.point.clone(), if query.is_product() { &[] } else { center }));
        let slack = match query.similarity {
            Similarity::Cosine => ROUNDING,
            Similarity::DotProduct => ROUNDING * query.length * dot(center, center).sqrt(),
            Similarity::Euclidean => 0.0,
        };
        let error_share = match confidence {
            Confidence::Certain => 1.0,
            Confidence::Likely => (LIKELY_DEVIATIONS / (query.dimensions as f64).sqrt()).min(1.0),
        };
        Comparer { query, wide, center_product: dot(&query.point, center), slack, error_share }
    }

    #[inline(always)]
    pub(crate) fn measure(&self, record: &[u8]) -> Measurement {
        if self.query.element_type == ElementType::Bit
            && let Elements::Bits(bits) = self.query.wanted.elements()
        {
            return Measurement { distance: hamming(bits, record).into(), square: 0.0, error: 0.0 };
        }
        let vector = Quantized::of(record);
        let distance = if self.query.is_product() {
            -(self.center_product + self.wide.dot(vector))
        } else {
            self.wide.squared_distance(vector)
        };
        Measurement { distance, square: vector.square, error: vector.error }
    }

    #[inline(always)]
    pub(crate) fn bounds(&self, Measurement { distance, square, error }: Measurement) -> Bounds {
        let (near, far) = if self.query.element_type == ElementType::Bit {
            (distance, distance)
        } else if self.query.is_product() {
            let error = self.error_share * (self.query.length * error + self.wide.error * square.sqrt());
            (distance - error, distance + error)
        } else {
            let (root, error) = (distance.sqrt(), error + self.wide.error);
            // Between vectors that are nearly equal, the error is most of the difference, and so has its direction.
            let error = if root * self.error_share < error { error } else { self.error_share * error };
            ((root - error).max(0.0).powi(2), (root + error).powi(2))
        };
        Bounds { near: near - self.slack, far: far + self.slack }
    }
}
