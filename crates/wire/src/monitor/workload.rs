//! Collects the statistics of query shapes from all nodes.

use base::{Error, Namespace, Result};
use router::{ClientRequest, Survey};

use crate::call::Call;
use crate::fields::{Accepts, Field, field};
use crate::profiler::shape_statistics::{KEPT, Workload};

/// The field of a command that says how far to look back.
pub(crate) const SECONDS: Field = field("seconds", Accepts::Integer);

/// The period that a command asks for. The default is all that nodes keep. Fails with `BadValue` (2).
pub(crate) fn period_s(call: &Call<'_>) -> Result<u32> {
    let kept_s = KEPT.as_secs();
    let seconds = Some(call.fields.non_negative("seconds")?.unwrap_or(kept_s))
        .filter(|seconds| (1..=kept_s).contains(seconds));
    seconds
        .and_then(|seconds| u32::try_from(seconds).ok())
        .ok_or_else(|| Error::bad_value(format!("'seconds' must be between 1 and {kept_s}")))
}

/// The workload of one collection or of all, and who has answered. Continues on the query threads.
pub(crate) async fn collect(
    call: &Call<'_>,
    namespace: Option<&Namespace>,
    period_s: u32,
) -> Result<(Workload, Survey)> {
    call.state.backend.offload(&call.context).await;
    let request = ClientRequest::ListQueryShapes { namespace: namespace.map(Namespace::full_name), period_s };
    let mut survey = call.state.backend.survey(None, request).await?;
    Ok((Workload::merge(survey.answers.iter_mut().flat_map(|answer| answer.documents.drain(..))), survey))
}
