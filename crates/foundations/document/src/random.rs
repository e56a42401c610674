//! Pseudo-random numbers for expressions and stages: SplitMix64 (Steele, Lea and Flood, 2014).
//!
//! The context of an evaluation has one source. Its owner seeds it, because this crate draws no randomness itself.
//!
//! Invariant: equal seeds give equal numbers. They must not protect anything: whoever sees some can compute the others.

use std::sync::atomic::{AtomicU64, Ordering};

/// The distance between two states: 2^64 divided by the golden ratio.
const INCREMENT: u64 = 0x9E37_79B9_7F4A_7C15;

/// A source of pseudo-random numbers, for one thread at a time.
///
/// The state is atomic only to make the types that contain a source `Sync`: no two threads write it at the same time.
#[derive(Debug)]
pub struct Random {
    state: AtomicU64,
}

impl Random {
    /// A source with this seed. Neighbouring seeds give unrelated numbers.
    pub fn new(seed: u64) -> Random {
        Random { state: AtomicU64::new(mix(seed)) }
    }

    /// 64 random bits.
    pub fn next_u64(&self) -> u64 {
        let state = self.state.load(Ordering::Relaxed).wrapping_add(INCREMENT);
        self.state.store(state, Ordering::Relaxed);
        mix(state)
    }

    /// A number that is at least 0 and below 1, with 53 random bits.
    pub fn next_f64(&self) -> f64 {
        const STEPS: u64 = 1 << 53;
        (self.next_u64() % STEPS) as f64 / STEPS as f64
    }
}

/// A clone gives other numbers than its original.
impl Clone for Random {
    fn clone(&self) -> Random {
        Random::new(self.next_u64())
    }
}

fn mix(state: u64) -> u64 {
    let state = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let state = (state ^ (state >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    state ^ (state >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_depend_on_the_seed_alone_and_clones_continue_differently() {
        let numbers = |random: &Random| [random.next_u64(), random.next_u64()];
        assert_eq!(numbers(&Random::new(7)), numbers(&Random::new(7)));
        assert_ne!(numbers(&Random::new(7)), numbers(&Random::new(8)));
        let random = Random::new(7);
        assert_ne!(numbers(&random.clone()), numbers(&random));
    }

    #[test]
    fn fractions_spread_evenly_from_zero_to_one() {
        let random = Random::new(1);
        let mut counts = [0_u32; 10];
        for _ in 0..10_000 {
            let fraction = random.next_f64();
            assert!((0.0..1.0).contains(&fraction));
            counts[(fraction * 10.0) as usize] += 1;
        }
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
    }
}
