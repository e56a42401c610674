//! `storedSource`: the fields that a search with `returnStoredSource` returns.
//!
//! Nothing is stored twice, because the documents are in the same process. Invariant: `_id` is always returned.

use base::Result;
use document::value::{ElementNames, RawElement};
use document::{DocBuf, DocWriter, RawDoc, Value};

use crate::argument::Argument;
use crate::field::parse_path;

const PATHS_MAX: usize = 1024;
const CAPACITY_MAX: usize = 1024;
/// The tags of BSON.
const DOCUMENT: u8 = 3;
const ARRAY: u8 = 4;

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

    /// It copies bytes, because a tree of a large document takes many times its size.
    pub(crate) fn project(&self, document: DocBuf) -> DocBuf {
        if self.paths.is_empty() {
            return document;
        }
        let mut out = DocWriter::with_capacity(document.bytes().len().min(CAPACITY_MAX));
        self.fields(document.bytes(), &Vec::from_iter(self.paths.iter().map(String::as_bytes)), &mut out);
        out.finish().expect("a part of a document is a document")
    }

    fn fields(&self, document: &[u8], paths: &[&[u8]], out: &mut DocWriter) {
        for field in elements(document) {
            if !paths.contains(&field.name) {
                let below = paths.iter().filter_map(|path| path.strip_prefix(field.name)?.strip_prefix(b"."));
                self.element(&field, &Vec::from_iter(below), out);
            } else if self.includes {
                out.element(&field);
            }
        }
    }

    fn element(&self, element: &RawElement<'_>, paths: &[&[u8]], out: &mut DocWriter) {
        match element.tag {
            DOCUMENT if !paths.is_empty() => {
                out.nested(element.name, false, |out| self.fields(element.value, paths, out))
            }
            ARRAY if !paths.is_empty() => out.nested(element.name, true, |out| {
                let mut names = ElementNames::default();
                for inner in elements(element.value)
                    .filter(|inner| !self.includes || matches!(inner.tag, DOCUMENT | ARRAY))
                {
                    self.element(&RawElement { name: names.next_name(), ..inner }, paths, out);
                }
            }),
            _ if self.includes => {}
            _ => out.element(element),
        }
    }
}

fn elements(document: &[u8]) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = RawDoc::new(document).iter();
    std::iter::from_fn(move || fields.next_element())
}
