//! For how long the disks last, at the rate of the last hours.
//!
//! Compactions make the used space jump both ways. So the rate is the median of the slopes between points that are half of the history
//! apart. The node's own growth counts if it is faster than the loss of free space: the disk may have been enlarged meanwhile.

use std::time::Duration;

use base::words::duration;
use monitoring::history::DiskSpace;

use super::evidence::{Evidence, Member};
use super::finding::{DAY_S, Finding, State, of_nodes, or_ok};

/// The time between two points of the history.
pub const STEP: Duration = Duration::from_mins(1);
/// With fewer points, one import would look like a trend.
const POINTS_MIN: usize = 30;
const PROBLEM_S: i64 = 7 * DAY_S;
const WARNING_S: i64 = 30 * DAY_S;
/// Hours say nothing about a longer time.
const HORIZON_S: i64 = 365 * DAY_S;

const REMEDY: &str = "Enlarge the disk, delete data, or add nodes.";

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let findings = of_nodes(evidence, |member, _| match seconds_left(evidence, member) {
        None => Some(Finding::unknown(
            "there are too few measurements to tell how long the disk lasts.",
            &format!("Run `psdb doctor` again after {POINTS_MIN} minutes of the usual load."),
        )),
        Some(0) => Some(Finding::problem("the disk has no space beyond its reserve.", REMEDY)),
        Some(WARNING_S..) => None,
        Some(left_s) => {
            let state = if left_s < PROBLEM_S { State::Problem } else { State::Warning };
            Some(Finding::new(
                state,
                format!("the disk is full in {} at the recent rate.", duration(left_s)),
                REMEDY,
            ))
        }
    });
    let least_s = evidence.members().iter().filter_map(|member| seconds_left(evidence, member)).min();
    or_ok(
        findings,
        format!("At the recent rate, every disk lasts for at least {}.", duration(least_s.unwrap_or(0))),
    )
}

fn seconds_left(evidence: &Evidence, member: &Member<'_>) -> Option<i64> {
    let usable_bytes = member.free_bytes?.saturating_sub(member.setup.as_ref()?.disk_reserve_bytes);
    if usable_bytes <= 0 {
        return Some(0);
    }
    let history = evidence.space.get(member.name)?;
    let growth = rate(history, |space| space.stored_bytes as f64)?
        .max(rate(history, |space| -(space.free_bytes as f64))?);
    Some(if growth > 0.0 { ((usable_bytes as f64 / growth) as i64).min(HORIZON_S) } else { HORIZON_S })
}

/// By how much a value grows in a second.
fn rate(history: &[Option<DiskSpace>], value: fn(DiskSpace) -> f64) -> Option<f64> {
    let points = history
        .iter()
        .enumerate()
        .filter_map(|(age, space)| Some((age as f64 * STEP.as_secs_f64(), value((*space)?))));
    let points = Some(Vec::from_iter(points)).filter(|points| points.len() >= POINTS_MIN)?;
    let (newer, older) = points.split_at(points.len() / 2);
    let pairs = newer.iter().zip(older);
    let mut slopes =
        Vec::from_iter(pairs.map(|((new_age, new), (old_age, old))| (new - old) / (old_age - new_age)));
    slopes.sort_by(f64::total_cmp);
    slopes.get(slopes.len() / 2).copied()
}
