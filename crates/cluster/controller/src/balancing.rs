//! Runs the balancer on the node of the catalog's leader. It observes all nodes, marks those that are dead or slow, and
//! executes what `catalog::balance` proposes.
//!
//! Always holds:
//! - Each action is an entry of the catalog or a transfer of leadership, and harmless by itself. So a crash or a new
//!   leader leaves nothing half done.
//! - A node is marked as dead only after it has not answered this leader for `node_dead_after_s` without
//!   interruption. That time is shorter while the log of a witness fills for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, CollectionId, MonoTime, NodeId, Result, ShardId};
use bson::{Document, doc};
use catalog::balance::{
    Action, CpuLoad, Gathering, KeyAdvice, KeyQuestion, MoveSpeed, Observed, Outlook, Proposal, Review,
    ShardLoad, SlowWatch, Vitals, WeightWatch, Work, review, split_batches,
};
use catalog::{BalancerSettings, Catalog, CollectionRecord, Command, ReshardPlan};
use cluster::Cluster;
use cluster::peer::{PeerReply, PeerRequest};
use document::HashRange;
use futures::StreamExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::disk_space::{DiskSpace, mark_space, reshard_bytes};
use crate::loads::{Loads, ReportedShard, disks, survey_loads};
use crate::lost_targets;
use crate::primaries::Primaries;
use crate::shard_growth::ShardGrowth;
use crate::transfer_pace::TransferPace;
use crate::vitals::Counts;
use crate::witness_relief::{self, OVERDUE_SILENCE};

/// The interval between two rounds of the balancer.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The transfers of a round are spread over this time.
const TRANSFERS_TIME: Duration = Duration::from_millis(1_500);
/// Most transfers that wait for their answers.
const TRANSFERS_AT_A_TIME: usize = 64;
/// A node gets no primaries for this long after it has connected. It lacks the snapshots of the transactions that began before.
const RETURN_DELAY: Duration = Duration::from_secs(5);
/// A shorter interval is not used to measure operations per second.
const MEASURED_MS_MIN: u64 = 500;
/// The weight of the previous mean of operations per second in each round. Old load is forgotten within minutes.
const MEAN_KEPT_PERCENT: u64 = 95;
/// How long a node waits for the opinion of the catalog's leader, which may have to ask all nodes.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// What the balancer remembers between rounds. A new leader begins without it.
#[derive(Default)]
struct Memory {
    /// Since when each node has not answered.
    silent: BTreeMap<NodeId, MonoTime>,
    /// For each shard and each node that has led it: the number of operations that the node had counted, when, and
    /// their mean per second.
    operations: BTreeMap<(ShardId, NodeId), (u64, MonoTime, u64)>,
    /// The time of the last round, and the work that each node had counted then.
    counted: Option<(MonoTime, WorkByNode)>,
    gatherings: BTreeMap<CollectionId, Gathering>,
    /// The last counts of each node, and when they arrived.
    vitals: BTreeMap<NodeId, (MonoTime, Counts)>,
    slow: SlowWatch,
    pace: TransferPace,
    growth: ShardGrowth,
    cpu: CpuLoad,
    weights: WeightWatch,
    speed: MoveSpeed,
    /// That of the last round.
    outlook: Option<Outlook>,
}

type WorkByNode = BTreeMap<NodeId, BTreeMap<CollectionId, Work>>;

impl Memory {
    /// Notes the vital signs since the last round. Returns the marks to change, and the latencies of all clients.
    fn note_vitals(&mut self, catalog: &Catalog, loads: &Loads, now: MonoTime) -> (Vec<Command>, [u64; 2]) {
        let (mut round, mut latencies) = (BTreeMap::<NodeId, Vitals>::new(), [0_u64; 2]);
        self.vitals.retain(|node, _| catalog.node(*node).is_some_and(|node| node.is_member()));
        for (node, counts) in loads.iter().filter_map(|(node, answer)| Some((*node, answer.vitals.as_ref()?)))
        {
            let before = self.vitals.insert(node, (now, counts.clone()));
            if let Some((vitals, own)) =
                before.and_then(|(then, before)| counts.since(&before, now.since(then)))
            {
                let cores = loads[&node].cpu.as_ref().map(|cpu| cpu.node.cores);
                round.insert(node, Vitals { cores, ..vitals });
                latencies = [0, 1].map(|at| latencies[at].saturating_add(own[at]));
            }
        }
        // A node that is only a witness may be small and far away. It is neither judged, nor a measure for others.
        let is_compared = |node: &NodeId| catalog.node(*node).is_none_or(|node| !node.facts.witness);
        round.retain(|node, _| is_compared(node));
        for vitals in round.values_mut() {
            vitals.round_trips.retain(|node, _| is_compared(node));
        }
        (self.slow.observe(catalog, &round, LOOK_INTERVAL), latencies)
    }

    /// Notes the work and the CPU time of each collection since the last round. Returns the time since then.
    fn note_work(&mut self, catalog: &Catalog, loads: &Loads, now: MonoTime) -> Duration {
        let counted = loads.iter().map(|(node, answer)| (*node, answer.work.clone())).collect();
        let Some((then, before)) = self.counted.replace((now, counted)) else { return Duration::ZERO };
        let interval = now.since(then);
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(MEASURED_MS_MIN);
        // A restarted node counts from zero.
        let per_second =
            |now: u64, before| now.checked_sub(before).unwrap_or(now).saturating_mul(1_000) / interval_ms;
        let mut rates: BTreeMap<CollectionId, Work> = BTreeMap::new();
        for (answer, before) in loads.iter().filter_map(|(node, answer)| Some((answer, before.get(node)?))) {
            for (collection, work) in &answer.work {
                let rate = work.zip(before.get(collection).copied().unwrap_or_default(), per_second);
                let total = rates.entry(*collection).or_default();
                *total = total.zip(rate, u64::saturating_add);
                self.gatherings.entry(*collection).or_default();
            }
        }
        let reports = loads.iter().filter_map(|(node, answer)| Some((*node, answer.cpu.clone()?)));
        self.cpu.observe(catalog, reports.collect(), &rates, interval);
        self.gatherings.retain(|collection, gathering| {
            let Some(record) = catalog.collection(*collection) else { return false };
            let (shards, rate) =
                (record.shard_map.shards.len() as u64, rates.get(collection).copied().unwrap_or_default());
            // The setting is a guess of what one node carries, and the CPU time may have shown it wrong.
            let needs_nodes = self.cpu.is_loaded() || record.load_split.is_some();
            let load_max = if needs_nodes { 0 } else { catalog.cluster().balancer.split_operations_per_s };
            gathering.observe(rate, interval, shards, load_max);
            shards > 1
        });
        interval
    }

    /// Notes the questions and the outlook of a round that took `interval`. Returns the command for new weights, if they are due.
    fn note_review(
        &mut self,
        catalog: &Catalog,
        loads: &Loads,
        review: &Review,
        interval: Duration,
    ) -> Option<Command> {
        review.findings.questions.iter().for_each(|question| self.cpu.ask(*question));
        let copies = loads.values().filter_map(|answer| answer.copy_time_left);
        let (disks, time_left) =
            (disks(catalog, loads), copies.chain(self.speed.observe(review, interval)).max());
        self.outlook = Some(Outlook::of(catalog, review, &self.cpu, &disks, time_left));
        self.weights.observe(catalog, &self.cpu, &disks).filter(|_| catalog.cluster().balancer.enabled)
    }

    /// The collections that are gathered, or were a moment ago, and the CPU time.
    fn observed(&self) -> Observed {
        let ages =
            self.gatherings.iter().filter_map(|(id, gathering)| Some((gathering.gathered_for()?, *id)));
        let gathered = BTreeSet::from_iter(ages).into_iter().rev().map(|(_, id)| id).collect();
        let spreading =
            self.gatherings.iter().filter(|(_, gathering)| gathering.is_spreading()).map(|(id, _)| *id);
        Observed { gathered, spreading: spreading.collect(), cpu: self.cpu.clone(), ..Observed::default() }
    }
}

/// The task that observes the nodes and executes the balancing actions.
pub struct Balancer {
    cluster: Arc<Cluster>,
    disk_space: Arc<DiskSpace>,
    primaries: Arc<Primaries>,
    memory: Mutex<Memory>,
}

impl Balancer {
    pub fn new(cluster: &Arc<Cluster>, disk_space: &Arc<DiskSpace>, primaries: &Arc<Primaries>) -> Balancer {
        Balancer {
            cluster: Arc::clone(cluster),
            disk_space: Arc::clone(disk_space),
            primaries: Arc::clone(primaries),
            memory: Mutex::default(),
        }
    }

    /// The current settings.
    pub async fn settings(&self) -> Result<BalancerSettings> {
        Ok(self.cluster.catalog.now().await?.cluster().balancer)
    }

    /// Switches the balancer on or off.
    pub async fn set_enabled(&self, enabled: bool) -> Result<()> {
        self.cluster.catalog.change(Command::SetBalancer { enabled }).await?;
        self.cluster.unreconciled.notify_one();
        Ok(())
    }

    /// Changes the settings. Fails with `BadValue` (2) if a number is invalid.
    pub async fn change_settings(&self, settings: BalancerSettings) -> Result<()> {
        self.cluster.catalog.change(Command::ChangeBalancerSettings { settings }).await.map(drop)
    }

    /// Runs the balancer while this node leads the catalog, until the task is dropped.
    pub fn keep_balanced(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut next = tokio::time::Instant::now() + LOOK_INTERVAL;
            loop {
                tokio::time::sleep_until(
                    next.max(tokio::time::Instant::now() + LOOK_INTERVAL - TRANSFERS_TIME),
                )
                .await;
                next = tokio::time::Instant::now() + LOOK_INTERVAL;
                if !self.cluster.replicas.is_leader(&self.cluster.catalog.replica()) {
                    *self.memory.lock() = Memory::default();
                    continue;
                }
                if let Err(error) = self.balance_once().await {
                    tracing::debug!(%error, "a round of the balancer failed");
                }
            }
        })
    }

    /// The changes that the balancer would make now, the most important first: a sentence for each change and its
    /// reason. Only the catalog's leader knows the load of the shards, so it is asked first.
    pub async fn explain(&self) -> Result<Vec<String>> {
        let answer = self.ask_leader(true).await.and_then(|mut answer| answer.remove("proposals"));
        match answer.and_then(|proposals| bson::deserialize_from_bson(proposals).ok()) {
            Some(proposals) => Ok(proposals),
            None => self.explain_here().await,
        }
    }

    /// The outlook of the last round. `None` if the catalog's leader does not answer.
    pub async fn outlook(&self) -> Option<Outlook> {
        if self.cluster.replicas.is_leader(&self.cluster.catalog.replica()) {
            return Some(self.outlook_here().await);
        }
        bson::deserialize_from_document(self.ask_leader(false).await?).ok()
    }

    /// Answers [`PeerRequest::Balancer`].
    pub fn serve(&self, explains: bool) -> BoxFuture<'_, Result<Document>> {
        Box::pin(async move {
            if !explains {
                return Ok(self.outlook_here().await.to_document());
            }
            let proposals = self.explain_here().await?;
            Ok(doc! { "proposals": proposals })
        })
    }

    /// The collections whose split waits for advice on a placement key.
    pub fn key_questions(&self) -> Vec<(Arc<CollectionRecord>, KeyQuestion)> {
        let (catalog, questions) = (self.cluster.catalog.copy(), self.memory.lock().cpu.questions());
        questions
            .into_iter()
            .filter_map(|question| Some((Arc::clone(catalog.collection(question.collection)?), question)))
            .collect()
    }

    /// `None` means that no key would pay.
    pub fn answer_key_question(&self, question: KeyQuestion, advice: Option<KeyAdvice>) {
        self.memory.lock().cpu.answer(question, advice);
    }

    /// `None` also if this node leads the catalog.
    async fn ask_leader(&self, explains: bool) -> Option<Document> {
        let leader = self.cluster.catalog.replica().leader_node();
        let leader = leader.filter(|leader| *leader != self.cluster.node)?;
        match self.cluster.roster.ask_within(leader, PeerRequest::Balancer { explains }, LEADER_TIMEOUT).await
        {
            Ok(PeerReply::Status(answer)) => Some(answer),
            _ => None,
        }
    }

    /// Before its first round, a leader knows everything but the CPU time.
    async fn outlook_here(&self) -> Outlook {
        let known = self.memory.lock().outlook.clone();
        if let Some(outlook) = known {
            return outlook;
        }
        let catalog = self.cluster.catalog.copy();
        let loads = survey_loads(&self.cluster, &catalog).await;
        let observed = self.observe(&catalog, &loads);
        Outlook::of(&catalog, &review(&catalog, &observed), &observed.cpu, &disks(&catalog, &loads), None)
    }

    async fn explain_here(&self) -> Result<Vec<String>> {
        let catalog = self.cluster.catalog.now().await?;
        let loads = survey_loads(&self.cluster, &catalog).await;
        let mut proposals = review(&catalog, &self.observe(&catalog, &loads)).proposals;
        let mut postponed =
            witness_relief::postpone(&catalog, &loads, &mut proposals).into_iter().collect::<Vec<_>>();
        postponed.extend(self.disk_space.postpone(&catalog, &loads, &mut proposals));
        Ok(proposals.into_iter().map(|proposal| proposal.reason).chain(postponed).collect())
    }

    async fn balance_once(&self) -> Result<()> {
        let catalog = self.cluster.catalog.copy();
        let loads = survey_loads(&self.cluster, &catalog).await;
        let interval = self.memory.lock().note_work(&catalog, &loads, self.cluster.clock.monotonic());
        let observed = self.observe(&catalog, &loads);
        self.note_silent(&catalog, &loads).await?;
        self.abort_lost_reshards(&catalog, &loads, &observed).await?;
        self.raise_version(&catalog).await?;
        mark_space(&self.cluster, &catalog, &loads).await?;
        let (marks, latencies) =
            self.memory.lock().note_vitals(&catalog, &loads, self.cluster.clock.monotonic());
        let catalog = if marks.is_empty() { catalog } else { self.mark_slow(&catalog, marks).await? };
        let review = review(&catalog, &observed);
        let weights = self.memory.lock().note_review(&catalog, &loads, &review, interval);
        if let Some(command) = weights {
            tracing::info!(?command, "the sizes of the nodes have changed");
            // The next round plans with them.
            return self.cluster.catalog.change(command).await.map(drop);
        }
        let proposals = self.within_space(&catalog, &loads, review.proposals);
        let from = |proposal: &Proposal| match proposal.action {
            Action::TransferPrimary { shard, .. } => observed.shards.get(&shard)?.primary,
            _ => None,
        };
        let (mut transfers, others): (Vec<_>, Vec<_>) =
            proposals.into_iter().partition(|proposal| from(proposal).is_some());
        // Clients feel a slow node more than any transfer.
        let urgent = transfers
            .extract_if(.., |transfer| from(transfer).is_some_and(|node| catalog.is_slow(node)))
            .collect();
        self.transfer(&catalog, &observed, urgent, Duration::ZERO).await;
        for proposal in self.begin_splits(&catalog, others).await {
            self.carry_out(&catalog, &observed, proposal).await;
        }
        transfers.retain(|transfer| match (from(transfer), &transfer.action) {
            (Some(from), Action::TransferPrimary { to, .. }) => !self.has_just_connected(from, *to),
            _ => true,
        });
        transfers.truncate(self.memory.lock().pace.allow(transfers.len(), latencies));
        self.transfer(&catalog, &observed, transfers, TRANSFERS_TIME).await;
        Ok(())
    }

    /// Whether `to` may have been away from `from` a moment ago. Of itself, this node knows only its connection to `from`.
    fn has_just_connected(&self, from: NodeId, to: NodeId) -> bool {
        let other = if to == self.cluster.node { from } else { to };
        self.cluster.peers.connection_age(other).is_some_and(|age| age < RETURN_DELAY)
    }

    /// The proposals for which the disks have room. A split for load that must wait gives way to the moves that may make room.
    fn within_space(&self, catalog: &Catalog, loads: &Loads, mut proposals: Vec<Proposal>) -> Vec<Proposal> {
        let split = |proposals: &[Proposal]| {
            BTreeSet::from_iter(proposals.iter().filter_map(|own| split_for_load(&own.action)))
        };
        witness_relief::postpone(catalog, loads, &mut proposals);
        let wanted = split(&proposals);
        self.disk_space.postpone(catalog, loads, &mut proposals);
        for collection in wanted.difference(&split(&proposals)) {
            self.memory
                .lock()
                .cpu
                .back_off(*collection, "a node lacks the disk space for the copy".to_owned());
        }
        proposals
    }

    /// Returns the catalog with the marks.
    async fn mark_slow(&self, catalog: &Catalog, marks: Vec<Command>) -> Result<Arc<Catalog>> {
        for mark in marks {
            match mark {
                Command::MarkSlow { node, slow: Some(slow) } => {
                    tracing::warn!("{} is slow, and gives up its primaries: {slow}", catalog.name_of(node));
                }
                Command::MarkSlow { node, slow: None } => {
                    tracing::info!("{} is no longer slow", catalog.name_of(node));
                    self.memory.lock().pace.begin_slowly();
                }
                _ => {}
            }
            self.cluster.catalog.change(mark).await?;
        }
        self.cluster.catalog.now().await
    }

    /// Begins transfers at even intervals within a time.
    async fn transfer(
        &self,
        catalog: &Catalog,
        observed: &Observed,
        transfers: Vec<Proposal>,
        within: Duration,
    ) {
        let (began, count) = (tokio::time::Instant::now(), transfers.len() as f64);
        let begin = |(number, transfer)| async move {
            tokio::time::sleep_until(began + within.mul_f64(number as f64 / count)).await;
            self.carry_out(catalog, observed, transfer).await;
        };
        futures::stream::iter(transfers.into_iter().enumerate())
            .for_each_concurrent(TRANSFERS_AT_A_TIME, begin)
            .await;
    }

    async fn carry_out(&self, catalog: &Catalog, observed: &Observed, Proposal { action, reason }: Proposal) {
        tracing::info!(%reason, "the balancer acts");
        let split = split_for_load(&action);
        if let Err(error) = self.act(catalog, observed, action).await {
            tracing::info!(%error, "an action of the balancer failed");
            let is_final =
                [Code::CANNOT_SPLIT, Code::INVALID_OPTIONS, Code::OPERATION_FAILED].contains(&error.code);
            if let Some(collection) = split.filter(|_| is_final) {
                self.memory.lock().cpu.back_off(collection, error.message);
            }
        }
    }

    async fn act(&self, catalog: &Catalog, observed: &Observed, action: Action) -> Result<()> {
        if let Some(command) = action.command(catalog) {
            return self.cluster.catalog.change(command).await.map(drop);
        }
        match action {
            Action::TransferPrimary { shard, to } => {
                match observed.shards.get(&shard).and_then(|load| load.primary) {
                    Some(primary) => self.primaries.transfer_primary(shard, primary, to).await,
                    None => Ok(()),
                }
            }
            Action::Split { .. } => unreachable!("the splits of a collection begin together"),
            Action::Merge { shards } => self.begin_merge(catalog, &shards, None).await,
            Action::MergeAll { shards, targets } => {
                let targets = targets.into_iter().map(|(first, last)| HashRange { first, last }).collect();
                self.begin_merge(catalog, &shards, Some(targets)).await
            }
            Action::ChangeKey { shards } => {
                let Some((record, _)) = shards.first().and_then(|shard| catalog.placement(*shard)) else {
                    return Ok(());
                };
                let Some(plan) = ReshardPlan::of_pending_key(record) else { return Ok(()) };
                let (collection, reshards_seen) = (record.id, record.reshards);
                self.cluster
                    .catalog
                    .change(Command::BeginReshard { collection, reshards_seen, plan })
                    .await
                    .map(drop)
            }
            Action::PlaceReplica { .. }
            | Action::MoveReplica { .. }
            | Action::RetireReplica { .. }
            | Action::MoveWitness { .. }
            | Action::CancelMove { .. }
            | Action::SplitForLoad { .. } => {
                unreachable!("the catalog has commands for these")
            }
        }
    }

    /// Begins one reshard for the splits of each collection. Returns the other proposals.
    async fn begin_splits(&self, catalog: &Catalog, mut proposals: Vec<Proposal>) -> Vec<Proposal> {
        let batches = split_batches(catalog, &proposals);
        for Proposal { reason, .. } in
            proposals.extract_if(.., |own| matches!(own.action, Action::Split { .. }))
        {
            tracing::info!(%reason, "the balancer acts");
        }
        for (record, splits) in batches {
            let plan = ReshardPlan::of_splits(record, &splits);
            let begin = Command::BeginReshard { collection: record.id, reshards_seen: record.reshards, plan };
            if let Err(error) = self.cluster.catalog.change(begin).await {
                tracing::info!(%error, "an action of the balancer failed");
            }
        }
        proposals
    }

    /// Without `targets`, the sources become one shard.
    async fn begin_merge(
        &self,
        catalog: &Catalog,
        sources: &[ShardId],
        targets: Option<Vec<HashRange>>,
    ) -> Result<()> {
        let Some((record, _)) = sources.first().and_then(|shard| catalog.placement(*shard)) else {
            return Ok(());
        };
        let mapped = record.shard_map.shards.iter().filter(|shard| sources.contains(&shard.shard));
        let Some(owned) = HashRange::join(mapped.map(|shard| shard.hashes)) else { return Ok(()) };
        let plan = ReshardPlan::of_key(record, sources.to_vec(), targets.unwrap_or_else(|| vec![owned]));
        let (collection, reshards_seen) = (record.id, record.reshards);
        self.cluster.catalog.change(Command::BeginReshard { collection, reshards_seen, plan }).await.map(drop)
    }

    /// A node whose disk is nearly full gets no more replicas, as if it were not there.
    pub(crate) fn observe(&self, catalog: &Catalog, loads: &Loads) -> Observed {
        let resharding = catalog.active().filter(|record| record.reshard.is_some()).map(|record| record.id);

        let mut observed = Observed { resharding: resharding.collect(), ..self.memory.lock().observed() };
        let mut led = BTreeSet::new();
        for (&node, answer) in loads {
            if answer.has_room {
                observed.alive.insert(node);
            }
            observed.room_bytes.insert(node, answer.room_bytes);
            for &ReportedShard { shard, mut load, is_settled, stored_bytes, .. } in &answer.shards {
                load.copy_bytes = reshard_bytes(stored_bytes, load.bytes);
                load.growth_bytes_per_s =
                    self.memory.lock().growth.note(shard, load.bytes, self.cluster.clock.monotonic());
                let operations_per_s = self.mean_operations(shard, node, load.operations_per_s);
                observed.shards.insert(shard, ShardLoad { operations_per_s, primary: Some(node), ..load });
                led.insert(shard);
                if !is_settled {
                    observed.unsettled.insert(shard);
                }
            }
        }
        // A shard without a primary must first get one.
        let all =
            catalog.collections().flat_map(|record| catalog.kept_of(record)).map(|placement| placement.shard);
        observed.unsettled.extend(all.filter(|shard| !led.contains(shard)));
        self.memory.lock().operations.retain(|(shard, _), _| led.contains(shard));
        self.memory.lock().growth.retain(|shard| catalog.placement(shard).is_some());
        observed
    }

    /// The mean number of operations per second on a shard. `counted` is the current count of the node that leads it.
    /// A paused node that still believes that it leads has counts of its own.
    fn mean_operations(&self, shard: ShardId, node: NodeId, counted: u64) -> u64 {
        let now = self.cluster.clock.monotonic();
        let mut memory = self.memory.lock();
        let Some((before, at, mean)) = memory.operations.get(&(shard, node)).copied() else {
            memory.operations.insert((shard, node), (counted, now, 0));
            return 0;
        };
        let elapsed_ms = u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
        if elapsed_ms < MEASURED_MS_MIN {
            return mean;
        }
        // A restarted node counts from zero.
        let done = counted.checked_sub(before).unwrap_or(counted);
        let current = done.saturating_mul(1_000) / elapsed_ms;
        let mean = (mean * MEAN_KEPT_PERCENT + current * (100 - MEAN_KEPT_PERCENT)) / 100;
        memory.operations.insert((shard, node), (counted, now, mean));
        mean
    }

    /// Marks nodes that do not answer as silent, and later as dead. Takes both back if they answer again.
    async fn note_silent(&self, catalog: &Catalog, loads: &Loads) -> Result<()> {
        let now = self.cluster.clock.monotonic();
        let limit = Duration::from_secs(u64::from(catalog.cluster().balancer.node_dead_after_s));
        let (overdue, mut commands) = (witness_relief::overdue_nodes(catalog, loads), Vec::new());
        {
            let mut memory = self.memory.lock();
            memory.silent.retain(|node, _| !loads.contains_key(node));
            for node in catalog.nodes().filter(|node| node.is_member()) {
                let is_silent = !loads.contains_key(&node.id);
                // A node that is only busy still has its connection.
                let is_cut_off = || {
                    self.cluster.peers.outage(node.id).is_some_and(|outage| outage.duration >= LOOK_INTERVAL)
                };
                if is_silent != node.is_silent
                    && (!is_silent || is_cut_off())
                    && catalog.has(Feature::SilentNodes)
                {
                    commands.push(Command::MarkSilent { node: node.id, is_silent });
                }
                if !is_silent && node.dead {
                    commands.push(Command::MarkAlive { node: node.id });
                } else if is_silent {
                    let since = *memory.silent.entry(node.id).or_insert(now);
                    let limit = if overdue.contains(&node.id) { limit.min(OVERDUE_SILENCE) } else { limit };
                    if !node.dead && now.since(since) >= limit {
                        commands.push(Command::MarkDead { node: node.id });
                    }
                }
            }
        }
        for command in commands {
            tracing::info!(?command, "a node is gone or is back");
            self.cluster.catalog.change(command).await?;
            self.cluster.unreconciled.notify_one();
        }
        Ok(())
    }

    async fn abort_lost_reshards(&self, catalog: &Catalog, loads: &Loads, observed: &Observed) -> Result<()> {
        let (now, silent) = (self.cluster.clock.monotonic(), self.memory.lock().silent.clone());
        let silence = |node| silent.get(&node).map_or(Duration::ZERO, |since| now.since(*since));
        let mut aborts = lost_targets::aborts(catalog, |shard| observed.shards.contains_key(&shard), silence);
        aborts.extend(witness_relief::aborts(catalog, loads, |node| silence(node) >= LOOK_INTERVAL));
        for abort in aborts {
            self.cluster.catalog.change(abort).await?;
        }
        Ok(())
    }

    /// Raises the cluster's version once all nodes support a newer one.
    async fn raise_version(&self, catalog: &Catalog) -> Result<()> {
        let Some(to) = catalog.cluster().version.raised_to(catalog.supported_version()) else {
            return Ok(());
        };
        tracing::info!(version = %to, "all nodes support a newer version of the cluster");
        self.cluster.catalog.change(Command::RaiseVersion { to }).await.map(drop)
    }
}

/// The collection that an action splits for its load.
fn split_for_load(action: &Action) -> Option<CollectionId> {
    match action {
        Action::SplitForLoad { collection, .. } => Some(*collection),
        _ => None,
    }
}
