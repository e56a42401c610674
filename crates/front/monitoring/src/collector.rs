//! Collects the points of all nodes for this node's archive of the metrics (`history`).
//!
//! Always holds: a node's points are added in the order of their times. So after a pause, its gap is fetched first.

use std::time::Duration;

use base::Result;

use crate::history::{COLLECT_INTERVAL, Periods};
use crate::monitor::Monitor;

/// Each node asks all others, so a large cluster collects less often.
const PAUSE_PER_NODE: Duration = Duration::from_secs(1);

impl Monitor {
    /// Collects the metrics of all nodes until it is dropped.
    pub async fn collect_metrics(&self) {
        let (mut collected, mut pause) = (self.clock.monotonic(), COLLECT_INTERVAL);
        loop {
            tokio::time::sleep(pause).await;
            let now = self.clock.monotonic();
            match self.collect(Periods::since(collected, now)).await {
                Ok(nodes) => pause = PAUSE_PER_NODE.mul_f64(nodes as f64).max(COLLECT_INTERVAL),
                Err(error) => tracing::debug!(%error, "the metrics of the nodes could not be collected"),
            }
            self.history.compact(now);
            collected = now;
        }
    }

    /// Returns the number of nodes that have answered.
    async fn collect(&self, latest: Periods) -> Result<usize> {
        let ask = |node, periods: Periods| self.backend.survey(node, periods.request(self.clock.monotonic()));
        let survey = ask(None, latest).await?;
        for answer in &survey.answers {
            let (node, missing) =
                ((answer.name.as_str(), answer.node), || self.history.missing_before(&answer.name, latest));
            if missing().is_some() {
                while let Some(gap) = missing()
                    && let Some(older) = ask(Some(&answer.name), gap).await?.answers.pop()
                {
                    self.history.archive(node, gap, &older.documents);
                }
                self.history.compact(self.clock.monotonic());
            }
            if missing().is_none() {
                self.history.archive(node, latest, &answer.documents);
            }
        }
        Ok(survey.answers.len())
    }
}
