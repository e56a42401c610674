//! What each node keeps for the commands that monitor the whole cluster: the history of its metrics, and its slow queries.
//!
//! The node that gets such a command asks all nodes (`router::Survey`) and merges their answers. Always holds: what a node keeps
//! and what it answers is bounded, and these commands do not count in what they show.

pub(crate) mod advice;
pub(crate) mod history;
pub(crate) mod slow_queries;

use std::time::Duration;

use bson::Document;
use router::Survey;

use crate::reply::Reply;

/// Completes a reply with `silent` and `refreshMs`. `advised` is the number of queries for which a plan was requested.
pub(crate) fn reply(mut fields: Document, survey: Survey, advised: usize) -> Reply {
    const REFRESH_PER_ADVICE: Duration = Duration::from_millis(200);
    let refresh_ms = router::refresh_ms(survey.answers.len(), REFRESH_PER_ADVICE.mul_f64(advised as f64));
    fields.insert("silent", survey.silent);
    fields.insert("refreshMs", refresh_ms);
    Reply::from_document(&fields).ok()
}

/// Takes the documents of all answers, and adds the name of its node to each.
pub(crate) fn with_nodes(survey: &mut Survey) -> Vec<Document> {
    let mut all = Vec::new();
    for answer in &mut survey.answers {
        for mut document in answer.documents.drain(..) {
            document.insert("node", &answer.name);
            all.push(document);
        }
    }
    all
}

/// Keeps the documents with the largest values of a 64-bit integer, in descending order.
pub(crate) fn keep_largest(documents: &mut Vec<Document>, field: &str, count: usize) {
    documents.sort_by_cached_key(|document| std::cmp::Reverse(document.get_i64(field).unwrap_or(0)));
    documents.truncate(count);
}
