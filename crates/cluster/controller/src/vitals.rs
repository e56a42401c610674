//! The vital signs of a node: what it counts, and what the balancer makes of two counts.
//!
//! Always holds: counts only rise while a process runs. After a restart, the next round has no result for the node.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use base::{DurationReading, NodeId};
use bson::{Bson, Document, doc};
use catalog::balance::Vitals;
use cluster::Cluster;

use crate::number::number;

/// What a node has counted since it started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    boot: i64,
    /// The number of fsyncs, and their microseconds.
    fsyncs: [u64; 2],
    /// The same for the delays of its timer.
    lateness: [u64; 2],
    cpu_us: u64,
    /// The number of its clients' reads and writes, and the sum of the positions of their buckets of latency.
    latencies: [u64; 2],
    pub(crate) round_trips: BTreeMap<NodeId, Duration>,
}

/// The field `vitals` of this node's load.
pub(crate) fn counted_here(cluster: &Cluster) -> Document {
    let pair = |count: u64, sum: u64| vec![number(count), number(sum)];
    let timed = |reading: DurationReading| pair(reading.count(), reading.sum_ns / 1_000);
    let clients = cluster.clients.local.get().and_then(Weak::upgrade);
    let (cpu_us, latencies) = clients.map(|clients| clients.effort()).unwrap_or_default();
    let peers = &cluster.peers;
    let direct = cluster
        .roster
        .other_members()
        .into_iter()
        .filter(|node| peers.outage(*node).is_none() && peers.relay(*node).is_none());
    doc! {
        "boot": cluster.ids.boot.0.cast_signed(),
        "fsyncs": timed(cluster.host.fsyncs()),
        "lateness": timed(cluster.pulse.lateness()),
        "cpu": number(cpu_us),
        "latencies": pair(latencies.count(), (0..).zip(latencies.buckets).map(|(position, count)| position * count).sum()),
        "roundTrips": Vec::from_iter(direct.map(|node| pair(node.get().into(), peers.round_trip(node).as_millis() as u64))),
    }
}

impl Counts {
    /// The reverse of [`counted_here`].
    pub(crate) fn read(counted: &Document) -> Option<Counts> {
        let pair = |pair: &Bson| {
            let number = |at: usize| u64::try_from(pair.as_array()?.get(at)?.as_i64()?).ok();
            Some([number(0)?, number(1)?])
        };
        let trip = |trip: &Bson| {
            let [node, ms] = pair(trip)?;
            Some((NodeId(u32::try_from(node).ok()?), Duration::from_millis(ms)))
        };
        Some(Counts {
            boot: counted.get_i64("boot").ok()?,
            fsyncs: pair(counted.get("fsyncs")?)?,
            lateness: pair(counted.get("lateness")?)?,
            cpu_us: u64::try_from(counted.get_i64("cpu").ok()?).ok()?,
            latencies: pair(counted.get("latencies")?)?,
            round_trips: counted.get_array("roundTrips").ok()?.iter().filter_map(trip).collect(),
        })
    }

    /// What the node has measured in the `interval` since `before`, and its `latencies` in that time.
    pub(crate) fn since(&self, before: &Counts, interval: Duration) -> Option<(Vitals, [u64; 2])> {
        let change = |now: [u64; 2], before: [u64; 2]| [0, 1].map(|at| now[at].saturating_sub(before[at]));
        let mean = |[count, sum_us]: [u64; 2]| sum_us.checked_div(count).map(Duration::from_micros);
        let vitals = Vitals {
            fsync: mean(change(self.fsyncs, before.fsyncs)),
            lateness: mean(change(self.lateness, before.lateness)),
            cpu: self.cpu_us.saturating_sub(before.cpu_us) as f64 / interval.as_micros().max(1) as f64,
            cores: None,
            round_trips: self.round_trips.clone(),
        };
        (self.boot == before.boot).then(|| (vitals, change(self.latencies, before.latencies)))
    }
}
