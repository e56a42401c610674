//! The definition of a search index of the type `vectorSearch`: which fields have vectors, and how they are compared. The mappings
//! of an index of the type `search` can say the same.
//!
//! Options that tune the indexes of MongoDB are accepted, and change nothing.

use std::collections::BTreeSet;

use base::{Code, Error, Result};

use super::{Similarity, elements_of, refused};
use crate::number::Number;
use crate::path::Path;
use crate::value::{DocRef, Value};

/// The greatest number of dimensions of a vector.
const DIMENSIONS_MAX: i64 = 8192;

/// A parsed definition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VectorIndex {
    fields: Vec<VectorField>,
    /// The fields that the filter of a search can use.
    filters: Vec<String>,
    /// The paths of dynamic mappings, each with its dot. A filter can use the fields in them too, but must read documents for that.
    dynamic_prefixes: Vec<String>,
    /// The tokens with a normalizer. A filter cannot use them, because it compares strings as they are.
    normalized: Vec<String>,
    /// Whether a search can ask for the stored fields only. It gets the whole documents then, too.
    stores_source: bool,
}

/// A field with vectors.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorField {
    /// Its path.
    pub path: Path,
    /// The number of elements of each vector.
    pub dimensions: usize,
    /// How vectors are compared.
    pub similarity: Similarity,
}

impl VectorIndex {
    /// Reads a definition: `{fields: [{type: "vector", path, numDimensions, similarity}, {type: "filter", path}]}`. Fails with
    /// `UnknownError` (8), or with `CommandFailed` (125) for the option `nestedRoot`, which is not supported.
    pub fn parse(definition: DocRef<'_>) -> Result<VectorIndex> {
        let mut index = VectorIndex::default();
        for (name, value) in definition.iter() {
            match (name, value) {
                ("fields", Value::Array(_)) | ("numPartitions", _) => {}
                ("fields", _) => return Err(refused("\"fields\" must be an array")),
                ("storedSource", Value::Document(_)) => index.stores_source = true,
                ("storedSource", Value::Boolean(false)) => {}
                ("storedSource", _) => {
                    return Err(refused(
                        "\"storedSource\" must be false, or a document with \"include\" or \"exclude\"",
                    ));
                }
                // The catalog reads it.
                ("approximate", Value::Boolean(_)) => {}
                ("approximate", _) => return Err(refused("\"approximate\" must be a boolean")),
                ("nestedRoot", _) => {
                    let message = "vectorSearch indexes do not support \"nestedRoot\": keep each vector in a document of its own";
                    return Err(Error::new(Code::COMMAND_FAILED, message));
                }
                _ => return Err(refused(format!("unrecognized field \"{name}\" in the index definition"))),
            }
        }
        let mut paths = BTreeSet::new();
        for field in elements_of(definition.get("fields")) {
            let field = field.as_document().ok_or_else(|| refused("\"fields\" must have documents"))?;
            index.add(field, &mut paths)?;
        }
        match paths.is_empty() {
            true => Err(refused("\"fields\" must have a field of the type \"vector\"")),
            false => Ok(index),
        }
    }

    fn add<'a>(&mut self, field: DocRef<'a>, paths: &mut BTreeSet<&'a str>) -> Result<()> {
        let text = |name: &str| {
            let value = field.get(name).and_then(|value| value.as_str());
            value.ok_or_else(|| refused(format!("\"fields.{name}\" is required, and must be a string")))
        };
        let path = text("path")?;
        if !paths.insert(path) {
            return Err(refused(format!("\"fields\" has the path \"{path}\" twice")));
        }
        match text("type")? {
            "filter" => self.filters.push(path.to_owned()),
            "vector" => self.fields.push(VectorField::parse(path, field, "numDimensions")?),
            other => {
                let message = format!(
                    "fields of the type \"{other}\" are not supported: use \"vector\" and \"filter\""
                );
                return Err(refused(message));
            }
        }
        Ok(())
    }

    /// The vectors in the definition of a text index, which `fulltext` checks otherwise. `None` if it has none. Fails like
    /// [`VectorIndex::parse`].
    pub fn of_mappings(definition: DocRef<'_>) -> Result<Option<VectorIndex>> {
        let stores_source = !matches!(definition.get("storedSource"), None | Some(Value::Boolean(false)));
        let mut index = VectorIndex { stores_source, ..VectorIndex::default() };
        if let Some(Value::Document(mappings)) = definition.get("mappings") {
            index.add_mapping("", mappings)?;
        }
        Ok(Some(index).filter(|index| !index.fields.is_empty()))
    }

    fn add_mapping(&mut self, prefix: &str, mapping: DocRef<'_>) -> Result<()> {
        if matches!(mapping.get("dynamic"), Some(Value::Boolean(true) | Value::Document(_))) {
            self.dynamic_prefixes.push(prefix.to_owned());
        }
        let Some(Value::Document(fields)) = mapping.get("fields") else { return Ok(()) };
        for (name, types) in fields.iter() {
            let path = format!("{prefix}{name}");
            for options in elements_of(Some(types)).chain([types]).filter_map(|options| options.as_document())
            {
                let text = |name| options.get(name).and_then(|value| value.as_str());
                match text("type").unwrap_or_default() {
                    "document" => self.add_mapping(&format!("{path}."), options)?,
                    "knnVector" => self.fields.push(VectorField::parse(&path, options, "dimensions")?),
                    "vector" => self.fields.push(VectorField::parse(&path, options, "numDimensions")?),
                    "token" if text("normalizer").is_some_and(|normalizer| normalizer != "none") => {
                        self.normalized.push(path.clone());
                    }
                    "boolean" | "date" | "number" | "objectId" | "token" | "uuid"
                        if !self.filters.contains(&path) =>
                    {
                        self.filters.push(path.clone());
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Its fields with vectors.
    pub fn fields(&self) -> &[VectorField] {
        &self.fields
    }

    /// The paths that the filter of a search can use.
    pub fn filters(&self) -> &[String] {
        &self.filters
    }

    /// The paths of its vectors.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        self.fields.iter().map(|field| field.path.to_string())
    }

    /// The field with vectors at a path. Fails with `UnknownError` (8) if there is none.
    pub fn field(&self, path: &str) -> Result<&VectorField> {
        let field = self.fields.iter().find(|field| field.path.to_string() == path);
        field.ok_or_else(|| refused(format!("Path '{path}' needs to be indexed as vector")))
    }

    /// Whether a filter can use the field.
    pub(super) fn filters_by(&self, path: &str) -> bool {
        let is_in = |paths: &[String]| paths.iter().any(|known| known == path);
        let is_dynamic = || self.dynamic_prefixes.iter().any(|prefix| path.starts_with(prefix));
        !is_in(&self.normalized) && (is_in(&self.filters) || is_dynamic())
    }

    /// Whether a search can ask for the stored fields only.
    pub(crate) fn stores_source(&self) -> bool {
        self.stores_source
    }
}

impl VectorField {
    /// `dimensions_name` is the option with the number of dimensions.
    fn parse(path: &str, options: DocRef<'_>, dimensions_name: &str) -> Result<VectorField> {
        let name = options.get("similarity").and_then(|name| name.as_str());
        let name = name.ok_or_else(|| refused("\"fields.similarity\" is required, and must be a string"))?;
        let similarity = Similarity::parse(name).ok_or_else(|| {
            refused(format!("\"similarity\" must be cosine, dotProduct or euclidean, not {name}"))
        })?;
        let number = options.get(dimensions_name).as_ref().and_then(Number::of).and_then(Number::integer);
        let within = number.filter(|number| (1..=DIMENSIONS_MAX).contains(number));
        let dimensions = within.and_then(|number| usize::try_from(number).ok());
        let dimensions = dimensions.ok_or_else(|| {
            refused(format!("\"{dimensions_name}\" must be within bounds [1, {DIMENSIONS_MAX}]"))
        })?;
        Ok(VectorField { path: Path::parse(path), dimensions, similarity })
    }
}
