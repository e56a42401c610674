//! The other collections that a pipeline reads.

use bson::{Bson, Document};

/// The names of the collections that the stages read in addition to their input, with those of pipelines within stages.
/// They are in the pipeline's own database.
pub fn referenced_collections(stages: &[Bson]) -> Vec<&str> {
    let mut names = Vec::new();
    collect(stages, &mut names);
    names
}

fn collect<'a>(stages: &'a [Bson], names: &mut Vec<&'a str>) {
    for (name, argument) in stages.iter().filter_map(Bson::as_document).flat_map(Document::iter) {
        let options = argument.as_document();
        let option = |name: &str| options.and_then(|options| options.get(name));
        match name.as_str() {
            "$lookup" | "$graphLookup" => names.extend(option("from").and_then(Bson::as_str)),
            "$unionWith" => names.extend(argument.as_str().or_else(|| option("coll")?.as_str())),
            "$facet" => {
                let facets = options.into_iter().flat_map(Document::values).filter_map(Bson::as_array);
                facets.for_each(|facet| collect(facet, names));
            }
            _ => {}
        }
        if let Some(Bson::Array(inner)) = option("pipeline") {
            collect(inner, names);
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::{bson, doc};

    use super::*;

    #[test]
    fn collections_are_found_at_every_depth() {
        let inner = bson!([{ "$graphLookup": { "from": "d" } }]);
        let stages = [
            Bson::from(doc! { "$match": { "pipeline": 1 } }),
            doc! { "$unionWith": "a" }.into(),
            doc! { "$facet": { "x": [{ "$unionWith": { "coll": "b" } }] } }.into(),
            doc! { "$lookup": { "from": "c", "pipeline": inner } }.into(),
        ];
        assert_eq!(referenced_collections(&stages), ["a", "b", "c", "d"]);
    }
}
