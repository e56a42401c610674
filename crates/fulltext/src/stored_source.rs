//! `storedSource`: the fields that a search with `returnStoredSource` returns.
//!
//! Nothing is stored twice, because the documents are in the same process. Invariant: `_id` is always returned.

use base::Result;
use bson::{Bson, Document};
use document::{DocBuf, DocRef, Value};

use crate::argument::Argument;
use crate::field::parse_path;

const PATHS_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct StoredSource {
    /// Whether the paths are those to keep, or those to remove.
    includes: bool,
    paths: Vec<String>,
}

impl StoredSource {
    pub(crate) fn parse(option: &Argument<'_>) -> Result<Option<StoredSource>> {
        if let Value::Boolean(stores_all) = option.value {
            return Ok(stores_all.then(|| StoredSource { includes: false, paths: Vec::new() }));
        }
        option.allow(&["include", "exclude"])?;
        let (mode, list) = option.one_of(&["include", "exclude"])?;
        let includes = mode == "include";
        let mut paths = Vec::from_iter(includes.then(|| "_id".to_owned()));
        for path in list.list(1..=PATHS_MAX)? {
            let path = parse_path(&path)?;
            if path.split('.').next() != Some("_id") {
                paths.push(path.to_owned());
            }
        }
        Ok(Some(StoredSource { includes, paths }))
    }

    pub(crate) fn project(&self, document: DocBuf) -> Result<DocBuf> {
        if self.paths.is_empty() {
            return Ok(document);
        }
        DocBuf::encode(
            &self.fields(document.as_doc(), &Vec::from_iter(self.paths.iter().map(String::as_str))),
        )
    }

    fn fields(&self, document: DocRef<'_>, paths: &[&str]) -> Document {
        let field = |(name, value): (&str, Value<'_>)| {
            if paths.contains(&name) {
                return self.includes.then(|| (name.to_owned(), value.to_bson()));
            }
            let below =
                Vec::from_iter(paths.iter().filter_map(|path| path.strip_prefix(name)?.strip_prefix('.')));
            Some((name.to_owned(), self.value(value, &below)?))
        };
        document.iter().filter_map(field).collect()
    }

    fn value(&self, value: Value<'_>, paths: &[&str]) -> Option<Bson> {
        match value {
            Value::Document(document) if !paths.is_empty() => Some(self.fields(document, paths).into()),
            Value::Array(array) if !paths.is_empty() => {
                Some(array.iter().filter_map(|element| self.value(element, paths)).collect())
            }
            _ => (!self.includes).then(|| value.to_bson()),
        }
    }
}
