//! A block of stored columns in memory, which uses each freedom that the interface leaves to a format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use document::batch::{ColumnId, Dictionary, StoredBlock, StoredColumn, Tags, range_word, tag};
use document::value::RawElement;
use document::{DocBuf, RawDoc, Value};

#[derive(Debug)]
pub(crate) struct Block {
    nodes: Vec<Node>,
    /// The number of documents that were assembled.
    pub(crate) written: AtomicUsize,
}

#[derive(Debug)]
struct Node {
    column: StoredColumn,
    documents: Vec<Vec<u8>>,
    fields: BTreeMap<Vec<u8>, ColumnId>,
    elements: Option<ColumnId>,
}

fn fields_of(document: &[u8]) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = RawDoc::new(document).iter();
    std::iter::from_fn(move || fields.next_element())
}

impl Block {
    /// `is_whole` says whether the next nested value becomes an entry of a dictionary.
    pub(crate) fn of(documents: &[DocBuf], is_whole: &dyn Fn() -> bool) -> Arc<Block> {
        let rows = documents
            .iter()
            .map(|row| Some(RawElement { tag: tag::DOCUMENT, name: &[], value: row.bytes() }));
        let mut block = Block { nodes: Vec::new(), written: AtomicUsize::new(0) };
        block.add(rows.collect(), is_whole);
        Arc::new(block)
    }

    fn add(&mut self, values: Vec<Option<RawElement<'_>>>, is_whole: &dyn Fn() -> bool) -> ColumnId {
        let (id, mut documents, mut elements, mut entries) =
            (self.nodes.len(), Vec::new(), Vec::new(), Vec::new());
        let (mut tags, mut words) = (Vec::new(), Vec::new());
        for value in values {
            let raw = value.unwrap_or(RawElement { tag: tag::MISSING, name: &[], value: &[] });
            let (tag, word) = match raw.decode() {
                None | Some(Value::Null) => (raw.tag, [i64::MIN, 1, i64::MAX, -1][words.len() % 4]),
                Some(Value::Int32(number)) => (raw.tag, number.into()),
                Some(Value::Int64(word) | Value::DateTime(word)) => (raw.tag, word),
                Some(Value::Double(number)) => (raw.tag, number.to_bits().cast_signed()),
                Some(Value::Boolean(flag)) => (raw.tag, flag.into()),
                Some(Value::Document(_)) if id == 0 || !is_whole() => {
                    documents.push(raw.value.to_vec());
                    (tag::FIELDS, documents.len() as i64 - 1)
                }
                Some(Value::Array(array)) if !is_whole() => {
                    elements.extend(fields_of(raw.value).map(Some));
                    (tag::ELEMENTS, range_word((elements.len() - array.len()) as u32, array.len() as u32))
                }
                Some(other) => {
                    let entry = other.as_str().map_or(raw.value, str::as_bytes);
                    let code = entries.iter().position(|known| *known == entry).unwrap_or(entries.len());
                    entries.resize(entries.len().max(code + 1), entry);
                    (raw.tag, code as i64)
                }
            };
            tags.push(tag);
            words.push(word);
        }
        while words.pop_if(|word| *word == 0).is_some() {}
        let tags =
            if tags.iter().all(|tag| *tag == tags[0]) { Tags::Uniform(tags[0]) } else { Tags::Mixed(tags) };
        let ends = entries.iter().scan(0, |end, entry| {
            *end += entry.len() as u32;
            Some(*end)
        });
        let dictionary = Arc::new(Dictionary::new(entries.concat().into(), ends.collect()));
        self.nodes.push(Node {
            column: StoredColumn { tags, words, dictionary },
            documents: documents.clone(),
            fields: BTreeMap::new(),
            elements: None,
        });
        self.nodes[id].elements = (!elements.is_empty()).then(|| self.add(elements, is_whole));
        for RawElement { name, .. } in documents.iter().flat_map(|document| fields_of(document)) {
            if !self.nodes[id].fields.contains_key(name) {
                let field = self.add(
                    documents
                        .iter()
                        .map(|document| fields_of(document).find(|field| field.name == name))
                        .collect(),
                    is_whole,
                );
                self.nodes[id].fields.insert(name.to_vec(), field);
            }
        }
        ColumnId(id as u32)
    }
}

impl StoredBlock for Block {
    fn field(&self, parent: ColumnId, name: &str) -> Option<ColumnId> {
        self.nodes[parent.0 as usize].fields.get(name.as_bytes()).copied()
    }

    fn elements(&self, parent: ColumnId) -> Option<ColumnId> {
        self.nodes[parent.0 as usize].elements
    }

    fn column(&self, id: ColumnId) -> &StoredColumn {
        &self.nodes[id.0 as usize].column
    }

    fn write_document(&self, parent: ColumnId, slot: usize, out: &mut Vec<u8>) {
        self.written.fetch_add(1, Ordering::Relaxed);
        out.extend_from_slice(&self.nodes[parent.0 as usize].documents[slot]);
    }
}
