//! Statements of one command that find their documents by equalities, and share a request and a Raft entry.
//!
//! Each of them is searched before the earlier ones are executed. That finds what a later search would find if no statement can make
//! a document match another one. The *key* of a statement consists of the equalities whose fields it leaves as they are. All statements
//! have keys of the same fields, and one of two rules applies:
//! - Their filters have nothing else. A statement that repeats a key takes the document of the earlier one.
//! - They are *conditional*. Then no key is repeated, and no document that they change has an array, which could match two keys.
//!
//! A document that no longer matches is noticed by the shard, and its statement is then searched again.

use std::collections::HashMap;
use std::sync::Arc;

use base::Result;
use bson::Bson;
use bytes::Bytes;
use cluster::command::{WriteReply, WriteStatement};
use cluster::retry::ends_command;
use document::filter::{Filter, Node, Predicate};
use document::path::Path;
use document::update::Update;
use document::{Collation, DocRef, EvalContext, Value, order};
use query::Failure;
use query::encoding::{decode_document, document_key};
use query::evaluate::{Candidates, Statement, WriteOp};
use query::write::UpdateSpec;

use super::Writer;
use super::statements::{
    Prepared, Progress, REQUEST_BYTES_MAX, REQUEST_STATEMENTS_MAX, WriteContext, is_lost,
};
use crate::target::candidates_mut;
use crate::views::open::gone;
use crate::views::undecided::Footprint;

/// The key of a statement: the fields that it compares and keeps, and their encoded values.
pub struct Equalities {
    pub(crate) paths: Vec<Path>,
    collation: Collation,
    values: Vec<u8>,
    /// Whether more than the key decides which document it changes.
    is_conditional: bool,
    deletes: bool,
}

/// What is known of statements that cannot affect each other's search.
#[derive(Default)]
pub struct Independent {
    paths: Vec<Path>,
    collation: Collation,
    /// The position of the last statement with each key. `None` if it deletes its document.
    values: HashMap<Vec<u8>, Option<usize>>,
    /// For each statement: the position of the previous one with its key.
    previous: Vec<Option<usize>>,
    /// Whether a statement has conditions beside its equalities.
    pub is_conditional: bool,
    /// Of their filters.
    bytes: usize,
}

/// Such statements.
#[derive(Default)]
pub(crate) struct Searched {
    statements: Vec<Prepared>,
    known: Independent,
}

impl Equalities {
    /// Like [`Equalities::of`], with the parsed statement.
    pub(crate) fn of_op(statement: &WriteStatement, op: &WriteOp) -> Option<Equalities> {
        match op {
            WriteOp::Update { filter, update, .. } => Equalities::of(statement, filter, Some(update)),
            WriteOp::Delete { filter, .. } => Equalities::of(statement, filter, None),
            WriteOp::Insert { .. } => None,
        }
    }

    /// `None` unless the statement is for one document, and has a key.
    pub fn of(statement: &WriteStatement, filter: &Filter, update: Option<&Update>) -> Option<Equalities> {
        let nodes = match filter.root() {
            _ if statement.is_multi() || filter.near().is_some() => return None,
            Node::And(nodes) => &nodes[..],
            only => std::slice::from_ref(only),
        };
        let target = statement.target()?;
        let mut found = Equalities {
            paths: Vec::new(),
            collation: filter.collation().clone(),
            values: Vec::new(),
            is_conditional: target.sort.is_some() || target.hint.is_some(),
            deletes: update.is_none(),
        };
        let is_key = |path: &Path, value: &Bson| {
            // The `_id` that a pipeline gives to a new document may differ between two evaluations.
            let keeps = |update: &Update| {
                !update.touches(path) || !statement.may_insert() && update.pipeline_keeps(path.first())
            };
            let is_kept = update.is_none_or(keeps) || writes_value(statement, path, value);
            // An upsert gives these to a new document in a form that other values match too.
            is_kept && !matches!(value, Bson::Array(_) | Bson::Document(_) | Bson::Null | Bson::Undefined)
        };
        for node in nodes {
            match node {
                Node::Field { path, predicate: Predicate::Eq(value) } if is_key(path, value) => {
                    found.paths.push(path.clone());
                    found.collation.encode(&Value::from(value), &mut found.values);
                }
                Node::Field { .. } | Node::And(_) | Node::Or(_) | Node::Nor(_) => found.is_conditional = true,
                _ => return None,
            }
        }
        (!found.paths.is_empty()).then_some(found)
    }
}

/// The key of the document that an upsert inserts. `None` if it fails.
pub fn upserted_key(filter: &Filter, update: &Update, id: &Bson, context: &EvalContext) -> Option<Bytes> {
    let document = update.upsert_document(filter, id.clone(), context).ok()?;
    Some(document_key(&document.as_doc().get("_id")?).into())
}

/// The keys of the documents that a statement tries.
pub fn candidates(statement: &Statement) -> &[Bytes] {
    crate::target::candidates(statement).unwrap_or_default()
}

fn has_array(mut document: DocRef<'_>, path: &Path) -> bool {
    for part in path.parts() {
        match document.get(&part.name) {
            Some(Value::Document(inner)) => document = inner,
            other => return matches!(other, Some(Value::Array(_))),
        }
    }
    false
}

/// Whether an update writes just this value to a top-level field. No other operator of a valid update can write there too.
fn writes_value(statement: &WriteStatement, path: &Path, value: &Bson) -> bool {
    let (WriteStatement::Update(statement), [field]) = (statement, path.parts()) else { return false };
    let UpdateSpec::Document(update) = &statement.update else { return false };
    let update = update.as_doc();
    let setting =
        ["$set", "$setOnInsert"].into_iter().filter_map(|operator| update.get(operator)?.as_document());
    let mut written = std::iter::once(update).chain(setting).filter_map(|fields| fields.get(&field.name));
    !field.name.starts_with('$')
        && written.any(|written| order::compare(&written, &Value::from(value)).is_eq())
}

impl Independent {
    /// Whether a statement whose filter has this many bytes can join the others.
    pub fn takes(&self, key: &Equalities, bytes: usize) -> bool {
        let has_room =
            self.previous.len() < REQUEST_STATEMENTS_MAX && self.bytes + bytes <= REQUEST_BYTES_MAX;
        let previous = self.values.get(&key.values);
        let has_repeats = previous.is_some() || self.values.len() < self.previous.len();
        let is_conditional = self.is_conditional || key.is_conditional;
        has_room
            && (&key.paths, &key.collation) == (&self.paths, &self.collation)
            && previous != Some(&None)
            && !(has_repeats && is_conditional)
    }

    /// Adds a statement whose filter has this many bytes.
    pub fn add(&mut self, key: Equalities, bytes: usize) {
        let position = (!key.deletes).then_some(self.previous.len());
        self.previous.push(self.values.insert(key.values, position).flatten());
        (self.paths, self.collation) = (key.paths, key.collation);
        self.is_conditional |= key.is_conditional;
        self.bytes += bytes;
    }

    /// The position of the last statement before this one that has its key.
    pub fn previous(&self, position: usize) -> Option<usize> {
        self.previous.get(position).copied().flatten()
    }
}

impl Searched {
    /// Whether a statement can join the others.
    pub(crate) fn takes(&self, statement: &Prepared) -> bool {
        statement.equalities.as_ref().is_some_and(|equalities| self.known.takes(equalities, statement.bytes))
    }

    pub(crate) fn add(&mut self, mut statement: Prepared) {
        if let Some(equalities) = statement.equalities.take() {
            self.known.add(equalities, statement.bytes);
        }
        self.statements.push(statement);
    }
}

impl Writer {
    /// The first statements with their candidates. The others must be searched one by one, which also reports their errors.
    pub(crate) async fn search_each(
        &self,
        context: &WriteContext<'_>,
        searched: &Searched,
    ) -> Result<Vec<Statement>> {
        let mut statements: Vec<Statement> = Vec::with_capacity(searched.statements.len());
        for (position, prepared) in searched.statements.iter().enumerate() {
            let Some(search) = &prepared.search else { break };
            let keys = match searched.known.previous(position).and_then(|previous| statements.get(previous)) {
                Some(previous) => self.documents_after(context, previous).await,
                None => self.search(context, search).await.ok(),
            };
            let Some(keys) = keys else { break };
            let mut op = prepared.op.clone();
            *candidates_mut(&mut op) = Candidates { exact: keys.is_empty(), keys, more: false };
            statements.push(Statement { stmt_id: prepared.statement_id, op });
        }
        if searched.known.is_conditional && context.ordered {
            self.end_before_arrays(context, &searched.known.paths, &mut statements).await?;
        }
        Ok(statements)
    }

    /// The document that has the key of an update afterwards, if there is one. `None` if the update fails.
    async fn documents_after(&self, context: &WriteContext<'_>, update: &Statement) -> Option<Vec<Bytes>> {
        let ([], WriteOp::Update { filter, update, upsert: Some(id), .. }) = (candidates(update), &update.op)
        else {
            return Some(candidates(update).to_vec());
        };
        self.cluster.threads.offload(context.cx).await;
        let eval = self.cluster.contexts.for_eval(context.cx, context.variables.clone());
        Some(vec![upserted_key(filter, update, id, &eval)?])
    }

    /// Drops the statements from the first one on whose document has an array in one of these fields.
    pub(crate) async fn end_before_arrays(
        &self,
        context: &WriteContext<'_>,
        paths: &[Path],
        statements: &mut Vec<Statement>,
    ) -> Result<()> {
        let Some(shard_ref) = context.shard_ref else { return Ok(()) };
        let keys = Vec::from_iter(statements.iter().flat_map(candidates).cloned());
        let (view, _) = Box::pin(self.views.view(context.cx, shard_ref, Footprint::Documents(&keys)))
            .await?
            .ok_or_else(|| gone(shard_ref))?;
        self.cluster.threads.offload(context.cx).await;
        let mut lookup = query::series::Lookup::default();
        for key in &keys {
            let mut read = || lookup.get(&view, key)?.map(|value| decode_document(key, &value)).transpose();
            let stored = self.cluster.replicas.step(shard_ref.shard, read().map_err(Failure::from))?;
            if stored.is_some_and(|stored| paths.iter().any(|path| has_array(stored.document.as_doc(), path)))
            {
                statements.truncate(
                    statements.iter().take_while(|statement| !candidates(statement).contains(key)).count(),
                );
                break;
            }
        }
        Ok(())
    }

    /// Executes the statements in order.
    pub(crate) async fn send_searched(
        &self,
        context: &WriteContext<'_>,
        searched: Searched,
        reply: &mut WriteReply,
    ) -> Result<Progress> {
        let mut statements = match searched.statements.len() {
            0 | 1 => Vec::new(),
            _ => self.search_each(context, &searched).await.unwrap_or_default(),
        };
        let mut rest = searched.statements;
        while !statements.is_empty() {
            let sent: Arc<[Statement]> = statements.iter().cloned().collect();
            let results = match self.send_some(context, &sent).await {
                Ok(results) => results,
                Err(error) if ends_command(&error) => return Err(error),
                // The statement that has failed reports the error alone. The shard recognises those that it has executed.
                Err(_) => break,
            };
            statements.drain(..results.len());
            let later = rest.split_off(results.len());
            for (prepared, result) in std::mem::replace(&mut rest, later).into_iter().zip(results) {
                let progress = match is_lost(&result) {
                    true => {
                        self.executor.counters.count_write_conflict();
                        if searched.known.is_conditional && context.ordered {
                            // Its next document may have an array, and then match a statement that has found nothing.
                            statements.truncate(
                                statements.iter().take_while(|later| !candidates(later).is_empty()).count(),
                            );
                        }
                        self.search_and_send(context, prepared, reply).await?
                    }
                    false => context.report(reply, &prepared, result),
                };
                if progress.is_stop() {
                    return Ok(progress);
                }
            }
        }
        for prepared in rest {
            if self.search_and_send(context, prepared, reply).await?.is_stop() {
                return Ok(Progress::Stop);
            }
        }
        Ok(Progress::Continue)
    }
}
