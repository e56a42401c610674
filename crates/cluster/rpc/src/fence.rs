//! Keeps out processes that have a valid certificate and must not take part: those on an old or copied directory
//! (`replica::history`), nodes that were replaced, and nodes from the other side of a recovery.
//!
//! Both ends of a connection check the other's hello. The end that learns that it is the outdated one is fenced: it accepts
//! nothing more, and tells its [`Local`] node, which stops. Always holds: only a node with a certificate of the cluster can
//! fence this one, or change what it remembers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{BootId, NodeId};
use catalog::Catalog;
use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};
use replica::history::{HistoryKeeper, Mark};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::messages::hello::Hello;

/// A process with an open stream counts as running until it has been silent for this long. It pings about once a second.
const RUNNING_SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// What the fence needs of its node.
pub trait Local: Send + Sync + 'static {
    /// This node's copy of the catalog, if it has one.
    fn catalog(&self) -> Option<Arc<Catalog>>;

    /// Stops this node. Called at most once, with a sentence for the operator, and whether a recovery has left it behind.
    fn fence(&self, reason: String, is_left_behind: bool);
}

/// See the module's comment. It checks nothing until it is started.
#[derive(Default)]
pub struct Fence {
    started: RwLock<Option<Arc<Started>>>,
}

struct Started {
    keeper: Arc<HistoryKeeper>,
    local: Arc<dyn Local>,
    is_fenced: AtomicBool,
    /// The process of each node that has last opened a stream, while one is open.
    callers: Mutex<BTreeMap<NodeId, Weak<Process>>>,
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
    pub fn start(&self, keeper: Arc<HistoryKeeper>, local: Arc<dyn Local>) {
        let started = Started { keeper, local, is_fenced: false.into(), callers: Mutex::default() };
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
        Hello { history, seen, recoveries: started.recoveries(), ..hello }
    }

    /// The count that accompanies a frame or a ping of this node.
    pub(crate) fn writes(&self) -> Option<u64> {
        self.started.read().as_ref().map(|started| started.keeper.writes())
    }

    /// Checks the hello of another node of the cluster.
    pub(crate) fn check(&self, hello: &Hello, is_authenticated: bool) -> Result<Admitted, Status> {
        let Some(started) = self.started() else { return Ok(Admitted::default()) };
        let (own, from) = (started.name_of(hello.to), hello.node);
        let name = started.name_of(from);
        if is_authenticated {
            let recoveries = hello.recoveries.clone().map(Refusal::Recoveries);
            recoveries.iter().for_each(|recoveries| started.consider(from, recoveries));
        }
        started.check_recoveries(hello)?;
        if is_authenticated {
            hello.seen.iter().for_each(|seen| started.consider(from, &Refusal::Lacks(*seen)));
        }
        started.check_running()?;
        if let Some(successor) = started.local.catalog().and_then(|catalog| catalog.node(from)?.replaced_by) {
            let message = format!("{name} was removed from the cluster: a new node has replaced it");
            return Err(refusal(Code::PermissionDenied, message, &Refusal::ReplacedBy(successor)));
        }
        // Programs of version 3 have no history.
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

    /// Fences this node if what another one says shows that it is outdated.
    fn consider(&self, from: NodeId, said: &Refusal) {
        let is_before = |theirs: &[i64]| {
            self.recoveries().is_some_and(|own| own.len() < theirs.len() && theirs.starts_with(&own))
        };
        let from = self.name_of(from);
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
            Refusal::Lacks(_) | Refusal::Recoveries(_) => return,
        };
        if !self.is_fenced.swap(true, Ordering::SeqCst) {
            self.local.fence(reason, matches!(said, Refusal::Recoveries(_)));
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

    /// Takes the count of a frame or a ping, before the rest of it. Fails if the stream must end.
    pub(crate) fn hear(&self, writes: Option<u64>) -> Result<(), Status> {
        let Some((started, node, process)) = &self.0 else { return Ok(()) };
        let Some(started) = started.upgrade() else { return Ok(()) };
        started.check_running()?;
        *process.heard.lock() = Instant::now();
        let mark = Mark { boot: process.boot, writes: writes.unwrap_or_default() };
        let superseded = |_| {
            Status::failed_precondition(format!(
                "another process has connected as {}",
                started.name_of(*node)
            ))
        };
        started.keeper.hear(*node, mark).map_err(superseded)
    }
}

fn refusal(code: Code, message: String, refusal: &Refusal) -> Status {
    Status::with_details(code, message, base::cbor::encode(refusal).expect("numbers always encode").into())
}

#[cfg(test)]
pub(crate) mod tests {
    use storage::memory::{MemoryDisk, MemoryLogWriter};
    use storage::{LogBatch, LogWriter};

    use super::*;
    use crate::messages::hello::Identity;

    /// A node without a catalog that records why it was fenced.
    #[derive(Default)]
    struct Reasons(Mutex<Vec<String>>);

    impl Local for Reasons {
        fn catalog(&self) -> Option<Arc<Catalog>> {
            None
        }

        fn fence(&self, reason: String, _: bool) {
            self.0.lock().push(reason);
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
            fence.start(keeper.clone(), reasons.clone());
            let identity = Identity { cluster_id: "blue".to_owned(), node: NodeId(node), boot: BootId(boot) };
            Node { identity, fence, keeper, reasons }
        }

        fn hello(&self, to: u32) -> Hello {
            self.fence.complete(self.identity.hello(NodeId(to)))
        }

        fn is_fenced(&self) -> bool {
            !self.reasons.0.lock().is_empty()
        }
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
        stream.hear(original.fence.writes()).expect("it is still the node");
        call();
        assert!(copy.is_fenced() && !original.is_fenced());
    }
}
