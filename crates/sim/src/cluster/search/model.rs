//! What a search may return: the versions that each document may have had meanwhile, and a plain evaluator of queries.
//!
//! Only its owner writes a document, so its versions are in one order. Invariants: each hit is a possible version that matches.
//! No document is a hit twice. One that matches and did not change is a hit, unless enough others may be nearer.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document, doc};

pub(super) const TEXT_INDEX: &str = "words";
pub(super) const VECTOR_INDEX: &str = "points";
/// A word of every document.
pub(super) const COMMON_WORD: &str = "thing";

/// The contents of a document.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Version {
    pub(super) owner: i32,
    pub(super) text: String,
    pub(super) at: [i32; 2],
}

impl Version {
    pub(super) fn to_document(&self, id: &str) -> Document {
        doc! { "_id": id, "owner": self.owner, "text": &self.text, "at": self.at.as_slice() }
    }

    fn of(document: &Document) -> Result<(String, Version), String> {
        let read = || {
            let [Bson::Int32(x), Bson::Int32(y)] = document.get_array("at").ok()?[..] else { return None };
            let version = Version {
                owner: document.get_i32("owner").ok()?,
                text: document.get_str("text").ok()?.to_owned(),
                at: [x, y],
            };
            Some((document.get_str("_id").ok()?.to_owned(), version))
        };
        read().ok_or_else(|| format!("nobody has written {document}"))
    }
}

/// The `_id` of a document and its next version. `None` deletes it.
pub(super) type Change = (String, Option<Version>);

/// The versions that each document may have. `None` if it may not exist.
pub(super) type Possible = BTreeMap<String, Vec<Option<Version>>>;

/// The only versions that a search may see in a snapshot with these documents.
pub(super) fn exactly(documents: &[Document]) -> Result<Possible, String> {
    documents
        .iter()
        .map(|document| Version::of(document).map(|(id, version)| (id, vec![Some(version)])))
        .collect()
}

/// The versions of a document, and when they were acknowledged.
type History = Vec<(Option<Version>, Option<u64>)>;

/// The writes of all clients.
#[derive(Default)]
pub(super) struct Model {
    versions: BTreeMap<String, History>,
}

impl Model {
    /// From now on, searches may see these changes.
    pub(super) fn send(&mut self, changes: &[Change]) {
        for (id, version) in changes {
            self.versions
                .entry(id.clone())
                .or_insert_with(|| vec![(None, Some(0))])
                .push((version.clone(), None));
        }
    }

    /// Later searches must see these changes if they were `acknowledged`. Otherwise none may.
    pub(super) fn settle(&mut self, changes: &[Change], acknowledged: Option<u64>) {
        for (id, version) in changes {
            let versions = self.versions.get_mut(id).expect("it was sent");
            versions.pop();
            versions.extend(acknowledged.map(|time| (version.clone(), Some(time))));
        }
    }

    /// What a search may have seen that has run since this time.
    pub(super) fn since(&self, invoked: u64) -> Possible {
        let possible = self.versions.iter().map(|(id, versions)| {
            let first = versions.iter().rposition(|(_, time)| time.is_some_and(|time| time < invoked));
            (
                id.clone(),
                versions.iter().skip(first.unwrap_or(0)).map(|(version, _)| version.clone()).collect(),
            )
        });
        possible.collect()
    }
}

/// A search.
#[derive(Clone, Debug)]
pub(super) enum Query {
    /// The documents with any of these words.
    Words(Vec<String>),
    /// Those with this word, which the query has with one letter too many. No other word is that similar.
    Misspelled(String),
    /// The number of the documents of a client.
    Count { owner: i32 },
    /// The documents nearest to a point.
    Near { at: [i32; 2], owner: Option<i32>, limit: u32 },
    /// A query without a search index.
    Scan(Scan),
}

/// One for each way to read columns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scan {
    /// All documents, by their fields.
    Listed,
    /// The same through a group.
    Grouped,
    /// The whole documents of a client.
    Owned { owner: i32 },
    /// Their number.
    Counted { owner: i32 },
    /// The two documents with the least first coordinates.
    Leftmost,
}

impl Scan {
    /// Its rows have the form of those of a search.
    fn pipeline(self) -> Vec<Bson> {
        let fields = doc! { "_id": "$_id", "owner": "$owner", "text": "$text", "at": "$at" };
        let stages = match self {
            Scan::Listed => vec![doc! { "$project": fields }],
            Scan::Grouped => vec![
                doc! { "$group": { "_id": fields, "rows": { "$sum": 1 } } },
                // A row that was read twice must show.
                doc! { "$set": { "rows": { "$range": [0, "$rows"] } } },
                doc! { "$unwind": "$rows" },
                doc! { "$replaceWith": "$_id" },
            ],
            Scan::Owned { owner } => vec![doc! { "$match": { "owner": owner } }],
            Scan::Counted { owner } => vec![
                doc! { "$match": { "owner": owner } },
                doc! { "$count": "rows" },
                doc! { "$set": { "count.total": { "$toLong": "$rows" } } },
            ],
            Scan::Leftmost => vec![doc! { "$sort": { "at.0": 1 } }, doc! { "$limit": 2 }],
        };
        stages.into_iter().chain([doc! { "$set": { "score": 0.0 } }]).map(Bson::from).collect()
    }
}

impl Query {
    pub(super) fn pipeline(&self) -> Vec<Bson> {
        let search = |text: Document| doc! { "$search": { "index": TEXT_INDEX, "text": text } };
        let first = match self {
            Query::Scan(scan) => return scan.pipeline(),
            Query::Words(words) => search(doc! { "path": "text", "query": words.join(" ") }),
            Query::Misspelled(word) => {
                search(doc! { "path": "text", "query": format!("{word}x"), "fuzzy": { "maxEdits": 1 } })
            }
            Query::Count { owner } => {
                let equals = doc! { "path": "owner", "value": owner };
                let count = doc! { "index": TEXT_INDEX, "equals": equals, "count": { "type": "total" } };
                return vec![doc! { "$searchMeta": count }.into()];
            }
            Query::Near { at, owner, limit } => doc! { "$vectorSearch": {
                "index": VECTOR_INDEX, "path": "at", "queryVector": at.as_slice(), "exact": true, "limit": limit,
                "filter": owner.map_or_else(Document::new, |owner| doc! { "owner": owner }),
            } },
        };
        vec![first.into(), doc! { "$set": { "score": { "$meta": "score" } } }.into()]
    }

    /// The squared distance of a version that matches. It is zero in a text search.
    fn distance(&self, version: Option<&Version>) -> Option<i32> {
        let version = version?;
        let has = |wanted: &String| version.text.split(' ').any(|word| word == wanted);
        match self {
            Query::Words(words) => words.iter().any(has).then_some(0),
            Query::Misspelled(word) => has(word).then_some(0),
            Query::Scan(Scan::Listed | Scan::Grouped) => Some(0),
            Query::Scan(Scan::Leftmost) => Some(version.at[0]),
            Query::Count { owner } | Query::Scan(Scan::Owned { owner } | Scan::Counted { owner }) => {
                (version.owner == *owner).then_some(0)
            }
            Query::Near { at, owner, .. } => {
                let distance = at.iter().zip(version.at).map(|(a, b)| (a - b).pow(2)).sum();
                owner.is_none_or(|owner| version.owner == owner).then_some(distance)
            }
        }
    }

    /// Describes what is wrong with the results of this search.
    pub(super) fn check(&self, rows: &[Document], possible: &Possible) -> Result<(), String> {
        let nearest = |versions: &Vec<Option<Version>>| {
            versions.iter().filter_map(|version| self.distance(version.as_ref())).min()
        };
        let candidates = Vec::from_iter(possible.values().filter_map(nearest));
        let unchanged = possible.iter().filter(|(_, versions)| versions.len() == 1);
        let mut certain = unchanged.filter_map(|(id, versions)| Some((id, nearest(versions)?)));
        let limit = match self {
            Query::Scan(Scan::Counted { .. }) if rows.is_empty() => usize::MAX,
            Query::Count { .. } | Query::Scan(Scan::Counted { .. }) => {
                let counted =
                    rows.first().and_then(|row| row.get_document("count").ok()?.get_i64("total").ok());
                let expected = certain.count()..=candidates.len();
                let is_right = counted
                    .and_then(|count| usize::try_from(count).ok())
                    .is_some_and(|count| expected.contains(&count));
                return if is_right { Ok(()) } else { Err(format!("it counts {rows:?}, not {expected:?}")) };
            }
            Query::Near { limit, .. } => *limit as usize,
            Query::Scan(Scan::Leftmost) => 2,
            Query::Words(_) | Query::Misspelled(_) | Query::Scan(_) => usize::MAX,
        };
        let found = self.check_hits(rows, possible)?;
        if found.len() > limit {
            return Err(format!("it has {} hits", found.len()));
        }
        let is_among_best = |distance| candidates.iter().filter(|other| **other <= distance).count() <= limit;
        match certain.find(|(id, distance)| !found.contains(*id) && is_among_best(*distance)) {
            Some((id, _)) => Err(format!("it misses {id}: {:?}", possible.get(id))),
            None => Ok(()),
        }
    }

    /// Checks each hit and their order. Returns their `_id`s.
    fn check_hits(&self, rows: &[Document], possible: &Possible) -> Result<BTreeSet<String>, String> {
        let (mut found, mut last_distance, mut last_score) = (BTreeSet::new(), 0, f64::INFINITY);
        for row in rows {
            let (id, version) = Version::of(row)?;
            let distance = self.distance(Some(&version)).ok_or_else(|| format!("{row} does not match"))?;
            if !possible.get(&id).is_some_and(|versions| versions.contains(&Some(version))) {
                return Err(format!("it has {row}, not one of {:?}", possible.get(&id)));
            }
            match row.get_f64("score") {
                Ok(score) if score <= last_score && distance >= last_distance => {
                    (last_distance, last_score) = (distance, score)
                }
                _ => return Err(format!("{row} is out of order")),
            }
            if !found.insert(id) {
                return Err(format!("it has {row} twice"));
            }
        }
        Ok(found)
    }
}
