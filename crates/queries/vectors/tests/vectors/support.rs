//! A collection with a vector index on `v`, its oracle, and generators of vectors.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::{Binary, Bson, Document, doc};
use document::pipeline::{Pipeline, Stage, VectorSearch};
use document::vector::VectorIndex;
use document::{DocRef, EvalContext};
use fastrand::Rng;
use vectors::{Definition, Hit};

use crate::replica::{Replica, key_of};

pub(crate) const SIMILARITIES: [&str; 3] = ["cosine", "dotProduct", "euclidean"];

/// Scores and keys.
pub(crate) type Ranks = Vec<(f64, Vec<u8>)>;

pub(crate) struct Collection {
    index: VectorIndex,
    pub(crate) definition: Definition,
    pub(crate) replica: Replica,
    pub(crate) cx: EvalContext,
    documents: BTreeMap<i32, Document>,
}

impl Collection {
    pub(crate) fn new(dimensions: usize, similarity: &str, is_approximate: bool) -> Collection {
        let written = doc! { "fields": [
            { "type": "vector", "path": "other.v", "numDimensions": 2, "similarity": "euclidean" },
            { "type": "vector", "path": "v", "numDimensions": dimensions as i32, "similarity": similarity },
            { "type": "filter", "path": "a" },
            { "type": "filter", "path": "b.c" },
            { "type": "filter", "path": "b.0" },
        ] };
        let index = VectorIndex::parse(DocRef::Tree(&written)).expect("it is valid");
        let definition = Definition::new(&index, is_approximate);
        Collection {
            index,
            replica: Replica::new(Arc::new(definition.clone())),
            definition,
            cx: context(),
            documents: BTreeMap::new(),
        }
    }

    /// Inserts or replaces documents, and builds their segment.
    pub(crate) fn put(&mut self, documents: impl IntoIterator<Item = Document>) {
        self.replica.put(documents.into_iter().inspect(|document| {
            self.documents.insert(document.get_i32("_id").expect("it has an id"), document.clone());
        }));
        self.replica.snapshot();
    }

    pub(crate) fn delete(&mut self, id: i32) {
        self.documents.remove(&id);
        self.replica.delete(id);
    }

    /// A resolved search, which is exact without `numCandidates`.
    pub(crate) fn parse(&self, options: Document) -> VectorSearch {
        let parse = |stage: Document| match Pipeline::parse(&[stage.into()], &self.cx.variables)
            .expect("it is valid")
            .stages
            .pop()
        {
            Some(Stage::VectorSearch(search)) => *search,
            other => panic!("{other:?}"),
        };
        let mut stage =
            doc! { "index": "i", "path": "v", "limit": 10, "exact": !options.contains_key("numCandidates") };
        stage.extend(options);
        let resolved =
            parse(doc! { "$vectorSearch": stage }).resolve(&self.index).expect("it fits the index");
        parse(resolved.as_doc().to_document())
    }

    pub(crate) fn search(&self, search: &VectorSearch) -> segments::Result<Ranks> {
        self.definition.search(search, &self.replica.snapshot(), &self.cx).map(ranks)
    }

    /// All matches, the best first.
    pub(crate) fn oracle(&self, search: &VectorSearch) -> Ranks {
        let (wanted, mut all) = (search.wanted().expect("it is resolved"), Ranks::new());
        for (id, document) in &self.documents {
            if search.filter().matches(DocRef::Tree(document), &self.cx).expect("it is evaluated") {
                let score = wanted.score(DocRef::Tree(document), &self.cx).expect("it is scored");
                all.extend(score.map(|score| (score, key_of(&id.into()))));
            }
        }
        all.sort_by(|a, b| b.0.total_cmp(&a.0));
        all
    }

    #[track_caller]
    pub(crate) fn assert_exact(&self, options: Document) {
        let search = self.parse(options);
        let mut expected = self.oracle(&search);
        expected.truncate(search.limit() as usize);
        assert_eq!(self.search(&search).expect("it succeeds"), expected, "{search:?}");
    }

    /// The share of hits that are as good as the true ones. Checks what holds for every search.
    #[track_caller]
    pub(crate) fn recall(&self, options: Document) -> f64 {
        let search = self.parse(options);
        let (found, all) = (self.search(&search).expect("it succeeds"), self.oracle(&search));
        assert_eq!(found.len(), all.len().min(search.limit() as usize), "{search:?}");
        let mut rest = all.iter();
        assert!(found.iter().all(|hit| rest.any(|other| other == hit)), "{found:?} of {search:?}");
        found.iter().filter(|hit| hit.0 >= all[found.len() - 1].0).count() as f64 / found.len() as f64
    }

    /// The work that a search counts.
    pub(crate) fn steps(&self, options: Document) -> u64 {
        let before = self.cx.steps.left();
        self.search(&self.parse(options)).expect("it succeeds");
        before - self.cx.steps.left()
    }
}

pub(crate) fn ranks(hits: Vec<Hit>) -> Ranks {
    hits.into_iter().map(|hit| (hit.score, hit.key.to_vec())).collect()
}

pub(crate) fn context() -> EvalContext {
    EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default())
}

pub(crate) fn rng() -> Rng {
    Rng::with_seed(crate::seed::seed())
}

pub(crate) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())].clone()
}

pub(crate) fn uniform(rng: &mut Rng, dimensions: usize) -> Vec<f64> {
    (0..dimensions).map(|_| 2.0 * rng.f64() - 1.0).collect()
}

/// A vector near one of 40 fixed ones.
pub(crate) fn clustered(rng: &mut Rng, dimensions: usize) -> Vec<f64> {
    let center = uniform(&mut Rng::with_seed(rng.u64(..40)), dimensions);
    center.iter().zip(uniform(rng, dimensions)).map(|(center, noise)| 0.6 * center + 0.4 * noise).collect()
}

pub(crate) type Encoding = fn(&[f64]) -> Bson;

pub(crate) fn array(vector: &[f64]) -> Bson {
    vector.to_vec().into()
}

pub(crate) fn floats(vector: &[f64]) -> Bson {
    binary(0x27, vector.iter().flat_map(|x| (*x as f32).to_le_bytes()))
}

/// No element is zero.
pub(crate) fn bytes(vector: &[f64]) -> Bson {
    binary(0x03, vector.iter().map(|x| ((128.0 * x + x.signum()) as i8).cast_unsigned()))
}

pub(crate) fn bits(vector: &[f64]) -> Bson {
    binary(0x10, vector.chunks(8).map(|part| part.iter().fold(0, |byte, x| byte << 1 | u8::from(*x > 0.0))))
}

fn binary(element_type: u8, data: impl Iterator<Item = u8>) -> Bson {
    Bson::Binary(Binary { subtype: 9.into(), bytes: [element_type, 0].into_iter().chain(data).collect() })
}
