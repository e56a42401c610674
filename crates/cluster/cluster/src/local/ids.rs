//! The ids that a node makes without asking another node. `object_ids` and `base::stamp` describe their formats.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Author, BootId, Entropy, HybridClock, NodeId, RequestId, Stamp, StatementId};
use bson::Bson;
use bson::oid::ObjectId;

use super::catalog::CatalogClient;
use super::object_ids::object_id;
use super::options::RouterOptions;
use crate::OperationContext;
use crate::command::{UpdateStatement, WriteStatement};
use crate::context::read_time::ReadAt;

/// Makes the ids of requests, statements, documents and collections.
pub struct IdSource {
    node: NodeId,
    clock: Arc<HybridClock>,
    entropy: Arc<dyn Entropy>,
    catalog: Arc<CatalogClient>,
    /// Tells this process from earlier ones of the node.
    pub boot: BootId,
    /// Makes the ObjectIds of this cluster differ from those of others.
    id_salt: u64,
    /// The number of request ids that this node has assigned since it started.
    requests: AtomicU64,
}

impl IdSource {
    pub(super) fn new(options: &RouterOptions, catalog: Arc<CatalogClient>, boot: BootId) -> IdSource {
        IdSource {
            node: options.node,
            clock: Arc::clone(options.host.clock()),
            entropy: Arc::clone(&options.entropy),
            catalog,
            boot,
            id_salt: xxhash_rust::xxh3::xxh3_64(options.cluster_id.as_bytes()),
            requests: AtomicU64::new(0),
        }
    }

    /// The identity of a new request.
    pub fn next_request(&self) -> RequestId {
        RequestId { boot: self.boot, sequence: self.requests.fetch_add(1, Ordering::Relaxed) }
    }

    /// The stamp of a command that has just arrived. `None` if the cluster keeps no history.
    pub fn new_stamp(&self, cx: &OperationContext, author: &dyn Fn() -> Author) -> Option<Stamp> {
        if !self.catalog.copy().logging().keeps_history() {
            return None;
        }
        let number =
            if let ReadAt::Transaction(statement) = &cx.at { Some(statement.number) } else { cx.txn_number };
        // So the commands of a transaction share their id, and so do the retries of a command on any node.
        let (session, number) =
            cx.session.zip(number).unwrap_or_else(|| (self.next_request().as_session(), 0));
        let mut identity = [0; 24];
        identity[..16].copy_from_slice(&session.0);
        identity[16..].copy_from_slice(&number.to_le_bytes());
        let statement = StatementId::of_hash(document::key::hash(&identity));
        Some(Stamp { statement, began: self.clock.now(), author: author() })
    }

    /// A new `_id`.
    pub fn new_object_id(&self) -> ObjectId {
        object_id(self.clock.wall_ms(), self.clock.tick(), self.node, self.id_salt)
    }

    /// The `_id` for the document of an upsert, unless its filter or its update has one.
    pub fn upsert_id(&self, statement: &UpdateStatement) -> Bson {
        statement.new_id.clone().unwrap_or_else(|| self.new_object_id().into())
    }

    /// Gives the upserts of a command their ids in its order. Its shards may execute them at the same time.
    pub fn assign_upsert_ids(&self, statements: &mut [WriteStatement]) {
        if statements.len() < 2 {
            return;
        }
        for statement in statements {
            if let WriteStatement::Update(update) = statement
                && update.upsert
            {
                update.new_id = Some(self.new_object_id().into());
            }
        }
    }

    /// Sixteen random bytes marked as a version 4 UUID (RFC 9562, section 5.4).
    pub fn random_uuid(&self) -> [u8; 16] {
        let random = (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64());
        uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().into_bytes()
    }
}
