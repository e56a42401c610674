//! What a node has seen of other clusters through its clients. `other_cluster` judges it.
//!
//! Always holds: its size is bounded, because clients choose how many clusters and sessions there are.

use std::collections::BTreeMap;

use base::SessionId;

const CLUSTERS_MAX: usize = 16;
const SESSIONS_MAX: usize = 4096;

/// The other clusters by their keys, and the sessions whose transaction numbers are checked.
#[derive(Default)]
pub(crate) struct Sightings {
    clusters: BTreeMap<i64, Foreign>,
    sessions: BTreeMap<SessionId, Numbers>,
}

/// What the clients of one other cluster have shown.
#[derive(Default)]
pub(crate) struct Foreign {
    /// The latest signature that came from the future. Earlier ones have the same wrong clock.
    pub(crate) ahead_ms: i64,
    /// When the last counted client ended its sessions here.
    pub(crate) departed_ms: i64,
    pub(crate) departures_weight: u8,
}

/// The transaction numbers of one session.
pub(crate) struct Numbers {
    pub(crate) accepted: i64,
    /// The write for which a retry was asked.
    pub(crate) returned: Option<i64>,
}

impl Sightings {
    pub(crate) fn cluster(&mut self, key: i64) -> &mut Foreign {
        bounded_entry(&mut self.clusters, CLUSTERS_MAX, key, Foreign::default())
    }

    /// A session that is new here begins with the number `first`.
    pub(crate) fn session(&mut self, session: SessionId, first: i64) -> &mut Numbers {
        bounded_entry(&mut self.sessions, SESSIONS_MAX, session, Numbers { accepted: first, returned: None })
    }

    pub(crate) fn forget_clusters(&mut self) {
        self.clusters.clear();
    }
}

/// The entry of `key`. A full `map` forgets another one.
fn bounded_entry<K: Ord, V>(map: &mut BTreeMap<K, V>, max: usize, key: K, new: V) -> &mut V {
    if map.len() >= max && !map.contains_key(&key) {
        map.pop_first();
    }
    map.entry(key).or_insert(new)
}
