//! Finds the nodes that are much slower than their peers (`docs/decisions/091-slow-nodes.md`).
//!
//! Invariants: fewer than half of the nodes with data are slow. A node is compared only with peers that do about as much work, so a hot
//! shard makes none slow. A node that uses much of its own CPU is busy: its queues make it late and its round trips long.
//! A mark needs several rounds in a row, and its end a probation that doubles with each relapse.

use std::collections::BTreeMap;
use std::time::Duration;

use base::NodeId;

use crate::locality::Locality;
use crate::{Catalog, Command, SlowCause, Slowness};

/// So many rounds in a row make a node slow.
const ROUNDS: u32 = 3;
/// A node is suspect if a time of its own exceeds this multiple of the usual one, plus the margin. A slow node stays so above half of that.
const TIMES: u32 = 4;
const MARGIN: Duration = Duration::from_millis(20);
/// A peer does about as much work if it uses half of the node's CPU time, less this share of a core, or of a smaller quota.
const CPU_SLACK: f64 = 0.05;
/// A node is busy if it uses this part of its cores. Under a quota, bursts make tasks wait long before the mean reaches it.
const BUSY: f64 = 0.5;
/// A node with so many times fewer cores than the median is starved, however busy it is.
const STARVED_TIMES: f64 = 8.0;
const PROBATION_MIN: Duration = Duration::from_secs(30);
/// After twice this time without a mark, earlier relapses are forgotten.
const PROBATION_MAX: Duration = Duration::from_secs(30 * 60);

/// What a node has measured since the last round.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Vitals {
    /// The mean time of an fsync of its Raft log. `None` if there was none.
    pub fsync: Option<Duration>,
    /// The mean time by which a timer's task ran late.
    pub lateness: Option<Duration>,
    /// The cores that it has used.
    pub cpu: f64,
    /// Its cores or its quota, if it reports them.
    pub cores: Option<f64>,
    /// The round trips of its direct connections.
    pub round_trips: BTreeMap<NodeId, Duration>,
}

impl Vitals {
    /// The part of its cores that it has used.
    fn utilisation(&self) -> f64 {
        self.cores.map_or(0.0, |cores| self.cpu / cores)
    }
}

#[derive(Default)]
struct History {
    /// Its last measurements. A time stays until there is another one.
    vitals: Vitals,
    /// The rounds in a row in which it was suspect.
    suspect_rounds: u32,
    /// For how long it was not.
    well_for: Duration,
    /// How often it was marked.
    marks: u32,
}

/// The memory of the catalog's leader. A new leader begins without it, and keeps the marks for a probation.
#[derive(Default)]
pub struct SlowWatch(BTreeMap<NodeId, History>);

impl SlowWatch {
    /// Takes the measurements of a round that took `interval`, and returns the marks to change. Silent nodes keep theirs.
    pub fn observe(
        &mut self,
        catalog: &Catalog,
        round: &BTreeMap<NodeId, Vitals>,
        interval: Duration,
    ) -> Vec<Command> {
        let localities = Locality::of_all(catalog);
        self.0.retain(|node, _| localities.contains_key(node));
        for (node, now) in round {
            let known = &mut self.0.entry(*node).or_default().vitals;
            *known = Vitals { fsync: now.fsync.or(known.fsync), ..now.clone() };
        }
        let storing = || catalog.nodes().filter(|node| node.is_in_use());
        let mut room = (storing().count().saturating_sub(1) / 2)
            .saturating_sub(storing().filter(|node| node.slow.is_some()).count());
        let mut commands = Vec::new();
        for (record, now) in round.iter().filter_map(|(node, now)| Some((catalog.node(*node)?, now))) {
            let (node, is_slow) = (record.id, record.slow.is_some());
            // One long fsync on an idle node is no evidence for the following rounds. It keeps only a mark of the disk.
            let is_new = |found: Slowness| found.cause != SlowCause::Disk || now.fsync.is_some();
            let counts = |found: &Slowness| {
                is_new(*found) || record.slow.is_none_or(|slow| slow.cause == SlowCause::Disk)
            };
            let found = self.suspicion(node, round, &localities, if is_slow { 2 } else { 1 }).filter(counts);
            let is_mild =
                found.is_some() && self.suspicion(node, round, &localities, 1).filter(counts).is_none();
            let Some(history) = self.0.get_mut(&node) else { continue };
            (history.suspect_rounds, history.well_for) = match found {
                Some(found) => {
                    let rounds = history.suspect_rounds.saturating_add(is_new(found).into());
                    // Healthy nodes exceed half of a limit now and then, so that alone only pauses the probation.
                    (rounds, if is_mild && rounds < ROUNDS { history.well_for } else { Duration::ZERO })
                }
                None => (0, history.well_for + interval),
            };
            let probation =
                PROBATION_MIN.saturating_mul(1 << history.marks.saturating_sub(1).min(16)).min(PROBATION_MAX);
            if is_slow && history.well_for >= probation {
                commands.push(Command::MarkSlow { node, slow: None });
            } else if !is_slow && history.suspect_rounds >= ROUNDS && room > 0 {
                (room, history.marks) = (room - 1, history.marks + 1);
                commands.push(Command::MarkSlow { node, slow: found });
            } else if history.well_for >= 2 * PROBATION_MAX {
                history.marks = 0;
            }
        }
        commands
    }

    /// The first measurement of a node that exceeds its limit, divided by `strictness`.
    fn suspicion(
        &self,
        node: NodeId,
        round: &BTreeMap<NodeId, Vitals>,
        localities: &BTreeMap<NodeId, Locality>,
        strictness: u32,
    ) -> Option<Slowness> {
        let own = &self.0.get(&node)?.vitals;
        let others = || {
            round
                .keys()
                .filter(move |other| **other != node)
                .filter_map(|other| Some((*other, &self.0.get(other)?.vitals)))
        };
        let judge = |cause, own: Duration, usual: Duration| {
            let ms = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
            let limit = usual.saturating_mul(TIMES).saturating_add(MARGIN) / strictness;
            (own >= limit).then(|| Slowness { cause, ms: ms(own), usual_ms: ms(usual) })
        };
        let is_far_larger = |peer: &Vitals| peer.cores > own.cores.map(|cores| STARVED_TIMES * cores);
        let is_starved = 2 * others().filter(|(_, peer)| is_far_larger(peer)).count() > others().count();
        let is_busy = own.utilisation() >= BUSY && !is_starved;
        let works_as_much = |peer: &Vitals| match is_busy {
            // Its fsyncs end late too.
            true => peer.utilisation() >= own.utilisation() - CPU_SLACK,
            false => peer.cpu >= own.cpu / 2.0 - CPU_SLACK * own.cores.unwrap_or(1.0).min(1.0),
        };
        let of_peers = |cause, measured: fn(&Vitals) -> Option<Duration>| {
            let peers = others().filter(|(_, peer)| works_as_much(peer));
            judge(cause, measured(own)?, upper_median(peers.filter_map(|(_, peer)| measured(peer)))?)
        };
        if is_busy {
            return of_peers(SlowCause::Disk, |vitals| vitals.fsync);
        }
        // Links are compared with others of their kind: within a zone, or between two zones of a region. Regions may be far apart.
        let kind = |a: NodeId, b: NodeId| {
            let (a, b) = (localities.get(&a)?, localities.get(&b)?);
            (a.region == b.region).then_some(a.zone == b.zone)
        };
        let usual = [false, true].map(|wanted| {
            let links = others()
                .filter(|(_, peer)| works_as_much(peer))
                .flat_map(|(from, peer)| peer.round_trips.iter().map(move |(to, time)| (from, *to, *time)));
            upper_median(
                links
                    .filter(|(from, to, _)| *to != node && kind(*from, *to) == Some(wanted))
                    .map(|(_, _, time)| time),
            )
        });
        let link = || {
            let links = own
                .round_trips
                .iter()
                .filter_map(|(to, time)| Some((*time, usual[usize::from(kind(node, *to)?)]?)));
            let judged =
                links.map(|(time, usual)| judge(SlowCause::Link, time, usual)).collect::<Option<Vec<_>>>()?;
            // A single link does not tell which of its ends is slow.
            judged.iter().copied().min_by_key(|slow| slow.ms).filter(|_| judged.len() > 1)
        };
        of_peers(SlowCause::Cpu, |vitals| vitals.lateness)
            .or_else(|| of_peers(SlowCause::Disk, |vitals| vitals.fsync))
            .or_else(link)
    }
}

fn upper_median(times: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}
