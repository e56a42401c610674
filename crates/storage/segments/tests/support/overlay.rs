//! A view with a transaction's own writes on top.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use storage::{Direction, KeyRange, Result, Scan, View};

/// By default it is empty, like the view of a collection that does not exist yet.
#[derive(Default)]
pub(crate) struct Overlay {
    pub(crate) base: Option<Arc<dyn View>>,
    pub(crate) own: BTreeMap<Bytes, Option<Bytes>>,
}

impl View for Overlay {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match (self.own.get(key), &self.base) {
            (None, Some(base)) => base.get(key),
            (own, _) => Ok(own.cloned().flatten()),
        }
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        assert_eq!(direction, Direction::Forward);
        let mut all = self.own.clone();
        for pair in self.base.iter().flat_map(|base| base.scan(range.clone(), direction)) {
            let (key, value) = pair.expect("the store is sound");
            all.entry(key).or_insert(Some(value));
        }
        all.retain(|key, _| range.contains(key));
        Box::new(all.into_iter().filter_map(|(key, value)| Some(Ok((key, value?)))))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        self.base.as_ref().map_or(Ok(LogIndex(0)), |base| base.applied_index())
    }

    fn overlaid_keys(&self, range: &KeyRange, keys: &mut Vec<Bytes>) -> Result<()> {
        keys.extend(self.own.keys().filter(|key| range.contains(key)).cloned());
        self.base.iter().try_for_each(|base| base.overlaid_keys(range, keys))
    }
}
