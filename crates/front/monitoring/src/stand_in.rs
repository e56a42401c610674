//! A read that stands for a query shape, so that it can be planned although the shape has no values.
//!
//! It has the conditions that an ordinary index can serve, with invented values. Others are left out, because most of them do not
//! parse with a placeholder. Always holds: it is only planned, and never executed.

use bson::{Bson, Document};

use crate::profiler::shape::QueryShape;
use crate::summary::example;

/// The example of a shape for `advice`. `None` if it reads nothing, or needs a special index.
pub(crate) fn of(shape: &QueryShape) -> Option<Document> {
    let command = shape.command.as_raw();
    let mut read = example(command.iter().next()?.0, command, &[])?;
    if let Some(Bson::Document(first)) = read.get_array_mut("pipeline").ok()?.first_mut()
        && let Ok(filter) = first.get_document_mut("$match")
    {
        *filter = indexable(filter)?;
    }
    Some(read)
}

/// A filter, or the operators on one of its paths.
fn indexable(masked: &Document) -> Option<Document> {
    let mut kept = Document::new();
    for (name, value) in masked {
        let value = match (name.as_str(), value) {
            ("$text" | "$near" | "$nearSphere", _) => return None,
            ("$and" | "$or", Bson::Array(clauses)) => clauses
                .iter()
                .map(|clause| indexable(clause.as_document()?))
                .collect::<Option<Vec<_>>>()?
                .into(),
            // With one value for both, a range would be empty.
            ("$gt" | "$gte", _) => "a".into(),
            ("$lt" | "$lte", _) => "z".into(),
            ("$eq" | "$in" | "$all", _) => value.clone(),
            ("$regex", _) if value.as_str() != Some("?") && !masked.contains_key("$options") => value.clone(),
            (name, _) if name.starts_with('$') && name != "$elemMatch" => continue,
            (_, Bson::Document(inner)) => match indexable(inner)? {
                inner if inner.is_empty() => continue,
                inner => inner.into(),
            },
            _ => value.clone(),
        };
        kept.insert(name, value);
    }
    Some(kept)
}
