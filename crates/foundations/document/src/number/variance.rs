//! The variance of numbers that arrive one by one, for `$stdDevPop` and `$stdDevSamp` as accumulators and as expressions.
//!
//! The variances of several shards can be merged.

use bson::Bson;

/// Welford's running variance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Variance {
    sample: bool,
    count: u64,
    mean: f64,
    squares: f64,
}

impl Variance {
    /// Divides by the number of values.
    pub(crate) fn of_population() -> Variance {
        Variance { sample: false, ..Variance::default() }
    }

    /// Divides by one less, because the values are only a sample.
    pub(crate) fn of_sample() -> Variance {
        Variance { sample: true, ..Variance::default() }
    }

    #[inline]
    pub(crate) fn add(&mut self, number: f64) {
        self.count += 1;
        let delta = number - self.mean;
        self.mean += delta / self.count as f64;
        self.squares += delta * (number - self.mean);
    }

    pub(crate) fn finish(&self) -> Option<f64> {
        let divisor = if self.sample { self.count.checked_sub(1)? } else { self.count };
        (divisor > 0).then(|| (self.squares / divisor as f64).sqrt())
    }

    pub(crate) fn to_partial(&self) -> Bson {
        let count = Bson::Int64(self.count.cast_signed());
        Bson::Array(vec![count, Bson::Double(self.mean), Bson::Double(self.squares)])
    }

    pub(crate) fn from_partial(partial: &Bson) -> Option<Variance> {
        let parts = partial.as_array().map(Vec::as_slice);
        let Some([Bson::Int64(count), Bson::Double(mean), Bson::Double(squares)]) = parts else {
            return None;
        };
        Some(Variance { sample: false, count: count.cast_unsigned(), mean: *mean, squares: *squares })
    }

    /// Combines two variances and the distance of their means (Chan, Golub and LeVeque).
    pub(crate) fn merge(&mut self, other: &Variance) {
        if other.count == 0 {
            return;
        }
        if self.count == 0 {
            *self = Variance { sample: self.sample, ..*other };
            return;
        }
        let count = self.count.saturating_add(other.count);
        let share = other.count as f64 / count as f64;
        let delta = other.mean - self.mean;
        self.squares += other.squares + delta * delta * self.count as f64 * share;
        self.mean += delta * share;
        self.count = count;
    }
}
