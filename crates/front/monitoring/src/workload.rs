//! Collects the statistics of query shapes from all nodes, and suggests indexes for them.

use std::time::Duration;

use base::{Error, Namespace, Result};
use bson::{Document, doc};
use router::{ClientRequest, OperationContext, Survey};

use crate::monitor::Monitor;
use crate::profiler::shape_statistics::{ShapeReport, Workload};
use crate::profiler::timeline::KEPT;
use crate::summary::EXAMPLE;
use crate::{plans, stand_in};

/// How long shapes wait for advice. It is needed most while scans keep the query threads busy.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(3);

/// The period that an option with this name asks for. The default is all that nodes keep. Fails with `BadValue` (2).
pub fn checked_period_s(name: &str, seconds: Option<u64>) -> Result<u32> {
    let kept_s = KEPT.as_secs();
    let seconds = Some(seconds.unwrap_or(kept_s)).filter(|seconds| (1..=kept_s).contains(seconds));
    seconds
        .and_then(|seconds| u32::try_from(seconds).ok())
        .ok_or_else(|| Error::bad_value(format!("'{name}' must be between 1 and {kept_s}")))
}

impl Monitor {
    /// The workload of one collection or of all, and who has answered. Continues on the query threads.
    pub async fn workload(
        &self,
        cx: &OperationContext,
        namespace: Option<&Namespace>,
        period_s: u32,
    ) -> Result<(Workload, Survey)> {
        self.backend.offload(cx).await;
        let request =
            ClientRequest::ListQueryShapes { namespace: namespace.map(Namespace::full_name), period_s };
        let mut survey = self.backend.survey(None, request).await?;
        Ok((Workload::merge(survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..))), survey))
    }

    /// For each shape, the `planSummary` of a recent execution and the `suggestedIndex`, if it has them. Also how many were planned.
    pub async fn plans(&self, shapes: &[ShapeReport]) -> (Vec<Document>, usize) {
        let (positions, mut reads): (Vec<usize>, Vec<Document>) = (shapes.iter().enumerate())
            .filter(|(_, report)| report.totals.has_waste())
            .filter_map(|(position, ShapeReport { shape, .. })| {
                Some((position, doc! { "ns": &shape.namespace, EXAMPLE: stand_in::of(shape)? }))
            })
            .take(plans::ADVISED_MAX)
            .unzip();
        let advised = self.add_plans_within(&mut reads, ADVICE_TIMEOUT).await;
        let observed = |report: &ShapeReport| report.plan.as_ref().map(|plan| doc! { "planSummary": plan });
        let mut plans = Vec::from_iter(shapes.iter().map(|report| observed(report).unwrap_or_default()));
        for (position, mut read) in positions.into_iter().zip(reads) {
            // The real values may allow an index that the invented ones do not, such as a partial one.
            let is_unlike = read.get_str("planSummary").is_ok_and(|plan| plan == "COLLSCAN")
                && shapes[position].plan.as_ref().is_some_and(|plan| !plan.contains("COLLSCAN"));
            if let Some(index) = read.remove("suggestedIndex").filter(|_| !is_unlike) {
                plans[position].insert("suggestedIndex", index);
            }
        }
        (plans, advised)
    }
}
