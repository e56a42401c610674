//! One operation of a `bulkWrite`: `{insert, document}`, `{update, filter, updateMods, ...}` or `{delete, filter, ...}`.
//!
//! The first field says what it does, and its value is the position of the collection in `nsInfo`. An operation with
//! unknown, missing or mistyped fields fails the command. Any other mistake fails only the operation.

use base::{Error, Result};
use document::{DocBuf, Value};
use router::command::WriteStatement;

use crate::call::{Call, hint_of, share};
use crate::command::writes::delete::delete_statement;
use crate::command::writes::insert::{FieldSummary, prepare_document};
use crate::command::writes::update::{StatementNames, update_statement};
use crate::request::fields::{
    Accepts, COLLATION, Field, Fields, SAMPLE_ID, Unless, field, integral, missing_field, refused, required,
    unknown_field,
};

pub(crate) const INSERT: &[Field] =
    &[required("document", Accepts::Object), required("insert", Accepts::Integer)];

pub(crate) const UPDATE: &[Field] = &[
    field("arrayFilters", Accepts::Array),
    COLLATION,
    field("constants", Accepts::Object),
    required("filter", Accepts::Object),
    field("hint", Accepts::Any),
    field("multi", Accepts::Bool),
    SAMPLE_ID,
    field("sort", Accepts::Object),
    required("update", Accepts::Integer),
    field("updateMods", Accepts::Any),
    field("upsert", Accepts::Bool),
    refused("upsertSupplied", Accepts::Bool, Unless::False, "an upsert inserts the result of updateMods"),
];

pub(crate) const DELETE: &[Field] = &[
    COLLATION,
    required("delete", Accepts::Integer),
    required("filter", Accepts::Object),
    field("hint", Accepts::Any),
    field("multi", Accepts::Bool),
    SAMPLE_ID,
];

const OWNER: &str = "bulkWrite.ops";
const NAMES: StatementNames =
    StatementNames { filter: "filter", update: "updateMods", constants: "constants" };

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Insert,
    Update,
    Delete,
}

/// A parsed operation.
pub(super) struct Operation {
    pub(super) kind: Kind,
    /// The position of its collection in `nsInfo`.
    pub(super) namespace: usize,
    /// What to execute, or why this is not possible.
    pub(super) statement: Result<WriteStatement>,
    /// Whether it belongs in `WriteCommand::generated_ids`.
    pub(super) has_generated_id: bool,
}

/// What an operation does, and the position of its collection in `nsInfo`, which has `namespaces` entries.
pub(crate) fn outline(document: &DocBuf, at: usize, namespaces: usize) -> Result<(Kind, usize)> {
    let first = document.as_raw().iter().next();
    let (name, value) = first.ok_or_else(|| missing_field(OWNER, "insert"))?;
    let kind = match name {
        "insert" => Kind::Insert,
        "update" => Kind::Update,
        "delete" => Kind::Delete,
        other => return Err(unknown_field(OWNER, other)),
    };
    let index = match value {
        Value::Null | Value::Undefined => return Err(missing_field(OWNER, name)),
        value => integral(OWNER, name, &value)?,
    };
    let index = usize::try_from(index).ok().filter(|index| *index < namespaces);
    let index = index
        .ok_or_else(|| Error::bad_value(format!("BulkWrite ops entry {at} has an invalid nsInfo index.")))?;
    Ok((kind, index))
}

impl Operation {
    /// Reads the operation at position `at`.
    pub(super) fn parse(
        call: &Call<'_>,
        (at, document): (usize, &DocBuf),
        namespaces: usize,
        variables: &Option<DocBuf>,
    ) -> Result<Operation> {
        let (kind, namespace) = outline(document, at, namespaces)?;
        let declared = match kind {
            Kind::Insert => INSERT,
            Kind::Update => UPDATE,
            Kind::Delete => DELETE,
        };
        let fields = Fields::read(OWNER, declared, document.as_raw())?;
        let mut has_generated_id = false;
        let statement = match kind {
            Kind::Insert => inserted(call, document, &fields).map(|(document, summary)| {
                has_generated_id = summary.id_differs_in_retry(call);
                WriteStatement::Insert(document)
            }),
            Kind::Update => {
                check_update(&fields)?;
                update_statement(call, document, &fields, &NAMES, variables)
            }
            Kind::Delete => {
                hint_of(&fields)?;
                let limit = (fields.bool("multi") != Some(true)).then_some(1);
                delete_statement(document, &fields, NAMES.filter, limit, variables)
            }
        };
        Ok(Operation { kind, namespace, statement, has_generated_id })
    }

    /// Whether it changes or removes all documents that match.
    pub(super) fn is_multi(&self) -> bool {
        self.statement.as_ref().is_ok_and(WriteStatement::is_multi)
    }
}

fn inserted(call: &Call<'_>, operation: &DocBuf, fields: &Fields<'_>) -> Result<(DocBuf, FieldSummary)> {
    let document = fields.element("document").ok_or_else(|| missing_field(OWNER, "document"))?;
    prepare_document(call, share(operation.bytes(), document.value))
}

/// Fails if a field has a type that no update can have.
fn check_update(fields: &Fields<'_>) -> Result<()> {
    hint_of(fields)?;
    match fields.value(NAMES.update) {
        Some(Value::Document(_) | Value::Array(_)) => Ok(()),
        Some(_) => Err(Error::failed_to_parse("Update argument must be either an object or an array")),
        None => Err(missing_field(OWNER, NAMES.update)),
    }
}
