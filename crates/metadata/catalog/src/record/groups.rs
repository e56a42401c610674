//! Divides a reshard that keeps the key into groups, which are copied independently and switched together
//! (`docs/decisions/124-splits-side-by-side.md`).
//!
//! Always holds: the sources and the targets of a group own the same hashes. So the result is that of one reshard for each group.

use base::ShardId;
use document::HashRange;

use super::{Birth, CollectionRecord, Reshard, ReshardGroup, ReshardPlan};

impl ReshardPlan {
    /// A plan that splits each of these shards into so many.
    pub fn of_splits(record: &CollectionRecord, splits: &[(ShardId, u32)]) -> ReshardPlan {
        let mut plan = ReshardPlan::of_key(record, Vec::new(), Vec::new());
        for source in &record.shard_map.shards {
            if let Some((_, into)) = splits.iter().find(|(shard, _)| *shard == source.shard) {
                plan.sources.push(source.shard);
                plan.targets.extend(source.hashes.split(*into as usize));
            }
        }
        plan
    }

    /// Whether it keeps the key, and each target has one source.
    pub fn only_splits(&self, record: &CollectionRecord) -> bool {
        self.shard_key == record.shard_key
            && (self.sources.len() == 1 || self.groups(record).len() == self.sources.len())
    }

    /// Its smallest groups. Empty if it changes the key or the options, or if its sources and its targets own different hashes.
    pub(crate) fn groups(&self, record: &CollectionRecord) -> Vec<ReshardGroup> {
        let sources = record.shard_map.shards.iter().filter(|shard| self.sources.contains(&shard.shard));
        smallest_groups(sources.map(|shard| (shard.shard, shard.hashes)), self.targets.iter().copied())
            .filter(|_| self.shard_key == record.shard_key && self.options.is_none())
            .unwrap_or_default()
    }
}

fn smallest_groups(
    mut sources: impl Iterator<Item = (ShardId, HashRange)>,
    mut targets: impl Iterator<Item = HashRange>,
) -> Option<Vec<ReshardGroup>> {
    let mut groups = Vec::new();
    while let Some((shard, hashes)) = sources.next() {
        let mut group = ReshardGroup { hashes, sources: vec![shard] };
        let mut taken = targets.next().filter(|target| target.first == hashes.first)?;
        while taken != group.hashes {
            if taken.last < group.hashes.last {
                taken = HashRange::join([taken, targets.next()?])?;
            } else {
                let (shard, hashes) = sources.next()?;
                group.hashes = HashRange::join([group.hashes, hashes])?;
                group.sources.push(shard);
            }
        }
        groups.push(group);
    }
    targets.next().is_none().then_some(groups)
}

impl Birth {
    /// The hashes in which the targets of each group lie, and its sources.
    pub fn each_group(&self) -> impl Iterator<Item = (HashRange, &[ShardId])> {
        let whole = self.groups.is_empty().then_some((HashRange::WHOLE, &self.sources[..]));
        self.groups.iter().map(|group| (group.hashes, &group.sources[..])).chain(whole)
    }

    /// The sources of the target with these hashes.
    pub fn sources_of(&self, target: HashRange) -> &[ShardId] {
        self.each_group().find(|(hashes, _)| hashes.includes(target)).map_or(&self.sources, |(_, own)| own)
    }
}

impl CollectionRecord {
    /// The running reshard, with only those sources and targets that are in one group with this source or target.
    pub fn reshard_part(&self, shard: ShardId) -> Option<Reshard> {
        let mut part = self.reshard.as_deref()?.clone();
        let own = self.kept_shards().find(|kept| kept.shard == shard)?.hashes;
        let groups = self.birth(part.targets.first()?).map(|birth| &birth.groups);
        if let Some(group) = groups.into_iter().flatten().find(|group| group.hashes.includes(own)) {
            part.sources.clone_from(&group.sources);
            part.targets.retain(|target| group.hashes.includes(target.hashes));
        }
        (part.sources.contains(&shard) || part.targets.iter().any(|target| target.shard == shard))
            .then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_end_where_a_source_and_a_target_end_together() {
        let sizes = |sources: &[(u64, u64)], targets: &[(u64, u64)]| {
            let range = |&(first, last): &(u64, u64)| HashRange { first, last };
            let sources = (0..).map(ShardId).zip(sources.iter().map(range));
            let groups = smallest_groups(sources, targets.iter().map(range))?;
            Some(Vec::from_iter(groups.iter().map(|group| group.sources.len())))
        };
        assert_eq!(sizes(&[(0, 3), (8, 9)], &[(0, 1), (2, 3), (8, 8), (9, 9)]), Some(vec![1, 1]));
        assert_eq!(sizes(&[(0, 2), (3, 5), (6, 7)], &[(0, 1), (2, 3), (4, 5), (6, 7)]), Some(vec![2, 1]));
        for wrong in [&[(0, 9)][..], &[(0, 3)], &[(0, 3), (7, 9)], &[(0, 3), (8, 9), (10, 11)]] {
            assert_eq!(sizes(&[(0, 3), (8, 9)], wrong), None, "{wrong:?}");
        }
    }
}
