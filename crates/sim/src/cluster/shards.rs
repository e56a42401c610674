//! Administrators of a cluster: one reshards collections, and another one aborts, pauses and resumes reshards.
//!
//! Invariants: both work until the faults are over. At the end, no reshard is paused. They only get errors that are
//! possible when several administrators work at the same time.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Clock, Code, MonoTime, NodeId, Result};
use bson::{Document, doc};
use futures::future::BoxFuture;
use router::{KeyRequest, OperationContext, Router, ShardRequest, ShardSelector, ShardingBackend};

use super::check;
use super::client::{THINGS, namespace};
use crate::rpc::{CallFailure, call_router};
use crate::world::World;

/// Most commands with short pauses. Each shard lists all its ancestors, so hundreds of reshards would take minutes to simulate.
const QUICK_COMMANDS_MAX: u64 = 25;
/// Timeout of a command, in milliseconds: longer than a router retries.
const TIMEOUT_MS: u64 = 40_000;

/// A property of the shared collection that does not change during a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    /// Whether an index keeps seats unique.
    pub(super) unique_seats: bool,
}

/// How the shared collection is resharded in a run.
pub(super) struct ReshardChoices {
    /// The shard keys. Likelier ones occur several times.
    pub(super) keys: Vec<Document>,
    /// The placement keys. `_id` stands for none.
    pub(super) placements: &'static [&'static str],
    /// The numbers of shards in a request.
    pub(super) shards: RangeInclusive<u32>,
    /// One of these is the longest pause between two commands.
    pub(super) pauses_ms: [u64; 3],
    /// So many commands are sent even if the faults are over.
    pub(super) commands_min: u64,
}

/// A command that changes the shards of a collection.
#[derive(Clone, Debug)]
enum ReshardCommand {
    Shard(ShardRequest),
    Reshard(ShardRequest),
    Split(u64, u32),
    Merge(u64, u64),
    Place(&'static str),
    Count(u32),
}

impl Layout {
    pub(super) fn draw(world: &World) -> Layout {
        Layout { unique_seats: world.chance(50) }
    }
}

impl ReshardChoices {
    /// For the documents of [`Client::set_up`](super::client::Client::set_up).
    pub(super) fn usual(world: &World) -> ReshardChoices {
        let keys = [
            vec![doc! { "_id": "hashed" }; 2],
            vec![doc! { "seat": 1 }],
            vec![doc! { "alias": "hashed" }; 2],
            vec![doc! { "tag": 1, "seat": 1 }; 2],
        ];
        ReshardChoices {
            keys: keys.concat(),
            shards: 1..=4,
            pauses_ms: [100, 1_000, 4_000],
            commands_min: world.options.operations / 5,
            placements: &[],
        }
        // Updates of many documents change `n`, and `items` is an array.
        .or_placed(world, &["_id", "alias", "tag", "tag", "seat", "n", "n", "items"])
    }

    /// In every third run of its kind, the collection has these placement keys instead.
    pub(super) fn or_placed(self, world: &World, placements: &'static [&'static str]) -> ReshardChoices {
        match has_placement_keys(world) {
            true => {
                ReshardChoices { keys: vec![doc! { "_id": "hashed" }], shards: 2..=5, placements, ..self }
            }
            false => self,
        }
    }
}

/// Whether the shared collection gets placement keys in this run.
pub(super) fn has_placement_keys(world: &World) -> bool {
    world.options.seed / 40 % 3 == 2 && world.options.bug.0.is_none()
}

/// Changes the shards of the shared collection until the faults are over.
pub(super) async fn change_shards(world: &Arc<World>, choices: &ReshardChoices) {
    let pause_ms = world.pick(&choices.pauses_ms);
    for done in 0.. {
        if done >= choices.commands_min && !world.is_faulting.load(Ordering::SeqCst) {
            return;
        }
        world.pause(if done < QUICK_COMMANDS_MAX { pause_ms } else { 4_000 }).await;
        let command = random_command(world, choices);
        let wait_ms = world.pick(&[50, 1_000, 20_000]);
        run_command(world, world.pick(&world.members()), THINGS, command, wait_ms).await;
    }
}

/// Aborts, pauses and resumes reshards, and moves shards, until the faults are over.
pub(super) async fn interfere(world: &Arc<World>) {
    let pause_ms = world.pick(&[300, 3_000, 10_000]);
    while world.is_faulting.load(Ordering::SeqCst) {
        world.pause(pause_ms).await;
        match world.choose(6) {
            0 => abort(world).await,
            1..=2 => move_and_cancel(world).await,
            3 => {
                pause(world, true).await;
                world.pause(3_000).await;
                pause(world, false).await;
            }
            _ => {}
        }
    }
    while !pause(world, false).await {}
}

/// Reshards a collection that may be dropped soon, with a short timeout.
pub(super) async fn reshard_with_timeout(world: &Arc<World>, node: NodeId, collection: &str) {
    let request = ShardRequest {
        namespace: namespace(collection),
        key: doc! { "v": 1 },
        shards: Some(2),
        unique_ids: None,
    };
    let wait_ms = world.pick(&[20, 300, 3_000]);
    run_command(world, node, collection, ReshardCommand::Shard(request), wait_ms).await;
}

fn random_command(world: &World, choices: &ReshardChoices) -> ReshardCommand {
    let request = || {
        let shards = world.pick(&Vec::from_iter(choices.shards.clone()));
        let key = world.pick(&Vec::from_iter(&choices.keys)).clone();
        ShardRequest { namespace: namespace(THINGS), key, shards: Some(shards), unique_ids: None }
    };
    let hash = || world.choose(u64::MAX);
    if !choices.placements.is_empty() {
        match world.choose(8) {
            0..=3 => return ReshardCommand::Place(world.pick(choices.placements)),
            4 => return ReshardCommand::Count(world.pick(&[2, 3, 4, 6])),
            _ => {}
        }
    }
    match world.choose(8) {
        0..=1 => ReshardCommand::Shard(request()),
        2..=3 => ReshardCommand::Reshard(request()),
        4..=5 => ReshardCommand::Split(hash(), 2),
        _ => ReshardCommand::Merge(hash(), hash()),
    }
}

async fn run_command(
    world: &Arc<World>,
    node: NodeId,
    collection: &str,
    command: ReshardCommand,
    wait_ms: u64,
) {
    let cx = OperationContext { deadline: deadline(world, node, wait_ms), ..OperationContext::default() };
    let what = format!("{command:?} of {collection} through {node}, for {wait_ms} ms");
    world.trace(&what);
    let namespace = namespace(collection);
    let work = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            match command {
                ReshardCommand::Shard(request) => router.shard_collection(&cx, request).await,
                ReshardCommand::Reshard(request) => router.reshard_collection(&cx, request).await,
                ReshardCommand::Place(path) => {
                    let (path, reason) = (Some(path.to_owned()), String::new());
                    router
                        .choose_key(
                            &cx,
                            KeyRequest {
                                namespace,
                                path,
                                spread: Vec::new(),
                                reason,
                                is_pinned: true,
                                judged: None,
                            },
                        )
                        .await
                }
                ReshardCommand::Count(count) => router.set_shard_count(&cx, &namespace, count.into()).await,
                ReshardCommand::Split(hash, into) => {
                    router.split_shard(&cx, &namespace, &ShardSelector::Hash(hash), into).await
                }
                ReshardCommand::Merge(first, last) => {
                    let (first, last) = (ShardSelector::Hash(first), ShardSelector::Hash(last));
                    router.merge_shards(&cx, &namespace, &first, &last).await
                }
            }
        })
    };
    settle(world, &what, call_router(world, node, TIMEOUT_MS, work).await);
}

async fn abort(world: &Arc<World>) {
    let node = world.pick(&world.members());
    let cx = OperationContext { deadline: deadline(world, node, 5_000), ..OperationContext::default() };
    let work = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { router.abort_reshard(&cx, &namespace(THINGS)).await })
    };
    settle(world, &format!("abort through {node}"), call_router(world, node, TIMEOUT_MS, work).await);
}

/// Moves a shard. In half of the cases, it uses a short timeout and cancels the move.
async fn move_and_cancel(world: &Arc<World>) {
    let (selector, to) = (ShardSelector::Hash(world.choose(u64::MAX)), world.pick(&world.members()));
    let record = check::catalog(world).and_then(|catalog| catalog.node(to).cloned());
    let Some(name) = record.map(|record| record.facts.name.clone()) else { return };
    let cancels = world.chance(50);
    let wait_ms = if cancels { world.pick(&[20, 100, 400]) } else { 20_000 };
    let node = world.pick(&world.members());
    let cx = OperationContext { deadline: deadline(world, node, wait_ms), ..OperationContext::default() };
    let shard = selector.clone();
    let work = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { router.move_shard(&cx, &namespace(THINGS), &shard, &name).await })
    };
    let what = format!("move {selector:?} to {to} through {node}, for {wait_ms} ms");
    let answer = call_router(world, node, TIMEOUT_MS, work).await;
    if let Err(CallFailure::Refused(error)) = &answer
        && error.code == Code::CONFLICTING_OPERATION_IN_PROGRESS
    {
        world.violation(format!("{what} was answered {error}: a move must wait for others"));
    }
    settle(world, &what, answer);
    if cancels {
        let node = world.pick(&world.members());
        let work = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
            Box::pin(async move { router.cancel_move(&namespace(THINGS), &selector).await.map(drop) })
        };
        let what = format!("cancel the move through {node}");
        settle(world, &what, call_router(world, node, TIMEOUT_MS, work).await);
    }
}

/// Pauses or resumes reshards. Returns whether it succeeded.
pub(super) async fn pause(world: &Arc<World>, paused: bool) -> bool {
    let node = world.pick(&world.members());
    let work = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            router.pause_reshard(&OperationContext::default(), &namespace(THINGS), paused).await
        })
    };
    let what = format!("pause ({paused}) through {node}");
    let done = settle(world, &what, call_router(world, node, TIMEOUT_MS, work).await);
    if !done {
        world.pause(200).await;
    }
    done
}

fn deadline(world: &World, node: NodeId, wait_ms: u64) -> Option<MonoTime> {
    Some(world.node(node).clock.monotonic() + Duration::from_millis(wait_ms))
}

/// Records an answer. An unexpected error is a violation. Returns whether the command succeeded.
fn settle(world: &World, what: &str, answer: std::result::Result<(), CallFailure>) -> bool {
    world.trace(&format!("{what}: {answer:?}"));
    let expected = [
        Code::ALREADY_INITIALIZED,
        Code::CANNOT_SPLIT,
        Code::CONFLICTING_OPERATION_IN_PROGRESS,
        Code::HOST_UNREACHABLE,
        Code::ILLEGAL_OPERATION,
        Code::INTERRUPTED,
        Code::INTERRUPTED_AT_SHUTDOWN,
        Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        Code::MAX_TIME_MS_EXPIRED,
        Code::NAMESPACE_NOT_SHARDED,
        // The node was removed.
        Code::NODE_NOT_FOUND,
        Code::NOT_WRITABLE_PRIMARY,
        // The shard was split or merged.
        Code::SHARD_NOT_FOUND,
        Code::SHUTDOWN_IN_PROGRESS,
        Code::SOCKET_EXCEPTION,
        Code::STALE_CONFIG,
    ];
    if let Err(CallFailure::Refused(error)) = &answer
        && !expected.contains(&error.code)
    {
        world.violation(format!("{what} was answered {error}"));
    }
    answer.is_ok()
}
