//! The inverted lists of a column: its vectors, grouped by their nearest centroid.
//!
//! A product is searched as a distance, since `-2 q·x = |q - x|² - |x|² - |q|²`. Each vector has `-|x|²` as its bias then.
//!
//! Invariants: each vector is in one list, or is an outlier. The build holds at most [`BATCH_BYTES`] of vectors, and reads the others back.

use document::Random;
use document::vector::Similarity;
use minicbor::{Decode, Encode};
use segments::{Bitmap, Output, Result};

use crate::clustering::{assign, mean, train};
use crate::codes;
use crate::column::{Column, Layout};
use crate::extent::Extent;
use crate::kernels::{dot, sum};
use crate::quantized::Quantized;

/// Fewer vectors are compared one by one, which is exact and about as cheap.
pub(crate) const LISTED_ROWS_MIN: usize = 2_048;
/// Longer lists are cut, so that each fits into a batch and into the cache.
const LIST_ROWS_MAX: usize = 2_048;
/// Times the root of the number of vectors.
const CENTROIDS_FACTOR: usize = 2;
const SAMPLE_PER_CENTROID: usize = 32;
const BATCH_BYTES: usize = 24 << 20;
const BATCH_ROWS_MAX: usize = 1 << 16;

/// Whether floats of 32 bits can hold the terms of a vector with this squared length.
pub(crate) fn is_in_range(square: f64) -> bool {
    square == 0.0 || (1e-30..1e30).contains(&square)
}

#[derive(Default, Encode, Decode)]
pub(crate) struct Lists {
    #[n(0)]
    pub(crate) lists: Vec<List>,
    /// The record of each list's centroid.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) centroids: Vec<u8>,
    /// The rows whose vectors are out of range. Every search compares them.
    #[n(2)]
    pub(crate) outliers: Vec<u32>,
    /// For products: a typical length of the vectors. A query that is scaled to it is near its best vectors, and gets precise estimates.
    #[n(3)]
    pub(crate) length: f64,
}

#[derive(Encode, Decode)]
pub(crate) struct List {
    #[n(0)]
    pub(crate) codes: Extent,
    #[n(1)]
    pub(crate) rows: u32,
    /// The mean of its vectors' biases.
    #[n(2)]
    pub(crate) bias: f64,
}

impl Lists {
    /// `None` if the column is better searched without lists.
    pub(crate) fn build(
        column: &Column,
        layout: Layout,
        similarity: Similarity,
        out: &mut Output,
    ) -> Result<Option<Lists>> {
        if (column.count as usize) < LISTED_ROWS_MIN || !is_in_range(dot(&column.center, &column.center)) {
            return Ok(None);
        }
        let batch_rows = (BATCH_BYTES / layout.quantized_bytes).min(BATCH_ROWS_MAX);
        let mut built = Lists::default();
        let mut buffer = Vec::with_capacity(batch_rows.min(column.count as usize) * layout.quantized_bytes);
        let clusters = built.cluster(column, layout, batch_rows, out, &mut buffer)?;
        let mut parts = clusters
            .iter()
            .filter(|rows| !rows.is_empty())
            .flat_map(|rows| rows.chunks(rows.len().div_ceil(rows.len().div_ceil(LIST_ROWS_MAX))))
            .peekable();
        while parts.peek().is_some() {
            let (mut rows, mut ranges) = (Vec::new(), Vec::new());
            while let Some(part) =
                parts.next_if(|part| rows.is_empty() || rows.len() + part.len() <= batch_rows)
            {
                ranges.push(rows.len()..rows.len() + part.len());
                rows.extend(part);
            }
            let vectors = column.read_back(&rows, layout, out, &mut buffer)?;
            for range in ranges {
                built.add(
                    &rows[range.clone()],
                    &vectors[range],
                    (similarity == Similarity::DotProduct).then_some(&column.center),
                    out,
                )?;
            }
        }
        let mut biases = Vec::from_iter(built.lists.iter().map(|list| list.bias));
        biases.sort_by(f64::total_cmp);
        Ok(biases.get(biases.len() / 2).map(|median| Lists { length: median.abs().sqrt(), ..built }))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<List>() * self.lists.capacity() + self.centroids.capacity() + 4 * self.outliers.capacity()
    }

    /// Returns the rows of each cluster, and notes the outliers.
    fn cluster(
        &mut self,
        column: &Column,
        layout: Layout,
        batch_rows: usize,
        out: &Output,
        buffer: &mut Vec<u8>,
    ) -> Result<Vec<Vec<u32>>> {
        let rows = Vec::from_iter(Bitmap::from_words(column.rows.clone()).iter());
        let count = (CENTROIDS_FACTOR * rows.len().isqrt()).min(rows.len() / 128).min(batch_rows / 16);
        let centroids = {
            let sampled = sample(&rows, (count * SAMPLE_PER_CENTROID).min(batch_rows));
            let mut sample = column.read_back(&sampled, layout, out, buffer)?;
            sample.retain(|vector| is_in_range(vector.square));
            train(&sample, count, out)?
        };
        let mut clusters = vec![Vec::new(); centroids.len()];
        for rows in rows.chunks(LIST_ROWS_MAX) {
            let vectors = column.read_back(rows, layout, out, buffer)?;
            for ((row, vector), nearest) in rows.iter().zip(&vectors).zip(assign(&vectors, &centroids, out)?)
            {
                clusters
                    .get_mut(usize::from(nearest))
                    .filter(|_| is_in_range(vector.square))
                    .unwrap_or(&mut self.outliers)
                    .push(*row);
            }
        }
        Ok(clusters)
    }

    /// Writes a list. `product_center` is the center of a column that is searched by products.
    fn add(
        &mut self,
        rows: &[u32],
        vectors: &[Quantized<'_>],
        product_center: Option<&[f64]>,
        out: &mut Output,
    ) -> Result<()> {
        out.check()?;
        let bias = |vector: &Quantized<'_>| {
            product_center.map_or(0.0, |center| {
                -sum(center, vector.bytes, |center, byte| {
                    let x = center + vector.step * f64::from(byte.cast_signed());
                    x * x
                })
            })
        };
        // The mean of all members is a better centroid than that of the sample.
        let (centroid, biases) = (mean(vectors), Vec::from_iter(vectors.iter().map(bias)));
        let codes = Extent::append(&codes::encode(Quantized::of(&centroid), rows, vectors, &biases), out)?;
        self.lists.push(List {
            codes,
            rows: rows.len() as u32,
            bias: biases.iter().sum::<f64>() / rows.len() as f64,
        });
        self.centroids.extend(centroid);
        Ok(())
    }
}

/// The start of a shuffle with a fixed seed.
fn sample(rows: &[u32], count: usize) -> Vec<u32> {
    let (mut shuffled, random) = (rows.to_vec(), Random::new(1));
    for position in 0..count {
        shuffled.swap(position, position + (random.next_u64() % (rows.len() - position) as u64) as usize);
    }
    shuffled[..count].to_vec()
}
