//! Which paths the scans of one replica use.
//!
//! Invariant: the number of paths and their length are bounded. A new path never displaces one that has earned its column, so ever
//! new queries cause no endless builds.

use std::collections::BTreeMap;
use std::time::Duration;

use base::MonoTime;
use document::path::{Need, NeededPaths, Path};

const PATHS_MAX: usize = 128;
const PATH_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Usage(BTreeMap<(String, Need), PathUse>);

#[derive(Default)]
struct PathUse {
    scans: u32,
    last: MonoTime,
}

impl Usage {
    /// Counts a scan. Returns whether all of its paths have now had `scans_min`, with which they have earned their columns.
    pub(super) fn add(&mut self, paths: &NeededPaths, now: MonoTime, scans_min: u32) -> bool {
        // A name with a dot, as in `$getField`, would come back as another path.
        let keys = paths.iter().map(|(path, need)| {
            let (name, is_plain) =
                (path.to_string(), path.parts().iter().all(|part| !part.name.contains('.')));
            (is_plain && name.len() <= PATH_BYTES_MAX).then_some((name, need))
        });
        let Some(keys) = keys.take(PATHS_MAX + 1).collect::<Option<Vec<_>>>() else { return false };
        let new = keys.iter().filter(|key| !self.0.contains_key(*key)).count();
        if self.0.len() + new > PATHS_MAX {
            self.0.retain(|key, used| used.scans >= scans_min || keys.contains(key));
        }
        if self.0.len() + new > PATHS_MAX {
            return false;
        }
        let mut have_earned = true;
        for key in keys {
            let used = self.0.entry(key).or_default();
            *used = PathUse { scans: used.scans.saturating_add(1), last: now };
            have_earned &= used.scans >= scans_min;
        }
        have_earned
    }

    /// Forgets the paths that no scan has used for so long. Returns whether there were any.
    pub(super) fn expire(&mut self, now: MonoTime, unused: Duration) -> bool {
        let before = self.0.len();
        self.0.retain(|_, used| now.since(used.last) < unused);
        self.0.len() < before
    }

    /// Makes each path earn its column again.
    pub(super) fn reset(&mut self) {
        self.0.values_mut().for_each(|used| used.scans = 0);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn paths(&self) -> NeededPaths {
        let mut paths = NeededPaths::default();
        for (path, need) in self.0.keys() {
            paths.add(Path::parse(path).parts(), *need);
        }
        paths
    }
}
