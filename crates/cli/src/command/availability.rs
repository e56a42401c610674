//! Which replica leads each shard, and what each copy has, according to a reply to `psdbStatus`.
//!
//! A replica's own word is not enough: the leader of an idle group learns late that it has lost its majority. So a claim to lead counts
//! only if `psdbHealth` does not list the shard as unavailable.

use std::collections::BTreeMap;

use bson::{Bson, Document, doc};
use client::Client;

use crate::execute::number;
use crate::failure::Failure;

/// The field of `psdbHealth` that lists the shards which cannot serve.
const UNAVAILABLE: &str = "unavailable";

/// The replies to `psdbStatus` and `psdbHealth`. The status gets the health's list of unavailable shards.
pub(super) async fn read(client: &Client) -> Result<(Document, Document), Failure> {
    let mut cluster = client.run_command("admin", doc! { "psdbStatus": 1 }).await?;

    let health = client.run_command("admin", doc! { "psdbHealth": 1 }).await.unwrap_or_default();
    cluster.extend(health.get(UNAVAILABLE).map(|shards| (UNAVAILABLE.to_owned(), shards.clone())));
    Ok((cluster, health))
}

/// Why a shard cannot serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// A majority of its replicas is up, and can elect one.
    NoPrimary,
    NoMajority,
}

/// What the nodes say about their own replicas.
pub(super) struct Copies<'d> {
    cluster: &'d Document,
    /// Copies and witnesses, by the id of the replica.
    running: BTreeMap<i64, &'d Document>,
    /// For each shard, the node and the replica that claim to lead it in the latest term.
    claims: BTreeMap<i64, (&'d Document, &'d Document)>,
    /// The shards that cannot serve.
    pub(super) unavailable: BTreeMap<i64, Outage>,
}

impl<'d> Copies<'d> {
    pub(super) fn of(cluster: &'d Document) -> Copies<'d> {
        let outage = |shard: &Document| match shard.get_bool("hasMajority") {
            Ok(true) => (number(shard, "shard"), Outage::NoPrimary),
            _ => (number(shard, "shard"), Outage::NoMajority),
        };
        let unavailable = documents(cluster, UNAVAILABLE).map(outage).collect();
        let mut copies = Copies { cluster, running: BTreeMap::new(), claims: BTreeMap::new(), unavailable };
        for node in documents(cluster, "nodes") {
            copies
                .running
                .extend(documents(node, "witnesses").map(|witness| (number(witness, "replica"), witness)));
            for replica in documents(node, "replicas") {
                copies.running.insert(number(replica, "replica"), replica);
                let shard = number(replica, "shard");
                let is_later = |(_, other): &(_, &Document)| number(other, "term") < number(replica, "term");
                if has(replica, "role", "primary") && copies.claims.get(&shard).is_none_or(is_later) {
                    copies.claims.insert(shard, (node, replica));
                }
            }
        }
        // The user may not be allowed to read the health.
        if !cluster.contains_key(UNAVAILABLE) {
            let shards = documents(cluster, "shards").map(|shard| number(shard, "shard"));
            let unclaimed = shards.filter(|shard| !copies.claims.contains_key(shard));
            copies.unavailable = unclaimed.map(|shard| (shard, Outage::NoPrimary)).collect();
        }
        copies
    }

    /// The node and the replica that lead a shard with a majority.
    pub(super) fn primary(&self, shard: i64) -> Option<(&'d Document, &'d Document)> {
        self.claims.get(&shard).copied().filter(|_| !self.unavailable.contains_key(&shard))
    }

    pub(super) fn is_primary(&self, replica: &Document) -> bool {
        self.primary(number(replica, "shard")).is_some_and(|(_, primary)| std::ptr::eq(primary, replica))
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
            Some(own) => {
                (committed - own.get_i64("lastIndex").unwrap_or(matched).min(matched)).max(0).to_string()
            }
            None => self.state(member).to_owned(),
        }
    }
}

/// Whether the health that [`read`] has added says that a shard cannot serve.
pub(super) fn is_unavailable(cluster: &Document, shard: i64) -> bool {
    documents(cluster, UNAVAILABLE).any(|listed| number(listed, "shard") == shard)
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
