//! Numbers distinct values in the order of their first appearance.
//!
//! So the codes of values that are all distinct count up, and take no space as deltas. Nothing depends on the order of a hash map.

use std::hash::Hash;

use ahash::AHashMap;

/// So many distinct values are searched without a hash map.
const LINEAR_MAX: usize = 4;

/// The distinct values, and the position of each value among them.
pub(super) fn number<T: Copy + Eq + Hash>(values: impl Iterator<Item = T>) -> (Vec<T>, Vec<i64>) {
    let (mut distinct, mut later) = (Vec::new(), None::<AHashMap<T, usize>>);
    let code = |value: T| {
        let code = match distinct.iter().take(LINEAR_MAX).position(|known| *known == value) {
            Some(code) => code,
            None if distinct.len() < LINEAR_MAX => distinct.len(),
            None => *later.get_or_insert_default().entry(value).or_insert(distinct.len()),
        };
        if code == distinct.len() {
            distinct.push(value);
        }
        code as i64
    };
    let codes = values.map(code).collect();
    (distinct, codes)
}
