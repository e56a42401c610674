//! `psdbMetrics`: the history of the metrics of all nodes, or of one, as a column for each series. It includes nodes that
//! are down or were removed.
//!
//! The times are multiples of the step, so a client can append the points after `since` to those that it has.

use std::time::Duration;

use access::action;
use base::{Code, Error, Result};
use bson::{DateTime, Document, doc};
use document::Value;
use monitoring::history::{ARCHIVED, POINTS_MAX, Periods, Point, SAMPLE_INTERVAL, SERIES, quantile_ms};
use monitoring::survey;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::Survey;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const SECONDS_DEFAULT: u64 = 600;
const FIELDS: &[Field] =
    &[field("node", Accepts::String), field("seconds", Accepts::Integer), field("since", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("serverStatus")),
    audit: Audit::Never,
    ..Spec::asynchronous("psdbMetrics", "The metrics of the last week. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let seconds =
        call.fields.non_negative("seconds")?.unwrap_or(SECONDS_DEFAULT).clamp(1, ARCHIVED.as_secs());
    let step_s = seconds.div_ceil(u64::from(POINTS_MAX)).next_multiple_of(SAMPLE_INTERVAL.as_secs());
    let (now_ms, step_ms) = (call.state.clock.wall_ms(), step_s as i64 * 1_000);
    let age_ms = now_ms.rem_euclid(step_ms);
    let since_ms = match call.fields.value("since").as_ref().map(Value::to_bson) {
        None => i64::MIN,
        Some(bson::Bson::DateTime(since)) => since.timestamp_millis(),
        Some(_) => return Err(Error::type_mismatch("psdbMetrics requires 'since' to be a date")),
    };
    let times = (0..seconds.div_ceil(step_s) as i64).map(|number| now_ms - age_ms - number * step_ms);
    let times = Vec::from_iter(times.take_while(|time| *time > since_ms).map(DateTime::from_millis));
    let (now, history, only) =
        (call.state.clock.monotonic(), &call.state.monitor.history, call.fields.str("node"));
    let age = Duration::from_millis(age_ms.unsigned_abs());
    let periods = Periods::new(now, age, Duration::from_secs(step_s), times.len() as u32);
    let archived = history.archived_nodes(now);
    let is_archived = archived.iter().any(|(name, _)| Some(name.as_str()) == only);
    let survey = match call.state.backend.survey(only, periods.request(now)).await {
        Err(error) if error.code == Code::NODE_NOT_FOUND && is_archived => Survey::default(),
        survey => survey?,
    };
    let nodes = archived.into_iter().map(|(name, ages)| {
        let [first, last] = ages.map(|age| survey::before(now_ms, age.as_millis() as i64));
        doc! { "node": name, "first": first, "last": last }
    });
    let mut fields = doc! { "stepSeconds": step_s as i32, "time": Vec::from_iter(times.into_iter().rev()) };
    add_columns(&mut fields, &history.sums(periods, only, &survey));
    fields.insert("nodes", Vec::from_iter(nodes));
    Ok(survey::reply(fields, survey, 0))
}

/// The newest point is the first of `points`, and the last of each column.
fn add_columns(fields: &mut Document, points: &[Option<Point>]) {
    let mut add = |name: &str, value: &dyn Fn(&Point) -> Option<f64>| {
        fields.insert(name, Vec::from_iter(points.iter().rev().map(|point| value(point.as_ref()?))));
    };
    for (position, name) in SERIES.into_iter().enumerate() {
        add(name, &|point| point.values.get(position).copied());
    }
    add("storedBytes", &|point| Some(point.space?.stored_bytes as f64));
    add("diskFreeBytes", &|point| Some(point.space?.free_bytes as f64));
    add("cpuCores", &|point| point.cpu_cores);
    add("fsyncMs", &|point| point.fsync_ms);
    add("p50Ms", &|point| quantile_ms(&point.values, 0.5));
    add("p99Ms", &|point| quantile_ms(&point.values, 0.99));
}
