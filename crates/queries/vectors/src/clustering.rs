//! k-means (Lloyd's algorithm) on quantized vectors.
//!
//! Invariant: equal samples give equal centroids on every processor, because the products are integers.

use std::cmp::Reverse;

use segments::{Output, Result};

use crate::kernels::{LANES, dots};
use crate::quantized::Quantized;

const ITERATIONS: usize = 5;
/// The vectors that are compared with a centroid at once.
const BATCH: usize = 8;
/// A cluster with less than this part of the average size gives its centroid to a large one.
const SMALL_DIVISOR: usize = 6;

/// The records of at most `count` centroids. The sample is in random order.
pub(crate) fn train(sample: &[Quantized<'_>], count: usize, out: &Output) -> Result<Vec<Vec<u8>>> {
    let mut centroids = Vec::from_iter(sample.chunks(1).take(count).map(mean));
    for iteration in 1..=ITERATIONS {
        let mut clusters = vec![Vec::new(); centroids.len()];
        for (vector, nearest) in sample.iter().zip(assign(sample, &centroids, out)?) {
            clusters[usize::from(nearest)].push(*vector);
        }
        clusters.retain(|members| !members.is_empty());
        if iteration < ITERATIONS {
            clusters.retain(|members| members.len() >= sample.len() / count / SMALL_DIVISOR);
            clusters.sort_by_key(|members| Reverse(members.len()));
            for large in 0..(count - clusters.len()).min(clusters.len()) {
                let half = clusters[large].len().div_ceil(2);
                let moved = clusters[large].split_off(half);
                clusters.extend(Some(moved).filter(|members| !members.is_empty()));
            }
        }
        centroids = clusters.iter().map(|members| mean(members)).collect();
    }
    Ok(centroids)
}

/// The number of the nearest centroid of each vector.
pub(crate) fn assign(vectors: &[Quantized<'_>], centroids: &[Vec<u8>], out: &Output) -> Result<Vec<u16>> {
    let centroids = Vec::from_iter(centroids.iter().map(|record| Quantized::of(record)));
    let mut assigned = Vec::with_capacity(vectors.len());
    for batch in vectors.chunks(BATCH) {
        out.check()?;
        let (mut widened, mut steps) =
            (vec![[[0; LANES]; BATCH]; batch[0].bytes.len() / LANES], [0.0; BATCH]);
        for (number, vector) in batch.iter().enumerate() {
            steps[number] = 2.0 * vector.step;
            for (parts, bytes) in widened.iter_mut().zip(vector.bytes.as_chunks::<LANES>().0) {
                parts[number] = bytes.map(|byte| byte.cast_signed().into());
            }
        }
        let (mut least, mut nearest) = ([f64::INFINITY; BATCH], [0; BATCH]);
        for (number, centroid) in centroids.iter().enumerate() {
            let products = dots(&widened, centroid.bytes);
            for lane in 0..BATCH {
                let distance = centroid.square - centroid.step * steps[lane] * f64::from(products[lane]);
                if distance < least[lane] {
                    (least[lane], nearest[lane]) = (distance, number as u16);
                }
            }
        }
        assigned.extend(&nearest[..batch.len()]);
    }
    Ok(assigned)
}

/// The record of the mean of at least one vector.
pub(crate) fn mean(members: &[Quantized<'_>]) -> Vec<u8> {
    let (mut sums, share) = (vec![0.0; members[0].bytes.len()], (members.len() as f64).recip());
    for member in members {
        sums.iter_mut().zip(member.elements()).for_each(|(sum, x)| *sum += share * x);
    }
    let mut record = Vec::new();
    Quantized::encode(&sums, &mut record);
    record
}
