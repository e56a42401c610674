//! Random documents and operators, with an evaluator that looks at each document and shares no code with the index.

use std::collections::BTreeSet;

use bson::{Document, doc};
use fastrand::Rng;

const PATHS: [&str; 2] = ["title", "body"];

#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) id: i32,
    /// The words of each path. Fields have at most 40, so that their norms are exact.
    texts: [Vec<String>; 2],
    pub(crate) numbers: Vec<i32>,
    children: Vec<Item>,
}

/// Short words are frequent.
fn word(rng: &mut Rng) -> String {
    (0..[1, 1, 1, 2, 2, 3, 4][rng.usize(..7)]).map(|_| ['a', 'a', 'b', 'c', 'é'][rng.usize(..5)]).collect()
}

fn several<T>(rng: &mut Rng, least: usize, most: usize, one: impl Fn(&mut Rng) -> T) -> Vec<T> {
    (0..rng.usize(least..=most)).map(|_| one(rng)).collect()
}

impl Item {
    pub(crate) fn random(rng: &mut Rng, id: i32, words: usize) -> Item {
        Item {
            id,
            texts: [several(rng, 0, 2, word), several(rng, 0, words, word)],
            numbers: several(rng, 0, 2, |rng| rng.i32(-20..40)),
            children: if words > 1 && rng.u8(..4) == 0 {
                several(rng, 1, 3, |rng| Item::random(rng, 0, 1))
            } else {
                Vec::new()
            },
        }
    }

    pub(crate) fn document(&self) -> Document {
        let children = Vec::from_iter(self.children.iter().map(Item::document));
        doc! { "_id": self.id, "title": self.texts[0].join(" "), "body": self.texts[1].join(" "), "n": &self.numbers, "children": children }
    }
}

/// The score of each item that matches.
type Scores = Vec<Option<f64>>;
type Rescoring<'a> = dyn Fn(f64, &Item) -> f64 + 'a;

/// Makes operators together with their results.
pub(crate) struct Generator<'a> {
    pub(crate) items: Vec<&'a Item>,
    /// The path of the embedded documents, with a dot.
    pub(crate) prefix: &'static str,
}

impl Generator<'_> {
    pub(crate) fn operator(&self, rng: &mut Rng, depth: u32) -> (Document, Scores) {
        let (name, mut options, mut scores) = match rng.u8(..10) {
            0..5 if depth > 0 => self.compound(rng, depth - 1),
            5 if depth > 0 && self.prefix.is_empty() => self.embedded(rng),
            _ if rng.u8(..3) == 0 => self.numeric(rng),
            _ => self.textual(rng),
        };
        let value = f64::from(rng.u8(1..50)) / 10.0;
        let (score, change): (_, &Rescoring<'_>) = match rng.u8(..12) {
            0 | 1 => (doc! { "boost": { "value": value } }, &|score, _| score * value),
            2 => (doc! { "constant": { "value": value } }, &|_, _| value),
            3 => (doc! { "boost": { "path": self.path("n"), "undefined": 1 } }, &|score, item| {
                score * f64::from(*item.numbers.iter().max().unwrap_or(&1)).max(0.0)
            }),
            _ => return (doc! { name: options }, scores),
        };
        options.insert("score", score);
        scores
            .iter_mut()
            .zip(&self.items)
            .for_each(|(score, item)| *score = score.map(|score| change(score, item)));
        (doc! { name: options }, scores)
    }

    fn path(&self, name: &str) -> String {
        [self.prefix, name].concat()
    }

    fn each(&self, test: impl Fn(&Item) -> bool) -> Scores {
        self.items.iter().map(|item| test(item).then_some(1.0)).collect()
    }

    fn sum(&self, clauses: &[Scores], least: usize) -> Scores {
        let of_item = |at: usize| clauses.iter().filter_map(move |scores| scores[at]);
        (0..self.items.len()).map(|at| (of_item(at).count() >= least).then(|| of_item(at).sum())).collect()
    }

    fn compound(&self, rng: &mut Rng, depth: u32) -> (&'static str, Document, Scores) {
        let mut options = Document::new();
        let [must, filter, must_not, should] = ["must", "filter", "mustNot", "should"].map(|name| {
            let (least, most) = if name == "should" { (1, 4) } else { (0, rng.usize(..3)) };
            let (clauses, scores): (Vec<_>, Vec<_>) =
                several(rng, least, most, |rng| self.operator(rng, depth)).into_iter().unzip();
            options.insert(name, clauses);
            scores
        });
        let least = rng.usize(..=should.len().min(2));
        options.insert("minimumShouldMatch", least as i32);
        let should = self.sum(&should, least.max((must.len() + filter.len() == 0).into()));
        let (must, filter, must_not) =
            (self.sum(&must, must.len()), self.sum(&filter, filter.len()), self.sum(&must_not, 1));
        let score = |at: usize| {
            Some(must[at]? + should[at]?).filter(|_| filter[at].is_some() && must_not[at].is_none())
        };
        ("compound", options, (0..self.items.len()).map(score).collect())
    }

    fn embedded(&self, rng: &mut Rng) -> (&'static str, Document, Scores) {
        let children = Generator {
            items: self.items.iter().flat_map(|item| &item.children).collect(),
            prefix: "children.",
        };
        let (operator, scores) = children.operator(rng, 1);
        let mut scores = scores.into_iter();
        let sums = self
            .items
            .iter()
            .map(|item| scores.by_ref().take(item.children.len()).flatten().reduce(|a, b| a + b));
        ("embeddedDocument", doc! { "path": "children", "operator": operator }, sums.collect())
    }

    fn numeric(&self, rng: &mut Rng) -> (&'static str, Document, Scores) {
        let (path, low) = (self.path("n"), rng.i32(-25..40));
        let high = low + [1, 3, 30][rng.usize(..3)];
        let any = |test: &dyn Fn(i32) -> bool| self.each(|item| item.numbers.iter().copied().any(test));
        match rng.u8(..5) {
            0 => ("equals", doc! { "path": path, "value": f64::from(low) }, any(&|n| n == low)),
            1 => ("in", doc! { "path": path, "value": [high, low] }, any(&|n| n == low || n == high)),
            2 => ("range", doc! { "path": path, "gt": low, "lte": high }, any(&|n| low < n && n <= high)),
            3 => ("range", doc! { "path": path, "lt": high }, any(&|n| n < high)),
            // An empty array exists too.
            _ => ("exists", doc! { "path": path }, self.each(|_| true)),
        }
    }

    fn textual(&self, rng: &mut Rng) -> (&'static str, Document, Scores) {
        let (field, words) = (rng.usize(..3).min(1), several(rng, 1, 3, word));
        let (path, query, first) = (self.path(PATHS[field]), words.join(" "), &words[0]);
        let terms = |field| {
            Vec::from_iter(words.chunks(1).map(|word| self.bm25(field, word, self.idf(field, &word[0]))))
        };
        match rng.u8(..9) {
            0 => (
                "text",
                doc! { "path": path, "query": query, "matchCriteria": "all" },
                self.sum(&terms(field), words.len()),
            ),
            1 => (
                "text",
                doc! { "path": { "wildcard": "*" }, "query": query },
                self.sum(&[terms(0), terms(1)].concat(), 1),
            ),
            2 => (
                "phrase",
                doc! { "path": path, "query": query },
                self.bm25(field, &words, words.iter().map(|word| self.idf(field, word)).sum()),
            ),
            3 => {
                let fits = |word: &String| {
                    word.char_indices().nth(1).is_some_and(|(at, _)| word[at..].starts_with(first))
                };
                let options =
                    doc! { "path": path, "query": format!("?{first}*"), "allowAnalyzedField": true };
                ("wildcard", options, self.each(|item| item.texts[field].iter().any(fits)))
            }
            4 => {
                let (edits, most) = (rng.usize(1..=2), rng.usize(1..8));
                let options = doc! { "path": path, "query": first, "fuzzy": { "maxEdits": edits as i32, "maxExpansions": most as i32 } };
                ("text", options, self.fuzzy(field, first, edits, most))
            }
            5 => {
                let slop = rng.i32(1..5);
                let phrase = doc! { "path": path, "query": query, "slop": slop, "score": { "constant": { "value": 1 } } };
                (
                    "compound",
                    doc! { "must": { "phrase": phrase } },
                    self.each(|item| has_sloppy(&item.texts[field], &words, slop, &[])),
                )
            }
            _ => ("text", doc! { "path": path, "query": query }, self.sum(&terms(field), 1)),
        }
    }

    fn texts(&self, field: usize) -> impl Iterator<Item = &Vec<String>> {
        self.items.iter().map(move |item| &item.texts[field]).filter(|words| !words.is_empty())
    }

    fn idf(&self, field: usize, word: &String) -> f64 {
        let matching = self.texts(field).filter(|words| words.contains(word)).count() as f64;
        (1.0 + (self.texts(field).count() as f64 - matching + 0.5) / (matching + 0.5)).ln()
    }

    fn bm25(&self, field: usize, phrase: &[String], weight: f64) -> Scores {
        let average =
            self.texts(field).map(Vec::len).sum::<usize>() as f64 / self.texts(field).count() as f64;
        let score = |words: &[String]| {
            let frequency = words.windows(phrase.len()).filter(|part| *part == phrase).count() as f64;
            (frequency > 0.0).then(|| {
                weight * frequency / (frequency + 1.2 * (0.25 + 0.75 * words.len() as f64 / average))
            })
        };
        self.items.iter().map(|item| score(&item.texts[field])).collect()
    }

    fn fuzzy(&self, field: usize, word: &str, edits: usize, most: usize) -> Scores {
        let mut similar = Vec::new();
        for term in BTreeSet::from_iter(self.texts(field).flatten()) {
            let [a, b] = [word, term].map(|text| Vec::from_iter(text.chars()));
            let needed = (0..=edits).find(|edits| is_within(&a, &b, *edits));
            similar.extend(needed.map(|needed| (1.0 - needed as f64 / a.len().min(b.len()) as f64, term)));
        }
        similar.sort_by(|a, b| b.0.total_cmp(&a.0));
        similar.truncate(most);
        let idf = similar.iter().map(|(_, term)| self.idf(field, term)).fold(f64::MAX, f64::min);
        self.sum(
            &Vec::from_iter(
                similar
                    .into_iter()
                    .map(|(boost, term)| self.bm25(field, std::slice::from_ref(term), idf * boost.max(0.0))),
            ),
            1,
        )
    }
}

fn is_within(a: &[char], b: &[char], edits: usize) -> bool {
    match (a, b) {
        ([], rest) | (rest, []) => rest.len() <= edits,
        ([x, a @ ..], [y, b @ ..]) if x == y => is_within(a, b, edits),
        _ if edits == 0 => false,
        ([w, x, a @ ..], [y, z, b @ ..]) if (w, x) == (z, y) && is_within(a, b, edits - 1) => true,
        _ => [(1, 0), (0, 1), (1, 1)].into_iter().any(|(x, y)| is_within(&a[x..], &b[y..], edits - 1)),
    }
}

/// Tries all positions for the words of a phrase after those that are `placed`.
fn has_sloppy(text: &[String], phrase: &[String], slop: i32, placed: &[i32]) -> bool {
    let Some(word) = phrase.get(placed.len()) else { return true };
    let fits = |at: i32| {
        placed.iter().zip(0..).all(|(other, number)| {
            *other != at && (at - placed.len() as i32 - (other - number)).abs() <= slop
        })
    };
    text.iter().zip(0..).any(|(found, at)| {
        found == word && fits(at) && has_sloppy(text, phrase, slop, &[placed, &[at]].concat())
    })
}
