//! `create --follow --keep`: the writer prunes by itself, as another process would. `log` begins the generations that this needs.

use std::time::Duration;

use job::Progress;

use super::Writer;
use super::check::CHECK_INTERVAL;
use crate::damage::Findings;
use crate::periods::date;
use crate::prune::{Options, first_kept, prune_trusting};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// An attempt may read all files.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60 * 60);

impl Writer<'_> {
    pub(super) async fn keep_pruning(&self) {
        let Some(keep) = self.options.keep else { return };
        // An earlier process may have ended between the manifest and the removals.
        let (mut trusted, mut may_have_leftovers) = (0, true);
        loop {
            tokio::time::sleep(keep.clamp(INTERVAL_MIN, CHECK_INTERVAL)).await;
            let now_ms = self.wall_ms();
            let keep_from_ms = now_ms.saturating_sub(i64::try_from(keep.as_millis()).unwrap_or(i64::MAX));
            let (is_due, first_open) = {
                let manifest = self.manifest.lock();
                let open = manifest.generations.iter().find(|generation| generation.end.is_none());
                let is_due = may_have_leftovers
                    || first_kept(&manifest, keep_from_ms, now_ms) > manifest.oldest().number;
                (is_due && manifest.broken_chain().is_none(), open.map_or(0, |open| open.number))
            };
            if !is_due {
                continue;
            }
            let options = Options { keep_from_ms, is_trial: false, folder: std::env::temp_dir() };
            let pruned = prune_trusting(&self.files.location, &options, trusted, &Progress::default()).await;
            may_have_leftovers = pruned.is_err();
            match pruned {
                Ok(pruned) => {
                    self.accept(&Findings { oldest: pruned.generation, ..Findings::default() });
                    if let Some(oldest_ms) = pruned.oldest_ms.filter(|_| pruned.files > 0) {
                        self.progress.say(format!(
                            "removed {} files; the oldest moment is {}",
                            pruned.files,
                            date(oldest_ms)
                        ));
                        trusted = first_open;
                    }
                }
                Err(error) => {
                    self.progress.say(format!("old moments cannot be removed: {error}"));
                    tokio::time::sleep(keep.min(PAUSE_AFTER_FAILURE)).await;
                }
            }
        }
    }
}
