//! Keeps out processes that have a valid certificate and must not take part: those on an old or copied directory
//! (`replica::history`), nodes that were replaced, and nodes from the other side of a recovery.
//!
//! Both ends of a connection check the other's hello. The end that learns that it is the outdated one is fenced: it accepts
//! nothing more, and tells its [`Local`] node, which stops. The two sides of a fork refuse each other, because neither is outdated. As
//! soon as one side has a leader of the catalog, it fences the nodes of the other side.
//!
//! Always holds: only a node with a certificate of the cluster can fence this one, or change what it remembers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::versions::{ClusterVersion, SUPPORTED, Versions};
use base::{BootId, NodeId};
use catalog::Catalog;
use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};
use replica::history::{History, HistoryKeeper, Mark};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::messages::hello::Hello;

/// A process with an open stream counts as running until it has been silent for this long. It pings about once a second.
const RUNNING_SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// Entries of another node after so long without any are stored at once. Otherwise the next write does it, at no cost.
const QUIET_MIN: Duration = Duration::from_millis(100);

/// What the fence needs of its node.
pub trait Local: Send + Sync + 'static {
    /// This node's copy of the catalog, if it has one.
    fn catalog(&self) -> Option<Arc<Catalog>>;

    /// Whether this node knows a leader of the catalog.
    fn has_leader(&self) -> bool;

    /// Stops this node. Called at most once, with a sentence for the operator.
    fn fence(&self, reason: String, cause: FenceCause);
}

/// Why a node is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceCause {
    /// Its directory is an old one, or a copy.
    Outdated,
    /// The cluster was recovered without it.
    LeftBehind,
    /// The cluster has gone on from an earlier state, so this directory may have the only copy of acknowledged writes.
    Fork,
}

/// Checks the hello of each peer, and records whether this node is fenced. It checks nothing until it is started.
#[derive(Default)]
pub struct Fence {
    started: RwLock<Option<Arc<Started>>>,
}

struct Started {
    node: NodeId,
    keeper: Arc<HistoryKeeper>,
    local: Arc<dyn Local>,
    is_fenced: AtomicBool,
    /// The process of each node that has last opened a stream, while one is open.
    callers: Mutex<BTreeMap<NodeId, Weak<Process>>>,
    /// When another node has last told of further entries.
    entries_heard: Mutex<Option<Instant>>,
}

struct Process {
    boot: BootId,
    heard: Mutex<Instant>,
}

/// Why a hello was refused, in the details of the status.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) enum Refusal {
    /// The history lacks this mark.
    #[n(0)]
    Lacks(#[n(0)] Mark),
    /// This node has replaced the sender.
    #[n(1)]
    ReplacedBy(#[n(0)] NodeId),
    /// The refusing node has gone through these recoveries.
    #[n(2)]
    Recoveries(#[n(0)] Vec<i64>),
    /// The two nodes know different sides of a fork. Since version 27.
    #[n(3)]
    Fork {
        /// The node that has two histories.
        #[n(0)]
        node: NodeId,
        /// Whether the refusing node knows a leader of the catalog.
        #[n(1)]
        has_leader: bool,
    },
}

/// An open stream of another node.
#[derive(Default)]
pub(crate) struct Admitted(Option<(Weak<Started>, NodeId, Arc<Process>)>);

impl std::fmt::Debug for Fence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Fence")
    }
}

impl Fence {
    /// Starts to check hellos. Call it before the node connects to others or accepts them.
    pub fn start(&self, node: NodeId, keeper: Arc<HistoryKeeper>, local: Arc<dyn Local>) {
        let (callers, entries_heard) = Default::default();
        let started = Started { node, keeper, local, is_fenced: false.into(), callers, entries_heard };
        *self.started.write() = Some(Arc::new(started));
    }

    /// Releases the node's Raft log and replicas.
    pub(crate) fn stop(&self) {
        *self.started.write() = None;
    }

    fn started(&self) -> Option<Arc<Started>> {
        self.started.read().clone()
    }

    /// What a message to users calls a node.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.started().map_or_else(|| Catalog::unnamed(node), |started| started.name_of(node))
    }

    /// Adds what the receiver checks to a hello of this node.
    pub(crate) fn complete(&self, hello: Hello) -> Hello {
        let Some(started) = self.started() else { return hello };
        let (history, seen) = (Some(started.keeper.history()), started.keeper.mark_of(hello.to));
        let histories = started.keeper.peer_histories();
        let (peer_histories, has_leader) = (Some(histories), Some(started.local.has_leader()));
        let versions = Versions { min: started.required_version(), ..hello.versions };
        Hello {
            versions,
            history,
            seen,
            recoveries: started.recoveries(),
            peer_histories,
            has_leader,
            ..hello
        }
    }

    /// The counts that accompany a frame or a ping of this node: that of the last append, and that of all writes.
    pub(crate) fn counts(&self) -> (Option<u64>, Option<u64>) {
        let started = self.started.read();
        started
            .as_ref()
            .map_or((None, None), |started| (started.keeper.appended(), Some(started.keeper.writes())))
    }

    /// Checks the hello of another node of the cluster.
    pub(crate) fn check(&self, hello: &Hello, is_authenticated: bool) -> Result<Admitted, Status> {
        let Some(started) = self.started() else { return Ok(Admitted::default()) };
        let (own, from) = (started.name_of(hello.to), hello.node);
        let name = started.name_of(from);
        if hello.versions.end_before(started.required_version()) {
            return Err(Status::failed_precondition(format!(
                "{name} runs a release that is too old for {own}: stop it, and upgrade it"
            )));
        }
        if is_authenticated {
            let recoveries = hello.recoveries.clone().map(Refusal::Recoveries);
            recoveries.iter().for_each(|recoveries| started.consider(from, recoveries));
        }
        started.check_recoveries(hello)?;
        if is_authenticated {
            started.check_fork(hello)?;
            hello.seen.iter().for_each(|seen| started.consider(from, &Refusal::Lacks(*seen)));
        }
        started.check_running()?;
        if let Some(successor) = started.local.catalog().and_then(|catalog| catalog.node(from)?.replaced_by) {
            let message = format!("{name} was removed from the cluster: a new node has replaced it");
            return Err(refusal(Code::PermissionDenied, message, &Refusal::ReplacedBy(successor)));
        }

        let Some(history) = hello.history.as_ref().filter(|_| is_authenticated) else {
            return Ok(Admitted::default());
        };
        let mut callers = started.callers.lock();
        let open = callers.get(&from).and_then(Weak::upgrade);
        let is_running = |other: &Process| other.heard.lock().elapsed() < RUNNING_SILENCE_MAX;
        // A fresh copy of a running node's directory lacks nothing yet. It soon will, and must not take over before.
        if open.as_ref().is_some_and(|open| open.boot != history.boot() && is_running(open))
            && started.keeper.mark_of(from).is_some_and(|mark| history.contains(mark))
        {
            return Err(Status::unavailable(format!("another process is connected to {own} as {name}")));
        }
        started.keeper.admit(from, history).map_err(|mark| {
            let message =
                format!("{name} runs on an old or copied directory: {own} has seen a later state of it");
            refusal(Code::FailedPrecondition, message, &Refusal::Lacks(mark))
        })?;
        let process = open
            .filter(|open| open.boot == history.boot())
            .unwrap_or_else(|| Arc::new(Process { boot: history.boot(), heard: Mutex::new(Instant::now()) }));
        callers.insert(from, Arc::downgrade(&process));
        for (node, history) in hello.peer_histories.iter().flatten() {
            if *node != hello.to {
                let is_heard =
                    callers.get(node).and_then(Weak::upgrade).is_some_and(|open| is_running(&open));
                started.keeper.learn(*node, history, is_heard);
            }
        }
        Ok(Admitted(Some((Arc::downgrade(&started), from, process))))
    }

    /// Takes the status with which an authenticated node has refused this one.
    pub(crate) fn refused(&self, by: NodeId, status: &Status) {
        if let (Some(started), Ok(refusal)) = (self.started(), base::cbor::decode(status.details())) {
            started.consider(by, &refusal);
        }
    }
}

impl Started {
    fn name_of(&self, node: NodeId) -> String {
        self.local.catalog().map_or_else(|| Catalog::unnamed(node), |catalog| catalog.name_of(node))
    }

    /// What other nodes must support. The last release would send old messages in an older cluster, so it must not take part there.
    fn required_version(&self) -> ClusterVersion {
        self.local.catalog().map_or(SUPPORTED.min, |catalog| catalog.cluster().version.required())
    }

    fn recoveries(&self) -> Option<Vec<i64>> {
        Some(self.local.catalog()?.cluster().recoveries.iter().map(|recovery| recovery.0).collect())
    }

    /// Nodes with different recoveries have different data under the same ids. A node without a catalog has none.
    fn check_recoveries(&self, hello: &Hello) -> Result<(), Status> {
        let (Some(own), Some(theirs)) = (self.recoveries(), &hello.recoveries) else { return Ok(()) };
        let [node, from] = [hello.to, hello.node].map(|node| self.name_of(node));
        let message = match () {
            () if own == *theirs => return Ok(()),
            () if own.starts_with(theirs) => format!("the cluster of {node} was recovered without {from}"),
            () if theirs.starts_with(&own) => format!("the cluster of {from} was recovered without {node}"),
            () => format!("{node} and {from} were recovered apart, and belong to different clusters now"),
        };
        Err(refusal(Code::FailedPrecondition, message, &Refusal::Recoveries(own)))
    }

    /// Fails if the sender knows the other side of a fork. Their logs may differ under the same terms, so no Raft message must pass.
    fn check_fork(&self, hello: &Hello) -> Result<(), Status> {
        let Some(theirs) = &hello.peer_histories else { return Ok(()) };
        let mut known = self.keeper.peer_histories();
        known.insert(hello.to, self.keeper.history());
        let is_fork = |(node, history): &(&NodeId, &History)| {
            known.get(*node).is_some_and(|own| own.is_fork_of(history))
        };
        let senders = hello.history.iter().map(|history| (&hello.node, history));
        let forked = senders.chain(theirs).find(is_fork).map(|(node, _)| *node);
        let Some(node) = forked.or_else(|| self.fork_by_mark(hello, &known, theirs)) else { return Ok(()) };
        let has_leader = hello.has_leader == Some(true);
        self.consider(hello.node, &Refusal::Fork { node, has_leader });
        let [own, from, forked] = [hello.to, hello.node, node].map(|node| self.name_of(node));
        let message = format!(
            "{own} and {from} have different writes, because {forked} has run on an old or copied directory. The side that \
             has a majority goes on. If neither gets one, stop all nodes and choose a side with 'psdb recover'"
        );
        let has_leader = self.local.has_leader() && !self.is_fenced.load(Ordering::SeqCst);
        Err(refusal(Code::FailedPrecondition, message, &Refusal::Fork { node, has_leader }))
    }

    /// Releases before version 27 stored only marks, which do not tell a fork from an old directory. A node that lacks such a mark but knows a
    /// leader has gone on with a majority, so the node with the mark yields. Returns the former, and fences this node if it is the latter.
    fn fork_by_mark(
        &self,
        hello: &Hello,
        known: &BTreeMap<NodeId, History>,
        theirs: &BTreeMap<NodeId, History>,
    ) -> Option<NodeId> {
        let lacks = |history: Option<&History>, mark: Option<Mark>| {
            history
                .zip(mark)
                .is_some_and(|(history, mark)| history.boot() != mark.boot && !history.contains(mark))
        };
        if hello.has_leader == Some(true)
            && !self.local.has_leader()
            && !known.contains_key(&hello.node)
            && lacks(hello.history.as_ref(), self.keeper.mark_of(hello.node))
        {
            self.fence(self.fork_reason(hello.node, &self.name_of(hello.node)), FenceCause::Fork);
            return Some(hello.node);
        }
        let has_gone_on = !theirs.contains_key(&hello.to) && self.local.has_leader();
        (has_gone_on && lacks(known.get(&hello.to), hello.seen)).then_some(hello.to)
    }

    fn fork_reason(&self, forked: NodeId, from: &str) -> String {
        format!(
            "{} has run on an old or copied directory, and {from} has gone on with another state of it than this node \
             knows. This directory may have the only copy of acknowledged writes",
            self.name_of(forked)
        )
    }

    /// Fences this node if what another one says shows that it is outdated.
    fn consider(&self, from: NodeId, said: &Refusal) {
        let is_before = |theirs: &[i64]| {
            self.recoveries().is_some_and(|own| own.len() < theirs.len() && theirs.starts_with(&own))
        };
        let from = self.name_of(from);
        // Two copies of a directory may each have a majority. Both then stop, and the cluster goes on with neither.
        let yields = |forked: NodeId| !self.local.has_leader() || forked == self.node;
        let reason = match said {
            Refusal::Lacks(mark) if !self.keeper.history().contains(*mark) => format!(
                "{from} has seen a later state of this node than its data directory has: the directory is an old one, \
                 or a copy of it has run"
            ),
            Refusal::ReplacedBy(successor) => {
                format!(
                    "node #{} has replaced this node: its data directory is an old one, or a copy",
                    successor.get()
                )
            }
            Refusal::Recoveries(theirs) if is_before(theirs) => {
                format!("{from} reports that the cluster was recovered without this data directory")
            }
            Refusal::Fork { node, has_leader: true } if yields(*node) => self.fork_reason(*node, &from),
            Refusal::Lacks(_) | Refusal::Recoveries(_) | Refusal::Fork { .. } => return,
        };
        let cause = match said {
            Refusal::Lacks(_) | Refusal::ReplacedBy(_) => FenceCause::Outdated,
            Refusal::Recoveries(_) => FenceCause::LeftBehind,
            Refusal::Fork { .. } => FenceCause::Fork,
        };
        self.fence(reason, cause);
    }

    fn fence(&self, reason: String, cause: FenceCause) {
        if !self.is_fenced.swap(true, Ordering::SeqCst) {
            self.local.fence(reason, cause);
        }
    }

    fn check_running(&self) -> Result<(), Status> {
        match self.is_fenced.load(Ordering::SeqCst) {
            true => Err(Status::unavailable("the node is fenced")),
            false => Ok(()),
        }
    }
}

impl Admitted {
    /// See [`Fence::name_of`].
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let started = self.0.as_ref().and_then(|(started, ..)| started.upgrade());
        started.map_or_else(|| Catalog::unnamed(node), |started| started.name_of(node))
    }

    /// Takes the counts of a frame or a ping, before the rest of it. Fails if the stream must end.
    pub(crate) fn hear(&self, writes: Option<u64>, appended: Option<u64>) -> Result<(), Status> {
        let Some((started, node, process)) = &self.0 else { return Ok(()) };
        let Some(started) = started.upgrade() else { return Ok(()) };
        started.check_running()?;
        let now = Instant::now();
        *process.heard.lock() = now;
        let mark = Mark { boot: process.boot, writes: writes.unwrap_or_default() };
        let superseded = |_| {
            Status::failed_precondition(format!(
                "another process has connected as {}",
                started.name_of(*node)
            ))
        };
        if started.keeper.hear(*node, mark, appended).map_err(superseded)? {
            let before = started.entries_heard.lock().replace(now);
            if before.is_none_or(|before| now.duration_since(before) >= QUIET_MIN) {
                started.keeper.store_peers();
            }
        }
        Ok(())
    }
}

fn refusal(code: Code, message: String, refusal: &Refusal) -> Status {
    Status::with_details(code, message, base::cbor::encode(refusal).expect("numbers always encode").into())
}

#[cfg(test)]
pub(crate) mod tests {
    use base::{LogIndex, ReplicaId, Term};
    use storage::memory::{MemoryDisk, MemoryLogWriter};
    use storage::{LogBatch, LogEntry, LogWriter, ReplicaWrites};

    use super::*;
    use crate::messages::hello::Identity;

    /// A node without a catalog that records why it was fenced.
    #[derive(Default)]
    struct Reasons {
        causes: Mutex<Vec<FenceCause>>,
        has_leader: AtomicBool,
    }

    impl Local for Reasons {
        fn catalog(&self) -> Option<Arc<Catalog>> {
            None
        }

        fn has_leader(&self) -> bool {
            self.has_leader.load(Ordering::SeqCst)
        }

        fn fence(&self, _: String, cause: FenceCause) {
            self.causes.lock().push(cause);
        }
    }

    struct Node {
        identity: Identity,
        fence: Fence,
        keeper: Arc<HistoryKeeper>,
        reasons: Arc<Reasons>,
    }

    impl Node {
        fn start(node: u32, boot: u64, disk: &MemoryDisk) -> Node {
            let log = Arc::new(disk.open().expect("intact").1);
            let writer = Arc::new(MemoryLogWriter::new(log.clone()));
            let keeper = Arc::new(HistoryKeeper::open(log.as_ref(), writer, BootId(boot)).expect("opens"));
            let (fence, reasons) = (Fence::default(), Arc::new(Reasons::default()));
            fence.start(NodeId(node), keeper.clone(), reasons.clone());
            let identity = Identity { cluster_id: "blue".to_owned(), node: NodeId(node), boot: BootId(boot) };
            Node { identity, fence, keeper, reasons }
        }

        fn hello(&self, to: u32) -> Hello {
            self.fence.complete(self.identity.hello(NodeId(to)))
        }

        fn is_fenced(&self) -> bool {
            !self.reasons.causes.lock().is_empty()
        }

        /// Opens a stream to another node, and ends it. Returns whether both have admitted each other.
        fn call(&self, other: &Node) -> bool {
            let (own, to) = (self.identity.node, other.identity.node);
            let checked = other.fence.check(&self.hello(to.get()), true);
            checked.inspect_err(|status| self.fence.refused(to, status)).is_ok()
                && self.fence.check(&other.hello(own.get()), true).is_ok()
        }

        /// Both nodes append an entry, and tell each other.
        fn commit_with(&self, other: &Node) {
            assert!(self.call(other));
            for node in [self, other] {
                let replica = ReplicaId(node.identity.boot.0 * 1_000 + node.keeper.writes());
                let entry =
                    LogEntry { index: LogIndex(1), term: Term(1), kind: 0, data: bytes::Bytes::new() };
                let changes = ReplicaWrites { entries: vec![entry], ..ReplicaWrites::default() };
                node.keeper.submit(
                    LogBatch { replicas: vec![(replica, changes)], node: Vec::new() },
                    Box::new(drop),
                );
            }
            assert!(self.call(other));
        }
    }

    /// Node 1 has committed with node 2 while node 3 was away. Node 2 is then started on an earlier copy of its disk.
    fn after_a_restore() -> [Node; 3] {
        let disk = MemoryDisk::new();
        let [first, third] = [1, 3].map(|node: u32| Node::start(node, node.into(), &MemoryDisk::new()));
        let second = Node::start(2, 2, &disk);
        second.commit_with(&third);
        let snapshot = disk.copy();
        second.commit_with(&first);
        [first, Node::start(2, 4, &snapshot), third]
    }

    #[test]
    fn the_sides_of_a_fork_refuse_each_other_until_one_has_a_leader_and_fences_the_other() {
        for (caller, callee) in [(0, 1), (1, 0), (0, 2), (2, 0)] {
            let nodes = after_a_restore();
            nodes[1].commit_with(&nodes[2]);
            assert!(!nodes[caller].call(&nodes[callee]) && !nodes.iter().any(Node::is_fenced));
            nodes[1..].iter().for_each(|node| node.reasons.has_leader.store(true, Ordering::SeqCst));
            assert!(!nodes[caller].call(&nodes[callee]) && !nodes[1..].iter().any(Node::is_fenced));
            assert_eq!(*nodes[0].reasons.causes.lock(), [FenceCause::Fork]);
        }
    }

    #[test]
    fn a_restored_node_that_has_appended_nothing_is_fenced_also_by_hearsay() {
        let [first, restored, third] = after_a_restore();
        assert!(restored.call(&third) && first.call(&third));
        assert!(!restored.call(&third) && !first.is_fenced() && !third.is_fenced());
        assert_eq!(*restored.reasons.causes.lock(), [FenceCause::Outdated]);
    }

    #[test]
    fn a_node_that_has_only_the_mark_of_an_earlier_release_yields_to_a_restored_one_with_a_leader() {
        for (is_caller, has_leader) in [(true, true), (false, true), (true, false), (false, false)] {
            let (disk, own) = (MemoryDisk::new(), MemoryDisk::new());
            let (first, second) = (Node::start(1, 1, &own), Node::start(2, 2, &disk));
            let snapshot = disk.copy();
            second.commit_with(&first);
            first.keeper.store_peers();
            let no_histories = vec![("peer-histories".to_owned(), bytes::Bytes::from_static(&[0xa0]))];
            first.keeper.submit(LogBatch { replicas: Vec::new(), node: no_histories }, Box::new(drop));
            let (first, restored) = (Node::start(1, 3, &own.copy()), Node::start(2, 4, &snapshot));
            restored.reasons.has_leader.store(has_leader, Ordering::SeqCst);
            assert!(!if is_caller { first.call(&restored) } else { restored.call(&first) });
            assert_eq!(first.reasons.causes.lock().contains(&FenceCause::Fork), has_leader);
            assert_eq!(restored.is_fenced(), !has_leader);
        }
    }

    #[tokio::test]
    async fn entries_after_a_quiet_time_are_stored_at_once_and_others_cost_no_write() {
        let [first, second] = [1, 2].map(|node: u32| Node::start(node, node.into(), &MemoryDisk::new()));
        tokio::time::pause();
        let stream = first.fence.check(&second.hello(1), true).expect("admitted");
        let writes_for = |count: u64| {
            let before = first.keeper.writes();
            stream.hear(Some(count), Some(count)).expect("it is still the node");
            first.keeper.writes() - before
        };
        assert_eq!([10, 11, 12].map(writes_for), [1, 0, 0]);
        tokio::time::advance(QUIET_MIN).await;
        assert_eq!([12, 13].map(writes_for), [0, 1]);
    }

    /// A hello with all fields.
    pub(crate) fn hello_after_restart() -> Hello {
        let disk = MemoryDisk::new();
        drop(Node::start(1, 5, &disk));
        let seen = Some(Mark { boot: BootId(u64::MAX), writes: 7 });
        Hello { seen, recoveries: Some(vec![-3]), ..Node::start(1, 6, &disk).hello(2) }
    }

    #[test]
    fn only_an_authenticated_node_can_fence_this_one() {
        let node = Node::start(2, 1, &MemoryDisk::new());
        assert!(node.fence.check(&hello_after_restart(), false).is_ok() && !node.is_fenced());
        assert_eq!(node.keeper.mark_of(NodeId(1)), None);
        assert!(node.fence.check(&hello_after_restart(), true).is_err() && node.is_fenced());
    }

    #[tokio::test]
    async fn a_fresh_copy_waits_while_the_original_is_heard_and_is_fenced_after_its_next_write() {
        let (judge, disk) = (Node::start(1, 1, &MemoryDisk::new()), MemoryDisk::new());
        tokio::time::pause();
        let original = Node::start(2, 2, &disk);
        let stream = judge.fence.check(&original.hello(1), true).expect("admitted");
        let copy = Node::start(2, 3, &disk.copy());
        let call = || {
            copy.fence.refused(NodeId(1), &judge.fence.check(&copy.hello(1), true).err().expect("refused"))
        };
        call();
        assert!(!copy.is_fenced(), "the original may have just crashed");
        original.keeper.submit(LogBatch::default(), Box::new(drop));
        stream.hear(original.fence.counts().1, None).expect("it is still the node");
        call();
        assert!(copy.is_fenced() && !original.is_fenced());
    }
}
