//! The entries of documents in all indexes of a shard that is being built from tables (`copy::TargetBuilder`).
//!
//! Always holds: the entries, and the arrays and cut keys in the state, equal those that inserts of the documents would leave.

use base::Result;
use catalog::IndexSpec;
use document::key_values::{Arrays, add_arrays};
use document::{DocRef, RawDoc};

use super::ordered::{Fields, Names, OrderedKey};
use crate::encoding;

/// An index, with what its documents have had so far.
pub(crate) struct IndexMarks {
    spec: IndexSpec,
    ordered: Option<OrderedKey>,
    pub(crate) arrays: Arrays,
    pub(crate) has_cut_keys: bool,
}

/// Derives the entries of several indexes.
pub(crate) struct AllEntries {
    pub(crate) indexes: Vec<IndexMarks>,
    names: Names,
    /// Buffers for the fields of a key, and for its entry.
    fields: Vec<u8>,
    entry: Vec<u8>,
}

impl AllEntries {
    pub(crate) fn new(specs: impl Iterator<Item = IndexSpec>) -> AllEntries {
        let mut names = Names::new();
        let marks =
            |spec| IndexMarks { ordered: names.add(&spec), spec, arrays: Arrays::new(), has_cut_keys: false };
        AllEntries { indexes: specs.map(marks).collect(), names, fields: Vec::new(), entry: Vec::new() }
    }

    /// Calls `visit` with the key and the value of each entry of a document.
    pub(crate) fn visit(
        &mut self,
        key: &[u8],
        document: RawDoc<'_>,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let mut found = Fields::new();
        self.names.find(document, &mut found);
        for IndexMarks { spec, ordered, arrays, has_cut_keys } in &mut self.indexes {
            let spec = &*spec;
            let mut write = |fields: &[u8], payload: &[u8]| {
                self.entry.clear();
                let value = encoding::write_index_entry(spec.id, (fields, key), payload, &mut self.entry);
                visit(&self.entry[..value], &self.entry[value..])
            };
            if let Some(ordered) = ordered
                && spec.options.partial_filter.is_none()
                && ordered.encode_single(spec, &found, &mut self.fields)
                && self.fields.len() <= super::cut_limits(spec).0
            {
                write(&self.fields, &ordered.payload(spec, &found))?;
                continue;
            }
            let keys = super::keys(spec, DocRef::Raw(document))?;
            keys.keys.iter().try_for_each(|fields| write(fields, keys.payload(fields)))?;
            add_arrays(arrays, &keys.arrays);
            *has_cut_keys |= keys.has_cut;
        }
        Ok(())
    }
}
