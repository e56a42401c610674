//! Which shard key fits a collection (`docs/decisions/076-choosing-a-shard-key.md`).
//!
//! The candidates are the present key, `_id`, and the fields to which filters most often give one value. Each is rated by the
//! operations that it would send to one shard, by its skew in a sample of documents, and by the writes that it would forbid.
//!
//! Always holds: a key with a drawback is never suggested, and a report has no values of documents. Only `sample` does I/O.

mod command_line;
pub(crate) mod cost;
pub(crate) mod pattern;
pub mod sample;
pub(crate) mod skew;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document, doc};
use catalog::{CollectionRecord, IndexState};
use document::{DocRef, ShardKey};
use monitoring::profiler::shape_statistics::Workload;
use monitoring::profiler::shape_totals::ShapeTotals;
use monitoring::summary::long;

use self::command_line::key_text;
use self::pattern::AccessPattern;
use self::skew::Skew;

/// The least evidence for a verdict. A search is any operation except an insert, which reaches one shard under any key.
pub(crate) const DOCUMENTS_MIN: u64 = 100;
const SEARCHES_MIN: u64 = 100;
/// Most candidates that come from filters, and most fields of one.
const CANDIDATES_MAX: usize = 12;
const FIELDS_MAX: usize = 3;
/// Most forbidden shapes that are listed for a candidate.
const FORBIDDEN_MAX: usize = 10;
/// No split divides the documents of one value.
const MOST_FREQUENT_SHARE_MAX: f64 = 0.2;
const DISTINCT_MIN: u64 = 10;
/// The share of the searches that a new key must gain. A smaller one is enough if they take much of the time.
const GAIN_MIN: f64 = 0.05;
const SLOW_GAIN_MIN: f64 = 0.01;
const SLOW_TIME_GAIN_MIN: f64 = 0.1;

/// What the advice needs to know of a collection.
pub struct Layout {
    pub(crate) namespace: String,
    pub(crate) key: Key,
    pub(crate) shards: u64,
    /// The number of nodes with its replicas.
    pub(crate) nodes: u64,
    /// The fields of the unique indexes that a filter with equalities on them can use, except that on `_id`.
    pub(crate) unique_keys: Vec<Vec<String>>,
    pub(crate) is_time_series: bool,
    pub(crate) has_collation: bool,
}

impl Layout {
    /// The present layout of a collection.
    pub fn of(record: &CollectionRecord) -> Layout {
        let unique = record.indexes.iter().skip(1).filter(|(spec, state)| {
            *state == IndexState::Ready
                && spec.is_shown()
                && spec.options.unique
                && spec.options.partial_filter.is_none()
                && spec.options.collation() == record.collation()
        });
        Layout {
            namespace: record.namespace.full_name(),
            key: Key {
                fields: record.shown_fields(),
                pattern: record.shown_key(),
                unique_ids: record.has_unique_ids(),
            },
            shards: record.shard_map.shards.len() as u64,
            nodes: BTreeSet::from_iter(
                record.shard_map.shards.iter().flat_map(|shard| &shard.replicas).map(|replica| replica.node),
            )
            .len() as u64,
            unique_keys: unique
                .map(|(spec, _)| spec.key.iter().map(|(path, _)| path.clone()).collect())
                .collect(),
            is_time_series: record.options.time_series.is_some(),
            has_collation: !record.collation().is_simple(),
        }
    }

    /// The key that would be suggested for these fields.
    fn new_key(&self, fields: Vec<String>) -> Key {
        let pattern = match fields == self.key.fields {
            true => self.key.pattern.clone(),
            false => fields.iter().map(|field| (field.clone(), Bson::Int32(1))).collect(),
        };
        Key {
            unique_ids: self.key.unique_ids || (fields != ["_id"] && !self.is_time_series),
            fields,
            pattern,
        }
    }
}

/// A shard key with its option.
#[derive(Clone, PartialEq)]
pub struct Key {
    /// The fields that are hashed.
    fields: Vec<String>,
    pattern: Document,
    unique_ids: bool,
}

struct Candidate {
    key: Key,
    hashed: ShardKey,
    skew: Skew,
}

/// What a candidate would do to the workload.
struct Rating<'a> {
    candidate: &'a Candidate,
    /// The operations that reach one shard, and those of them that need no directory for it.
    one_shard: ShapeTotals,
    direct: ShapeTotals,
    drawbacks: Vec<String>,
}

/// The candidate shard keys of one collection, with the data that rates them.
pub struct Analysis {
    layout: Layout,
    patterns: Vec<AccessPattern>,
    /// The present key first.
    candidates: Vec<Candidate>,
    sampled: u64,
    unrecorded: u64,
}

impl Analysis {
    /// Chooses the candidates. The caller then shows a sample of documents to [`Analysis::observe`].
    pub fn new(layout: Layout, workload: &Workload) -> Analysis {
        let patterns = Vec::from_iter(
            workload.shapes.iter().map(|report| AccessPattern::of(&report.shape, report.totals)),
        );
        let mut keys = vec![layout.key.clone()];
        for fields in
            [layout.key.fields.clone(), vec!["_id".to_owned()]].into_iter().chain(frequent_fields(&patterns))
        {
            let key = layout.new_key(fields);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let candidate =
            |key: Key| Candidate { hashed: key.fields.clone().into(), key, skew: Skew::default() };
        let candidates = keys.into_iter().map(candidate).collect();
        Analysis { layout, patterns, candidates, sampled: 0, unrecorded: workload.others.count }
    }

    /// The fields that the sample needs.
    pub fn projection(&self) -> Document {
        let paths = self.candidates.iter().flat_map(|candidate| candidate.hashed.paths());
        paths.map(|path| (path.first().to_owned(), Bson::Int32(1))).collect()
    }

    /// Adds a document of the sample.
    pub fn observe(&mut self, document: DocRef<'_>) {
        self.sampled += 1;
        self.candidates.iter_mut().for_each(|candidate| candidate.skew.observe(&candidate.hashed, document));
    }

    /// The verdict, and the candidates with the best one first.
    pub fn report(&self) -> Document {
        let mut ratings = Vec::from_iter(self.candidates.iter().map(|candidate| self.rate(candidate)));
        // Among equals, the present fields need no copy, and fewer fields serve more future queries.
        ratings.sort_by_key(|Rating { candidate, one_shard, direct, drawbacks }| {
            let fields = &candidate.key.fields;
            (
                !drawbacks.is_empty(),
                Reverse(one_shard.count),
                *fields != self.layout.key.fields,
                Reverse(direct.count),
                fields.len(),
            )
        });
        // The present fields are also a candidate with unique ids, which is worth a row only if it gains something.
        let is_present = |rating: &Rating<'_>| rating.candidate.key == self.layout.key;
        let reached =
            ratings.iter().find(|rating| is_present(rating)).map_or(0, |present| present.one_shard.count);
        ratings.retain(|rating| {
            is_present(rating)
                || rating.candidate.key.fields != self.layout.key.fields
                || rating.one_shard.count > reached
        });
        let mut report = doc! { "ns": &self.layout.namespace };
        report.extend(self.verdict(&ratings));
        report.extend(doc! {
            "operations": long(self.sum(&|_| true).count),
            "unrecordedOperations": long(self.unrecorded),
            "sampledDocuments": long(self.sampled),
            "candidates": Vec::from_iter(ratings.iter().map(|rating| self.describe(rating))),
        });
        report
    }

    fn sum(&self, counts: &dyn Fn(&AccessPattern) -> bool) -> ShapeTotals {
        let mut sum = ShapeTotals::default();
        self.patterns.iter().filter(|pattern| counts(pattern)).for_each(|pattern| sum += pattern.totals);
        sum
    }

    fn rate<'a>(&self, candidate: &'a Candidate) -> Rating<'a> {
        let (Candidate { key, skew, .. }, layout) = (candidate, &self.layout);
        let is_direct = |pattern: &AccessPattern| {
            // The hash is that of a string's bytes.
            let is_collated = skew.has_strings && (layout.has_collation || pattern.has_collation);
            pattern.is_insert || (pattern.fixes(&key.fields) && !is_collated)
        };
        let has_unique_ids = key.unique_ids || key.fields == ["_id"];
        let is_by_unique_key = |pattern: &AccessPattern| {
            let is_by_id = has_unique_ids && pattern.equal.contains("_id");
            !pattern.has_collation
                && (is_by_id || layout.unique_keys.iter().any(|fields| pattern.fixes(fields)))
        };
        let one_shard = self.sum(&|pattern| is_direct(pattern) || is_by_unique_key(pattern));
        Rating { candidate, one_shard, direct: self.sum(&is_direct), drawbacks: self.drawbacks(candidate) }
    }

    fn drawbacks(&self, Candidate { key, skew, .. }: &Candidate) -> Vec<String> {
        let mut drawbacks = Vec::new();
        if skew.arrays > 0 {
            drawbacks.push("documents have arrays in it".to_owned());
        } else if self.sampled >= DOCUMENTS_MIN {
            let most_frequent = share(skew.most_frequent(), self.sampled);
            if most_frequent > MOST_FREQUENT_SHARE_MAX {
                let what =
                    if skew.most_frequent() == skew.missing { "lack it" } else { "have the same value" };
                drawbacks.push(format!("{} of the documents {what}", percent(most_frequent)));
            } else if skew.distinct() < self.layout.shards.clamp(DISTINCT_MIN, self.sampled / 2) {
                drawbacks.push(format!("it has only {} values", skew.distinct()));
            }
        }
        let forbidden = self.sum(&|pattern| pattern.forbidden_by(&key.fields).is_some()).count;
        if forbidden > 0 {
            drawbacks.push(format!("it forbids {forbidden} of the observed writes"));
        }
        let moving = self.sum(&|pattern| pattern.moves_under(&key.fields)).count;
        if moving > 0 && key.fields != self.layout.key.fields {
            drawbacks.push(format!("{moving} of the observed writes set it"));
        }
        drawbacks
    }

    /// `ratings` has the best one first.
    fn verdict(&self, ratings: &[Rating<'_>]) -> Document {
        let (all, searches) = (self.sum(&|_| true), self.sum(&|pattern| !pattern.is_insert));
        if searches.count < SEARCHES_MIN || self.sampled < DOCUMENTS_MIN {
            let summary = format!(
                "There is too little evidence. A suggestion needs {SEARCHES_MIN} reads, updates or deletes (seen: {}) and \
                 {DOCUMENTS_MIN} documents (sampled: {}). Run the application, and ask again.",
                searches.count, self.sampled
            );
            return doc! { "verdict": "tooLittleEvidence", "summary": summary };
        }
        let present =
            ratings.iter().find(|rating| rating.candidate.key == self.layout.key).expect("it is a candidate");
        let name = |rating: &Rating<'_>| key_text(&rating.candidate.key.pattern);
        let reach = |rating: &Rating<'_>| percent(share(rating.one_shard.count, all.count));
        let gain = |rating: &Rating<'_>, of: fn(ShapeTotals) -> u64| {
            share(of(rating.one_shard), of(searches)) - share(of(present.one_shard), of(searches))
        };
        let pays = |rating: &&Rating<'_>| {
            let (count, time) =
                (gain(rating, |totals| totals.count), gain(rating, |totals| totals.micros.sum));
            let mends = !present.drawbacks.is_empty() && rating.drawbacks.is_empty() && count > -GAIN_MIN;
            count >= GAIN_MIN || (count >= SLOW_GAIN_MIN && time >= SLOW_TIME_GAIN_MIN) || mends
        };
        let mut remarks = present
            .drawbacks
            .first()
            .map(|flaw| format!(" The present key has a drawback: {flaw}."))
            .unwrap_or_default();
        if self.layout.shards == 1 {
            remarks += " The collection has only one shard so far; these shares apply once it has several.";
        }
        let keep = format!(
            "Keep the present key {}, which sends {} of the operations to one shard.",
            name(present),
            reach(present)
        );
        let summary = match ratings.iter().find(pays) {
            Some(best) if best.drawbacks.is_empty() => {
                let Key { fields, pattern, unique_ids } = &best.candidate.key;
                let change = match *fields == self.layout.key.fields {
                    true => format!("Keep the key {}, and make _id unique over all shards", name(best)),
                    false => format!("Reshard by {}", name(best)),
                };
                let summary = format!(
                    "{change}: {} of the operations would reach one shard, against {} now.{remarks}",
                    reach(best),
                    reach(present)
                );
                let command = command_line::reshard(&self.layout.namespace, pattern, *unique_ids);
                let suggestion = doc! { "key": pattern, "keyText": name(best), "uniqueIds": unique_ids, "command": command };
                return doc! { "verdict": "reshard", "summary": summary, "suggestion": suggestion };
            }
            Some(other) => format!(
                "{keep} {} would send {}, but {}.{remarks}",
                name(other),
                reach(other),
                other.drawbacks.join(", and ")
            ),
            None if ratings.iter().all(|rating| rating.one_shard.count <= present.one_shard.count) => {
                format!("{keep} No other key sends more.{remarks}")
            }
            None => format!("{keep} No other key gains enough to be worth a reshard.{remarks}"),
        };
        doc! { "verdict": "keep", "summary": summary }
    }

    fn describe(&self, rating: &Rating<'_>) -> Document {
        let (Candidate { key, skew, .. }, all) = (rating.candidate, self.sum(&|_| true));
        let forbidden = self.patterns.iter().filter_map(|pattern| {
            let reason = pattern.forbidden_by(&key.fields)?;
            Some(doc! { "shape": &pattern.text, "count": long(pattern.totals.count), "reason": reason })
        });
        doc! {
            "key": &key.pattern,
            "keyText": key_text(&key.pattern),
            "uniqueIds": key.unique_ids,
            "present": *key == self.layout.key,
            "oneShardShare": share(rating.one_shard.count, all.count),
            "oneShardTimeShare": share(rating.one_shard.micros.sum, all.micros.sum),
            "directShare": share(rating.direct.count, all.count),
            "distinctValues": long(skew.distinct()),
            "mostFrequentShare": share(skew.most_frequent(), self.sampled),
            "missingShare": share(skew.missing, self.sampled),
            "arrayShare": share(skew.arrays, self.sampled),
            "forbiddenWrites": Vec::from_iter(forbidden.take(FORBIDDEN_MAX)),
            "movingWrites": long(self.sum(&|pattern| pattern.moves_under(&key.fields)).count),
            "drawbacks": &rating.drawbacks,
        }
    }
}

/// The fields to which filters most often give one value, alone and together.
fn frequent_fields(patterns: &[AccessPattern]) -> impl Iterator<Item = Vec<String>> + use<> {
    let mut uses: BTreeMap<Vec<String>, ShapeTotals> = BTreeMap::new();
    for AccessPattern { equal, totals, .. } in patterns {
        let is_compound = (2..=FIELDS_MAX).contains(&equal.len()) && !equal.contains("_id");
        let together = is_compound.then(|| Vec::from_iter(equal.iter().cloned()));
        for fields in equal.iter().map(|field| vec![field.clone()]).chain(together) {
            *uses.entry(fields).or_default() += *totals;
        }
    }
    let mut uses = Vec::from_iter(uses);
    uses.sort_by_key(|(fields, totals)| (Reverse(totals.count), fields.len()));
    uses.into_iter().take(CANDIDATES_MAX).map(|(fields, _)| fields)
}

fn share(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}

#[cfg(test)]
mod tests;
