//! A diff as the `updateDescription` of a change event.

use std::collections::BTreeSet;

use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Result};
use bson::Bson;

use crate::diff_steps::{APPEND, IN_ARRAY, IN_DOCUMENT, REMOVE, SET, TRUNCATE, changes};
use crate::value::{ArrayRef, DocBuf, DocWriter, RawDoc, RawElement, Value};

/// Most bytes of a description. Each path repeats the names above it, so it may be far larger than its diff.
const BYTES_MAX: usize = 4 * DOCUMENT_BYTES_MAX;

/// The parts of a description, and the path of the value that is being described.
struct Description<'a> {
    updated: DocWriter,
    removed: Vec<String>,
    truncated: Vec<(String, i32)>,
    ambiguous: Option<DocWriter>,
    /// Each name, and whether it is that of an element.
    path: Vec<(&'a [u8], bool)>,
    path_bytes: usize,
}

/// The `updateDescription` of a diff, if wanted with `disambiguatedPaths`. Fails with `BSONObjectTooLarge` (10334).
pub fn describe(diff: RawDoc<'_>, disambiguates: bool) -> Result<DocBuf> {
    let mut description = Description {
        updated: DocWriter::with_capacity(diff.bytes().len()),
        removed: Vec::new(),
        truncated: Vec::new(),
        ambiguous: disambiguates.then(|| DocWriter::with_capacity(8)),
        path: Vec::new(),
        path_bytes: 0,
    };
    description.add_steps(diff, false)?;
    description.finish().ok_or_else(too_large)
}

/// The size of a diff in MongoDB's format. It shows a value that a pipeline has computed as a whole unless this is smaller.
pub fn mongodb_bytes(diff: RawDoc<'_>, is_array: bool) -> usize {
    // A document has a section for each kind of step that it needs. An array has a mark, and the kind in each name.
    let (mut bytes, mut sections) = (if is_array { 9 } else { 5 }, [false; 3]);
    for (kind, field) in changes(diff) {
        let value_bytes = match kind {
            IN_DOCUMENT | IN_ARRAY if field.is_document() => {
                mongodb_bytes(RawDoc::new(field.value), kind == IN_ARRAY)
            }
            REMOVE => 1,
            _ => field.value.len(),
        };
        let section =
            [SET, APPEND, REMOVE].iter().zip(&mut sections).find(|(own, _)| **own == kind && !is_array);
        let kind_bytes = section.map_or(1, |(_, exists)| if std::mem::replace(exists, true) { 0 } else { 8 });
        bytes += 2 + kind_bytes + field.name.len() + value_bytes;
    }
    bytes
}

impl<'a> Description<'a> {
    fn add_steps(&mut self, diff: RawDoc<'a>, is_array: bool) -> Result<()> {
        let all = || changes(diff);
        // A field that has moved is removed and added again, and was only updated.
        let mut added: Option<BTreeSet<&[u8]>> = None;
        let find_added = || all().filter(|(kind, _)| *kind == APPEND).map(|(_, field)| field.name).collect();
        let mut steps: Vec<_> = all().collect();
        if !is_array {
            // MongoDB's order: changed fields, added fields, and then the changes inside of fields.
            steps.sort_by_key(|(kind, field)| match *kind {
                APPEND => (1, None),
                IN_DOCUMENT | IN_ARRAY => (2, Some(applied_order(field.name))),
                _ => (0, Some(applied_order(field.name))),
            });
        }
        for (kind, field) in steps {
            if let (TRUNCATE, Some(Value::Int32(length))) = (kind, field.decode()) {
                let path = self.name_path()?;
                self.truncated.push((path, length));
                continue;
            }
            self.path.push((field.name, is_array));
            match kind {
                SET | APPEND => {
                    let path = self.name_path()?;
                    self.updated.element(&RawElement { name: path.as_bytes(), ..field });
                }
                REMOVE if !added.get_or_insert_with(find_added).contains(field.name) => {
                    let path = self.name_path()?;
                    self.removed.push(path);
                }
                IN_DOCUMENT | IN_ARRAY if field.is_document() => {
                    self.add_steps(RawDoc::new(field.value), kind == IN_ARRAY)?;
                }
                _ => {}
            }
            self.path.pop();
        }
        Ok(())
    }

    /// The current path with dots. Lists its parts if a reader could divide it in another way, or take a name for an index.
    fn name_path(&mut self) -> Result<String> {
        let names = || self.path.iter().map(|(name, _)| String::from_utf8_lossy(name));
        let path = names().collect::<Vec<_>>().join(".");
        self.path_bytes += path.len();
        if self.path_bytes > BYTES_MAX {
            return Err(too_large());
        }
        let is_ambiguous = |(depth, (name, is_element)): (usize, &(&[u8], bool))| {
            name.contains(&b'.') || depth > 0 && is_index(name) && !is_element
        };
        if let Some(ambiguous) = &mut self.ambiguous
            && self.path.iter().enumerate().any(is_ambiguous)
        {
            let parts = names().zip(&self.path).map(|(name, (_, is_element))| match name.parse() {
                Ok(index) if *is_element => Bson::Int32(index),
                _ => Bson::String(name.into_owned()),
            });
            ambiguous.field(&path, &Value::Array(ArrayRef::Tree(&parts.collect::<Vec<_>>())));
        }
        Ok(path)
    }

    fn finish(self) -> Option<DocBuf> {
        let updated = self.updated.finish()?;
        let mut out = DocWriter::with_capacity(updated.bytes().len() + 96);
        out.field("updatedFields", &Value::Document(updated.as_doc()));
        out.array(b"removedFields", self.removed.iter().map(|path| Value::String(path)));
        let cut = |(path, length)| bson::bson!({ "field": path, "newSize": length });
        let truncated: Vec<Bson> = self.truncated.into_iter().map(cut).collect();
        out.array(b"truncatedArrays", truncated.iter().map(Value::from));
        if let Some(ambiguous) = self.ambiguous {
            out.field("disambiguatedPaths", &Value::Document(ambiguous.finish()?.as_doc()));
        }
        out.finish()
    }
}

/// Whether an element of an array could have this name.
fn is_index(name: &[u8]) -> bool {
    !matches!(name, [] | [b'0', _, ..]) && name.iter().all(u8::is_ascii_digit)
}

/// Sorts names as operators are applied: numbers by value, and then the others.
fn applied_order(name: &[u8]) -> (usize, &[u8]) {
    (if is_index(name) { name.len() } else { usize::MAX }, name)
}

fn too_large() -> Error {
    let message = format!("The description of an update has more than {} MiB", BYTES_MAX >> 20);
    Error::new(Code::BSON_OBJECT_TOO_LARGE, message)
}
