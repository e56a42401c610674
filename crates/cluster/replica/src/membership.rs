//! The replicas of a Raft group, and the node of each.
//!
//! A replica is created with a membership. The owner loop changes it when a change is committed. It is stored in two
//! places, in the format of `docs/internals/formats/RAFT.md`: in the replica's keyspace as of the applied index, so that snapshots
//! contain it, and in the replica's state in the Raft log as of its creation or last compaction. If the keyspace has
//! one, that one is valid. Always holds: there is at least one voter, the lists are sorted, and every replica in them
//! has a node.

use std::collections::BTreeMap;

use base::{NodeId, ReplicaId, Timestamp};
use bytes::Bytes;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use storage::Fault;

const VERSION: u8 = 2;
/// The version of a membership with witnesses, which follow the nodes.
const WITH_WITNESSES: u8 = 3;

/// The key of the membership at the applied index of the keyspace. The keys of state machines begin with larger bytes.
pub(crate) const MEMBERSHIP_KEY: &[u8] = b"\x01membership";

/// The configuration of a Raft group: its members, their roles and their nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Replicas that vote.
    pub voters: Vec<ReplicaId>,
    /// Replicas that receive entries and do not vote.
    pub learners: Vec<ReplicaId>,
    /// The old voters in a joint configuration (Raft, section 6). They vote until the change of several voters is
    /// complete.
    pub voters_outgoing: Vec<ReplicaId>,
    /// Old voters that become learners then.
    pub learners_next: Vec<ReplicaId>,
    /// The members that keep only the Raft log. The others are *copies*. A replica is one or the other for life.
    pub witnesses: Vec<ReplicaId>,
    /// The node of each replica.
    pub nodes: BTreeMap<ReplicaId, NodeId>,
    /// The time of a committed entry, at least as new as that of every compacted entry.
    pub(crate) last_timestamp: Timestamp,
}

/// One step of a change of the membership. Steps that are proposed together take effect together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a replica without a vote, which gets its first state as a snapshot. A voter becomes a learner.
    AddLearner(ReplicaId, NodeId),
    /// Adds a witness without a vote. Its snapshot has no data.
    AddWitness(ReplicaId, NodeId),
    /// Gives a vote to a learner that has caught up.
    Promote(ReplicaId),
    /// Gives a vote to a learner even if it is empty, to raise the quorum. The other voters must be a majority without it.
    ForcePromote(ReplicaId),
    /// Removes a replica. Its id is never used again.
    Remove(ReplicaId),
}

/// The replicas that a change adds as learners.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Added {
    pub(crate) nodes: Vec<(ReplicaId, NodeId)>,
    pub(crate) witnesses: Vec<ReplicaId>,
}

impl Membership {
    /// A group with one replica.
    pub fn sole_voter(replica: ReplicaId, node: NodeId) -> Membership {
        Membership::of_voters([(replica, node)])
    }

    /// A group in which all replicas vote.
    pub fn of_voters(voters: impl IntoIterator<Item = (ReplicaId, NodeId)>) -> Membership {
        let nodes: BTreeMap<_, _> = voters.into_iter().collect();
        assert!(!nodes.is_empty(), "a group has at least one voter");
        Membership {
            voters: nodes.keys().copied().collect(),
            learners: Vec::new(),
            voters_outgoing: Vec::new(),
            learners_next: Vec::new(),
            witnesses: Vec::new(),
            nodes,
            last_timestamp: Timestamp::default(),
        }
    }

    /// The same group, in which these members are the witnesses.
    #[must_use]
    pub fn with_witnesses(mut self, witnesses: impl IntoIterator<Item = ReplicaId>) -> Membership {
        self.witnesses = witnesses.into_iter().filter(|witness| self.nodes.contains_key(witness)).collect();
        self.witnesses.sort_unstable();
        self.witnesses.dedup();
        self
    }

    /// Whether a replica is a member that keeps only the Raft log.
    #[inline]
    pub fn is_witness(&self, replica: ReplicaId) -> bool {
        self.witnesses.contains(&replica)
    }

    /// Whether a replica votes, in either half of a joint configuration.
    pub(crate) fn votes(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica) || self.voters_outgoing.contains(&replica)
    }

    /// The members that store the shard's data.
    pub fn copies(&self) -> Vec<ReplicaId> {
        self.replicas().into_iter().filter(|member| !self.is_witness(*member)).collect()
    }

    /// The copies that vote, in either half of a joint configuration.
    pub fn voting_copies(&self) -> impl Iterator<Item = ReplicaId> {
        self.nodes.keys().copied().filter(move |member| self.votes(*member) && !self.is_witness(*member))
    }

    /// All members, each once.
    pub fn replicas(&self) -> Vec<ReplicaId> {
        let mut all = [&self.voters, &self.learners, &self.voters_outgoing].map(Vec::clone).concat();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether both have the same replicas in the same roles.
    pub(crate) fn has_members_of(&self, other: &Membership) -> bool {
        let roles = |membership: &Membership| {
            let Membership { voters, learners, voters_outgoing, learners_next, .. } = membership.clone();
            [voters, learners, voters_outgoing, learners_next]
        };
        roles(self) == roles(other) && self.witnesses == other.witnesses
    }

    /// Whether a change of several voters is not complete.
    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// The membership from which this joint configuration was entered. Its new voters were learners.
    pub(crate) fn before_joint(self) -> Membership {
        let learners = self.replicas().into_iter().filter(|member| !self.voters_outgoing.contains(member));
        Membership {
            learners: learners.collect(),
            voters: self.voters_outgoing,
            voters_outgoing: Vec::new(),
            learners_next: Vec::new(),
            ..self
        }
    }

    /// Whether a group can have these members. The library panics on others.
    pub(crate) fn is_possible(&self) -> bool {
        let Membership { voters, learners, voters_outgoing, learners_next, witnesses, nodes, .. } = self;
        let is_sorted = |replicas: &Vec<ReplicaId>| replicas.is_sorted_by(|one, next| one < next);
        [voters, learners, voters_outgoing, learners_next, witnesses].into_iter().all(is_sorted)
            && voters.iter().any(|voter| !self.is_witness(*voter))
            && witnesses.iter().all(|witness| nodes.contains_key(witness))
            && !learners.iter().any(|learner| self.votes(*learner))
            && learners_next.iter().all(|next| voters_outgoing.contains(next) && !voters.contains(next))
            && self
                .replicas()
                .iter()
                .all(|member| member.get() != raft::INVALID_ID && nodes.contains_key(member))
    }

    /// The consensus library's form.
    pub(crate) fn conf_state(&self) -> ConfState {
        let ids = |replicas: &[ReplicaId]| replicas.iter().map(|replica| replica.get()).collect::<Vec<_>>();
        ConfState {
            voters: ids(&self.voters),
            learners: ids(&self.learners),
            voters_outgoing: ids(&self.voters_outgoing),
            learners_next: ids(&self.learners_next),
            auto_leave: self.is_joint(),
            ..ConfState::default()
        }
    }

    /// The membership after a change. `state` is the new configuration of the library.
    pub(crate) fn changed(&self, state: &ConfState, added: &Added) -> Membership {
        let sorted = |ids: &[u64]| {
            let mut replicas: Vec<_> = ids.iter().copied().map(ReplicaId).collect();
            replicas.sort_unstable();
            replicas
        };
        let mut next = Membership {
            voters: sorted(&state.voters),
            learners: sorted(&state.learners),
            voters_outgoing: sorted(&state.voters_outgoing),
            learners_next: sorted(&state.learners_next),
            witnesses: Vec::new(),
            nodes: self.nodes.clone(),
            last_timestamp: self.last_timestamp,
        };
        next.nodes.extend(added.nodes.iter().copied());
        let members = next.replicas();
        next.nodes.retain(|replica, _| members.binary_search(replica).is_ok());
        next.with_witnesses(self.witnesses.iter().chain(&added.witnesses).copied())
    }

    /// The stored form.
    pub(crate) fn encode(&self) -> Bytes {
        // Enough for a usual group, whose followers write it with each new commit index.
        let mut body = Vec::with_capacity(160);
        body.push(if self.witnesses.is_empty() { VERSION } else { WITH_WITNESSES });
        body.extend_from_slice(&self.last_timestamp.to_u64().to_be_bytes());
        for group in [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next] {
            encode_group(group, &mut body);
        }
        encode_nodes(self.nodes.iter().map(|(replica, node)| (*replica, *node)), &mut body);
        encode_witnesses(&self.witnesses, &mut body);
        let checksum = crc32fast::hash(&body);
        body.extend_from_slice(&checksum.to_le_bytes());
        body.into()
    }

    /// Reads the stored form. Faults if it is damaged or of another version.
    pub(crate) fn decode(stored: &[u8]) -> storage::Result<Membership> {
        decode(stored).ok_or_else(|| match (is_intact(stored), stored.first()) {
            (true, Some(&version)) if !matches!(version, VERSION | WITH_WITNESSES) => Fault::directory(format!(
                "the stored membership of a replica has version {version}, and this program reads versions {VERSION} and {WITH_WITNESSES}"
            )),
            _ => Fault::corruption("the stored membership of a replica is damaged"),
        })
    }
}

/// The consensus library's form of changes.
pub(crate) fn conf_change(changes: &[MemberChange]) -> ConfChangeV2 {
    let single = |change: &MemberChange| {
        let (change_type, replica) = match *change {
            MemberChange::AddLearner(replica, _) | MemberChange::AddWitness(replica, _) => {
                (ConfChangeType::AddLearnerNode, replica)
            }
            MemberChange::Promote(replica) | MemberChange::ForcePromote(replica) => {
                (ConfChangeType::AddNode, replica)
            }
            MemberChange::Remove(replica) => (ConfChangeType::RemoveNode, replica),
        };
        ConfChangeSingle { change_type, node_id: replica.get(), ..ConfChangeSingle::default() }
    };
    let added = changes.iter().filter_map(|change| match *change {
        MemberChange::AddLearner(replica, node) | MemberChange::AddWitness(replica, node) => {
            Some((replica, node))
        }
        _ => None,
    });
    let witnesses = changes.iter().filter_map(|change| match *change {
        MemberChange::AddWitness(replica, _) => Some(replica),
        _ => None,
    });
    let mut context = Vec::new();
    encode_nodes(added, &mut context);
    encode_witnesses(&Vec::from_iter(witnesses), &mut context);
    ConfChangeV2 {
        transition: ConfChangeTransition::Auto,
        changes: changes.iter().map(single).collect::<Vec<_>>().into(),
        context: context.into(),
        ..ConfChangeV2::default()
    }
}

/// Reads changes from the data of an entry, which may come from another node: the Protocol Buffers encoding of
/// `ConfChangeV2`. Only changes that [`conf_change`] makes are accepted. Empty data leaves a joint configuration.
pub(crate) fn decode_conf_change(data: &[u8]) -> storage::Result<(ConfChangeV2, Added)> {
    let damaged = || Fault::corruption("a Raft entry that changes the membership is damaged");
    let mut change = ConfChangeV2::default();
    let mut singles = Vec::new();
    let mut fields = Fields(data);
    while !fields.0.is_empty() {
        match fields.next().ok_or_else(damaged)? {
            (1, Field::Number(0)) => change.transition = ConfChangeTransition::Auto,
            (2, Field::Bytes(bytes)) => singles.push(decode_single(bytes).ok_or_else(damaged)?),
            (3, Field::Bytes(bytes)) => change.context = Bytes::copy_from_slice(bytes),
            _ => return Err(damaged()),
        }
    }
    change.changes = singles.into();
    let added = match change.context.is_empty() {
        true => Added::default(),
        false => decode_members(&change.context).ok_or_else(damaged)?,
    };
    Ok((change, added))
}

fn decode_single(bytes: &[u8]) -> Option<ConfChangeSingle> {
    let mut single = ConfChangeSingle::default();
    let mut fields = Fields(bytes);
    while !fields.0.is_empty() {
        match fields.next()? {
            (1, Field::Number(0)) => single.change_type = ConfChangeType::AddNode,
            (1, Field::Number(1)) => single.change_type = ConfChangeType::RemoveNode,
            (1, Field::Number(2)) => single.change_type = ConfChangeType::AddLearnerNode,
            (2, Field::Number(replica)) => single.node_id = replica,
            _ => return None,
        }
    }
    (single.node_id != raft::INVALID_ID).then_some(single)
}

/// The fields of one Protocol Buffers message.
struct Fields<'a>(&'a [u8]);

enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    fn next(&mut self) -> Option<(u64, Field<'a>)> {
        let tag = self.varint()?;
        let field = match tag & 7 {
            0 => Field::Number(self.varint()?),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                let (bytes, rest) = self.0.split_at_checked(length)?;
                self.0 = rest;
                Field::Bytes(bytes)
            }
            _ => return None,
        };
        Some((tag >> 3, field))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..=63).step_by(7) {
            let (&byte, rest) = self.0.split_first()?;
            self.0 = rest;
            value |= u64::from(byte & 0x7F).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}

fn encode_count(count: usize, out: &mut Vec<u8>) {
    let count = u32::try_from(count).expect("a group has a handful of replicas");
    out.extend_from_slice(&count.to_be_bytes());
}

fn encode_group(group: &[ReplicaId], out: &mut Vec<u8>) {
    encode_count(group.len(), out);
    group.iter().for_each(|replica| out.extend_from_slice(&replica.get().to_be_bytes()));
}

/// Without witnesses, a membership has the format [`VERSION`], which ends before them.
fn encode_witnesses(witnesses: &[ReplicaId], out: &mut Vec<u8>) {
    if !witnesses.is_empty() {
        encode_group(witnesses, out);
    }
}

fn encode_nodes(nodes: impl Iterator<Item = (ReplicaId, NodeId)>, out: &mut Vec<u8>) {
    let nodes: Vec<_> = nodes.collect();
    encode_count(nodes.len(), out);
    for (replica, node) in nodes {
        out.extend_from_slice(&replica.get().to_be_bytes());
        out.extend_from_slice(&node.get().to_be_bytes());
    }
}

fn is_intact(stored: &[u8]) -> bool {
    let parts = stored.split_last_chunk::<4>();
    parts.is_some_and(|(body, checksum)| crc32fast::hash(body) == u32::from_le_bytes(*checksum))
}

fn decode(stored: &[u8]) -> Option<Membership> {
    let (body, _) = stored.split_last_chunk::<4>().filter(|_| is_intact(stored))?;
    let (&version, rest) = body.split_first()?;
    let (stamp, rest) = rest.split_first_chunk::<8>()?;
    let (voters, rest) = decode_group(rest)?;
    let (learners, rest) = decode_group(rest)?;
    let (voters_outgoing, rest) = decode_group(rest)?;
    let (learners_next, rest) = decode_group(rest)?;
    let Added { nodes, witnesses } = decode_members(rest)?;
    let expected = if witnesses.is_empty() { VERSION } else { WITH_WITNESSES };
    let last_timestamp = Timestamp::from_u64(u64::from_be_bytes(*stamp));
    let nodes = nodes.into_iter().collect();
    let membership =
        Membership { voters, learners, voters_outgoing, learners_next, witnesses, nodes, last_timestamp };
    (version == expected && !membership.voters.is_empty()).then_some(membership)
}

/// Reads the replicas with their nodes, and the witnesses among them. Nothing may follow.
fn decode_members(stored: &[u8]) -> Option<Added> {
    let (nodes, rest) = decode_nodes(stored)?;
    let (witnesses, rest) = if rest.is_empty() { (Vec::new(), rest) } else { decode_group(rest)? };
    let has_node = |witness: &ReplicaId| nodes.iter().any(|(replica, _)| replica == witness);
    (rest.is_empty() && witnesses.iter().all(has_node)).then_some(Added { nodes, witnesses })
}

fn decode_group(stored: &[u8]) -> Option<(Vec<ReplicaId>, &[u8])> {
    let (count, mut rest) = stored.split_first_chunk::<4>()?;
    let mut group = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        let (replica, after) = rest.split_first_chunk::<8>()?;
        group.push(ReplicaId(u64::from_be_bytes(*replica)));
        rest = after;
    }
    Some((group, rest))
}

/// Replicas with their nodes, and the bytes after them.
type Nodes<'a> = (Vec<(ReplicaId, NodeId)>, &'a [u8]);

fn decode_nodes(stored: &[u8]) -> Option<Nodes<'_>> {
    let (count, mut rest) = stored.split_first_chunk::<4>()?;
    let mut nodes = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        let (replica, after) = rest.split_first_chunk::<8>()?;
        let (node, after) = after.split_first_chunk::<4>()?;
        nodes.push((ReplicaId(u64::from_be_bytes(*replica)), NodeId(u32::from_be_bytes(*node))));
        rest = after;
    }
    Some((nodes, rest))
}

/// The membership that a keyspace holds as of its applied index.
pub(crate) fn stored_membership(view: &dyn storage::View) -> storage::Result<Option<Membership>> {
    view.get(MEMBERSHIP_KEY)?.map(|stored| Membership::decode(&stored)).transpose()
}

#[cfg(test)]
mod tests {
    use protobuf::Message;

    use super::*;

    #[test]
    fn a_membership_reads_back_as_written_and_damage_is_noticed() {
        let mut membership = Membership::of_voters([(ReplicaId(3), NodeId(1)), (ReplicaId(9), NodeId(2))]);
        membership.learners = vec![ReplicaId(12)];
        membership.voters_outgoing = vec![ReplicaId(3), ReplicaId(4)];
        membership.learners_next = vec![ReplicaId(4)];
        membership.nodes.extend([(ReplicaId(12), NodeId(5)), (ReplicaId(4), NodeId(6))]);
        membership.last_timestamp = Timestamp { seconds: 7, counter: 2 };
        let stored = membership.encode();
        assert_eq!(Membership::decode(&stored), Ok(membership));
        for at in 0..stored.len() {
            let mut damaged = stored.to_vec();
            damaged.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1);
            assert!(Membership::decode(&damaged).is_err(), "byte {at}");
        }
    }

    #[test]
    fn only_a_membership_with_witnesses_has_the_new_version() {
        let (one, replica) = (&1_u32.to_be_bytes()[..], &3_u64.to_be_bytes()[..]);
        let mut old = [&[2][..], &[0; 8], one, replica, &[0; 12], one, replica, one].concat();
        old.extend_from_slice(&crc32fast::hash(&old).to_le_bytes());
        let plain = Membership::sole_voter(ReplicaId(3), NodeId(1));
        assert_eq!(plain.encode(), old);
        assert_eq!(Membership::decode(&old), Ok(plain));
        let three = Membership::of_voters((1..=3_u32).map(|id| (ReplicaId(id.into()), NodeId(id))));
        let witnessed = three.with_witnesses([ReplicaId(2)]);
        assert_eq!(witnessed.encode().first(), Some(&3));
        assert_eq!(Membership::decode(&witnessed.encode()), Ok(witnessed));
    }

    #[test]
    fn a_membership_of_another_version_is_reported_as_such() {
        let mut body = vec![1, 0, 0];
        body.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
        let fault = Membership::decode(&body).expect_err("not read");
        assert_eq!(fault.kind, storage::fault::FaultKind::Directory);
    }

    #[test]
    fn a_change_reads_back_as_the_library_writes_it_and_a_damaged_one_never_panics() {
        let added = (ReplicaId(u64::MAX), NodeId(4));
        let changes = [
            MemberChange::AddLearner(added.0, added.1),
            MemberChange::AddWitness(ReplicaId(7), NodeId(5)),
            MemberChange::Promote(ReplicaId(2)),
            MemberChange::Remove(ReplicaId(1)),
        ];
        let change = conf_change(&changes);
        let data = change.write_to_bytes().expect("encodes");
        let added = Added { nodes: vec![added, (ReplicaId(7), NodeId(5))], witnesses: vec![ReplicaId(7)] };
        assert_eq!(decode_conf_change(&data), Ok((change, added)));
        assert_eq!(decode_conf_change(&[]), Ok((ConfChangeV2::default(), Added::default())));
        for at in 0..data.len() {
            for flip in 1..=255u8 {
                let mut damaged = data.clone();
                damaged.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= flip);
                let _ = decode_conf_change(&damaged);
            }
            let _ = decode_conf_change(data.get(..at).expect("shorter"));
        }
    }
}
