//! Records the node's metrics for the console's graphs, collects those of all nodes, and keeps them in the data directory over a restart.
//!
//! Always holds: the directory is read and written on a thread for blocking work, by one call at a time, and no sample waits for
//! a write. Without the saved metrics, the graphs are empty and nothing else happens.

use std::sync::Arc;
use std::time::Duration;

use monitoring::history::DiskSpace;
use storage::DataDirectory;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::warn;
use wire::WireState;

/// How often the metrics are saved. A node that is killed loses those of this time.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);
/// The shortest pause between two measurements of the directory.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// A directory with many files is measured less often: the pause is this many times as long as the measurement.
const PAUSE_FACTOR: u32 = 500;

/// A handle to the task that samples and saves the metrics.
pub(super) struct Recorder {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Recorder {
    /// Gives the state the metrics of the last process. Must end before [`Recorder::start`].
    pub(super) async fn restore(state: Arc<WireState>, directory: Arc<DataDirectory>) {
        let _ = spawn_blocking(move || restore(&state, &directory)).await;
    }

    pub(super) fn start(state: Arc<WireState>, directory: Arc<DataDirectory>) -> Recorder {
        let (stop, stopped) = oneshot::channel();
        Recorder { stop, task: tokio::spawn(record(state, directory, stopped)) }
    }

    /// Saves the metrics. On return, the recorder no longer uses the directory.
    pub(super) async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

async fn record(state: Arc<WireState>, directory: Arc<DataDirectory>, stopped: oneshot::Receiver<()>) {
    let measured = directory.clone();
    let first = spawn_blocking(move || measure(&measured));
    let space = watch::Sender::new(first.await.unwrap_or_default());
    let sample = async {
        loop {
            state.sample_metrics(*space.borrow());
            sleep(monitoring::history::SAMPLE_INTERVAL).await;
        }
    };
    tokio::select! {
        () = sample => {}
        () = state.monitor.collect_metrics() => {}
        () = advice::KeyChooser(&state.monitor).run() => {}
        () = measure_and_save(&state, &directory, &space, stopped) => {}
    }
}

/// Returns after the last save.
async fn measure_and_save(
    state: &Arc<WireState>,
    directory: &Arc<DataDirectory>,
    space: &watch::Sender<DiskSpace>,
    mut stopped: oneshot::Receiver<()>,
) {
    let (mut pause, mut saved, mut has_warned) = (MEASURE_INTERVAL, Instant::now(), false);
    loop {
        let is_last = tokio::time::timeout(pause, &mut stopped).await.is_ok();
        if is_last || saved.elapsed() >= SAVE_INTERVAL {
            let (state, directory) = (state.clone(), directory.clone());
            let result =
                spawn_blocking(move || directory.save_metrics(&state.monitor.encode_metrics())).await;
            if let Ok(Err(error)) = result
                && !std::mem::replace(&mut has_warned, true)
            {
                warn!(%error, "cannot save the metrics; the console's graphs will lack them after a restart");
            }
            saved = Instant::now();
        }
        if is_last {
            return;
        }
        let (began, directory) = (Instant::now(), directory.clone());
        space.send_replace(spawn_blocking(move || measure(&directory)).await.unwrap_or_default());
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(MEASURE_INTERVAL, SAVE_INTERVAL);
    }
}

fn restore(state: &WireState, directory: &DataDirectory) {
    let reason = match directory.load_metrics() {
        Ok(Some(saved)) if !state.monitor.restore_metrics(&saved) => "they have an unknown format".to_owned(),
        Ok(_) => return,
        Err(error) => error.to_string(),
    };
    warn!(reason, "cannot read the saved metrics; the console's graphs begin now");
}

fn measure(directory: &DataDirectory) -> DiskSpace {
    DiskSpace { stored_bytes: directory.stored_bytes(), free_bytes: directory.free_bytes().unwrap_or(0) }
}
