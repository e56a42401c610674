//! The network between nodes. It can delay, lose, duplicate and reorder messages, and block them in one or both
//! directions.
//!
//! Processes send through it, and faults change its conditions. A batch of messages is sent as a unit and may overtake
//! another one. A snapshot is sent chunk by chunk. Invariant: messages arrive unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{HybridClock, NodeId, ReplicaId, ShardId, Timestamp};
use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::Urgency;
use replica::bugs::Bug;
use replica::snapshot::{Chunk, NotInstalled, SnapshotHeader, SnapshotOffer, Step, Undelivered};
use router::Host;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::World;
use crate::options::Kind;

/// The size of a chunk of a simulated snapshot. It is small, so that there are many chunks.
const CHUNK_BYTES: usize = 4096;
/// The same in runs of a single group, whose state is tiny.
const GROUP_CHUNK_BYTES: usize = 256;
/// How long the sender of a snapshot waits for its installation, in seconds.
const INSTALL_SECONDS_MAX: u64 = 10;

/// The state of the network.
#[derive(Default)]
pub(crate) struct Network {
    conditions: Mutex<NetworkConditions>,
    /// Blocked directions. A direction occurs once for each fault that blocks it.
    blocked: Mutex<Vec<(NodeId, NodeId)>>,
    /// The directions that lead through a third node.
    relays: Mutex<BTreeMap<(NodeId, NodeId), NodeId>>,
    /// Since when each node has known that it has no connection to another.
    outages: Mutex<BTreeMap<(NodeId, NodeId), Instant>>,
    /// Whether nodes learn of outages although the run is no month.
    reports_outages: Mutex<bool>,
    /// The node that gets no Raft messages of the catalog, but all others.
    without_catalog: Mutex<Option<NodeId>>,
    /// Directions with an additional delay, in milliseconds.
    late: Mutex<BTreeMap<(NodeId, NodeId), u64>>,
    /// How long all messages and requests take in a direction, in addition. Nodes measure this.
    distances: Mutex<BTreeMap<(NodeId, NodeId), Duration>>,
    /// Replicas that were lost with their node's disk. Their messages are dropped.
    gone: Mutex<BTreeSet<ReplicaId>>,
    /// What was sent so far.
    sent: Traffic,
}

/// Number of sent Raft messages, and of calls between routers.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: AtomicU64,
    pub(crate) calls: AtomicU64,
    /// The calls among these by which the balancer asks for loads.
    pub(crate) polls: AtomicU64,
}

/// The probabilities and delays of the network.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NetworkConditions {
    /// Longest normal delay.
    pub(crate) delay_ms: u64,
    /// Probability of a longer delay, in percent.
    pub(crate) slow_percent: u64,
    /// Longest such delay.
    pub(crate) slow_ms: u64,
    /// Probability of losing a message, in percent.
    pub(crate) loss_percent: u64,
    /// Probability of delivering a message twice, in percent.
    pub(crate) duplicate_percent: u64,
    /// Whether the normal delay is constant, so that messages keep their order.
    pub(crate) keeps_order: bool,
}

/// Raft messages for one replica, with the time of their sender's clock.
#[derive(Clone)]
pub(crate) struct Frame {
    pub(crate) clock: Timestamp,
    pub(crate) messages: Vec<Message>,
}

/// What follows the start of a snapshot's stream.
enum Part {
    Chunk(Chunk),
    End,
    Ask,
}

impl Network {
    /// Replaces the conditions, and returns the previous ones.
    pub(crate) fn set_conditions(&self, conditions: NetworkConditions) -> NetworkConditions {
        std::mem::replace(&mut self.conditions.lock(), conditions)
    }

    /// Blocks directions.
    pub(crate) fn block(&self, directions: &BTreeSet<(NodeId, NodeId)>) {
        self.blocked.lock().extend(directions);
    }

    /// Lets a node's copy of the catalog fall behind, until the next call.
    pub(crate) fn withhold_catalog_from(&self, node: Option<NodeId>) {
        *self.without_catalog.lock() = node;
    }

    pub(crate) fn report_outages(&self) {
        *self.reports_outages.lock() = true;
    }

    /// Removes one block of each direction.
    pub(crate) fn unblock(&self, directions: &BTreeSet<(NodeId, NodeId)>) {
        let mut blocked = self.blocked.lock();
        for direction in directions {
            if let Some(at) = blocked.iter().position(|other| other == direction) {
                blocked.swap_remove(at);
            }
        }
    }

    /// Adds a delay to all messages that are sent in these directions from now on.
    pub(crate) fn delay_by(&self, directions: &BTreeSet<(NodeId, NodeId)>, ms: u64) {
        self.late.lock().extend(directions.iter().map(|direction| (*direction, ms)));
    }

    /// Removes the additional delay of these directions.
    pub(crate) fn remove_delay(&self, directions: &BTreeSet<(NodeId, NodeId)>) {
        self.late.lock().retain(|direction, _| !directions.contains(direction));
    }

    /// Makes these directions as long as this.
    pub(crate) fn set_distance(&self, directions: &BTreeSet<(NodeId, NodeId)>, ms: u64) {
        self.distances
            .lock()
            .extend(directions.iter().map(|direction| (*direction, Duration::from_millis(ms))));
    }

    fn distance(&self, from: NodeId, to: NodeId) -> Duration {
        let distances = self.distances.lock();
        let direct = |from, to| distances.get(&(from, to)).copied().unwrap_or_default();
        self.relay(from, to).map_or(direct(from, to), |relay| direct(from, relay) + direct(relay, to))
    }

    /// Leads both directions between two nodes through a third one, or directly again.
    pub(crate) fn set_relay(&self, (a, b): (NodeId, NodeId), relay: Option<NodeId>) {
        let mut relays = self.relays.lock();
        relays.retain(|way, _| ![(a, b), (b, a)].contains(way));
        relays.extend(relay.into_iter().flat_map(|relay| [((a, b), relay), ((b, a), relay)]));
    }

    pub(crate) fn relay(&self, from: NodeId, to: NodeId) -> Option<NodeId> {
        self.relays.lock().get(&(from, to)).copied()
    }

    /// What two nodes measure.
    pub(crate) fn round_trip(&self, from: NodeId, to: NodeId) -> Duration {
        self.distance(from, to) + self.distance(to, from)
    }

    pub(crate) fn longest_round_trip(&self, from: NodeId) -> Duration {
        let far =
            Vec::from_iter(self.distances.lock().keys().filter(|(node, _)| *node == from).map(|(_, to)| *to));
        far.into_iter().map(|to| self.round_trip(from, to)).max().unwrap_or_default()
    }

    /// Removes all blocks and additional delays.
    pub(crate) fn heal(&self) {
        self.blocked.lock().clear();
        self.relays.lock().clear();
        self.late.lock().clear();
        self.distances.lock().clear();
    }

    /// Drops all messages to a replica from now on.
    pub(crate) fn forget(&self, replica: ReplicaId) {
        self.gone.lock().insert(replica);
    }

    /// What was sent so far.
    pub(crate) fn sent(&self) -> &Traffic {
        &self.sent
    }

    /// Draws whether a message is delivered twice.
    pub(crate) fn duplicates(&self, world: &World) -> bool {
        let duplicate_percent = self.conditions.lock().duplicate_percent;
        world.chance(duplicate_percent)
    }

    fn is_gone(&self, replica: ReplicaId) -> bool {
        self.gone.lock().contains(&replica)
    }

    pub(crate) fn is_blocked(&self, from: NodeId, to: NodeId) -> bool {
        match self.relay(from, to) {
            Some(relay) => !self.has_link(from, relay) || !self.has_link(relay, to),
            None => self.blocked.lock().contains(&(from, to)),
        }
    }

    /// Whether the direct link works in both directions.
    pub(crate) fn has_link(&self, a: NodeId, b: NodeId) -> bool {
        !self.blocked.lock().iter().any(|way| [(a, b), (b, a)].contains(way))
    }

    /// How long a message waits for others, to be sent with them.
    fn batching_delay_ms(&self, world: &World, urgency: Urgency) -> u64 {
        match urgency {
            // This delay may reorder messages.
            Urgency::By(time) if !self.conditions.lock().keeps_order => {
                let most = time.saturating_duration_since(Instant::now());
                world.choose(u64::try_from(most.as_millis()).expect("a tick at most") + 1)
            }
            Urgency::By(_) | Urgency::Now => 0,
        }
    }

    fn delay(&self, world: &World) -> Duration {
        let NetworkConditions { delay_ms, slow_percent, slow_ms, keeps_order, .. } = *self.conditions.lock();
        if keeps_order {
            return Duration::from_millis(delay_ms);
        }
        let max_ms = if world.chance(slow_percent) { slow_ms } else { delay_ms };
        Duration::from_millis(world.choose(max_ms + 1))
    }
}

impl World {
    /// For how long a node has had no connection to another. Only the nodes of a month know that, because their health reports it. In
    /// other runs, nodes must cope with faults that they have not detected.
    pub(crate) fn outage(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let is_connected = self.is_connected(from, to)?;
        let mut outages = self.network.outages.lock();
        if !is_connected {
            return Some(outages.entry((from, to)).or_insert_with(Instant::now).elapsed());
        }
        outages.remove(&(from, to));
        None
    }

    /// Whether a node has a connection to another. `None` if nodes know of no outages.
    pub(crate) fn is_connected(&self, from: NodeId, to: NodeId) -> Option<bool> {
        if self.options.kind() != Kind::Month && !*self.network.reports_outages.lock() {
            return None;
        }
        let mut way = self.network.relay(from, to).into_iter().chain([to]);
        Some(!self.network.is_blocked(from, to) && way.all(|node| self.node(node).process().is_some()))
    }

    /// The time that a node sends with a message.
    pub(crate) fn tell_clock(&self, from: NodeId, clock: &HybridClock) -> Timestamp {
        self.node(from).tell(clock).unwrap_or_else(|what| {
            self.violation(what);
            Timestamp::default()
        })
    }

    /// Sends messages of one replica to another.
    pub(crate) fn send_frame(
        self: &Arc<Self>,
        from: NodeId,
        to: NodeId,
        shard: ShardId,
        frame: Frame,
        urgency: Urgency,
    ) {
        self.network.sent.messages.fetch_add(frame.messages.len() as u64, Ordering::Relaxed);
        let loss_percent = self.network.conditions.lock().loss_percent;
        let is_withheld = shard == CATALOG_SHARD && *self.network.without_catalog.lock() == Some(to);
        if is_withheld || self.network.is_blocked(from, to) || self.chance(loss_percent) {
            return;
        }
        if self.network.duplicates(self) {
            self.send_frame_once(from, to, shard, frame.clone(), urgency);
        }
        self.send_frame_once(from, to, shard, frame, urgency);
    }

    fn send_frame_once(
        self: &Arc<Self>,
        from: NodeId,
        to: NodeId,
        shard: ShardId,
        frame: Frame,
        urgency: Urgency,
    ) {
        let late_ms = self.network.late.lock().get(&(from, to)).copied().unwrap_or_default();
        let batching_delay_ms = self.network.batching_delay_ms(self, urgency);
        let (world, delay) =
            (self.clone(), self.network.delay(self) + Duration::from_millis(late_ms + batching_delay_ms));
        tokio::spawn(async move {
            tokio::time::sleep(delay + world.network.distance(from, to)).await;
            if !world.network.is_blocked(from, to) {
                world.deliver(from, to, shard, frame);
            }
        });
    }

    fn deliver(&self, from: NodeId, to: NodeId, shard: ShardId, frame: Frame) {
        let Frame { clock, mut messages } = frame;
        let clock = match self.options.bug.is(Bug::ClockNotInFrames) {
            true => Timestamp::default(),
            false => clock,
        };
        messages.retain(|message| !self.network.is_gone(ReplicaId(message.to)));
        let Some(process) = self.node(to).process() else { return };
        let host = process.host.clone();
        let mut receiving = Box::pin(async move {
            if host.clock().hear(clock).await.is_ok() {
                messages.into_iter().for_each(|message| host.receive(from, shard, message));
            }
        });
        // While the process is paused, the messages wait in its socket buffers.
        if process.is_paused() || (&mut receiving).now_or_never().is_none() {
            process.spawn(receiving);
        }
    }

    /// Waits for the delay of one message. Returns whether it arrives.
    pub(crate) async fn transmit(&self, from: NodeId, to: NodeId) -> bool {
        tokio::time::sleep(self.network.delay(self) + self.network.distance(from, to)).await;
        let loss_percent = self.network.conditions.lock().loss_percent;
        !self.network.is_blocked(from, to) && !self.chance(loss_percent)
    }

    /// Sends a snapshot to a node, and the answer back. This runs in the sender's process, and the receiving end runs
    /// in the other process.
    pub(crate) async fn transfer_snapshot(self: Arc<Self>, from: NodeId, to: NodeId, offer: SnapshotOffer) {
        match offer.deliver(|step| self.snapshot_stream(from, to, &offer, step)).await {
            // The answer to a snapshot has no time.
            Ok(answer) => self.deliver(
                to,
                from,
                offer.header.shard,
                Frame { clock: Timestamp::default(), messages: vec![answer] },
            ),
            Err(reason) => self.trace(&format!("a snapshot from {from} to {to} is lost: {reason}")),
        }
    }

    async fn snapshot_stream(
        &self,
        from: NodeId,
        to: NodeId,
        offer: &SnapshotOffer,
        step: Step,
    ) -> Result<Message, Undelivered> {
        if self.network.is_gone(offer.header.to) {
            return Err(Undelivered::Failed("its replica is gone".to_owned()));
        }
        if !self.transmit(from, to).await {
            return Err(broken());
        }
        let process = self.node(to).process().ok_or_else(broken)?;
        let (parts, arriving) = mpsc::channel(2);
        let (tell, told) = oneshot::channel();
        let clock = self.tell_clock(from, self.node(from).process().ok_or_else(broken)?.host.clock());
        let receiving = receive(process.host.clone(), from, clock, offer.header.clone(), arriving);
        process.spawn(Box::pin(async move {
            // The sender may have ended.
            let _ = tell.send(receiving.await);
        }));
        drop(process);
        self.send_parts(from, to, offer, step, parts).await?;
        let outcome = tokio::time::timeout(Duration::from_secs(INSTALL_SECONDS_MAX), told).await;
        let (Ok(Ok(installed)), true) = (outcome, self.transmit(to, from).await) else {
            return Err(broken());
        };
        match installed {
            Ok(message) => Ok(message),
            Err(NotInstalled::NotNeeded(message)) => Ok(*message),
            Err(NotInstalled::Incomplete(key)) => Err(Undelivered::Position(key)),
            Err(other) => Err(Undelivered::Failed(format!("{other:?}"))),
        }
    }

    /// Sends the parts until the receiver stops. Its answer then gives the reason.
    async fn send_parts(
        &self,
        from: NodeId,
        to: NodeId,
        offer: &SnapshotOffer,
        step: Step,
        parts: mpsc::Sender<Part>,
    ) -> Result<(), Undelivered> {
        let Step::Send(after) = step else {
            let _ = parts.send(Part::Ask).await;
            return Ok(());
        };
        if !after.is_empty() {
            self.trace(&format!("a snapshot from {from} to {to} continues"));
        }
        let chunk_bytes = if self.options.kind() == Kind::Groups { GROUP_CHUNK_BYTES } else { CHUNK_BYTES };
        for chunk in offer.chunks(after, chunk_bytes) {
            // The sender's process has ended, and its store cannot be read.
            let mut chunk = chunk.map_err(|fault| Undelivered::Failed(fault.message))?;
            offer.task().pace_transfer(chunk.size_bytes() as u64).await;
            if self.chance(1) {
                chunk.checksum ^= 1;
            }
            if !self.transmit(from, to).await || self.chance(1) {
                return Err(broken());
            }
            self.check_chunk_arrival(to, offer.header.shard, &chunk);
            if parts.send(Part::Chunk(chunk)).await.is_err() {
                return Ok(());
            }
        }
        let _ = parts.send(Part::End).await;
        Ok(())
    }

    fn check_chunk_arrival(&self, to: NodeId, shard: ShardId, chunk: &Chunk) {
        let check = |bytes: &Bytes| self.check_arrival(to, bytes, format_args!("a snapshot of {shard}"));
        chunk.pairs.iter().flat_map(|(key, value)| [key, value]).for_each(check);
        for exported in chunk.blocks.iter().flat_map(|blocks| &blocks.exported) {
            let block = storage::import(exported.clone()).expect("the sender has exported it");
            block
                .to_batch()
                .ops
                .iter()
                .flat_map(|op| op.value().into_iter().chain([op.key()]))
                .for_each(check);
        }
    }
}

fn broken() -> Undelivered {
    Undelivered::Interrupted("the link has broken".to_owned())
}

async fn receive(
    host: Host,
    from: NodeId,
    clock: Timestamp,
    header: SnapshotHeader,
    mut parts: mpsc::Receiver<Part>,
) -> Result<Message, NotInstalled> {
    host.clock().hear(clock).await.map_err(|_| NotInstalled::Damaged)?;
    let mut receiver = host.begin_snapshot(from, header).await?;
    loop {
        match parts.recv().await {
            Some(Part::Chunk(chunk)) => receiver.add(chunk).await?,
            Some(Part::Ask) => return Err(receiver.incomplete().await),
            Some(Part::End) => return host.install_snapshot(receiver).await,
            // The sender gave up or has ended.
            None => return Err(NotInstalled::Damaged),
        }
    }
}
