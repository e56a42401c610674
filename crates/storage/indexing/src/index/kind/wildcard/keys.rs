//! The keys of a document in a wildcard index: one for each path with a value.
//!
//! A wildcard field has two encoded fields in an entry: the path as a string, and the value. The elements of an array
//! have the path of the array. Always holds: each value that a filter can see at an indexed path has a key with this
//! path, unless it is a document with fields, or an array in an array. Those have keys for their parts, or as a whole.

use base::{Code, Error, Result};
use document::key_values::{Arrays, Others, add_arrays, walk};
use document::{DocRef, Value};
use smallvec::SmallVec;

use super::{DOTTED_NAME, WildcardScope, array_mark, is_wildcard, wildcard};
use crate::index::kind::{Entry, VisitEntry};
use crate::index::{IndexSpec, KeyKind};

/// An array in a field beside a wildcard.
const ARRAY_BESIDE_WILDCARD: Code = Code(7_246_301);

/// Calls `visit` for every key that the document has in the index.
pub(super) fn entries(spec: &IndexSpec, document: DocRef<'_>, visit: &mut VisitEntry<'_>) -> Result<()> {
    let Some((position, scope)) = wildcard(spec) else { return Ok(()) };
    let kinds = entry_kinds(spec);
    let field = u16::try_from(position).unwrap_or(u16::MAX);
    let beside = || spec.key.iter().filter(|(_, kind)| !is_wildcard(*kind)).map(|(path, _)| path.as_str());
    walk(beside(), document, Others::Documents, &mut |others, arrays| {
        if let Some((field, _)) = arrays.first() {
            return Err(array_beside_wildcard(beside().nth(usize::from(*field)).unwrap_or_default()));
        }
        let (before, after) = others.split_at(position.min(others.len()));
        let mut visit_leaf = |path: Option<&str>, value: Option<Value<'_>>, arrays: &Arrays| {
            let wildcard = [path.map(Value::String), value];
            let values: SmallVec<[Option<Value<'_>>; 4]> =
                before.iter().copied().chain(wildcard).chain(after.iter().copied()).collect();
            visit(&Entry { kinds: &kinds, values: &values, arrays, payload: &[] })
        };
        let mut leaves = Leaves { scope, field, found: false, visit: &mut visit_leaf };
        leaves.document("", document, &Arrays::new())?;
        // The other fields find every document, even one without a path for the wildcard.
        if leaves.found || others.is_empty() { Ok(()) } else { visit_leaf(None, None, &Arrays::new()) }
    })
}

/// How each value of an entry is encoded. The value after the path is an ordered field.
fn entry_kinds(spec: &IndexSpec) -> SmallVec<[KeyKind; 4]> {
    let mut all = SmallVec::new();
    for (_, kind) in &spec.key {
        all.push(*kind);
        if is_wildcard(*kind) {
            all.push(kind.direction().into());
        }
    }
    all
}

/// Finds the paths of a document that are indexed, and their values.
struct Leaves<'s, 'v> {
    scope: WildcardScope<'s>,
    /// The position of the wildcard in the key.
    field: u16,
    /// Whether there was one.
    found: bool,
    /// Gets a path, its value, and the marks of the arrays on the path.
    visit: &'v mut Visit<'v>,
}

type Visit<'v> = dyn FnMut(Option<&str>, Option<Value<'_>>, &Arrays) -> Result<()> + 'v;

impl Leaves<'_, '_> {
    fn document(&mut self, prefix: &str, document: DocRef<'_>, arrays: &Arrays) -> Result<()> {
        for (name, value) in document.iter() {
            let path = if prefix.is_empty() { name.to_owned() } else { format!("{prefix}.{name}") };
            let dotted = name.contains('.').then(|| self.marked(arrays, DOTTED_NAME));
            let arrays = dotted.as_ref().unwrap_or(arrays);
            match value {
                Value::Array(array) => {
                    let arrays = self.marked(arrays, array_mark(&path));
                    if array.is_empty() {
                        self.leaf(&path, Value::Undefined, &arrays)?;
                    }
                    for element in array.iter() {
                        self.value(&path, element, &arrays)?;
                    }
                }
                value => self.value(&path, value, arrays)?,
            }
        }
        Ok(())
    }

    fn marked(&self, arrays: &Arrays, mark: u16) -> Arrays {
        let mut arrays = arrays.clone();
        add_arrays(&mut arrays, &Arrays::from_slice(&[(self.field, mark)]));
        arrays
    }

    fn value(&mut self, path: &str, value: Value<'_>, arrays: &Arrays) -> Result<()> {
        match value {
            Value::Document(document) if !document.is_empty() => self.document(path, document, arrays),
            value => self.leaf(path, value, arrays),
        }
    }

    fn leaf(&mut self, path: &str, value: Value<'_>, arrays: &Arrays) -> Result<()> {
        if !self.scope.has(path) {
            return Ok(());
        }
        self.found = true;
        (self.visit)(Some(path), Some(value), arrays)
    }
}

fn array_beside_wildcard(path: &str) -> Error {
    let message = format!(
        "Multikey is not allowed in the regular fields of a compound wildcard index: there is an array at '{path}'"
    );
    Error::new(ARRAY_BESIDE_WILDCARD, message)
}
