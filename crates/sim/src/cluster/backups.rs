//! Backups that are killed, continued, renewed and pruned at random moments, while clients write and nodes fail.
//!
//! Invariants: the documents that a backup gives for a moment are those of a snapshot read at that moment, byte for byte. In the
//! end, `verify` finds nothing, and the newest snapshot can be restored.

use std::sync::Arc;
use std::time::Duration;

use backup::create::{Options, create};
use backup::replay::{Contents, Replay};
use backup::source::{Batch, Cursor, Read, Report, Source};
use backup::storage::{Memory, Storage};
use backup::{Error, Location, Repository, Result, Surroundings, Wanted};
use base::{EventPosition, NodeId, Timestamp};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use job::{Progress, Selection};
use router::command::{CursorReply, FindCommand, GetMoreCommand, ReadSpec};
use router::read_time::ReadAt;
use router::{BackupBackend, CursorBackend, OperationContext, ReadBackend, Router};
use tokio::time::Instant;

use super::check;
use super::client::{THINGS, namespace};
use crate::request::padding;
use crate::rpc::{CallFailure, call_router};
use crate::world::{World, sleep_ms};

/// Timeout of a request, in milliseconds: longer than a router retries.
const TIMEOUT_MS: u64 = 40_000;
/// Most snapshots that are compared.
const SNAPSHOTS_MAX: usize = 12;

/// The backup of a run, and snapshots to compare it with.
pub(super) struct Backups {
    world: Arc<World>,
    location: Location,
    snapshots: Vec<(Timestamp, Vec<Bytes>)>,
}

/// The cluster, the storage and the machine, as the process of a backup sees them.
struct Outside {
    world: Arc<World>,
    files: Memory,
    begun: Instant,
}

/// A cursor on one node.
struct RouterCursor {
    world: Arc<World>,
    node: NodeId,
    first: Option<Batch>,
    next: Option<GetMoreCommand>,
}

impl Backups {
    /// `None` in runs without a backup.
    pub(super) fn draw(world: &Arc<World>) -> Option<Backups> {
        world.chance(40).then(|| {
            let outside = Outside::new(world);
            let location = Location {
                name: "memory".to_owned(),
                storage: outside.clone(),
                secret: None,
                surroundings: outside,
            };
            Backups { world: world.clone(), location, snapshots: Vec::new() }
        })
    }

    /// Runs backups and reads snapshots, for ever.
    pub(super) async fn run(&mut self) {
        let Backups { world, location, snapshots } = self;
        let read = async {
            while snapshots.len() < SNAPSHOTS_MAX {
                world.pause(6_000).await;
                sleep_ms(10).await;
                snapshots.extend(snapshot(world).await);
            }
        };
        let back_up = async {
            loop {
                world.pause(3_000).await;
                let lifetime = Duration::from_millis(world.choose(world.pick(&[2_000, 20_000, 60_000])));
                let options =
                    Options { follows: world.chance(70), is_full: world.chance(30), ..options(world) };
                let pruning = async {
                    world.pause(30_000).await;
                    let keep_from_ms = if world.chance(20) { i64::MAX } else { 0 };
                    let options = backup::prune::Options {
                        keep_from_ms,
                        is_trial: false,
                        folder: std::env::temp_dir(),
                    };
                    backup::prune::prune(location, &options, &Progress::default()).await.map(drop)
                };
                let both = futures::future::join(run_once(world, location, options), pruning);
                if let Ok((created, pruned)) = tokio::time::timeout(lifetime, both).await {
                    let damage = [created, pruned].into_iter().filter_map(Result::err).find(Error::is_damage);
                    damage.into_iter().for_each(|error| world.violation(format!("a backup fails: {error}")));
                }
            }
        };
        futures::future::join(read, back_up).await;
    }

    /// Completes the backup, and compares it with the snapshots.
    pub(super) async fn check(&mut self) {
        self.complete().await;
        let last = loop {
            match snapshot(&self.world).await {
                Some(last) => break last,
                None => sleep_ms(100).await,
            }
        };
        self.snapshots.push(last);
        self.complete().await;
        self.compare()
            .await
            .unwrap_or_else(|error| self.world.violation(format!("a restore fails: {error}")));
    }

    async fn complete(&self) {
        while let Err(error) = run_once(&self.world, &self.location, options(&self.world)).await {
            if !matches!(error, Error::Cluster { .. } | Error::Unreachable(_)) {
                return self.world.violation(format!("a backup fails: {error}"));
            }
            sleep_ms(500).await;
        }
    }

    async fn compare(&self) -> Result<()> {
        let (repository, progress) = (Repository::open(&self.location).await?, Progress::default());
        let folder = std::env::temp_dir();
        if let Some(problem) =
            backup::verify::verify(&repository, &folder, &progress).await?.problems.pop_first()
        {
            return Err(Error::Mismatch(problem));
        }
        let selection = Selection { included: vec![namespace(THINGS).full_name()], excluded: Vec::new() };
        let Some(head) = check::catalog(&self.world).and_then(|catalog| catalog.log_head()) else {
            return Ok(());
        };
        for (count, (time, expected)) in self.snapshots.iter().rev().enumerate() {
            let moment = match repository
                .choose(Wanted::Before(EventPosition::first_after(*time), head.history), &selection)
            {
                Err(_) if count > 0 => continue,
                moment => moment?,
            };
            let contents = Contents::read(&repository, moment, &selection).await?;
            let (mut replay, mut restored) =
                (Replay::begin(&repository, &contents, &folder, &progress).await?, Vec::new());
            while let Some((_, documents)) = replay.next().await? {
                restored.extend(documents.into_iter().map(document::DocBuf::into_bytes));
            }
            restored.sort();
            self.world.trace(&format!("the backup has {} documents at {time}", restored.len()));
            if restored != *expected {
                let odd = restored
                    .iter()
                    .chain(expected)
                    .find(|bytes| restored.contains(bytes) != expected.contains(bytes));
                let odd = odd.map(|bytes| document::DocBuf::from_validated(bytes.clone()).to_document());
                return Err(Error::Mismatch(format!(
                    "at {time}, the backup and a snapshot differ in {odd:?}"
                )));
            }
        }
        Ok(())
    }
}

/// With small files, a base has many ranges.
fn options(world: &World) -> Options {
    // About three documents a second.
    let slow = 300 + 3 * padding(world.options.seed).len() as u64;
    let bytes_per_second_max = world.pick(&[None, Some(slow)]);
    Options { file_bytes: world.pick(&[1, 500, 1 << 20]), bytes_per_second_max, ..Options::default() }
}

async fn run_once(world: &Arc<World>, location: &Location, options: Options) -> Result<()> {
    world.trace(&format!("a backup begins: {options:?}"));
    let done =
        create(location, &*Outside::new(world), options, &Progress::default(), pending().boxed()).await;
    world.trace(&format!("the backup ends: {done:?}"));
    done.map(drop)
}

async fn snapshot(world: &Arc<World>) -> Option<(Timestamp, Vec<Bytes>)> {
    let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
        let command = FindCommand {
            batch_size: Some(u64::MAX),
            ..FindCommand::new(namespace(THINGS), ReadSpec::default())
        };
        let cx = OperationContext { at: ReadAt::Snapshot(None), ..OperationContext::default() };
        Box::pin(async move { router.find(&cx, command).await })
    };
    let reply = call_router(world, world.pick(&world.members()), TIMEOUT_MS, find).await.ok()?;
    let mut documents = Vec::from_iter(reply.batch.into_iter().map(document::DocBuf::into_bytes));
    documents.sort();
    Some((reply.read_time?, documents))
}

fn error_of(failure: CallFailure) -> Error {
    match failure {
        CallFailure::Refused(error) => Error::Cluster { code: error.code, message: error.message },
        other => Error::Unreachable(format!("{other:?}")),
    }
}

impl Outside {
    fn new(world: &Arc<World>) -> Arc<Outside> {
        Arc::new(Outside { world: world.clone(), files: Memory::default(), begun: Instant::now() })
    }

    /// The process may be killed before the work, or before it learns of the result.
    fn slowly<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce() -> BoxFuture<'a, T> + Send + 'a,
    ) -> BoxFuture<'a, T> {
        Box::pin(async move {
            self.world.pause(50).await;
            let done = work().await;
            self.world.pause(50).await;
            done
        })
    }
}

impl Source for Outside {
    fn open(&self, read: Read) -> BoxFuture<'_, Result<Box<dyn Cursor>>> {
        let open = move |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let cx = &OperationContext::default();
                match read {
                    Read::Definitions { is_whole } => router.definitions(cx, is_whole).await,
                    Read::Scan { collection, after } => {
                        router
                            .scan(cx, collection, after.and_then(|after| after.to_document().remove("_id")))
                            .await
                    }
                    Read::Changes { after } => router.changes(cx, after).await,
                }
            })
        };
        Box::pin(async move {
            let node = self.world.pick(&self.world.members());
            let reply = call_router(&self.world, node, TIMEOUT_MS, open).await.map_err(error_of)?;
            let mut cursor = RouterCursor { world: self.world.clone(), node, first: None, next: None };
            cursor.first = Some(cursor.take(reply));
            Ok(Box::new(cursor) as Box<dyn Cursor>)
        })
    }

    fn hold(&self, report: Report) -> BoxFuture<'_, Result<i64>> {
        let Report { id, location, held, restorable, follows, verified_ms, damage, is_encrypted } = report;
        if let Some((_, damage)) = &damage {
            self.world.violation(format!("a backup reports damage: {damage}"));
        }
        let hold = catalog::Hold {
            id,
            location,
            held,
            restorable,
            renewed: held,
            follows,
            verified_ms,
            damage,
            is_encrypted,
        };
        let hold = move |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.hold(hold).await })
        };
        Box::pin(async move {
            call_router(&self.world, self.world.pick(&self.world.members()), TIMEOUT_MS, hold)
                .await
                .map_err(error_of)
        })
    }
}

impl RouterCursor {
    fn take(
        &mut self,
        CursorReply { cursor, namespace, batch, read_time, resume_token, .. }: CursorReply,
    ) -> Batch {
        // Small batches end within transactions.
        let batch_size = self.world.pick(&[None, None, Some(1), Some(5)]);
        self.next = cursor.map(|cursor| GetMoreCommand { cursor, namespace, batch_size });
        let token =
            resume_token.and_then(|token| token.to_document().get_str("_data").ok().map(str::to_owned));
        Batch { documents: batch, token, time: read_time }
    }
}

impl Cursor for RouterCursor {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Batch>>> {
        Box::pin(async move {
            let Some(command) = self.next.take_if(|_| self.first.is_none()) else {
                return Ok(self.first.take());
            };
            let more = move |router: Arc<Router>| -> BoxFuture<'static, _> {
                Box::pin(async move { router.get_more(&OperationContext::default(), command).await })
            };
            let reply = call_router(&self.world, self.node, TIMEOUT_MS, more).await.map_err(error_of)?;
            Ok(Some(self.take(reply)))
        })
    }
}

impl Storage for Outside {
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        self.files.read(name)
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool>> {
        self.slowly(move || self.files.create(name, bytes))
    }

    fn replace<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>> {
        self.slowly(move || self.files.replace(name, bytes))
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        self.slowly(move || self.files.remove(name))
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, u64)>>> {
        self.slowly(move || self.files.list(folder, after, count_max))
    }
}

impl Surroundings for Outside {
    fn wall_ms(&self) -> i64 {
        i64::try_from(self.begun.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.world.choose(256) as u8);
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}
