//! Random histories of a replica. Whatever happens, a snapshot has exactly the documents of its view.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::{Interrupt, InterruptReason};
use bytes::Bytes;
use document::Random;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use segments::{Failure, Snapshot};
use storage::file_system::FileSystem;
use storage::memory::Accident;
use storage::{KeyRange, KvBatch, View};

use crate::numbers::{Numbers, check_rows, numbered};
use crate::overlay::Overlay;
use crate::replica::{Replica, key_of};

const IDS: u64 = 160;

/// What outlasts the processes of a history.
struct History {
    random: Random,
    kind: Arc<Numbers>,
    /// The entries after the first. A process applies again what a crash has lost.
    log: Mutex<Vec<KvBatch>>,
    /// Whether files have been harmed. Until then, no read may fail.
    has_faults: AtomicBool,
}

/// A replica between its start and its end.
struct Process {
    history: Arc<History>,
    replica: Replica,
    readers: Mutex<Vec<(Arc<dyn View>, Snapshot)>>,
    tasks: Mutex<Vec<BoxFuture<'static, storage::Result<()>>>>,
}

impl History {
    fn below(&self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn take<T>(&self, items: &mut Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len() as u64) as usize))
    }

    fn changes(&self) -> KvBatch {
        let (mut batch, deletions) = (KvBatch::default(), self.below(4));
        for _ in 0..[0, 1, 1, 3, 20, 100][self.below(6) as usize] {
            let (id, padding) = (self.below(IDS) as i32, if self.below(8) == 0 { 100_000 } else { 0 });
            if self.below(4) < deletions {
                batch.delete(key_of(&id.into()));
            } else {
                batch.put(
                    key_of(&id.into()),
                    numbered(id, self.below(4) as i32, padding).to_vec().expect("it is encoded"),
                );
            }
        }
        batch
    }

    fn entry(&self) -> KvBatch {
        let mut batch = KvBatch::default();
        match self.below(60) {
            0 | 1 => batch.delete_range(KeyRange::new(key_of(&(self.below(IDS) as i32).into()), &b"e"[..])),
            // Enough keys to shorten the history in the journal, or to overflow it.
            size @ 2..=4 => {
                let key = Bytes::from(vec![b'd'; 16 << 10]);
                (0..if size == 2 { 260 } else { 20 }).for_each(|_| batch.delete(key.clone()));
            }
            _ => {}
        }
        batch.append(self.changes());
        batch
    }
}

impl Process {
    fn step(self: &Arc<Process>) {
        let Process { history, replica, .. } = &**self;
        match history.below(20) {
            0..=4 => self.write(),
            5..=9 => self.read(),
            10..=12 => {
                let due = (0..history.below(12)).find_map(|_| replica.maintenance());
                self.tasks.lock().extend(due);
            }
            13..=17 => self.work(),
            18 => drop(history.take(&mut self.tasks.lock())),
            _ => replica.store.flush().expect("it is flushed"),
        }
    }

    fn write(&self) {
        let (mut log, position) = (self.history.log.lock(), self.replica.applied().0 as usize - 1);
        if position == log.len() {
            log.push(self.history.entry());
        }
        self.replica.apply(&log[position]);
    }

    /// Runs `work`. While that builds a segment, other steps may happen, and the interrupt may be raised.
    fn interleaved<T>(self: &Arc<Process>, interrupt: &Interrupt, work: impl FnOnce() -> T) -> T {
        let (process, interrupt) = (Arc::clone(self), interrupt.clone());
        *self.history.kind.meanwhile.lock() = Some(Box::new(move || match process.history.below(8) {
            0 => interrupt.raise(InterruptReason::Killed),
            1..=3 => (0..6).for_each(|_| process.step()),
            _ => {}
        }));
        let result = work();
        self.history.kind.meanwhile.lock().take();
        result
    }

    fn work(self: &Arc<Process>) {
        let Some(mut task) = self.history.take(&mut self.tasks.lock()) else { return };
        match self.interleaved(&Interrupt::new(), || task.as_mut().now_or_never()) {
            Some(outcome) => outcome.expect("the store is sound"),
            None => self.tasks.lock().push(task),
        }
    }

    fn read(self: &Arc<Process>) {
        let (history, interrupt) = (&self.history, Interrupt::new());
        let excuse = |failure: Failure| {
            assert!(!matches!(failure, Failure::Store(_)), "{failure}");
            assert!(interrupt.reason().is_some() || history.has_faults.load(Ordering::Relaxed), "{failure}");
        };
        let mut view =
            if history.below(30) == 0 { Arc::new(Overlay::default()) } else { self.replica.view() };
        if history.below(3) == 0
            && let Some((old, snapshot)) = history.take(&mut self.readers.lock())
        {
            check_rows(&snapshot, old.as_ref()).unwrap_or_else(excuse);
            view = old;
        }
        if history.below(4) == 0 {
            let own =
                history.changes().ops.iter().map(|op| (op.key().clone(), op.value().cloned())).collect();
            view = Arc::new(Overlay { base: Some(view), own });
        }
        match self.interleaved(&interrupt, || self.replica.read(&view, &interrupt)) {
            Ok(snapshot) => self.readers.lock().extend(snapshot.map(|snapshot| (view, snapshot))),
            Err(failure) => excuse(failure),
        }
    }

    fn harm_files(&self) {
        let Process { history, replica, .. } = self;
        history.has_faults.store(true, Ordering::Relaxed);
        match (history.below(5), history.take(&mut replica.paths())) {
            (0, Some(path)) => drop(replica.files.remove(&path)),
            (1, Some(path)) => drop(replica.damage(&path, history.random.next_u64())),
            (2, _) => replica.set_full(history.below(2) == 0),
            (3, _) => replica.files.plan(history.below(40), Accident::Failure(ErrorKind::StorageFull)),
            _ => replica.files.plan(history.below(40), Accident::Failure(ErrorKind::Other)),
        }
    }

    /// The replica after a clean stop, or after a crash in the middle of some work.
    fn end(self: Arc<Process>) -> Replica {
        let Process { history, replica, .. } = &*self;
        if history.below(2) == 0 {
            return replica.restart();
        }
        replica.files.plan(history.below(30), Accident::Crash);
        (0..10).take_while(|_| !replica.files.has_crashed()).for_each(|_| self.step());
        let files = replica.files.crash();
        if history.below(3) > 0 {
            files.lose_power(&mut |bound| history.below(bound));
            replica.disk.crash(&mut |bound| history.below(bound));
        }
        Replica::open(replica.kind.clone(), replica.disk.clone(), files)
    }
}

fn run(seed: u64) {
    let rows_max = [12, 50, 1_000][(seed % 3) as usize];
    let kind = Numbers::new(rows_max);
    let history = Arc::new(History {
        random: Random::new(seed),
        kind,
        log: Mutex::default(),
        has_faults: false.into(),
    });
    let start = |replica| {
        Arc::new(Process {
            history: history.clone(),
            replica,
            readers: Mutex::default(),
            tasks: Mutex::default(),
        })
    };
    let mut process = start(Replica::new(history.kind.clone()));
    for _ in 0..4 {
        for _ in 0..history.below(70) {
            process.step();
            if seed.is_multiple_of(2) && history.below(10) == 0 {
                process.harm_files();
            }
        }
        process = start(process.end());
    }
    process.replica.set_full(false);
    (0..30).for_each(|_| process.step());
    let replica = Arc::into_inner(process).expect("no step runs").replica;
    if history.has_faults.load(Ordering::Relaxed) {
        replica.check().or_else(|_| replica.check()).expect("one repair suffices");
    }
    // Full segments are three quarters live, and the sizes of the others double.
    let segments = replica.check_settles();
    assert!(segments <= IDS as usize * 4 / 3 / rows_max + 6, "{segments} segments");
    let Replica { segments, index, files, .. } = replica;
    segments.retain(&|_, _| false);
    drop(index);
    assert_eq!(files.list("/segments".as_ref()).expect("the folder exists").len(), 0);
}

#[test]
fn snapshots_have_exactly_the_documents_of_their_views() {
    let first = crate::seed::seed();
    for seed in first..first + 40 {
        assert!(std::panic::catch_unwind(|| run(seed)).is_ok(), "PSDB_SEED={seed} begins with this history");
    }
}
