//! A persistent sorted map, for state that is published again after each change.
//!
//! It is a B-tree of two levels whose clones share their leaves. A change copies one leaf and the list of leaves, and a comparison
//! of two versions skips the leaves that they share. Invariant: no leaf is empty.

use std::cmp::Ordering;
use std::sync::Arc;

const LEAF_PAIRS_MAX: usize = if cfg!(test) { 4 } else { 128 };

type Leaf<K, V> = Arc<Vec<(K, V)>>;

/// A copy-on-write ordered map that is cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    leaves: Arc<Vec<Leaf<K, V>>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { leaves: Arc::default() }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The value of a key.
    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.get_by(|other| other.cmp(key))
    }

    /// The same for the key with which `order` compares its argument.
    #[inline]
    pub(crate) fn get_by(&self, order: impl Fn(&K) -> Ordering) -> Option<&V> {
        let leaf = self.leaves.get(self.leaf_by(&order))?;
        leaf.binary_search_by(|(key, _)| order(key)).ok().map(|at| &leaf[at].1)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let number = self.leaf_of(&key);
        let leaves = Arc::make_mut(&mut self.leaves);
        let Some(leaf) = leaves.get_mut(number).map(Arc::make_mut) else {
            return leaves.push(Arc::new(vec![(key, value)]));
        };
        match position(leaf, &key) {
            Ok(at) => leaf[at].1 = value,
            Err(at) => leaf.insert(at, (key, value)),
        }
        if leaf.len() > LEAF_PAIRS_MAX {
            let upper = leaf.split_off(LEAF_PAIRS_MAX / 2);
            leaf.shrink_to_fit();
            leaves.insert(number + 1, Arc::new(upper));
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let number = self.leaf_of(key);
        let at = position(self.leaves.get(number)?, key).ok()?;
        let leaves = Arc::make_mut(&mut self.leaves);
        let (_, value) = Arc::make_mut(&mut leaves[number]).remove(at);
        if leaves[number].is_empty() {
            leaves.remove(number);
        } else if number > 0 && leaves[number - 1].len() + leaves[number].len() <= LEAF_PAIRS_MAX / 2 {
            let upper = Arc::unwrap_or_clone(leaves.remove(number));
            Arc::make_mut(&mut leaves[number - 1]).extend(upper);
        }
        Some(value)
    }

    /// The keys in ascending order, with their values.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.leaves.iter().flat_map(|leaf| leaf.iter())
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys that the other map lacks, or has with a value that is not the same.
    pub(crate) fn differing<'a>(
        &'a self,
        other: &'a Self,
        is_same: fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = &'a K> {
        let is_shared = |leaf: &Leaf<K, V>| {
            other.leaves.get(other.leaf_of(&leaf[0].0)).is_some_and(|others| Arc::ptr_eq(leaf, others))
        };
        let pairs = self.leaves.iter().filter(move |leaf| !is_shared(leaf)).flat_map(|leaf| leaf.iter());
        pairs
            .filter(move |(key, value)| !other.get(key).is_some_and(|others| is_same(value, others)))
            .map(|(key, _)| key)
    }

    /// The number of the leaf in which a key belongs.
    #[inline]
    fn leaf_of(&self, key: &K) -> usize {
        self.leaf_by(|other| other.cmp(key))
    }

    #[inline]
    fn leaf_by(&self, order: impl Fn(&K) -> Ordering) -> usize {
        self.leaves.get(1..).map_or(0, |later| later.partition_point(|leaf| order(&leaf[0].0).is_le()))
    }
}

#[inline]
fn position<K: Ord, V>(leaf: &[(K, V)], key: &K) -> Result<usize, usize> {
    leaf.binary_search_by(|(other, _)| other.cmp(key))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_sorted_map_whose_clones_stay_as_they_were(
            changes in prop::collection::vec((0..24_u8, any::<Option<bool>>()), 0..100),
        ) {
            let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
            for (key, value) in changes {
                let (earlier, earlier_model) = (map.clone(), model.clone());
                if let Some(value) = value {
                    map.insert(key, value);
                    model.insert(key, value);
                } else {
                    prop_assert_eq!(map.remove(&key), model.remove(&key));
                }
                prop_assert_eq!(map.get(&key), value.as_ref());
                let mut changed = Vec::from_iter(map.differing(&earlier, bool::eq).chain(earlier.differing(&map, bool::eq)));
                changed.dedup();
                prop_assert_eq!(changed, Vec::from_iter((model != earlier_model).then_some(&key)));
                prop_assert!(earlier.iter().copied().eq(earlier_model));
            }
        }
    }
}
