//! Pairs: groups with one voter, whose writes also wait for a second copy (`docs/decisions/140-pairs.md`).
//!
//! Two voters would stop with either node, and could not even record that the other one is given up. So Raft commits on one disk, and
//! the reply to a client waits for the second disk. The catalog records which groups are *paired*, so that every router knows it, also
//! after a restart. The leader of a group keeps that mark up to date.
//!
//! Always holds: no failure ends a pair. It ends when the group has more voters, or when an operator asks for only one copy.

use base::id::CATALOG_SHARD;
use base::versions::Feature;
use base::{NodeId, ShardId};

use crate::policy::{Policy, voters_among};
use crate::{Catalog, CollectionRecord, CollectionState, Command, voters};

/// Which groups wait for a second copy.
#[derive(Clone, Copy)]
pub struct Pairs<'c> {
    catalog: &'c Catalog,
}

impl Catalog {
    /// Which groups wait for a second copy.
    pub fn pairs(&self) -> Pairs<'_> {
        Pairs { catalog: self }
    }
}

impl<'c> Pairs<'c> {
    /// Whether any group has the mark. Cheap enough for every write.
    #[inline]
    pub fn exist(self) -> bool {
        self.catalog.paired_shards > 0 || self.catalog.cluster().is_paired
    }

    /// Whether the writes of a shard, or of the catalog, wait for a second copy. An operator's decision counts at once.
    pub fn is_paired(self, shard: ShardId) -> bool {
        self.is_marked(shard) && self.copies_wanted(shard) > 1
    }

    /// The paired shards in the shard map of a collection.
    pub fn of(self, record: &'c CollectionRecord) -> impl Iterator<Item = ShardId> + 'c {
        let policies = self.catalog.policies();
        let mut marked = record.shard_map.shards.iter().filter(|placed| placed.is_paired).peekable();
        let counts = marked.peek().is_some()
            && record.state == CollectionState::Active
            && policies.replicas_under(&policies.of(&record.namespace)) > 1;
        marked.take_while(move |_| counts).map(|placed| placed.shard)
    }

    /// Whether a node has a copy of a paired group.
    pub fn rely_on(self, node: NodeId) -> bool {
        let shards = self.catalog.replicas_on(node).map(|(shard, _)| shard);
        shards.chain([CATALOG_SHARD]).any(|shard| self.is_paired(shard))
    }

    /// Whether a group with one voter becomes paired as soon as a second copy has caught up.
    pub fn awaits_copy(self, shard: ShardId) -> bool {
        self.catalog.has(Feature::TwoDisks) && !self.is_marked(shard) && self.copies_wanted(shard) > 1
    }

    /// The command that corrects the mark of a group with this many voters. A group is paired before it shrinks to one voter.
    pub fn correction(self, shard: ShardId, voters: usize, has_second_copy: bool) -> Option<Command> {
        let is_marked = self.is_marked(shard);
        let is_needed = match voters {
            1 => is_marked || has_second_copy,
            _ => self.ends_with_one_voter(shard),
        };
        let is_paired = is_needed && self.catalog.has(Feature::TwoDisks) && self.copies_wanted(shard) > 1;
        (is_paired != is_marked).then_some(Command::SetPaired { shard, is_paired })
    }

    /// Whether the mark may get this value now. A delayed command may have been right only earlier.
    pub(crate) fn allow(self, shard: ShardId, is_paired: bool) -> bool {
        match self.copies_wanted(shard) > 1 {
            true => is_paired || !self.ends_with_one_voter(shard),
            false => !is_paired,
        }
    }

    /// Whether a new shard with this policy is paired from its first write on.
    pub(crate) fn begin_under(self, policy: &Policy) -> bool {
        let policies = self.catalog.policies();
        self.catalog.has(Feature::TwoDisks)
            && policies.replicas_under(policy) > 1
            && policies.voters_under(policy) == 1
    }

    fn is_marked(self, shard: ShardId) -> bool {
        match shard {
            CATALOG_SHARD => self.catalog.cluster().is_paired,
            _ => self.catalog.kept(shard).is_some_and(|placed| placed.is_paired),
        }
    }

    /// The copies that operators have asked for. Zero for a shard that is not in use.
    fn copies_wanted(self, shard: ShardId) -> usize {
        let policies = self.catalog.policies();
        match self.catalog.placement(shard).filter(|_| self.catalog.kept(shard).is_some()) {
            Some((record, _)) => policies.replicas_under(&policies.of(&record.namespace)),
            None if shard == CATALOG_SHARD => self.catalog.replicas_wanted(),
            None => 0,
        }
    }

    fn ends_with_one_voter(self, shard: ShardId) -> bool {
        let policies = self.catalog.policies();
        match self.catalog.placement(shard) {
            Some((record, _)) => policies.voters_under(&policies.of(&record.namespace)) == 1,
            None => voters_among(voters::count(self.catalog)) == 1,
        }
    }
}
