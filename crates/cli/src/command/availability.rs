//! Which shards can serve, and what each of their copies has, according to a reply to `psdbStatus`.
//!
//! A replica's own word is not enough: the leader of an idle group learns late that it has lost its majority, and it only knows what its
//! followers once acknowledged. So every claim is compared with what the other nodes say.

use std::collections::BTreeMap;

use bson::{Bson, Document};

use crate::execute::number;

/// Whether a shard can serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    Available,
    /// A majority of its replicas is up, and can elect one.
    NoPrimary,
    NoMajority,
}

/// What the nodes say about their own replicas.
pub(super) struct Copies<'d> {
    cluster: &'d Document,
    /// By the id of the replica.
    running: BTreeMap<i64, &'d Document>,
    /// For each shard, the node and the replica that claim to lead it in the latest term.
    claims: BTreeMap<i64, (&'d Document, &'d Document)>,
}

impl<'d> Copies<'d> {
    pub(super) fn of(cluster: &'d Document) -> Copies<'d> {
        let mut copies = Copies { cluster, running: BTreeMap::new(), claims: BTreeMap::new() };
        for node in documents(cluster, "nodes") {
            for replica in documents(node, "replicas") {
                copies.running.insert(number(replica, "replica"), replica);
                let shard = number(replica, "shard");
                let is_later = |(_, other): &(_, &Document)| number(other, "term") < number(replica, "term");
                if has(replica, "role", "primary") && copies.claims.get(&shard).is_none_or(is_later) {
                    copies.claims.insert(shard, (node, replica));
                }
            }
        }
        copies
    }

    /// The node and the replica that lead a shard with a majority.
    pub(super) fn primary(&self, shard: i64) -> Option<(&'d Document, &'d Document)> {
        self.claims.get(&shard).copied().filter(|(_, replica)| has_majority(self.cluster, replica))
    }

    pub(super) fn is_primary(&self, replica: &Document) -> bool {
        self.primary(number(replica, "shard")).is_some_and(|(_, primary)| std::ptr::eq(primary, replica))
    }

    pub(super) fn availability(&self, shard: &Document) -> Availability {
        match self.claims.get(&number(shard, "shard")) {
            Some((_, replica)) if has_majority(self.cluster, replica) => Availability::Available,
            None if are_most_up(self.cluster, documents(shard, "replicas").collect()) => {
                Availability::NoPrimary
            }
            _ => Availability::NoMajority,
        }
    }

    /// The shards that cannot serve. The archive of change logs is created in the background, so it may lack a primary.
    pub(super) fn unavailable(&self) -> BTreeMap<i64, Availability> {
        let states = |name| {
            documents(self.cluster, name).map(|shard| (number(shard, "shard"), self.availability(shard)))
        };
        let archive = states("archive").filter(|(_, state)| *state == Availability::NoMajority);
        states("shards").filter(|(_, state)| *state != Availability::Available).chain(archive).collect()
    }

    /// The state of a member of a group in a word or two.
    pub(super) fn state(&self, member: &Document) -> &'static str {
        match fault(self.cluster, member) {
            Some(fault) => fault,
            None if self.running.contains_key(&number(member, "replica")) => "up",
            None => "no data",
        }
    }

    /// How many committed entries a member lacks, or why that is not known.
    pub(super) fn lag(&self, member: &Document, committed: i64) -> String {
        let matched = number(member, "matched");
        match self.running.get(&number(member, "replica")) {
            // Older programs do not report their last entry.
            Some(own) => {
                (committed - own.get_i64("lastIndex").unwrap_or(matched).min(matched)).max(0).to_string()
            }
            None => self.state(member).to_owned(),
        }
    }
}

/// Whether most of the voters of a replica that claims to lead are up.
pub(super) fn has_majority(cluster: &Document, primary: &Document) -> bool {
    let votes = |member: &&Document| member.get_bool("votes").unwrap_or(false);
    are_most_up(cluster, documents(primary, "members").filter(votes).collect())
}

/// True if no members are known.
fn are_most_up(cluster: &Document, members: Vec<&Document>) -> bool {
    let up = members.iter().filter(|member| fault(cluster, member).is_none()).count();
    members.is_empty() || 2 * up > members.len()
}

/// Why a member of a group cannot vote, if it cannot.
fn fault(cluster: &Document, member: &Document) -> Option<&'static str> {
    let node = documents(cluster, "nodes").find(|node| number(node, "node") == number(member, "node"));
    let Some(node) = node.filter(|node| has(node, "health", "up")) else { return Some("down") };
    let mut damaged = documents(node, "damaged").map(|damage| number(damage, "replica"));
    damaged.any(|replica| replica == number(member, "replica")).then_some("damaged")
}

fn has(document: &Document, name: &str, value: &str) -> bool {
    document.get_str(name).is_ok_and(|found| found == value)
}

/// The documents of an array.
pub(super) fn documents<'d>(
    document: &'d Document,
    name: &str,
) -> impl Iterator<Item = &'d Document> + use<'d> {
    document.get_array(name).into_iter().flatten().filter_map(Bson::as_document)
}
