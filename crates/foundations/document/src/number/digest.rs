//! A summary of many numbers for approximate percentiles: the state of `$percentile` and `$median`.
//!
//! It is a merging t-digest (Dunning and Ertl, "Computing Extremely Accurate Quantiles Using t-Digests", 2019): sorted
//! clusters of neighbouring numbers, each with a mean and a count. A cluster may hold more numbers the closer it is to
//! the median, so percentiles near 0 and 1 are the most accurate ones. Digests of several shards can be merged.
//!
//! Invariants: the size does not depend on the number of values. While there are few values, each has its own cluster,
//! and percentiles are exact.

use bson::Bson;

/// How accurate a digest is: about the greatest number of its clusters.
const COMPRESSION: f64 = 1000.0;
/// Numbers that are collected before they are merged into the clusters.
const BUFFER_LEN: usize = 5000;

/// Neighbouring numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cluster {
    mean: f64,
    count: f64,
}

/// A summary of numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Digest {
    /// By mean.
    clusters: Vec<Cluster>,
    /// Numbers that are not in `clusters` yet.
    buffer: Vec<Cluster>,
    /// Infinite numbers have no mean, so they are only counted.
    below: u64,
    above: u64,
    /// The least and the greatest finite number.
    bounds: Option<(f64, f64)>,
}

impl Digest {
    /// Adds a number. Ignores NaN. Returns the growth in bytes.
    pub(crate) fn add(&mut self, number: f64) -> usize {
        if number.is_nan() {
            return 0;
        }
        if number.is_infinite() {
            *(if number < 0.0 { &mut self.below } else { &mut self.above }) += 1;
            return 0;
        }
        self.widen(number, number);
        self.buffer.push(Cluster { mean: number, count: 1.0 });
        if self.buffer.len() < BUFFER_LEN {
            return size_of::<Cluster>();
        }
        self.compress();
        0
    }

    /// The number at each of the `fractions` of all numbers in order. `None` without numbers.
    pub(crate) fn percentiles(mut self, fractions: &[f64]) -> Option<Vec<f64>> {
        self.compress();
        fractions.iter().map(|fraction| self.percentile(*fraction)).collect()
    }

    fn percentile(&self, fraction: f64) -> Option<f64> {
        let finite: f64 = self.clusters.iter().map(|cluster| cluster.count).sum();
        let (below, above) = (self.below as f64, self.above as f64);
        let count = finite + below + above;
        if count == 0.0 {
            return None;
        }
        let rank = rank(count, fraction);
        if rank < below {
            return Some(f64::NEG_INFINITY);
        }
        if rank >= below + finite {
            return Some(f64::INFINITY);
        }
        let (least, greatest) = self.bounds?;
        let rank = rank - below;
        if rank == 0.0 {
            return Some(least);
        }
        if rank == finite - 1.0 {
            return Some(greatest);
        }
        self.interpolate(rank, least, greatest)
    }

    /// Estimates the number with this rank. Half of a cluster's numbers are assumed on each side of its mean.
    fn interpolate(&self, rank: f64, least: f64, greatest: f64) -> Option<f64> {
        let mut before = 0.0;
        let mut previous = (0.0, least);
        for cluster in &self.clusters {
            if cluster.count == 1.0 && rank == before {
                return Some(cluster.mean);
            }
            let centre = before + (cluster.count - 1.0) / 2.0;
            if rank <= centre {
                return Some(between(previous, (centre, cluster.mean), rank));
            }
            previous = (centre, cluster.mean);
            before += cluster.count;
        }
        Some(between(previous, (before - 1.0, greatest), rank))
    }

    /// Merges the buffer into the clusters, and neighbouring clusters as far as the compression allows.
    fn compress(&mut self) {
        if self.buffer.is_empty() {
            return;
        }
        let mut clusters = std::mem::take(&mut self.clusters);
        clusters.append(&mut self.buffer);
        clusters.sort_by(|a, b| a.mean.total_cmp(&b.mean));
        let total: f64 = clusters.iter().map(|cluster| cluster.count).sum();
        let mut before = 0.0;
        let mut limit = limit_from(before, total);
        for cluster in clusters {
            match self.clusters.last_mut() {
                Some(last) if before + last.count + cluster.count <= limit => {
                    last.count += cluster.count;
                    last.mean += (cluster.mean - last.mean) * cluster.count / last.count;
                }
                last => {
                    before += last.map_or(0.0, |last| last.count);
                    limit = limit_from(before, total);
                    self.clusters.push(cluster);
                }
            }
        }
    }

    fn widen(&mut self, least: f64, greatest: f64) {
        let (low, high) = self.bounds.unwrap_or((least, greatest));
        self.bounds = Some((low.min(least), high.max(greatest)));
    }

    /// `[below, above, least, greatest, mean, count, mean, count, ..]`
    pub(crate) fn into_partial(mut self) -> Bson {
        self.compress();
        let (least, greatest) = self.bounds.unwrap_or_default();
        let mut numbers = vec![self.below as f64, self.above as f64, least, greatest];
        numbers.extend(self.clusters.iter().flat_map(|cluster| [cluster.mean, cluster.count]));
        Bson::Array(numbers.into_iter().map(Bson::Double).collect())
    }

    /// Merges a value from [`Digest::into_partial`]. Returns the growth in bytes, or `None` if the value is no digest.
    pub(crate) fn merge_partial(&mut self, partial: &Bson) -> Option<usize> {
        let numbers: Option<Vec<f64>> = partial.as_array()?.iter().map(Bson::as_f64).collect();
        let numbers = numbers?;
        let ([below, above, least, greatest], clusters) = numbers.split_first_chunk()?;
        self.below = self.below.saturating_add(*below as u64);
        self.above = self.above.saturating_add(*above as u64);
        let (pairs, rest) = clusters.as_chunks();
        if !rest.is_empty()
            || pairs.iter().any(|[mean, count]| !mean.is_finite() || count.is_nan() || *count < 1.0)
        {
            return None;
        }
        if !pairs.is_empty() {
            self.widen(*least, *greatest);
        }
        self.buffer.extend(pairs.iter().map(|[mean, count]| Cluster { mean: *mean, count: *count }));
        self.compress();
        Some(size_of_val(pairs))
    }
}

/// The position of a percentile among `count` numbers in order.
pub(crate) fn rank(count: f64, fraction: f64) -> f64 {
    ((count * fraction).ceil() - 1.0).max(0.0)
}

/// The value at `rank` on the line between two ranks with their values.
fn between((low, low_value): (f64, f64), (high, high_value): (f64, f64), rank: f64) -> f64 {
    if high <= low {
        return high_value;
    }
    (low_value + (high_value - low_value) * (rank - low) / (high - low)).clamp(low_value, high_value)
}

/// The rank up to which a cluster may reach that starts at `before`, by the scale function `k2` of the t-digest.
fn limit_from(before: f64, total: f64) -> f64 {
    let quantile = before / total;
    let normalizer = COMPRESSION / (4.0 * (total / COMPRESSION).max(1.0).ln() + 24.0);
    // The scale function is `ln(q / (1 - q)) * normalizer`. A cluster may span 1 on that scale.
    if quantile <= 0.0 {
        return 1.0;
    }
    let odds = quantile / (1.0 - quantile) * (1.0 / normalizer).exp();
    total * (odds / (1.0 + odds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(numbers: impl Iterator<Item = f64>) -> Digest {
        let mut digest = Digest::default();
        numbers.for_each(|number| {
            digest.add(number);
        });
        digest
    }

    #[test]
    fn percentiles_of_few_numbers_are_exact() {
        let digest = digest_of([3.0, 1.0, f64::NAN, 2.0, f64::INFINITY, 4.0].into_iter());
        let percentiles = digest.percentiles(&[0.0, 0.2, 0.4, 0.5, 0.8, 1.0]);
        assert_eq!(percentiles, Some(vec![1.0, 1.0, 2.0, 3.0, 4.0, f64::INFINITY]));
        assert_eq!(Digest::default().percentiles(&[0.5]), None);
    }

    #[test]
    fn percentiles_of_many_numbers_are_close_and_the_digest_stays_small() {
        // 7919 is a prime number, so the numbers come in an irregular order.
        let number = |index: u64| (index * 7919 % 1_000_000) as f64;
        let mut digest = digest_of((0..500_000).map(number));
        let other = digest_of((500_000..1_000_000).map(number)).into_partial();
        assert!(digest.merge_partial(&other).is_some());
        assert!(digest.clusters.len() < 2 * COMPRESSION as usize, "{}", digest.clusters.len());
        for fraction in [0.001, 0.1, 0.5, 0.9, 0.999] {
            let found = digest.clone().percentiles(&[fraction]).expect("has numbers")[0];
            assert!((found - fraction * 1e6).abs() < 1000.0, "{fraction}: {found}");
        }
    }
}
