//! `$merge`: writes the rows of a pipeline into a collection.
//!
//! Each row becomes a statement of an unordered write, which travels like one of a client: to the shard that owns the
//! document, with retries. Always holds: the documents of earlier rows stay written when a later one fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::limits::{DOCUMENT_BYTES_MAX, ENTRY_BYTES_MAX, NESTING_MAX};
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::{CollectionRecord, IndexSpec};
use cluster::OperationContext;
use cluster::command::{ReadPreference, ReadSpec, UpdateSpec, UpdateStatement, WriteCommand, WriteStatement};
use cluster::context::read_time::ReadAt;
use cluster::resolve::live_indexes;
use document::batch::Batch;
use document::path::Path;
use document::pipeline::operator::{Flow, NextBatch, Operator, Tree};
use document::pipeline::{Merge, Row, WhenMatched, WhenNotMatched};
use document::value::is_canonical;
use document::{Collation, DocBuf, DocRef, EvalContext, Value};

use super::Reads;
use super::context::{RouterContext, Rows};
use super::scope::Scope;

const MERGE_NO_MATCH: Code = Code(13_113);
const MERGE_ON_VALUE_MISSING: Code = Code(51_132);
const MERGE_ON_VALUE_IS_ARRAY: Code = Code(51_185);

/// The most rows that are written together.
const ROWS_MAX: usize = 1_000;
/// The bytes of rows after which they are written.
const BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

/// A running `$merge`.
pub(super) struct MergeInto {
    input: Rows,
    scope: Arc<Scope>,
    merge: Merge,
    into: Namespace,
}

/// The fields that identify the document of a row.
pub(super) struct OnFields {
    paths: Vec<Path>,
    /// Whether only a sparse index keeps them unique. It has no entry for a row without one of them.
    is_sparse: bool,
}

/// The writes of some rows.
#[derive(Default)]
struct Statements {
    statements: Vec<WriteStatement>,
    /// For each statement, the update to execute if it fails. A row that matches a document need not be fit for an insert.
    otherwise: Vec<Option<WriteStatement>>,
    bytes: usize,
}

impl MergeInto {
    pub(super) fn tree(
        input: Tree<RouterContext>,
        scope: &Arc<Scope>,
        merge: Merge,
    ) -> Result<Tree<RouterContext>> {
        let into = merge.into.namespace(&scope.database)?;
        Ok(Box::new(MergeInto { input: Rows::new(input), scope: Arc::clone(scope), merge, into }))
    }
}

impl Operator<RouterContext> for MergeInto {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, _: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let on = on_fields(&cx.reads, &self.into, &self.merge, cx.eval.collation()).await?;
            loop {
                let mut writes = Statements::default();
                while writes.statements.len() < ROWS_MAX
                    && writes.bytes < BYTES_MAX
                    && let Some(row) = self.input.next(cx).await?
                {
                    add_write(&cx.reads, &cx.eval, self, &on, row, &mut writes)?;
                }
                if writes.statements.is_empty() {
                    return Ok((Batch::default(), Flow::Done));
                }
                write_rows(&cx.reads, &cx.operation, &self.into, self.merge.not_matched, writes).await?;
            }
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// The fields that identify a document. Fails with 51183 unless they are unique under the collation of the pipeline.
pub(super) async fn on_fields(
    reads: &Reads,
    into: &Namespace,
    merge: &Merge,
    collation: &Collation,
) -> Result<OnFields> {
    let record = reads.cluster.names.collection(into).await?;
    if record.is_none() {
        reads.cluster.catalog.copy().check_no_view(into)?;
    }
    match unique_fields(record.as_deref(), merge, collation) {
        // This node's copy of the catalog may lack a new index.
        Err(_) if record.is_some() => {
            let catalog = reads.cluster.catalog.now().await?;
            unique_fields(catalog.find(into).map(AsRef::as_ref), merge, collation)
        }
        known => known,
    }
}

fn unique_fields(
    record: Option<&CollectionRecord>,
    merge: &Merge,
    collation: &Collation,
) -> Result<OnFields> {
    let mut default = vec![Path::parse("_id")];
    for field in record.iter().flat_map(|record| record.shown_fields()) {
        let path = Path::parse(&field);
        if !default.contains(&path) {
            default.push(path);
        }
    }
    if merge.on.is_empty() {
        return Ok(OnFields { paths: default, is_sparse: false });
    }
    let is_same =
        |fields: &[Path]| fields.len() == merge.on.len() && merge.on.iter().all(|path| fields.contains(path));
    let keeps_unique = |index: &&IndexSpec| {
        (index.options.unique || index.id.get() == 0)
            && index.options.partial_filter.is_none()
            && index.options.collation() == collation
            && is_same(&index.key.iter().map(|(path, _)| Path::parse(path)).collect::<Vec<_>>())
    };
    let unique = record.iter().flat_map(|record| live_indexes(record)).filter(keeps_unique);
    let is_sparse = unique.map(|index| index.options.sparse).min();
    let has_collation = record.is_none_or(|record| record.collation() == collation);
    if (is_same(&default) && has_collation) || is_sparse.is_some() {
        let is_sparse = is_sparse.unwrap_or(false);
        return Ok(OnFields { paths: merge.on.clone(), is_sparse });
    }
    let message = "Cannot find index to verify that join fields will be unique";
    Err(Error::new(Code::MERGE_ON_NOT_UNIQUE, message))
}

/// Adds the write for a row.
fn add_write(
    reads: &Reads,
    context: &EvalContext,
    stage: &MergeInto,
    on: &OnFields,
    row: Row,
    writes: &mut Statements,
) -> Result<()> {
    let mut row = as_written(reads, context, row)?;
    if row.as_doc().get("_id").is_none() && on.paths.iter().any(|path| path.first() == "_id") {
        row = Row::Tree(with_id_first(reads, row.into_tree()));
    }
    let filter = on.filter(row.as_doc())?;
    let inserts = stage.merge.not_matched == WhenNotMatched::Insert;
    let update = |spec: UpdateSpec, upsert: bool, constants: Option<DocBuf>| -> Result<WriteStatement> {
        let target = ReadSpec { limit: Some(1), ..ReadSpec::matching(DocBuf::encode(&filter)?) };
        let array_filters = Vec::new();
        let statement = UpdateStatement {
            target,
            update: spec,
            upsert,
            array_filters,
            constants,
            failed_move: None,
            new_id: None,
        };
        Ok(WriteStatement::Update(Box::new(statement)))
    };
    let by_operator = |operator: &str, row: Row| {
        DocBuf::of_field(operator, Value::Document(row.as_doc())).map(UpdateSpec::Document)
    };
    let (statement, otherwise) = match &stage.merge.matched {
        WhenMatched::Replace => (update(UpdateSpec::Document(encoded(row)?), inserts, None)?, None),
        WhenMatched::Merge => (update(by_operator("$set", row)?, inserts, None)?, None),
        WhenMatched::KeepExisting => (update(by_operator("$setOnInsert", row)?, inserts, None)?, None),
        WhenMatched::Fail => (insert(reads, row)?, None),
        WhenMatched::Pipeline { stages, variables } => {
            let mut values = stage.scope.variables();
            variables.define(row.as_doc(), &mut values, context)?;
            let defined = values.into_values().into_iter();
            // A missing value has no variable, so that using it fails.
            let constants: Document = defined.filter(|(_, value)| *value != Bson::Undefined).collect();
            let encode = |stage: &Bson| DocBuf::encode(&stage.as_document().cloned().unwrap_or_default());
            let stages = UpdateSpec::Pipeline(stages.iter().map(encode).collect::<Result<_>>()?);
            let change = update(stages, false, Some(DocBuf::encode(&constants)?))?;
            match inserts {
                true => (insert(reads, row)?, Some(change)),
                false => (change, None),
            }
        }
    };
    writes.bytes += bytes_of(&statement) + otherwise.as_ref().map_or(0, bytes_of);
    writes.statements.push(statement);
    writes.otherwise.push(otherwise);
    Ok(())
}

async fn write_rows(
    reads: &Reads,
    cx: &OperationContext,
    into: &Namespace,
    not_matched: WhenNotMatched,
    writes: Statements,
) -> Result<()> {
    let count = writes.statements.len() as u64;

    let cx = &writing_context(cx);
    let command = WriteCommand { ordered: false, ..WriteCommand::new(into.clone(), writes.statements) };
    let reply = reads.writes.write(cx, command).await?;
    let (mut otherwise, mut updates, mut refusals) = (writes.otherwise, Vec::new(), BTreeMap::new());
    for (position, error) in reply.write_errors {
        let Some(update) = otherwise.get_mut(position).and_then(Option::take) else { return Err(error) };
        refusals.insert(updates.len(), error);
        updates.push(update);
    }
    if !updates.is_empty() {
        let command = WriteCommand { counts: true, ..WriteCommand::new(into.clone(), updates) };
        let reply = reads.writes.write(cx, command).await?;
        for matched in reply.counts.iter().filter(|count| count.n > 0) {
            refusals.remove(&matched.at);
        }
        // A row that matches no document keeps the error of its insert.
        refusals.extend(reply.write_errors);
        return refusals.into_values().next().map_or(Ok(()), Err);
    }
    if not_matched == WhenNotMatched::Fail && reply.n < count {
        let message = "$merge could not find a matching document in the target collection for at least one \
                           document in the source collection";
        return Err(Error::new(MERGE_NO_MATCH, message));
    }
    Ok(())
}

/// The statement that inserts a row of [`as_written`].
pub(super) fn insert(reads: &Reads, row: Row) -> Result<WriteStatement> {
    let is_stored_form = begins_with_id(row.as_doc());
    let document =
        encoded(if is_stored_form { row } else { Row::Tree(with_id_first(reads, row.into_tree())) })?;
    let bytes = document.bytes().len();
    if bytes > DOCUMENT_BYTES_MAX {
        let message =
            format!("object to insert too large. size in bytes: {bytes}, max size: {DOCUMENT_BYTES_MAX}");
        return Err(Error::new(Code::BSON_OBJECT_TOO_LARGE, message));
    }
    document::validate::check_inserted_nesting(document.as_raw())?;
    Ok(WriteStatement::Insert(document))
}

/// A document with `_id` as its first field, as it is stored. Generates it if it is missing.
fn with_id_first(reads: &Reads, mut row: Document) -> Document {
    let id = row.remove("_id").unwrap_or_else(|| reads.cluster.ids.new_object_id().into());
    let mut document = doc! { "_id": id };
    document.extend(row);
    document
}

fn begins_with_id(row: DocRef<'_>) -> bool {
    row.iter().next().is_some_and(|(first, _)| first == "_id")
}

/// The size is checked where the document is written.
fn encoded(row: Row) -> Result<DocBuf> {
    match row {
        Row::Raw(bytes) => Ok(bytes),
        row => DocBuf::encode(&row.into_tree()),
    }
}

/// The row with the current time for its empty timestamps, as in documents that clients insert. It stays bytes if nothing needs
/// to change, and is a tree otherwise.
pub(super) fn as_written(reads: &Reads, context: &EvalContext, row: Row) -> Result<Row> {
    let is_empty = |name: &str, value: Value<'_>| {
        name != "_id" && matches!(value, Value::Timestamp(time) if time.to_u64() == 0)
    };
    let row = row.with_metadata(None);
    if let DocRef::Raw(_) = row.as_doc()
        && begins_with_id(row.as_doc())
        && !row.as_doc().iter().any(|(name, value)| is_empty(name, value))
        && is_canonical(&Value::Document(row.as_doc()), NESTING_MAX)
    {
        return Ok(row);
    }
    let mut row = row.decode(context)?;
    for (name, value) in row.iter_mut() {
        if is_empty(name, Value::from(&*value)) {
            *value = Value::Timestamp(reads.cluster.clock.now()).to_bson();
        }
    }
    Ok(Row::Tree(row))
}

impl OnFields {
    /// The condition for the document of a row. Fails with 51185 for an array, and with 51132 for a missing field that is
    /// not unique then.
    fn filter(&self, row: DocRef<'_>) -> Result<Document> {
        let mut filter = Document::new();
        for path in &self.paths {
            let value = value_at(row, path).unwrap_or(Value::Null);
            if self.is_sparse && matches!(value, Value::Null | Value::Undefined) {
                let message = format!(
                    "$merge write error: 'on' field '{path}' cannot be missing, null or undefined if supporting index is sparse"
                );
                return Err(Error::new(MERGE_ON_VALUE_MISSING, message));
            }
            if matches!(value, Value::Array(_)) {
                let message = format!("$merge write error: 'on' field '{path}' cannot be an array");
                return Err(Error::new(MERGE_ON_VALUE_IS_ARRAY, message));
            }
            filter.insert(path.to_string(), doc! { "$eq": value.to_bson() });
        }
        Ok(filter)
    }
}

/// The value at a path that leads through documents only.
fn value_at<'a>(row: DocRef<'a>, path: &Path) -> Option<Value<'a>> {
    let (last, parents) = path.parts().split_last()?;
    let mut document = row;
    for parent in parents {
        document = document.get(&parent.name)?.as_document()?;
    }
    document.get(&last.name)
}

fn bytes_of(statement: &WriteStatement) -> usize {
    match statement {
        WriteStatement::Insert(document) => document.bytes().len(),
        WriteStatement::Update(update) => {
            let constants = update.constants.as_ref().map_or(0, |constants| constants.bytes().len());
            match &update.update {
                UpdateSpec::Document(document) => document.bytes().len(),
                UpdateSpec::Pipeline(_) | UpdateSpec::Revert(_) => constants,
            }
        }
        WriteStatement::Delete(_) => 0,
    }
}

/// The context of the writes of an aggregation: they go to primaries, and each command has its own identity.
pub(super) fn writing_context(cx: &OperationContext) -> OperationContext {
    OperationContext {
        txn_number: None,
        identity: None,
        reads: ReadPreference::default(),
        at: ReadAt::Now,
        overlap: None,
        ..cx.clone()
    }
}
