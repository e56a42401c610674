//! The transport between a copy and a witness of one shard that are on the same node.
//!
//! Always holds: nothing passes between two copies. One of them replaces the other, and must get its state from another node.

use std::sync::Weak;

use base::{NodeId, ReplicaId, ShardId};
use bytes::Bytes;
use raft::eraftpb::Message;

use super::{HostOf, Inner};
use crate::machine::StateMachine;
use crate::snapshot::{CHUNK_BYTES, NotInstalled, SnapshotOffer};
use crate::transport::{Transport, Urgency};

/// Delivers to its own host, which it does not keep alive.
pub(super) struct Loopback<S: StateMachine, C: StateMachine>(pub(super) Weak<Inner<S, C>>);

impl<S: StateMachine, C: StateMachine> Transport for Loopback<S, C> {
    fn send(&self, node: NodeId, shard: ShardId, messages: Vec<Message>, _urgency: Urgency) {
        let Some(host) = self.0.upgrade().map(|inner| HostOf { inner }) else { return };
        let is_witness = |replica: ReplicaId| {
            host.witness_handle(shard).is_some_and(|witness| witness.replica() == replica)
                || host.with_shard(shard, |copy| copy.membership().is_witness(replica)) == Some(true)
        };
        for message in messages {
            if is_witness(ReplicaId(message.from)) != is_witness(ReplicaId(message.to)) {
                host.receive(node, shard, message);
            }
        }
    }

    fn send_snapshot(&self, node: NodeId, offer: SnapshotOffer) {
        let Some(inner) = self.0.upgrade().filter(|_| offer.header.is_for_witness()) else { return };
        let (spawner, host) = (inner.context.options.spawner.clone(), HostOf { inner });
        spawner.spawn(Box::pin(async move {
            match host.install_own(node, &offer).await {
                Ok(answer) => host.receive(node, offer.header.shard, answer),
                Err(NotInstalled::NotNeeded(answer)) => host.receive(node, offer.header.shard, *answer),
                // The leader makes another offer.
                Err(_) => {}
            }
        }));
    }
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    async fn install_own(&self, node: NodeId, offer: &SnapshotOffer) -> Result<Message, NotInstalled> {
        let mut receiver = self.begin_snapshot(node, offer.header.clone()).await?;
        // The one key is in memory, so this does not block.
        for chunk in offer.chunks(Bytes::new(), CHUNK_BYTES) {
            receiver.add(chunk.map_err(NotInstalled::Fault)?).await?;
        }
        self.install_snapshot(receiver).await
    }
}
