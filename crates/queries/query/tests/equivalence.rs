//! Generated queries have the same answers with and without indexes.
//!
//! The expected answer comes from the filter and the sort alone, applied to all documents. Each query is planned freely, and with a hint
//! for each index that claims to have its documents. It is then read, continued from positions, counted, and asked for distinct values.
//! `PSDB_QUERIES` is the number of queries. Each collection has a seed of its own, with which a run can begin (`seed`).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::Code;
use bson::Document;
use document::path::Path;
use document::projection::Projection;
use document::{Collation, DocBuf, Value};
use indexing::normal::normalized;
use query::Failure;
use query::demand::Demand;
use query::execute::{Distinct, Progress, ShardRead, Slice};
use query::plan::{Access, plan};
use query::read::{Hint, ReadRequest, ReadSpec};

use crate::generator::Generator;
use crate::shard::{Ranked, Shard, counted, describe, index_options, insert_op, pull, ranked, request};
use crate::support::{context, document, show, tree};

const QUERIES_DEFAULT: usize = 3_000;
const QUERIES_PER_COLLECTION: usize = 100;
const FAILURES_MAX: usize = 20;

/// How an answer differs from the expected one.
type Outcome = Result<(), String>;

#[test]
fn indexes_change_no_answer() {
    let wanted =
        std::env::var("PSDB_QUERIES").map_or(QUERIES_DEFAULT, |count| count.parse().expect("a number"));
    let (mut seed, mut compared, mut failures) = (crate::support::seed::seed(), 0, Vec::new());
    while compared < wanted && failures.len() < FAILURES_MAX {
        let generator = Generator::new(seed);
        let collection = Collection::new(&generator);
        for query in (0..QUERIES_PER_COLLECTION).filter_map(|_| Query::new(&generator, &collection)) {
            compared += 1;
            if let Err(difference) = query.check() {
                failures.push(format!(
                    "PSDB_SEED={seed}: {:?}\n{}\n{difference}",
                    collection.indexes, query.text
                ));
                break;
            }
        }
        seed += 1;
    }
    assert!(failures.is_empty(), "among {compared} queries:\n{}", failures.join("\n\n"));
}

struct Collection {
    shard: Shard,
    indexes: Vec<(String, String)>,
    documents: Vec<DocBuf>,
}

impl Collection {
    /// Indexes refuse some documents, and documents some indexes, for example because of parallel arrays.
    fn new(generator: &Generator) -> Collection {
        let (mut shard, mut indexes) = (Shard::new(), generator.indexes());

        let backfilled = generator.below(5);
        for number in 0..generator.collection_size() {
            if number == backfilled {
                indexes.retain(|(key, options)| {
                    index_options(&tree(options))
                        .and_then(|options| shard.build_index(&tree(key), options))
                        .is_ok()
                });
            }
            shard.write(request(vec![insert_op(&tree(&generator.document(number)))]));
        }
        shard.check_runs();
        if generator.one_in(6) {
            shard.age_wildcards();
        }
        let encode = |document: &Document| DocBuf::encode(document).expect("encodes");
        Collection { documents: shard.documents().iter().map(encode).collect(), shard, indexes }
    }
}

struct Query<'c> {
    shard: &'c Shard,
    documents: &'c [DocBuf],
    text: String,
    request: ReadRequest,
    projection: Option<Projection>,
    distinct_path: &'static str,
    /// The matching documents with their sort keys, in this order.
    matches: Vec<(Vec<u8>, &'c DocBuf)>,
}

impl<'c> Query<'c> {
    /// `None` if the query is not valid, or cannot sort its documents. Also for most that match nothing, because they show little.
    fn new(generator: &Generator, Collection { shard, documents, .. }: &'c Collection) -> Option<Query<'c>> {
        let (filter, collation) = (generator.filter(), generator.collation());
        let sort = generator.one_in(2).then(|| format!("{{{}}}", generator.order()));
        let projection =
            generator.one_in(2).then(|| format!("{{_id: {}, {}: 1}}", generator.below(2), generator.path()));
        let read = ReadSpec {
            sort: sort.as_deref().map(document),
            projection: projection.as_deref().map(document),
            skip: generator.below(8).saturating_sub(5) as u64,
            limit: generator.one_in(3).then(|| 1 + generator.below(6) as u64),
            collation: collation.map(|text| Collation::parse(document(text).as_doc()).expect("valid")),
            ..ReadSpec::matching(document(&filter))
        };
        let text = format!(
            "{filter} sort {sort:?} project {projection:?} skip {} limit {:?} collation {collation:?}",
            read.skip, read.limit
        );
        let mut variables = read.parse_variables();
        variables.text_fields =
            shard.state().indexes.iter().find_map(|index| index.spec.options.text.clone());
        let projection = read.parse_projection(&variables).expect("valid");
        let request = read.parse(context().with_variables(variables)).ok()?;
        if let Err(Failure::Error(error)) = plan(shard.state(), &shard.view(), &request)
            && request.filter.is_search()
            && matches!(error.code, Code::NO_QUERY_EXECUTION_PLANS | Code::INDEX_NOT_FOUND)
        {
            return None;
        }
        let (ReadRequest { filter, sort, context, .. }, mut matches) = (&request, Vec::new());
        for document in
            documents.iter().filter(|document| filter.matches(document.as_doc(), context).expect("matches"))
        {
            let metadata = filter.metadata(document.as_doc(), context).expect("matches");
            let key = sort
                .as_ref()
                .map(|sort| sort.key_with(document.as_doc(), metadata.as_deref(), context.collation()));
            matches.push((key.transpose().ok()?.unwrap_or_default(), document));
        }
        if matches.is_empty() && !generator.one_in(4) {
            return None;
        }
        matches.sort_by(|a, b| a.0.cmp(&b.0));
        Some(Query { shard, documents, text, request, projection, distinct_path: generator.path(), matches })
    }

    fn check(&self) -> Outcome {
        self.check_normal_form()?;
        let state = self.shard.state();
        let hints = state.indexes.iter().map(|index| Some(Hint::Name(index.spec.name.clone())));
        for hint in hints.filter(|_| self.request.filter.text().is_none()).chain([None]) {
            let request = ReadRequest { hint, ..self.request.clone() };
            let plan = match (plan(state, &self.shard.view(), &request), &request.hint) {
                (Err(Failure::Error(error)), Some(_)) if error.code == Code::NO_QUERY_EXECUTION_PLANS => {
                    continue;
                }
                (Ok(plan), Some(_)) if plan.access.scans().iter().any(|scan| scan.gap.is_some()) => continue,
                (plan, _) => plan.map_err(|failure| format!("{failure:?}"))?,
            };
            // Such a plan does not tell whether the hinted index lacks documents.
            if request.hint.is_some() && matches!(plan.access, Access::Nothing) {
                continue;
            }
            let failed =
                |what: &str, difference: String| format!("{what} by {}: {difference}", describe(&plan));
            self.check_find(&request, false).map_err(|difference| failed("find", difference))?;
            self.check_find(&request, true).map_err(|difference| failed("continued find", difference))?;
            self.check_count(&request).map_err(|difference| failed("count", difference))?;
            if request.hint.is_none() {
                self.check_distinct().map_err(|difference| failed("distinct", difference))?;
            }
        }
        Ok(())
    }

    fn check_normal_form(&self) -> Outcome {
        let ReadRequest { filter, context, .. } = &self.request;
        let Cow::Owned(normal) = normalized(filter.root(), filter.collation()) else { return Ok(()) };
        let differs = |document: &&DocBuf| {
            normal.matches(document.as_doc(), context) != filter.matches(document.as_doc(), context)
        };
        self.documents
            .iter()
            .find(differs)
            .map_or(Ok(()), |document| Err(format!("{normal:?} differs for {}", shown([document]))))
    }

    fn start(&self, request: &ReadRequest) -> Result<Box<ShardRead>, String> {
        let view = self.shard.view();

        let plan = plan(self.shard.state(), &view, request).map_err(|failure| format!("{failure:?}"))?;
        let output = if request.demand == Demand::Number { counted() } else { ranked() };
        Ok(ShardRead::new(plan, Box::new(request.clone()), output, view))
    }

    /// Reads in slices. With `restarts`, a new executor continues from the position after each full batch.
    fn read(&self, mut request: ReadRequest, restarts: bool) -> Result<Vec<Ranked>, String> {
        let slice = Slice {
            documents_max: 1 + self.matches.len() / 3,
            ..Slice::examining(if restarts { u64::MAX } else { 13 })
        };
        let (mut executor, mut found, limit) = (self.start(&request)?, Vec::new(), request.limit);
        // A wrong position could repeat documents for ever. A read of distinct values rightly returns one for each of its elements.
        while !restarts || found.len() <= self.matches.len() {
            match pull(&mut executor, &slice, &mut found).map_err(|failure| format!("{failure:?}"))? {
                Progress::Done => break,
                Progress::Full if restarts && limit != Some(found.len() as u64) => {
                    (request.after, request.skip) = (executor.position().expect("no stage blocks"), 0);
                    request.limit = limit.map(|limit| limit - found.len() as u64);
                    executor = self.start(&request)?;
                }
                _ => executor.resume(self.shard.view()),
            }
        }
        Ok(found)
    }

    /// The sort keys of the documents that skip and limit leave.
    fn page(&self) -> impl Iterator<Item = &[u8]> {
        let rest = self.matches.iter().skip(self.request.skip as usize);
        rest.take(self.request.limit.unwrap_or(u64::MAX) as usize).map(|(key, _)| &key[..])
    }

    /// Documents with equal sort keys may come in any order.
    fn check_find(&self, request: &ReadRequest, restarts: bool) -> Outcome {
        let mut request = request.clone();
        request.need_only(self.projection.as_ref(), None);
        let project = |document: &DocBuf| match &self.projection {
            Some(projection) => {
                projection.apply(document.as_doc(), None, &self.request.context).expect("projects")
            }
            None => document.clone(),
        };
        let key_of =
            |document: &DocBuf| query::encoding::document_key(&document.as_doc().get("_id").expect("stored"));
        let mut left: BTreeMap<_, _> =
            self.matches.iter().map(|(_, document)| (key_of(document), *document)).collect();
        let found = self.read(request, restarts)?;
        for Ranked { document, document_key, .. } in &found {
            if left.remove(&document_key[..]).map(project) != Some(project(document)) {
                return Err(format!("unexpected {}", shown([document])));
            }
        }
        match self.page().eq(found.iter().map(|found| &found.sort_key[..])) {
            true => Ok(()),
            false => Err(format!(
                "left out {}\nfound {}",
                shown(left.into_values()),
                shown(found.iter().map(|found| &found.document))
            )),
        }
    }

    fn check_count(&self, request: &ReadRequest) -> Outcome {
        let mut executor =
            self.start(&ReadRequest { sort: None, demand: Demand::Number, ..request.clone() })?;
        while executor.count(&Slice::examining(13)).map_err(|failure| format!("{failure:?}"))?
            != Progress::Done
        {}
        let (total, expected) = (executor.counters().returned, self.page().count() as u64);
        if total == expected { Ok(()) } else { Err(format!("{total} instead of {expected}")) }
    }

    fn check_distinct(&self) -> Outcome {
        let (path, cx) = (self.distinct_path, &self.request.context);
        let all = ReadRequest::new(Arc::clone(&self.request.filter), cx.clone());
        let found = self.read(ReadRequest { demand: Demand::Values(path.to_owned()), ..all }, false)?;
        let values = |documents: Vec<&DocBuf>| {
            let mut distinct = Distinct::new(Path::parse(path));
            documents.iter().for_each(|document| distinct.add(document.as_doc(), cx).expect("fits"));
            bson::Bson::Array(distinct.into_values())
        };
        let found = values(found.iter().map(|found| &found.document).collect());
        let expected = values(self.matches.iter().map(|(_, document)| *document).collect());
        match cx.collation().equal(&Value::from(&found), &Value::from(&expected)) {
            true => Ok(()),
            false => Err(format!("{path} has {} instead of {}", show(&found), show(&expected))),
        }
    }
}

fn shown<'d>(documents: impl IntoIterator<Item = &'d DocBuf>) -> String {
    show(&documents.into_iter().take(10).map(DocBuf::to_document).collect())
}
