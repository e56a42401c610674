//! Loops over slices, compiled once for each set of vector instructions. The processor's set is chosen at run time.
//!
//! The compiler vectorizes a loop if its function has no branch that can panic, so these functions use wrapping arithmetic.
//!
//! Invariant: every processor gets the same results.

use fearless_simd::{Level, dispatch};

/// A function of each item.
pub(crate) fn map<A: Copy, R: Copy + Default>(items: &[A], function: impl Fn(A) -> R) -> Vec<R> {
    let mut results = vec![R::default(); items.len()];
    update(&mut results, items, move |_, item| function(item));
    results
}

/// A function of each pair of items.
pub(crate) fn zip<A: Copy, B: Copy, R: Copy + Default>(
    left: &[A],
    right: &[B],
    function: impl Fn(A, B) -> R,
) -> Vec<R> {
    let mut results = vec![R::default(); left.len()];
    update_by_pairs(&mut results, left, right, move |_, a, b| function(a, b));
    results
}

/// Replaces each target by a function of it and an item.
pub(crate) fn update<T: Copy, A: Copy>(targets: &mut [T], items: &[A], function: impl Fn(T, A) -> T) {
    // Parameters tell the compiler what captures do not: no target overlaps an item or the function's constants.
    #[inline(always)]
    fn run<T: Copy, A: Copy>(targets: &mut [T], items: &[A], function: impl Fn(T, A) -> T) {
        for at in 0..targets.len().min(items.len()) {
            targets[at] = function(targets[at], items[at]);
        }
    }
    dispatch!(Level::new(), _simd => run(targets, items, function));
}

/// Replaces each target by a function of it and a pair of items.
pub(crate) fn update_by_pairs<T: Copy, A: Copy, B: Copy>(
    targets: &mut [T],
    left: &[A],
    right: &[B],
    function: impl Fn(T, A, B) -> T,
) {
    #[inline(always)]
    fn run<T: Copy, A: Copy, B: Copy>(
        targets: &mut [T],
        left: &[A],
        right: &[B],
        function: impl Fn(T, A, B) -> T,
    ) {
        let count = targets.len();
        let (left, right) = (&left[..count], &right[..count]);
        for at in 0..count {
            targets[at] = function(targets[at], left[at], right[at]);
        }
    }
    dispatch!(Level::new(), _simd => run(targets, left, right, function));
}

/// Combines all items.
pub(crate) fn fold<A: Copy, R: Copy>(items: &[A], first: R, function: impl Fn(R, A) -> R) -> R {
    dispatch!(Level::new(), _simd => {
        let mut result = first;
        for item in items {
            result = function(result, *item);
        }
        result
    })
}

/// The least and the greatest word. Zeros if there are none.
pub(crate) fn bounds(words: &[i64]) -> (i64, i64) {
    let first = words.first().copied().unwrap_or(0);
    fold(words, (first, first), |(least, greatest), word| (least.min(word), greatest.max(word)))
}

/// A number that no word exceeds in magnitude. It is at most twice too large.
pub(crate) fn magnitude(words: &[i64]) -> u64 {
    fold(words, 0, |bits, word| bits | word.unsigned_abs())
}

/// The items at these positions, and the default beyond their end.
pub(crate) fn gather<T: Copy + Default>(items: &[T], positions: &[i64]) -> Vec<T> {
    if items.is_empty() {
        return vec![T::default(); positions.len()];
    }
    if let (Some(&first), Some(&last)) = (positions.first(), positions.last())
        && let Some(run) =
            items.get(first as usize..=last as usize).filter(|run| run.len() == positions.len())
        && fold(positions, (first, 0), |(next, bits), at| (next.wrapping_add(1), bits | (at ^ next))).1 == 0
    {
        return run.to_vec();
    }
    positions.iter().map(|at| items.get(*at as usize).copied().unwrap_or_default()).collect()
}

/// The positions of the items that pass a test, which causes no branch.
pub(crate) fn positions<T: Copy>(items: &[T], passes: impl Fn(T) -> bool) -> Vec<u32> {
    let (mut found, mut count) = (vec![0; items.len()], 0_usize);
    for (at, item) in items.iter().enumerate() {
        found[count] = at as u32;
        count = count.wrapping_add(usize::from(passes(*item)));
    }
    found.truncate(count);
    found
}
