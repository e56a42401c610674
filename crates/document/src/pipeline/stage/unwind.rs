//! `$unwind`: one row for each element of an array.

use base::{Code, Error, Result};
use bson::{Bson, Document};

use super::{Stage, Step};
use crate::context::{EvalContext, Variables};
use crate::path::{Path, parse_field_path};
use crate::pipeline::row::{Row, remove_path, set_path};
use crate::pipeline::runner::{Emit, Flow};
use crate::value::{ArrayRef, DocRef, RawElement, Value};

/// A parsed `$unwind`.
#[derive(Clone, Debug)]
pub struct Unwind {
    /// The path of the array.
    pub path: Path,
    /// Whether rows without elements are kept.
    pub preserves_empty: bool,
    /// The path at which the index of the element is added.
    pub index_field: Option<Path>,
}

impl Unwind {
    /// Adds the index of the element to a row, if it is wanted.
    pub fn add_index(&self, row: &mut Document, index: Bson) {
        if let Some(field) = &self.index_field {
            set_path(row, field.parts(), index);
        }
    }
}

pub(super) fn parse(argument: &Value<'_>, _: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let refuse = |code, message: String| Err(Error::new(Code(code), message));
    let (mut path, mut preserves_empty, mut index_field) = (None, false, None);
    match argument {
        Value::String(text) => path = Some(*text),
        Value::Document(document) => {
            for (name, value) in document.iter() {
                let kind = value.kind().name();
                match (name, value) {
                    ("path", Value::String(text)) => path = Some(text),
                    ("path", _) => {
                        return refuse(
                            28808,
                            format!("expected a string as the path for $unwind stage, got {kind}"),
                        );
                    }
                    ("preserveNullAndEmptyArrays", Value::Boolean(flag)) => preserves_empty = flag,
                    ("preserveNullAndEmptyArrays", _) => {
                        let option = "the preserveNullAndEmptyArrays option to $unwind stage";
                        return refuse(28809, format!("expected a boolean for {option}, got {kind}"));
                    }
                    ("includeArrayIndex", Value::String(text)) if !text.is_empty() => {
                        index_field = Some(text)
                    }
                    ("includeArrayIndex", _) => {
                        let option = "the includeArrayIndex  option to $unwind stage";
                        return refuse(
                            28810,
                            format!("expected a non-empty string for {option}, got {kind}"),
                        );
                    }
                    _ => return refuse(28811, format!("unrecognized option to $unwind stage: {name}")),
                }
            }
        }
        other => {
            let kind = other.kind().name();
            let message = format!(
                "expected either a string or an object as specification for $unwind stage, got {kind}"
            );
            return refuse(15981, message);
        }
    }
    let path = match path {
        Some(path) if !path.is_empty() => path,
        _ => return refuse(28812, "no path specified to $unwind stage".to_owned()),
    };
    let Some(path) = path.strip_prefix('$') else {
        return refuse(28818, format!("path option to $unwind stage should be prefixed with a '$': {path}"));
    };
    if path.contains('\0') {
        return refuse(16419, "field path must not contain embedded null characters".to_owned());
    }
    let index_field = match index_field {
        Some(text) if text.starts_with('$') => {
            let message = format!(
                "includeArrayIndex option to $unwind stage should not be prefixed with a '$': {text}"
            );
            return refuse(28822, message);
        }
        Some(text) => Some(parse_field_path(text)?),
        None => None,
    };
    out.push(Stage::Unwind(Unwind { path: parse_field_path(path)?, preserves_empty, index_field }));
    Ok(())
}

pub(super) struct UnwindStep {
    unwind: Unwind,
}

impl UnwindStep {
    pub(super) fn new(unwind: Unwind) -> UnwindStep {
        UnwindStep { unwind }
    }

    /// Emits a copy of a row's bytes for each element. `None` if the row needs a tree, or has no elements.
    fn unwind_bytes(&self, row: &Row, cx: &EvalContext, emit: Emit<'_>) -> Result<Option<Flow>> {
        let (path, array) = (self.unwind.path.parts(), nested(row.as_doc(), &self.unwind.path));
        let (Some(Value::Array(ArrayRef::Raw(array))), None) = (array, &self.unwind.index_field) else {
            return Ok(None);
        };
        let (mut elements, mut flow) = (array.iter(), None);
        while let Some(element) = elements.next_element().filter(|_| flow != Some(Flow::Done)) {
            let unwound =
                row.with_field(path, &|writer, name| writer.element(&RawElement { name, ..element }));
            // It depends on the row alone, so it happens at the first element or never.
            let Some(unwound) = unwound else { return Ok(None) };
            cx.read_document(unwound.as_doc())?;
            flow = Some(emit(unwound.with_metadata(row.metadata()))?);
        }
        Ok(flow)
    }

    /// Emits a row unchanged, but with a null index if one is requested.
    fn emit_whole(&self, row: Row, emit: Emit<'_>) -> Result<Flow> {
        if self.unwind.index_field.is_none() {
            return emit(row);
        }
        let metadata = row.metadata().cloned();
        let mut document = row.into_tree();
        self.unwind.add_index(&mut document, Bson::Null);
        emit(Row::Tree(document).with_metadata(metadata.as_ref()))
    }
}

impl Step for UnwindStep {
    fn push(&mut self, row: Row, cx: &EvalContext, emit: Emit<'_>) -> Result<Flow> {
        cx.read_document(row.as_doc())?;
        if let Some(flow) = self.unwind_bytes(&row, cx, emit)? {
            return Ok(flow);
        }
        let preserves = self.unwind.preserves_empty;
        let elements: Vec<Bson> = match nested(row.as_doc(), &self.unwind.path) {
            Some(Value::Array(array)) => array.iter().map(|element| element.to_bson()).collect(),
            None | Some(Value::Null | Value::Undefined) => {
                return if preserves { self.emit_whole(row, emit) } else { Ok(Flow::More) };
            }
            Some(_) => return self.emit_whole(row, emit),
        };
        let metadata = row.metadata().cloned();
        let mut document = row.into_tree();
        if elements.is_empty() {
            if !preserves {
                return Ok(Flow::More);
            }
            remove_path(&mut document, self.unwind.path.parts());
            return self.emit_whole(Row::Tree(document).with_metadata(metadata.as_ref()), emit);
        }
        // Do not copy the array into every row.
        set_path(&mut document, self.unwind.path.parts(), Bson::Null);
        for (index, element) in (0_i64..).zip(elements) {
            cx.read_document(DocRef::Tree(&document))?;
            let mut unwound = document.clone();
            set_path(&mut unwound, self.unwind.path.parts(), element);
            self.unwind.add_index(&mut unwound, Bson::Int64(index));
            if emit(Row::Tree(unwound).with_metadata(metadata.as_ref()))? == Flow::Done {
                return Ok(Flow::Done);
            }
        }
        Ok(Flow::More)
    }
}

/// The value at the path, without traversing arrays.
fn nested<'a>(document: DocRef<'a>, path: &Path) -> Option<Value<'a>> {
    let (last, parents) = path.parts().split_last()?;
    let mut document = document;
    for parent in parents {
        document = document.get(&parent.name)?.as_document()?;
    }
    document.get(&last.name)
}
