//! Whether the documents that a `$lookup` finds depend on chance. Rows then share neither a result nor a read: each has its own draw.

use std::collections::BTreeSet;

use base::Result;
use bson::Bson;
use catalog::Catalog;
use document::pipeline::{Lookup, referenced_collections};

use super::scope::Scope;

/// Whether the pipeline of a `$lookup` draws random numbers, or that of a view which it reads. Call it after the first read, which
/// brings the views into this node's copy of the catalog.
pub(super) fn is_random(lookup: &Lookup, scope: &Scope, catalog: &Catalog) -> Result<bool> {
    let stages = lookup.pipeline.as_ref().map_or(&[][..], |pipeline| &pipeline.stages);
    let names = referenced_collections(stages).into_iter().chain(lookup.from.as_deref());
    let (mut left, mut seen): (Vec<String>, _) = (names.map(str::to_owned).collect(), BTreeSet::new());
    while let Some(name) = left.pop() {
        if seen.insert(name.clone())
            && let Some(view) = catalog.resolve_view(&scope.collection(&name))?
        {
            if view.pipeline.iter().any(draws) {
                return Ok(true);
            }
            left.extend(referenced_collections(&view.pipeline).into_iter().map(str::to_owned));
        }
    }
    Ok(stages.iter().any(draws))
}

fn draws(text: &Bson) -> bool {
    match text {
        Bson::Document(fields) => fields.iter().any(|(name, value)| {
            matches!(name.as_str(), "$rand" | "$sample" | "$sampleRate") || draws(value)
        }),
        Bson::Array(elements) => elements.iter().any(draws),
        _ => false,
    }
}
