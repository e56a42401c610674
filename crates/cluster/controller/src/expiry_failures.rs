//! Why expired documents stay in the shards that this node leads. `expire` notes it, and `health` reports it.

use std::collections::{BTreeMap, BTreeSet};

use base::{Code, Error, ShardId};
use cluster::resolve::ShardRef;
use cluster::retry::is_stale;
use parking_lot::Mutex;
use shard::writes::expire::ExpiryRule;

/// The message of each rule whose last attempt in a shard has failed.
#[derive(Default)]
pub struct ExpiryFailures(Mutex<BTreeMap<(ShardId, ExpiryRule), String>>);

impl ExpiryFailures {
    /// One of the failures, with its shard.
    pub(crate) fn first(&self) -> Option<(ShardId, String)> {
        self.0.lock().first_key_value().map(|((shard, _), reason)| (*shard, reason.clone()))
    }

    /// Notes the outcome of an attempt. It is no failure if another node leads the shard now, or if the collection was dropped.
    pub(crate) fn note(&self, shard_ref: &ShardRef, rule: ExpiryRule, error: Option<&Error>) {
        let Some(error) = error.filter(|error| !is_stale(error) && error.code != Code::NAMESPACE_NOT_FOUND)
        else {
            self.0.lock().remove(&(shard_ref.shard, rule));
            return;
        };
        if self.0.lock().insert((shard_ref.shard, rule), error.message.clone()).is_none() {
            tracing::warn!(namespace = %shard_ref.record.namespace, %error, "expired documents could not be deleted");
        }
    }

    /// Forgets all but these.
    pub(crate) fn retain(&self, current: &BTreeSet<(ShardId, ExpiryRule)>) {
        self.0.lock().retain(|key, _| current.contains(key));
    }
}
