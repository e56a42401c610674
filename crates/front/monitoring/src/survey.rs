//! What the commands that monitor the whole cluster share. Each node keeps a `history` of its metrics, and its slow queries.
//!
//! The node that gets such a command asks all nodes (`router::Survey`) and merges their answers. Always holds: what a node keeps
//! and what it answers is bounded, and these commands do not count in what they show.

use std::time::Duration;

use bson::{DateTime, Document};
use protocol::reply::Reply;
use router::Survey;

/// Most operations in a list of those that have run longest.
pub const LONGEST_MAX: usize = 200;

/// Completes a reply with `silent` and `refreshMs`. `advised` is the number of queries for which a plan was requested.
pub fn reply(mut fields: Document, survey: Survey, advised: usize) -> Reply {
    const REFRESH_PER_ADVICE: Duration = Duration::from_millis(200);
    let refresh_ms = router::refresh_ms(survey.answers.len(), REFRESH_PER_ADVICE.mul_f64(advised as f64));
    fields.insert("silent", survey.silent);
    fields.insert("refreshMs", refresh_ms);
    Reply::from_document(&fields).ok()
}

/// Takes the documents of all answers, and adds the name of its node to each.
pub fn with_nodes(survey: &mut Survey) -> Vec<Document> {
    let mut all = Vec::new();
    for answer in &mut survey.answers {
        for mut document in answer.documents.drain(..) {
            document.insert("node", &answer.name);
            all.push(document);
        }
    }
    all
}

/// A 64-bit integer in the answer of a node.
pub fn number(entry: &Document, name: &str) -> i64 {
    entry.get_i64(name).unwrap_or(0)
}

/// The time that has this age. Nodes answer with ages, so that their wall clocks are never compared.
pub fn before(now_ms: i64, age_ms: i64) -> DateTime {
    DateTime::from_millis(now_ms.saturating_sub(age_ms))
}

/// Replaces `ageMillis` with a time of this name.
pub fn replace_age(entry: &mut Document, name: &str, now_ms: i64) {
    let age_ms = entry.remove("ageMillis").and_then(|age| age.as_i64()).unwrap_or(0);
    entry.insert(name, before(now_ms, age_ms));
}
