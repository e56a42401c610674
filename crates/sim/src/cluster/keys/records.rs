//! The operations by a unique key of all clients.
//!
//! Clients compete for a small group of keys, and then go on to the next one. So there are always keys that no shard has ever had, and
//! keys that nobody has used since a failover. No operation spans two groups, so each group is checked alone.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::model::{self, Key, KeyOperation};
use crate::world::World;

/// Number of keys in a group.
pub(super) const GROUP_KEYS: usize = 3;
const GROUP_SPAN: Key = GROUP_KEYS as Key;
/// Number of operations after which clients go on to the next group.
const GROUP_OPERATIONS: u64 = 25;

/// The operations of each group, in the order of their answers.
#[derive(Default)]
pub(super) struct KeyRecords(Mutex<BTreeMap<Key, Vec<KeyOperation>>>);

impl KeyRecords {
    /// The keys of the current group or sometimes of an earlier one, beginning with any of them.
    pub(super) fn pick_group(&self, world: &World) -> [Key; GROUP_KEYS] {
        let current = world.history.lock().answered / GROUP_OPERATIONS;
        let group = if world.chance(25) { world.choose(current + 1) } else { current };
        let group = Key::try_from(group).expect("a few groups");
        self.0.lock().entry(group).or_default();
        world.pick(&[[0, 1, 2], [1, 2, 0], [2, 0, 1]]).map(|at| group * GROUP_SPAN + at)
    }

    /// All keys that clients may have used.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.lock().keys().flat_map(|group| group * GROUP_SPAN..(group + 1) * GROUP_SPAN).collect()
    }

    /// Adds an operation to the group of `key`.
    pub(super) fn add(&self, world: &World, key: Key, operation: KeyOperation) {
        world.trace(&format!("answered {}", describe(&operation)));
        self.0.lock().entry(key / GROUP_SPAN).or_default().push(operation);
    }

    /// Checks that the operations of each group are linearizable.
    pub(super) fn check(&self) -> Result<(), String> {
        self.0.lock().values().try_for_each(|operations| {
            model::check(operations).map_err(|at| {
                let stuck = &operations[at];
                let before = operations.iter().filter(|operation| operation.invoked < stuck.answered);
                let lines: Vec<_> = before.map(describe).collect();
                format!("no order explains {} among\n    {}", describe(stuck), lines.join("\n    "))
            })
        })
    }
}

fn describe(KeyOperation { invoked, answered, facts, .. }: &KeyOperation) -> String {
    format!("{invoked}..{answered} {facts:?}")
}
