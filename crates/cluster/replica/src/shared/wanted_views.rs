//! The views of a replica that a [`crate::scrub`] waits for. The apply side ends a batch at each of their indexes.

use std::sync::Arc;

use base::LogIndex;
use parking_lot::Mutex;
use storage::View;
use tokio::sync::oneshot;

type ViewSender = oneshot::Sender<Arc<dyn View>>;

/// The indexes at which digests wait for a view of one replica.
#[derive(Default)]
pub(crate) struct WantedViews(Mutex<Vec<(LogIndex, ViewSender)>>);

impl WantedViews {
    pub(crate) fn indexes(&self) -> Vec<LogIndex> {
        self.0.lock().iter().map(|(index, _)| *index).collect()
    }

    /// Gives a view to all who wait for an index up to `applied`.
    pub(crate) fn serve(
        &self,
        applied: LogIndex,
        view: impl Fn() -> storage::Result<Arc<dyn View>>,
    ) -> storage::Result<()> {
        let reached: Vec<_> = self.0.lock().extract_if(.., |(index, _)| *index <= applied).collect();
        for (_, sender) in reached {
            // The digest may have stopped waiting.
            let _ = sender.send(view()?);
        }
        Ok(())
    }

    pub(crate) fn add(&self, index: LogIndex) -> oneshot::Receiver<Arc<dyn View>> {
        let (sender, receiver) = oneshot::channel();
        let mut wanted = self.0.lock();
        wanted.retain(|(_, sender)| !sender.is_closed());
        wanted.push((index, sender));
        receiver
    }
}
