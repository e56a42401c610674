//! The operator of a month: what it knows of its machines, settings and faults, and how it sends a command.
//!
//! Invariant: every command ends with a known outcome. If the cluster does not answer, the operator mends all faults and goes on
//! waiting. A command that does not end even then is a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Namespace, NodeId, Stamp};
use router::Router;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::clients::{Clients, Collection};
use super::layout::{Area, NodeLabels};
use crate::cluster::check::RECOVERY_SECONDS_MAX;
use crate::rpc::{CallFailure, call_router};
use crate::world::{World, sleep_ms};
use crate::{boot, faults};

/// How long the operator waits for a command before it mends the faults.
const PATIENCE: Duration = Duration::from_secs(6);
/// The timeout of a question, in milliseconds.
const QUESTION_TIMEOUT_MS: u64 = 3_000;
/// After these errors, the outcome of a command is unknown.
const TRANSIENT: [Code; 7] = [
    Code::HOST_UNREACHABLE,
    Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
    Code::MAX_TIME_MS_EXPIRED,
    Code::NOT_WRITABLE_PRIMARY,
    Code::SHUTDOWN_IN_PROGRESS,
    Code::SOCKET_EXCEPTION,
    Code::STALE_CONFIG,
];

/// Why a step has changed nothing.
#[derive(Debug)]
pub(super) enum NotDone {
    /// The state has nothing to apply it to.
    Impossible,
    Refused(base::Error),
}

/// The outcome of a step.
pub(super) type Step<T = ()> = Result<T, NotDone>;

/// The machine of a node.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    /// The number in its name, which a replacement keeps.
    pub(super) number: u32,
    pub(super) place: NodeLabels,
    /// Whether its node is only a witness.
    pub(super) is_witness: bool,
    pub(super) is_draining: bool,
}

/// A fault that lasts until the operator mends it.
pub(super) enum LastingFault {
    Down(NodeId),
    FullDisk(NodeId),
    /// These nodes run, and the directions between them and all others are blocked.
    CutOff(Vec<NodeId>, BTreeSet<(NodeId, NodeId)>),
    /// The ends of a link, and what mends it.
    BrokenLink([NodeId; 2], oneshot::Sender<()>),
}

/// What may have cost a part of the history, and which drains were checked.
#[derive(Default)]
pub(super) struct HistoryWatch {
    /// A disk with replicas was destroyed. It may have had the last copy of a log or of a kept drop.
    pub(super) has_lost_disk: bool,
    /// A full disk gives kept drops up, and so do the nodes of the previous release.
    pub(super) may_lack_drops: bool,
    pub(super) checked: Vec<NodeId>,
}

impl HistoryWatch {
    /// Notes that the disk of a node is destroyed.
    pub(super) fn note_destroyed(&mut self, node: NodeId) {
        self.has_lost_disk |= !self.checked.contains(&node);
    }
}

/// The state from which the next step is drawn.
pub(super) struct Operator<'a> {
    pub(super) world: &'a Arc<World>,
    pub(super) clients: &'a Clients,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    pub(super) faults: Vec<LastingFault>,
    pub(super) factor: u32,
    /// The databases with a placement, or `None` for the cluster, each with the area of its `only`.
    pub(super) placements: BTreeMap<Option<&'static str>, Option<Area>>,
    /// The confined databases of which the cluster has said that nothing is pending.
    pub(super) in_place: BTreeSet<&'static str>,
    pub(super) kept_drops: Vec<(Stamp, Collection)>,
    pub(super) history: HistoryWatch,
    /// Whether the cluster has the present version.
    pub(super) is_upgraded: bool,
}

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a Arc<World>, clients: &'a Clients) -> Operator<'a> {
        let (machines, faults, placements, in_place, kept_drops) = Default::default();
        let is_upgraded = boot::older_versions(world).is_none();
        Operator {
            world,
            clients,
            machines,
            faults,
            factor: 3,
            placements,
            in_place,
            kept_drops,
            history: HistoryWatch::default(),
            is_upgraded,
        }
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Whether a node runs and is not cut off.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        let cuts_off =
            |fault: &LastingFault| matches!(fault, LastingFault::CutOff(nodes, _) if nodes.contains(&node));
        self.world.node(node).process().is_some() && !self.faults.iter().any(cuts_off)
    }

    /// The nodes that are up. There is always one.
    pub(super) fn up(&self) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|node| self.is_up(*node)).collect()
    }

    pub(super) fn up_in(&self, area: Area) -> Vec<NodeId> {
        self.up().into_iter().filter(|node| area.contains(self.machines[node].place)).collect()
    }

    pub(super) fn draw_up(&self) -> NodeId {
        self.world.pick(&self.up())
    }

    pub(super) fn draw_node(&self, fits: impl Fn(NodeId, &Machine) -> bool) -> Step<NodeId> {
        let fitting = self.machines.iter().filter(|(node, machine)| fits(**node, machine));
        self.world.draw(fitting.map(|(node, _)| *node).collect()).ok_or(NotDone::Impossible)
    }

    /// The area in which a database must stay.
    pub(super) fn area_of(&self, database: &'static str) -> Option<Area> {
        *self.placements.get(&Some(database)).or_else(|| self.placements.get(&None))?
    }

    /// The nodes that could take the replicas of an area.
    pub(super) fn nodes_given(&self, area: Area) -> usize {
        self.machines
            .values()
            .filter(|machine| area.contains(machine.place) && !machine.is_draining && !machine.is_witness)
            .count()
    }

    pub(super) fn new_name(&self, database: &str) -> Namespace {
        Namespace::new(database, &format!("c{}", self.clients.new_number())).expect("a valid name")
    }

    pub(super) async fn mend(&self, fault: LastingFault) {
        let world = self.world;
        match fault {
            LastingFault::Down(node) => {
                world.schedule(&format!("{node} is back"));
                faults::start(world, node).await;
            }
            LastingFault::FullDisk(node) => {
                world.schedule(&format!("the disk of {node} has room again"));
                world.node(node).disk().set_free_bytes(u64::MAX);
            }
            LastingFault::CutOff(nodes, directions) => {
                world.schedule(&format!("{nodes:?} are connected again"));
                world.network.unblock(&directions);
            }
            LastingFault::BrokenLink(ends, mends) => {
                world.schedule(&format!("the link between {ends:?} is mended"));
                drop(mends);
            }
        }
    }

    pub(super) async fn mend_all(&mut self) {
        while let Some(fault) = self.faults.pop() {
            self.mend(fault).await;
        }
    }

    /// Sends a request once, to any node that is up.
    pub(super) async fn ask<T: Send + 'static, F: Future<Output = base::Result<T>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Router>) -> F,
    ) -> Result<T, CallFailure> {
        call_router(self.world, self.draw_up(), QUESTION_TIMEOUT_MS, |router| Box::pin(work(router))).await
    }

    /// Sends a command to any node that is up, until it is executed or refused.
    pub(super) async fn command<T: Send + 'static, F: Future<Output = base::Result<T>> + Send + 'static>(
        &mut self,
        what: &str,
        work: impl FnOnce(Arc<Router>) -> F + Clone,
    ) -> Step<T> {
        self.command_at(self.draw_up(), what, work).await
    }

    pub(super) async fn command_at<
        T: Send + 'static,
        F: Future<Output = base::Result<T>> + Send + 'static,
    >(
        &mut self,
        node: NodeId,
        what: &str,
        work: impl FnOnce(Arc<Router>) -> F + Clone,
    ) -> Step<T> {
        let (world, began) = (self.world, Instant::now());
        world.schedule(&format!("through {node}: {what}"));
        let mut answer = Box::pin(async {
            loop {
                match call_router(world, node, u32::MAX.into(), |router| Box::pin(work.clone()(router))).await
                {
                    Ok(reply) => return Ok(reply),
                    Err(CallFailure::Refused(error)) if !TRANSIENT.contains(&error.code) => {
                        world.schedule(&format!("  refused: {error}"));
                        if error.code == Code::INTERNAL_ERROR {
                            world.violation(format!("{what} was answered {error}"));
                        }
                        return Err(NotDone::Refused(error));
                    }
                    Err(CallFailure::Unreachable) => {}
                    Err(failure) => world.schedule(&format!("  failed: {failure:?}")),
                }
                sleep_ms(200).await;
            }
        });
        if let Ok(answer) = timeout_at(began + PATIENCE, &mut answer).await {
            return answer;
        }
        world.count("commands", "waited until the faults were mended");
        self.mend_all().await;
        if let Ok(answer) = timeout_at(began + Duration::from_secs(RECOVERY_SECONDS_MAX), answer).await {
            return answer;
        }
        world.violation(format!("a command does not end although all faults are mended: {what}"));
        // The violation ends the run.
        std::future::pending().await
    }
}
