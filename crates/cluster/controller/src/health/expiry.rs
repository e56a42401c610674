//! The finding that expired documents stay: because expiry is switched off, or because it fails in a shard.

use base::ShardId;
use bson::{Bson, doc};
use catalog::settings::TTL_MONITOR_ENABLED;
use shard::writes::expire::ExpiryRule;

use super::verdict::Problem;
use super::{Picture, Sightings};
use crate::expiry_failures::ExpiryFailures;
use crate::number::number;

/// The field of a node's report. Older releases lack it, and ignore it.
const FIELD: &str = "expiryFailure";

/// What a node adds to its report.
pub(super) fn report(failures: &ExpiryFailures) -> Option<(String, Bson)> {
    let (shard, reason) = failures.first()?;
    Some((FIELD.to_owned(), doc! { "shard": number(shard.get()), "reason": reason }.into()))
}

pub(super) fn problem(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let (what, advice) = match picture.catalog.settings().flag(TTL_MONITOR_ENABLED) {
        true => (failure(picture)?, "Remove that cause. Each round of expiry tries again."),
        false => {
            let record =
                picture.catalog.active().find(|record| ExpiryRule::all_of(record).next().is_some())?;
            let what = format!(
                "Documents of {} do not expire, because ttlMonitorEnabled is false",
                record.namespace
            );
            (what, "Run db.adminCommand({setParameter: 1, ttlMonitorEnabled: true}).")
        }
    };
    let duration = sightings.see("expiry", 0).0;
    Some(Problem { is_critical: false, what, duration, advice: advice.to_owned(), command: None })
}

fn failure(picture: &Picture<'_>) -> Option<String> {
    let mut reports = picture.nodes.iter().filter_map(|seen| seen.report.as_ref().ok());
    reports.find_map(|report| {
        let failure = report.process.get_document(FIELD).ok()?;
        let (record, _) =
            picture.catalog.placement(ShardId(failure.get_i64("shard").ok()?.unsigned_abs()))?;
        let reason = failure.get_str("reason").ok()?.trim_end_matches('.');
        Some(format!("Expired documents of {} cannot be deleted: {reason}", record.namespace))
    })
}
