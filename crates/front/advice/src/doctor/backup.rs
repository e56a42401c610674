//! Whether there is a recent backup that has been read back. The best one counts.

use base::namespace::RESTORE_PREFIX;
use base::words::{duration, listed};
use bson::Document;

use super::evidence::{Evidence, documents, text};
use super::finding::{DAY_S, Finding};

/// A daily backup and a weekly verification may be a little late.
const AGE_S_MAX: i64 = DAY_S + 2 * 3_600;
const VERIFIED_AGE_S_MAX: i64 = 8 * DAY_S;

const CREATE: &str = "Run `psdb backup create LOCATION --follow` under a supervisor, with a bucket or a disk of another machine.";
const VERIFY: &str = "Run `psdb backup verify LOCATION`. The cluster learns the result from `--follow`, or from the next `psdb backup create`.";

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let best = documents(&evidence.health, "backups").map(judge).max_by_key(|finding| finding.state);
    let mut findings = vec![best.unwrap_or_else(|| {
        Finding::problem("No backup is known. Copies do not help against a wrong drop or update.", CREATE)
    })];
    findings.extend(unlogged(evidence).into_iter().chain(unfinished_restore(evidence)));
    findings
}

/// Only a warning, because a backup leaves these collections out only on request.
fn unlogged(evidence: &Evidence) -> Option<Finding> {
    let names: Vec<&str> = documents(&evidence.health, "collections")
        .filter(|collection| collection.get_bool("unlogged").unwrap_or(false))
        .map(|collection| text(collection, "name"))
        .filter(|name| !is_of_restore(name))
        .collect();
    (!names.is_empty()).then(|| {
        Finding::warning(
            format!("Without a change log, {} cannot be backed up.", listed(&names)),
            "If you need this data, run `collMod` with `psdbChangeLog: true`.",
        )
    })
}

fn is_of_restore(name: &str) -> bool {
    name.split_once('.').is_some_and(|(_, own)| own.starts_with(RESTORE_PREFIX))
}

/// The cluster cannot tell whether the command still runs.
fn unfinished_restore(evidence: &Evidence) -> Option<Finding> {
    let names = documents(&evidence.health, "collections").map(|collection| text(collection, "name"));
    let names = Vec::from_iter(names.filter(|name| is_of_restore(name)));
    (!names.is_empty()).then(|| {
        Finding::warning(
            format!("A restore has not completed, and keeps its work in {}.", listed(&names)),
            "If it no longer runs, repeat the same `psdb backup restore`, which continues it, or drop these collections.",
        )
    })
}

fn judge(backup: &Document) -> Finding {
    let subject = format!("The backup in {}", text(backup, "location"));
    if backup.get_str("damage").is_ok() {
        return Finding::problem(format!("{subject} is damaged."), CREATE);
    }
    let Ok(age_s) = backup.get_i64("ageSeconds") else {
        return Finding::problem(
            format!("{subject} cannot restore anything yet."),
            "Let `psdb backup create` complete.",
        );
    };
    let state = format!("{subject} is {} old", duration(age_s));
    match backup.get_i64("verifiedAgeSeconds") {
        _ if text(backup, "state") == "stopped" => {
            Finding::problem(format!("{state}, and has stopped."), CREATE)
        }
        _ if age_s > AGE_S_MAX => Finding::problem(format!("{state}."), CREATE),
        Err(_) => Finding::problem(format!("{subject} has never been verified."), VERIFY),
        Ok(verified_s) if verified_s > VERIFIED_AGE_S_MAX => {
            Finding::warning(format!("{subject} was last verified {} ago.", duration(verified_s)), VERIFY)
        }
        Ok(verified_s) => Finding::ok(format!("{state}, and was verified {} ago.", duration(verified_s))),
    }
}
