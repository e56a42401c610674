//! Chooses the times of snapshot reads (`docs/decisions/026-snapshot-reads.md`).
//!
//! The coordinator proposes a time that is a little ahead of its clock, and asks the nodes with replicas to open it. A node refuses a time
//! that its clock has reached. Then the coordinator proposes a later one. If all nodes that answer have opened the time, it is
//! later than every write that was acknowledged before. Always holds: when a time is used, this node's clock has reached it,
//! so whatever the client writes next has a later time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::limits::CLUSTER_TIME_AHEAD_MS_MAX;
use base::{Code, CollectionId, Error, LogIndex, Namespace, NodeId, Result, Timestamp};
use catalog::{Catalog, CollectionRecord};
use cluster::context::read_time::{Names, Opened, ReadTime};
use cluster::far_nodes::FarNodes;
use cluster::peer::{PeerFailure, PeerReply, PeerRequest};
use cluster::{Cluster, OperationContext};
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{Shared, join_all};
use parking_lot::Mutex;
use replica::Lifetime;
use replica::bugs::Bug;

use crate::time_nodes::{ShardNodes, needed_voters};

/// How long a node may take to open a time. After that, the snapshot does without it.
const ANSWER_MS_MAX: u64 = 200;
/// The same for a node that has not answered lately, and for how long that is remembered. So a node that hangs does not delay
/// every snapshot.
const SILENT_ANSWER_MS_MAX: u64 = 10;
const SILENCE_REMEMBERED: Duration = Duration::from_secs(2);
/// How long a client's snapshot waits for a node that is connected. Such a node has most likely only paused. It may have primaries, or be
/// needed for a majority while another node restarts, and a later statement cannot be repeated with another time.
const PAUSE_MS_MAX: u64 = 1_000;
/// How far a proposal is at least ahead of the wall clock if there are other nodes, and at most ahead of the fastest clock.
const LEAD_MS_MIN: i64 = 1;
const LEAD_MS_MAX: i64 = 1_000;
/// How far the first proposal may be ahead if earlier ones came too late.
const FIRST_LEAD_MS_MAX: i64 = 16;
/// A transaction does without the catalog's voters if the catalog is closed this far ahead, which its time will not pass.
const CLOSED_AHEAD_MS_MIN: i64 = 300;
/// The most proposals for one snapshot. While the catalog changes all the time, half of them or more are refused, whatever their lead.
const PROPOSALS_MAX: u32 = 64;
/// After so many refusals, the lead grows whatever their cause, so that no router loses to the others for ever.
const SPARING_REFUSALS: u32 = 16;
/// A node refuses a time that equals its clock, and that looks like a kept promise. Readings are also rounded to milliseconds.
const TIE_MARGIN_MS: i64 = 2;
/// Most times that a coordinator remembers.
const REMEMBERED_MAX: usize = 1_024;
/// How often, and for how long each time, a read waits until this node has adopted the client's cluster time.
const ADOPTION_WAITS_MAX: u32 = 20;
const ADOPTION_WAIT: Duration = Duration::from_millis(10);
/// How often the other nodes are told that a time is still used.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// When they are first told. They have opened the time a little after it was asked for.
pub(crate) const FIRST_RENEWAL: Duration = replica::LASTING_AGE.saturating_mul(2);
/// Most times of snapshot reads that wait for that. Nobody knows when their clients are done, and renewing all would protect none.
const UNRENEWED_MAX: usize = 16;

/// The last index of the catalog's log on each node that has promised a time.
type CatalogLogs = BTreeMap<NodeId, LogIndex>;

/// The times that this coordinator has chosen.
pub struct ReadTimes {
    cluster: Arc<Cluster>,
    /// The choices of times for snapshot reads, for transactions with and without far nodes, and for single collections while any is
    /// under way.
    of_reads: Choices,
    of_transactions: [Choices; 2],
    of_collections: Mutex<BTreeMap<CollectionId, Weak<Choices>>>,
    /// The nodes with replicas of shards, and the catalog that says so.
    data_nodes: Mutex<(Weak<Catalog>, ShardNodes)>,
    /// Recent times, which clients may name again, and when the other nodes were last told of each.
    recent: Mutex<BTreeMap<Timestamp, (base::MonoTime, Arc<ReadTime>)>>,
    /// Times of snapshot reads before their first renewal, and when each was chosen.
    unrenewed: Mutex<VecDeque<(base::MonoTime, Timestamp)>>,
    /// The times of joins, and when each is to be renewed.
    of_joins: Mutex<Vec<(base::MonoTime, Weak<ReadTime>)>>,
    /// When each node last did not answer.
    silent: Mutex<BTreeMap<NodeId, base::MonoTime>>,
    /// The nodes that have exceeded [`PAUSE_MS_MAX`], and have neither answered nor lost their connection since.
    hung: Mutex<BTreeSet<NodeId>>,
    first_lead: FirstLead,
}

/// What a time is chosen for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// A snapshot read, whose client may name the time to any node later.
    Read,
    /// A client's transaction or a join, which stays on this node. It does not wait for these far nodes.
    Transaction(&'a [NodeId]),
    /// One operation on one collection, whose client knows nothing of it. It needs only the nodes of that collection, and no catalog.
    Operation(&'a CollectionRecord),
}

/// Choices that follow each other. Reads that arrive during one share the next.
#[derive(Default)]
struct Choices {
    /// The number of reads that have asked for a time.
    asked: AtomicU64,
    /// The last chosen time, and the number of reads that had asked when its choice began. Locked during a choice.
    last: tokio::sync::Mutex<Option<(u64, Arc<ReadTime>)>>,
}

/// The lead of first proposals in microseconds, less the minimum. It follows the delay of requests: each refusal doubles the lead, and
/// about twenty successes halve it.
#[derive(Default)]
struct FirstLead(AtomicI64);

impl FirstLead {
    fn ms(&self) -> i64 {
        LEAD_MS_MIN + self.0.load(Ordering::Relaxed) / 1_000
    }

    fn note(&self, is_opened: bool) {
        let lead_us = self.0.load(Ordering::Relaxed) + LEAD_MS_MIN * 1_000;
        let lead_us = if is_opened { lead_us - lead_us / 32 } else { 2 * lead_us };
        let extra_us = (lead_us - LEAD_MS_MIN * 1_000).clamp(0, (FIRST_LEAD_MS_MAX - LEAD_MS_MIN) * 1_000);
        self.0.store(extra_us, Ordering::Relaxed);
    }
}

/// The lead of proposals after the first one, over the fastest clock. A node may keep its promise of a refused time, so each lead can
/// advance all clocks for good. It is therefore as small as the delay of requests allows.
#[derive(Default)]
struct RetryLead {
    ms: i64,
    refusals: u32,
}

impl RetryLead {
    /// The lead after a refusal. The proposal `took` so long, and the fastest clock has `passed` its time by so much. The `way` to far
    /// nodes is the least, if the proposal has waited for them. Otherwise refusals follow each other faster than the wall clock covers that way.
    fn next(&mut self, took: Duration, passed_ms: i64, way_ms: i64) -> i64 {
        // Rounded up, like a difference of two readings.
        let took_ms = took.as_millis() as i64 + 1;
        self.refusals += 1;
        let ms = if self.refusals >= SPARING_REFUSALS {
            (2 * self.ms).clamp(LEAD_MS_MIN, FIRST_LEAD_MS_MAX + 4 * took_ms)
        } else if (1..=took_ms).contains(&passed_ms) {
            let advance_ms = (self.ms + passed_ms).min(took_ms);
            advance_ms + (advance_ms / 2).min(TIE_MARGIN_MS)
        } else {
            // No wall clock has run that far, so a promise was kept. A lead does not prevent that.
            0
        };
        self.ms = ms.min(LEAD_MS_MAX).max(if way_ms <= took_ms { way_ms } else { 0 });
        self.ms
    }
}

impl ReadTimes {
    pub(crate) fn new(cluster: Arc<Cluster>) -> ReadTimes {
        let (of_reads, of_transactions, of_collections, data_nodes, recent, silent, first_lead) =
            Default::default();
        ReadTimes {
            cluster,
            of_reads,
            of_transactions,
            of_collections,
            data_nodes,
            recent,
            unrenewed: Mutex::default(),
            of_joins: Mutex::default(),
            silent,
            hung: Mutex::default(),
            first_lead,
        }
    }

    /// A time that is later than every write acknowledged before the call.
    pub(crate) async fn choose(&self, cx: &OperationContext, purpose: Purpose<'_>) -> Result<Arc<ReadTime>> {
        let chosen = match purpose {
            Purpose::Operation(record) => {
                return self.share(cx, &self.choices_of(record.id), purpose).await;
            }
            Purpose::Read => {
                let chosen = self.share(cx, &self.of_reads, purpose).await?;
                let mut unrenewed = self.unrenewed.lock();
                if unrenewed.len() < UNRENEWED_MAX {
                    unrenewed.push_back((self.cluster.clock.monotonic(), chosen.time));
                }
                chosen
            }
            Purpose::Transaction([_, ..]) => self.share(cx, &self.of_transactions[1], purpose).await?,
            _ => self.share(cx, &self.of_transactions[0], Purpose::Transaction(&[])).await?,
        };
        let mut recent = self.recent.lock();
        recent.entry(chosen.time).or_insert_with(|| (self.cluster.clock.monotonic(), Arc::clone(&chosen)));
        if recent.len() > REMEMBERED_MAX {
            recent.pop_first();
        }
        Ok(chosen)
    }

    /// Such a time for all collections, of which the client knows nothing. It stays open until it is dropped.
    pub(crate) async fn choose_for_join(&self, cx: &OperationContext) -> Result<Arc<ReadTime>> {
        let shared = self.share(cx, &self.of_transactions[0], Purpose::Transaction(&[])).await?;
        let chosen = Arc::new(ReadTime { hidden: Some(()), ..ReadTime::clone(&shared) });
        self.of_joins.lock().push((self.cluster.clock.monotonic() + FIRST_RENEWAL, Arc::downgrade(&chosen)));
        Ok(chosen)
    }

    fn choices_of(&self, collection: CollectionId) -> Arc<Choices> {
        let mut all = self.of_collections.lock();
        all.retain(|_, choices| choices.strong_count() > 0);
        let choices = all.get(&collection).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(collection, Arc::downgrade(&choices));
        choices
    }

    async fn share(
        &self,
        cx: &OperationContext,
        choices: &Choices,
        purpose: Purpose<'_>,
    ) -> Result<Arc<ReadTime>> {
        let number = choices.asked.fetch_add(1, Ordering::SeqCst);
        let mut last = tokio::select! {
            biased;
            last = choices.last.lock() => last,
            reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
        };
        if let Some((asked, time)) = last.as_ref()
            && number < *asked
        {
            return Ok(Arc::clone(time));
        }
        let asked = choices.asked.load(Ordering::SeqCst);
        let chosen = Arc::new(self.propose_times(cx, purpose).await?);
        *last = Some((asked, Arc::clone(&chosen)));
        Ok(chosen)
    }

    /// The members that have replicas of shards or vote in the catalog. No other node can know of a write that these have not heard of.
    /// Witnesses count only in place of `absent` nodes.
    fn nodes_with_data(&self, catalog: &Arc<Catalog>, absent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut known = self.data_nodes.lock();
        if !std::ptr::eq(known.0.as_ptr(), Arc::as_ptr(catalog)) {
            *known = (Arc::downgrade(catalog), ShardNodes::of(catalog.collections().map(|record| &**record)));
        }
        let mut nodes = known.1.needed(absent);
        nodes.extend(needed_voters(self.cluster.catalog.voters(), |node| is_witness(catalog, node), absent));
        nodes.retain(|node| catalog.node(*node).is_some_and(|node| node.is_member()));
        nodes
    }

    async fn propose_times(&self, cx: &OperationContext, mut purpose: Purpose<'_>) -> Result<ReadTime> {
        let (mut retry_lead, mut proposed, mut nodes) = (RetryLead::default(), None, BTreeSet::new());
        let mut absent = BTreeSet::from_iter(self.silent.lock().keys().copied());
        if let Purpose::Transaction(far) = purpose {
            absent.extend(far);
        }
        for proposal in 0..PROPOSALS_MAX {
            let began = self.cluster.clock.monotonic();
            cx.check(began)?;
            let catalog = self.cluster.catalog.copy();
            nodes.insert(self.cluster.node);
            let needed = |absent: &BTreeSet<NodeId>| match purpose {
                Purpose::Operation(record) => ShardNodes::of([record]).needed(absent),
                _ => self.nodes_with_data(&catalog, absent),
            };
            nodes.append(&mut needed(&absent));
            // The time must still be ahead when it reaches a far node. The first lead covers near ones.
            let farthest =
                nodes.iter().map(|node| self.cluster.peers.round_trip(*node)).max().unwrap_or_default();
            let way_ms = match purpose {
                // It is used before these answer, so a longer lead would keep the clocks ahead of other routers' proposals.
                Purpose::Transaction([_, ..]) => farthest.as_millis() as i64 * 3 / 4,
                _ => (farthest.as_millis() as i64 - FIRST_LEAD_MS_MAX).max(0),
            };
            let mut lead_ms = self.first_lead.ms() + way_ms;
            if let Some((last_began, last_ms)) = proposed {
                // Each answer has advanced this node's clock to that of the other node.
                let passed_ms = self.cluster.clock.now().millis() - last_ms;
                let retry_ms = retry_lead.next(began.since(last_began), passed_ms, way_ms);
                lead_ms = lead_ms.max(self.cluster.clock.lead_ms() + retry_ms);
            }
            let time = self.cluster.clock.ahead_by(if nodes.len() > 1 { lead_ms } else { 0 });
            proposed = Some((began, time.millis()));
            if let Purpose::Read = purpose {
                // As routers, the other nodes need their copies of the catalog at this time.
                self.announce_time(
                    time,
                    self.cluster.roster.other_members().into_iter().filter(|node| !nodes.contains(node)),
                );
            }
            let opened = tokio::select! {
                biased;
                opened = self.open_time(time, purpose, &nodes) => opened,
                reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
            };
            if proposal == 0 {
                self.first_lead.note(opened.is_some());
            }
            let Some((mut chosen, logs)) = opened else { continue };
            if !chosen.silent.iter().all(|node| absent.contains(node)) {
                absent.extend(&chosen.silent);
                if !needed(&absent).is_subset(&nodes) {
                    // A witness must answer in place of a silent node.
                    continue;
                }
            }
            // Nothing that this node does from now on happens before this time.
            let heard = self.cluster.clock.hear(time).await;
            heard.map_err(|ahead| Error::new(Code::SNAPSHOT_UNAVAILABLE, ahead.to_string()))?;
            let is_confirmed_by_voters = chosen.late.is_none() || {
                let voters = self.cluster.catalog.voters();
                2 * voters.iter().filter(|voter| chosen.silent.contains(voter)).count() < voters.len()
            };
            if let Purpose::Transaction(_) = purpose {
                // A snapshot read does not use it: another router may read the same time, and both must find the same names.
                match self.complete_copy(&chosen, &logs) {
                    Some(copy) => chosen.catalog = copy.into(),
                    None if is_confirmed_by_voters => {}
                    None => {
                        purpose = Purpose::Transaction(&[]);
                        continue;
                    }
                }
            }
            chosen.hidden = matches!(purpose, Purpose::Operation(_)).then_some(());
            chosen.names = match purpose {
                Purpose::Operation(record) => Names::Only(record.id),
                _ => match self.catalog_then(cx, &chosen).await? {
                    // Without the catalog's voters, the router may not have heard of a replica that has moved since.
                    Some(_) if !is_confirmed_by_voters => Names::AtTheTime,
                    Some(then) if self.nodes_with_data(then, &absent).is_subset(&nodes) => return Ok(chosen),
                    // This node's copy of the catalog has lacked a replica.
                    Some(_) => continue,
                    None => Names::Copied(catalog),
                },
            };
            nodes.retain(|node| !chosen.silent.contains(node));
            chosen.confirmed = Some(Vec::from_iter(nodes));
            return Ok(chosen);
        }
        let message =
            "No time for a snapshot was found, because the clocks of the nodes advance too fast. Try again.";
        Err(Error::new(Code::SNAPSHOT_UNAVAILABLE, message))
    }

    /// The catalog at a time. `None` if it has no quorum, and the snapshot can do without it.
    async fn catalog_then<'t>(
        &self,
        cx: &OperationContext,
        at: &'t ReadTime,
    ) -> Result<Option<&'t Arc<Catalog>>> {
        let read = self.cluster.snapshots.catalog_at(cx, at);
        self.cluster.catalog.while_reachable(read).await.transpose()
    }

    /// This node's copy of the catalog at a time, if it is closed ahead, or has the whole logs of a majority that has promised the time. Whatever
    /// follows from a later entry then has a later time.
    fn complete_copy(&self, at: &ReadTime, logs: &CatalogLogs) -> Option<Arc<Catalog>> {
        let replica = self.cluster.catalog.replica();
        let is_closed = at.late.is_some() && self.cluster.cutoffs.closed_ahead.covers(at.time);
        let (applied, membership) = (replica.applied_index(), replica.membership());
        let is_copied =
            |last: &&LogIndex| **last <= applied || self.cluster.host.has_bug(Bug::NamesOfLaggingCopy);
        let voters = membership.voters.iter().filter_map(|voter| logs.get(membership.nodes.get(voter)?));
        let is_complete = 2 * voters.filter(is_copied).count() > membership.voters.len();
        replica
            .state_at(at.time)
            .filter(|_| is_closed || is_complete && membership.voters_outgoing.is_empty())
    }

    /// Opens a time on these nodes. `None` if one that was waited for has refused the time.
    async fn open_time(
        &self,
        time: Timestamp,
        purpose: Purpose<'_>,
        nodes: &BTreeSet<NodeId>,
    ) -> Option<(ReadTime, CatalogLogs)> {
        let cluster = &self.cluster;
        let (lifetime, request) = match purpose {
            Purpose::Operation(_) => (Lifetime::Brief, &PeerRequest::OpenBriefTime(time)),
            _ => (Lifetime::Client, &PeerRequest::OpenReadTime(time)),
        };
        let own = Ok(cluster.snapshots.open_read_time(time, lifetime));
        opened(cluster.node, &own)?;
        let mut late = match purpose {
            Purpose::Read => Vec::new(),
            Purpose::Transaction(far) => far.to_vec(),
            Purpose::Operation(record) => self.far_nodes(record, || nodes.iter().copied().collect()),
        };
        late.retain(|node| nodes.contains(node) && !cluster.far_nodes.are_awaited(cluster.clock.monotonic()));
        let late_count = late.len();
        let mut chosen = ReadTime { late: self.ask_late(&late, request), ..ReadTime::new(time, late) };
        let awaited =
            nodes.iter().copied().filter(|node| *node != cluster.node && !chosen.silent.contains(node));
        let suspects = &self.suspect_nodes(nodes);
        let ask =
            |node| async move { (node, self.ask(node, request, lifetime, suspects.contains(&node)).await) };
        let (answers, mut logs) = (join_all(awaited.map(ask)).await, CatalogLogs::new());
        for (node, answer) in [(cluster.node, own)].into_iter().chain(answers) {
            // A starting node refuses every request. Another time would not help.
            let is_silent = answer.is_err();
            self.note_silence(node, is_silent);
            match opened(node, &answer) {
                Some(opened) => chosen.note(opened),
                None if is_silent => chosen.silent.push(node),
                None if cluster.host.has_bug(Bug::ReadTimeOfOneClock) => {}
                None => return None,
            }
            if let Ok(PeerReply::PromisedAfter(last)) = answer {
                logs.insert(node, last);
            }
        }
        if late_count > 0 && chosen.silent.len() > late_count {
            // A far node may have to stand in for the silent one.
            cluster.far_nodes.await_all(cluster.clock.monotonic() + FarNodes::AFTER_DELAY);
            return None;
        }
        Some((chosen, logs))
    }

    /// Asks a node to open a time, and waits for as long as its answer is likely and useful.
    async fn ask(
        &self,
        node: NodeId,
        request: &PeerRequest,
        lifetime: Lifetime,
        is_suspect: bool,
    ) -> Result<PeerReply, PeerFailure> {
        let (peers, clock) = (&self.cluster.peers, &self.cluster.clock);
        let is_connected = || peers.connection_age(node).is_some();
        let limit_ms = match lifetime {
            Lifetime::Client if is_connected() && !self.hung.lock().contains(&node) => PAUSE_MS_MAX,
            _ if is_suspect => SILENT_ANSWER_MS_MAX,
            _ => ANSWER_MS_MAX,
        };
        let began = clock.monotonic();
        let answer = peers.call(node, request.clone(), Duration::from_millis(limit_ms)).await;
        if answer.is_ok() || !is_connected() {
            self.hung.lock().remove(&node);
        } else if clock.monotonic().since(began) >= Duration::from_millis(PAUSE_MS_MAX) {
            self.hung.lock().insert(node);
        }
        answer
    }

    /// The far nodes that a transaction need not wait for, if its first statement is about this collection.
    pub(crate) fn bystanders_of(&self, namespace: &Namespace) -> Vec<NodeId> {
        let catalog = self.cluster.catalog.copy();
        let record = catalog.find(namespace);
        let (cluster, Some(record)) = (&self.cluster, record) else { return Vec::new() };
        let is_closed = cluster.far_nodes.may_exist()
            && cluster
                .cutoffs
                .closed_ahead
                .covers(cluster.clock.ahead_by(cluster.clock.lead_ms().max(0) + CLOSED_AHEAD_MS_MIN));
        let beyond_here =
            is_closed.then(|| self.far_nodes(record, || vec![cluster.node])).filter(|far| !far.is_empty());
        beyond_here.unwrap_or_else(|| self.far_nodes(record, || cluster.catalog.voters()))
    }

    /// The nodes far beyond a majority of some `voters`. None if the collection needs one of them.
    fn far_nodes(&self, record: &CollectionRecord, voters: impl FnOnce() -> Vec<NodeId>) -> Vec<NodeId> {
        let cluster = &self.cluster;
        let far =
            if cluster.far_nodes.may_exist() { cluster.far_nodes.beyond(&voters()) } else { Vec::new() };
        // A witness is asked only if its answer is needed.
        let are_witnesses = far.iter().all(|node| is_witness(&cluster.catalog.copy(), *node));
        if are_witnesses || cluster.far_nodes.are_needed_for(&far, record) { Vec::new() } else { far }
    }

    /// Opens a time on these nodes in the background.
    fn ask_late(
        &self,
        nodes: &[NodeId],
        request: &PeerRequest,
    ) -> Option<Shared<oneshot::Receiver<Vec<Opened>>>> {
        nodes.first().filter(|_| !self.cluster.host.has_bug(Bug::FarNodesNotAsked))?;
        let (cluster, nodes, request) = (Arc::clone(&self.cluster), nodes.to_vec(), request.clone());
        let (tell, told) = oneshot::channel();
        self.cluster.spawner.spawn(Box::pin(async move {
            let ask = async |node: NodeId| {
                let answer =
                    cluster.peers.call(node, request.clone(), Duration::from_millis(ANSWER_MS_MAX)).await;
                opened(node, &answer)
            };
            // The snapshot may have ended.
            let _ = tell.send(join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect());
        }));
        Some(told.shared())
    }

    /// The nodes that get little time to answer, because they have not answered lately. None if they are a majority: a snapshot is
    /// of little use without them, and it was probably this node that stalled.
    fn suspect_nodes(&self, nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let (now, silent) = (self.cluster.clock.monotonic(), self.silent.lock());
        let is_silent =
            |node: &NodeId| silent.get(node).is_some_and(|since| now.since(*since) < SILENCE_REMEMBERED);
        let suspects: Vec<NodeId> = nodes.iter().copied().filter(is_silent).collect();
        if 2 * suspects.len() <= nodes.len() { suspects } else { Vec::new() }
    }

    fn note_silence(&self, node: NodeId, is_silent: bool) {
        let (now, mut silent) = (self.cluster.clock.monotonic(), self.silent.lock());
        if !is_silent {
            silent.remove(&node);
            return;
        }
        let since = silent.entry(node).or_insert(now);
        // After this time, it had the usual time for its answer.
        if now.since(*since) >= SILENCE_REMEMBERED {
            *since = now;
        }
    }

    /// Waits a moment if this node's clock has not reached a time that a client names. The client may have got it from a node
    /// whose clock is ahead, and then this node is about to adopt the client's cluster time.
    pub(crate) async fn await_clock(&self, time: Timestamp) {
        let clock = &self.cluster.clock;
        if time.millis().saturating_sub(clock.now().millis()) > CLUSTER_TIME_AHEAD_MS_MAX {
            return;
        }
        let mut waits = 0;
        while clock.now() < time && waits < ADOPTION_WAITS_MAX {
            waits += 1;
            tokio::time::sleep(ADOPTION_WAIT).await;
        }
    }

    /// A time that a client names: usually that of an earlier read.
    pub(crate) fn named_time(&self, time: Timestamp) -> Result<Arc<ReadTime>> {
        let clock = self.cluster.clock.now();
        if time > clock {
            let shown = |time: Timestamp| format!("{{ ts: Timestamp({}, {}) }}", time.seconds, time.counter);
            let message = format!(
                "readConcern atClusterTime value must not be greater than the current clusterTime. Requested clusterTime: {}; \
                 current clusterTime: {}",
                shown(time),
                shown(clock)
            );
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        let now = self.cluster.clock.monotonic();
        let mut recent = self.recent.lock();
        let Some((renewed, known)) = recent.get_mut(&time) else {
            // Another router has chosen it, or it is the time of an operation.
            return Ok(Arc::new(ReadTime::new(time, Vec::new())));
        };
        if now.since(*renewed) >= RENEWAL_INTERVAL {
            *renewed = now;
            self.announce_time(time, self.cluster.roster.other_members().into_iter());
        }
        Ok(Arc::clone(known))
    }

    /// Tells the nodes with data that these times are still used, and those of recent snapshot reads and of joins.
    pub(crate) fn renew(&self, mut times: BTreeSet<Timestamp>) {
        let now = self.cluster.clock.monotonic();
        let due = || self.unrenewed.lock().pop_front_if(|(chosen, _)| now.since(*chosen) >= FIRST_RENEWAL);
        times.extend(std::iter::from_fn(due).map(|(_, time)| time));
        self.of_joins.lock().retain_mut(|(due, join)| {
            let Some(join) = join.upgrade() else { return false };
            if *due <= now {
                *due = now + RENEWAL_INTERVAL;
                times.insert(join.time);
            }
            true
        });
        for time in times {
            self.cluster.host.renew_read_time(time);
            let nodes = self.nodes_with_data(&self.cluster.catalog.copy(), &BTreeSet::new());
            self.announce_time(time, nodes.into_iter().filter(|node| *node != self.cluster.node));
        }
    }

    /// Opens a time on these nodes, or tells them that it is still used. Does not wait for them.
    fn announce_time(&self, time: Timestamp, nodes: impl Iterator<Item = NodeId>) {
        for node in nodes {
            let cluster = Arc::clone(&self.cluster);
            self.cluster.spawner.spawn(Box::pin(async move {
                let timeout = Duration::from_millis(ANSWER_MS_MAX);
                // A node that does not hear of it gives the time up earlier. Reads of its shards may then fail.
                let _ = cluster.peers.call(node, PeerRequest::OpenReadTime(time), timeout).await;
            }));
        }
    }
}

/// What an answer says of a node. `None` if it has not opened the time.
fn opened(node: NodeId, answer: &Result<PeerReply, PeerFailure>) -> Option<Opened> {
    let is_promised = matches!(answer, Ok(PeerReply::Promised | PeerReply::PromisedAfter(_)));
    (is_promised || matches!(answer, Ok(PeerReply::Opened(true)))).then_some(Opened { node, is_promised })
}

/// Whether a node is only a witness.
fn is_witness(catalog: &Catalog, node: NodeId) -> bool {
    catalog.node(node).is_some_and(|node| node.facts.witness)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_proposal_overtakes_a_wall_clock_that_is_ahead() {
        for delay_ms in [4, 5, 100, 400] {
            let took = Duration::from_millis(delay_ms as u64);
            // After the same delay, that clock's reading may have advanced by one more.
            assert_eq!(RetryLead::default().next(took, delay_ms, delay_ms / 2), delay_ms + 2);
        }
    }

    #[test]
    fn kept_promises_cause_no_lead_until_a_router_has_lost_many_times() {
        // The router's own time has come back, or a much later one of another router.
        for passed_ms in [0, 50] {
            let mut lead = RetryLead::default();
            let next = |_| lead.next(Duration::from_millis(2), passed_ms, 0);
            let leads: Vec<i64> = (1..PROPOSALS_MAX).map(next).collect();
            assert_eq!(leads[..15], [0; 15]);
            assert_eq!(leads[15..22], [1, 2, 4, 8, 16, 28, 28]);
        }
    }

    #[test]
    fn far_nodes_cause_a_lead_only_if_they_were_waited_for() {
        let lead_ms = |took_ms| RetryLead::default().next(Duration::from_millis(took_ms), 0, 75);
        assert_eq!((lead_ms(2), lead_ms(100)), (0, 75));
    }

    #[test]
    fn the_first_lead_follows_the_delay_of_requests() {
        let lead = FirstLead::default();
        let refusals = |delay_ms: i64| {
            let is_refused = |_: &usize| {
                let is_opened = lead.ms() > delay_ms;
                lead.note(is_opened);
                !is_opened
            };
            (0..200).filter(is_refused).count()
        };
        assert!(refusals(5) < 20);
        assert_eq!((refusals(100), lead.ms()), (200, FIRST_LEAD_MS_MAX));
        assert_eq!((refusals(0), lead.ms()), (0, LEAD_MS_MIN));
    }
}
