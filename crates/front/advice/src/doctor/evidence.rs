//! The facts that the checks judge.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bson::{Bson, Document};
use monitoring::history::DiskSpace;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::encryption::NodeEncryption;
use super::password_guesses::Guessed;

/// How a node is set up. It is the field [`NodeSetup::FIELD`] of the node  in `psdbHealth`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeSetup {
    /// The same for all processes and containers under one running kernel. `None` if the system does not tell.
    pub machine: Option<String>,
    /// Whether other machines can reach its address for clients.
    pub is_exposed: bool,
    /// Whether clients must sign in.
    pub requires_sign_in: bool,
    /// How it treats passwords, tokens and the audit log.
    pub access: AccessSetup,
    /// Whether clients must use TLS.
    pub requires_tls: bool,
    /// Whether it runs with `--insecure`.
    pub is_insecure: bool,
    /// Whether clients may inject failures.
    pub has_test_commands: bool,
    /// The free space below which it refuses writes.
    pub disk_reserve_bytes: i64,
    /// Whether its data directory has former data of this cluster in `set-aside`.
    #[serde(default)]
    pub has_former_data: bool,
    /// Its wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// The certificates that it uses.
    pub certificates: Vec<CertificateExpiry>,
}

impl NodeSetup {
    /// Its name in the description of a node.
    pub const FIELD: &str = "setup";

    /// The names of the nodes in a reply to `psdbHealth` that have former data.
    pub fn with_former_data(health: &Document) -> Vec<&str> {
        let has_any = |node: &&Document| {
            parsed::<NodeSetup>(node, NodeSetup::FIELD).is_some_and(|own| own.has_former_data)
        };
        documents(health, "nodes").filter(has_any).map(|node| text(node, "name")).collect()
    }
}

/// A node's options for tokens, passwords and the audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessSetup {
    /// Whether it has an audit log.
    pub has_audit_log: bool,
    /// The minimum length of new passwords.
    pub password_length_min: i32,
    /// A digest of each option that all nodes should have alike, by its name.
    pub digests: BTreeMap<String, String>,
}

/// What a security review asks about the cluster as a whole.
#[derive(Default)]
pub struct Review {
    /// Whether warnings and advice count as problems.
    pub is_strict: bool,
    /// Whether a role was defined. The users of tokens need nothing else.
    pub has_roles: bool,
    /// `None` if the client may not read credentials.
    pub guessed: Option<Guessed>,
    /// The collections that accept clear text in encrypted fields.
    pub lax_schemas: Vec<String>,
}

/// When a certificate expires.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateExpiry {
    /// The option that names its file. `None` if the node issues it itself.
    pub option: Option<String>,
    /// In seconds since 1970. `None` if it cannot be read.
    pub expiry_s: Option<i64>,
}

/// Everything that was found out about the cluster.
pub struct Evidence {
    /// The reply to `psdbHealth`, with the shards.
    pub health: Document,
    /// This node's wall clock before and after it asked for that.
    pub asked_ms: RangeInclusive<i64>,
    /// The `reach` of `psdbHistory`. Empty if the cluster keeps no history.
    pub reach: Document,
    /// The number of users.
    pub users: usize,
    /// What a security review looks at.
    pub review: Review,
    /// The disk space of each node by its name, newest first, and [`super::DISK_STEP`] apart.
    pub space: BTreeMap<String, Vec<Option<DiskSpace>>>,
}

/// A member of the cluster.
pub(super) struct Member<'e> {
    pub(super) name: &'e str,
    /// Whether it gets copies of shards.
    pub(super) stores: bool,
    /// Whether it gets witnesses and no copies.
    pub(super) is_witness: bool,
    /// Empty without a label.
    pub(super) region: &'e str,
    pub(super) zone: &'e str,
    pub(super) free_bytes: Option<i64>,
    /// `None` if it is silent.
    pub(super) setup: Option<NodeSetup>,
    /// `None` also if its data directory is not encrypted.
    pub(super) encryption: Option<NodeEncryption>,
}

impl Evidence {
    /// In the order by which shards refer to them.
    pub(super) fn members(&self) -> Vec<Member<'_>> {
        let members = documents(&self.health, "nodes").map(|node| {
            let is = |name| node.get_bool(name).unwrap_or(false);
            let is_in_use = !is("draining") && !is("dead");
            Member {
                name: text(node, "name"),
                stores: is("storage") && is_in_use,
                is_witness: is("witness") && is_in_use,
                region: text(node, "region"),
                zone: text(node, "zone"),
                free_bytes: node.get_i64("diskFreeBytes").ok(),
                setup: parsed(node, NodeSetup::FIELD),
                encryption: parsed(node, NodeEncryption::FIELD),
            }
        });
        members.collect()
    }

    pub(super) fn replication_factor(&self) -> usize {
        usize::try_from(self.health.get_i64("replicationFactor").unwrap_or(0)).unwrap_or(0)
    }

    /// The number of copies that the factor and the nodes give a shard.
    pub(super) fn copies_wanted(&self) -> usize {
        self.members().iter().filter(|member| member.stores).count().min(self.replication_factor())
    }

    /// The shards of all collections.
    pub(super) fn shards(&self) -> impl Iterator<Item = &Document> {
        documents(&self.health, "collections").flat_map(|collection| documents(collection, "shards"))
    }
}

fn parsed<T: DeserializeOwned>(parent: &Document, name: &str) -> Option<T> {
    bson::deserialize_from_document(parent.get_document(name).ok()?.clone()).ok()
}

pub(super) fn documents<'d>(parent: &'d Document, name: &'static str) -> impl Iterator<Item = &'d Document> {
    parent.get_array(name).into_iter().flatten().filter_map(Bson::as_document)
}

pub(super) fn text<'d>(parent: &'d Document, name: &str) -> &'d str {
    parent.get_str(name).unwrap_or_default()
}
