//! The columns that the caller of a [`Writer`](crate::Writer) has chosen, and their values in a document.
//!
//! Always holds: a column is reported if it stays empty, or if it misses values because its path lacks a position in an array.

use bson::{Bson, Document};

use crate::problem::excerpt;

/// What the documents so far have had at the path of a column. A later variant replaces an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Nothing,
    Value,
    /// The elements of an array have the values. The path of the array has this length.
    Array(usize),
}

/// One finding for each column.
pub(crate) struct Selection(Vec<Finding>);

impl Selection {
    pub(crate) fn new(columns: &[String]) -> Selection {
        Selection(vec![Finding::Nothing; columns.len()])
    }

    /// Puts the value for each of the `columns` into its cell.
    pub(crate) fn place<'d>(
        &mut self,
        document: &'d Document,
        columns: &[String],
        cells: &mut [Option<&'d Bson>],
    ) {
        for ((cell, path), finding) in cells.iter_mut().zip(columns).zip(&mut self.0) {
            *cell = lookup(document, path);
            let found = match cell {
                Some(_) => Finding::Value,
                None => crossed_array(document, path).map_or(Finding::Nothing, Finding::Array),
            };
            *finding = found.max(*finding);
        }
    }

    /// A sentence for each column that lacks values.
    pub(crate) fn warnings(&self, columns: &[String]) -> Vec<String> {
        let sentence = |(path, finding): (&String, &Finding)| match finding {
            Finding::Value => None,
            Finding::Nothing => {
                Some(format!("the column {path:?} is empty, because no document has this field"))
            }
            Finding::Array(length) => {
                let (array, rest) = path.split_at_checked(*length)?;
                let (whole, first) = (excerpt(array), excerpt(&format!("{array}.0{rest}")));
                Some(format!(
                    "the column {path:?} is empty where {whole} is an array; export {whole}, or an element such as {first}"
                ))
            }
        };
        columns.iter().zip(&self.0).filter_map(sentence).collect()
    }
}

/// The value at a path such as `address.city`, `items.0.name` or `items[0].name`.
fn lookup<'d>(document: &'d Document, path: &str) -> Option<&'d Bson> {
    document.get(path).or_else(|| {
        // A name may have dots and brackets too.
        path.match_indices(['.', '['])
            .find_map(|(at, _)| descend(document.get(path.get(..at)?)?, path.get(at..)?))
    })
}

/// Follows the `rest` of a path, which is empty or begins with a dot or a bracket.
fn descend<'d>(value: &'d Bson, rest: &str) -> Option<&'d Bson> {
    match value {
        _ if rest.is_empty() => Some(value),
        Bson::Document(inner) => lookup(inner, rest.strip_prefix('.')?),
        Bson::Array(elements) => {
            let (position, rest) = match rest.strip_prefix('.') {
                Some(rest) => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
                None => rest.strip_prefix('[')?.split_once(']')?,
            };
            descend(elements.get(position.parse::<usize>().ok()?)?, rest)
        }
        _ => None,
    }
}

/// The length of the start of `path` that leads to an array, if a document in this array has the rest of the path.
fn crossed_array(document: &Document, path: &str) -> Option<usize> {
    path.match_indices('.').find_map(|(at, _)| {
        let (elements, rest) = (lookup(document, path.get(..at)?)?.as_array()?, path.get(at + 1..)?);
        let has_rest =
            |inner: &Document| lookup(inner, rest).is_some() || crossed_array(inner, rest).is_some();
        elements.iter().filter_map(Bson::as_document).any(has_rest).then_some(at)
    })
}
