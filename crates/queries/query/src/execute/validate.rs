//! Validates a shard: checks that its documents, indexes and counters are consistent.
//!
//! `shard` uses it for `validate`, and tests use it after crashes. Always holds: if a report is valid, every
//! document and index entry has a correct checksum, every document has exactly its entries in every complete index, and
//! the counters are correct.

use base::{IndexId, StepCounter};
use bytes::Bytes;
use catalog::TimeSeries;
use document::validator::Validator;
use document::{DocRef, EvalContext};
use storage::{Direction, Fault, View};

use crate::Failure;
use crate::encoding::{self, Count};
use crate::index;
use crate::series::{self, place, source_index};
use crate::state::{ShardIndex, ShardState};

/// The maximum number of errors in a report.
const ERRORS_MAX: usize = 100;
/// The steps for checking a document or an index entry.
const CHECK_STEPS: u64 = 20;

/// The result of a validation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValidationReport {
    /// The number of documents.
    pub documents: u64,
    /// The number of documents that cannot be decoded.
    pub invalid_documents: u64,
    /// The number of entries of each complete index, with its name. The index on `_id` is the first.
    pub keys_per_index: Vec<(String, u64)>,
    /// Descriptions of the errors, at most a hundred.
    pub errors: Vec<String>,
}

impl ValidationReport {
    /// Whether there are no errors.
    pub fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    fn error(&mut self, message: String) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(message);
        }
    }
}

/// Validates the whole shard, with a scan of the documents and one of every index. Ends early if the operation is
/// cancelled. Damaged values are reported as errors. Only a view that cannot be read is a fault.
pub fn validate(
    state: &ShardState,
    view: &dyn View,
    steps: &StepCounter,
) -> Result<ValidationReport, Failure> {
    let mut report = ValidationReport::default();
    let bucketed = state.options.time_series.as_ref().filter(|_| state.has_buckets());
    if bucketed.is_some() {
        for key in series::unusable_keys(view, steps)? {
            report.error(encoding::damaged(&key, "is a damaged or stray part of a time series").message);
        }
        if !report.is_valid() {
            return Ok(report);
        }
    }
    let ready: Vec<&ShardIndex> = state.indexes.iter().filter(|index| index.is_readable()).collect();
    let mut expected = vec![0_u64; ready.len()];
    let (mut found, is_series) = (Count::default(), state.options.time_series.is_some());
    for pair in series::documents(state, view) {
        let (key, value) = pair?;
        steps.take(CHECK_STEPS)?;
        let Some(bytes) = check_document(&mut report, is_series, &key, &value) else { continue };
        found.documents += 1;
        found.bytes += bytes.len() as u64;
        let document = DocRef::Raw(document::RawDoc::new(&bytes));
        if let Some(fields) = bucketed {
            check_measurement(&mut report, view, (fields, &ready), &key, &bytes)?;
        }
        for (index, expected) in ready.iter().zip(&mut expected) {
            let entries = bucketed.is_none().then_some(view);
            *expected += check_entries(&mut report, entries, index, &key, document)?;
        }
    }
    report.documents = found.documents;
    report.keys_per_index.push(("_id_".to_owned(), found.documents));
    for (index, expected) in ready.iter().zip(expected) {
        let entries = match bucketed {
            Some(_) => expected,
            None => check_index(&mut report, view, (index, is_series), expected, steps)?,
        };
        if index.spec.is_shown() {
            report.keys_per_index.push((index.spec.name.clone(), entries));
        }
    }
    if state.options.capped.is_some() {
        check_places(&mut report, view, found.documents, steps)?;
    }
    check_count(&mut report, view, found)?;
    Ok(report)
}

/// The number of documents that the collection's validator does not accept. Zero if it has none, or if it is switched off.
/// `cx` has the collection's collation. Damaged documents are left to [`validate`].
pub fn count_non_compliant(state: &ShardState, view: &dyn View, cx: &EvalContext) -> Result<u64, Failure> {
    let Some(source) = state.options.validation.active_validator() else { return Ok(0) };
    let validator = Validator::parse(source.clone(), &cx.variables)?;
    let mut count = 0;
    for pair in series::documents(state, view) {
        let (key, value) = pair?;
        cx.steps.take(CHECK_STEPS)?;
        let Some(bytes) = check_document(
            &mut ValidationReport::default(),
            state.options.time_series.is_some(),
            &key,
            &value,
        ) else {
            continue;
        };
        count += u64::from(!validator.accepts(DocRef::Raw(document::RawDoc::new(&bytes)), cx)?);
    }
    Ok(count)
}

/// Checks that every document of a capped collection has one place in the order of insertion.
fn check_places(
    report: &mut ValidationReport,
    view: &dyn View,
    documents: u64,
    steps: &StepCounter,
) -> Result<(), Failure> {
    let mut places = 0;
    for pair in view.scan(encoding::order_range(), Direction::Forward) {
        let (order_key, value) = pair?;
        steps.take(CHECK_STEPS)?;
        places += 1;
        let document_key = match encoding::decode_record(&order_key, &value) {
            Ok(document_key) => document_key,
            Err(fault) => {
                report.error(fault.message);
                continue;
            }
        };
        let place_key = encoding::place_key(document_key);
        let recorded = view.get(&place_key)?;
        let recorded = recorded.as_ref().map(|value| encoding::decode_record(&place_key, value));
        let is_same = matches!(recorded, Some(Ok(recorded)) if *recorded == order_key[..]);
        if !is_same || view.get(document_key)?.is_none() {
            report.error(encoding::damaged(&order_key, "is a place of no document").message);
        }
    }
    if places != documents {
        report
            .error(format!("there are {documents} documents, and {places} places in the order of insertion"));
    }
    Ok(())
}

/// The bytes of the document, if it is valid BSON.
fn check_document(
    report: &mut ValidationReport,
    is_series: bool,
    key: &[u8],
    value: &Bytes,
) -> Option<Bytes> {
    let stored = match encoding::decode_document(key, value) {
        Ok(stored) => stored.document,
        Err(fault) => {
            report.invalid_documents += 1;
            report.error(fault.message);
            return None;
        }
    };
    if let Err(error) = document::validate::validate(stored.bytes()) {
        report.invalid_documents += 1;
        report.error(encoding::damaged(key, &format!("is not valid BSON: {}", error.message)).message);
        return None;
    }
    let own_key = stored.as_doc().get("_id").map(|id| encoding::document_key(&id));
    if !own_key.is_some_and(|own| own == key || (is_series && key.starts_with(&own))) {
        report.error(encoding::damaged(key, "is a document whose _id belongs to another key").message);
    }
    Some(stored.into_bytes())
}

/// Checks that a measurement is at its place, and that the indexes have its source.
fn check_measurement(
    report: &mut ValidationReport,
    view: &dyn View,
    (fields, indexes): (&TimeSeries, &[&ShardIndex]),
    address: &[u8],
    bytes: &[u8],
) -> Result<(), Fault> {
    let document = document::RawDoc::new(bytes);
    let own = place::of(fields, address, document);
    if place::address(&own) != address {
        report.error(encoding::damaged(address, "is a measurement of another source or time").message);
    }
    for ShardIndex { spec, .. } in indexes.iter().filter_map(|index| source_index::of(fields, index)) {
        let keys = index::keys(&spec, DocRef::Raw(document)).unwrap_or_default();
        for entry in source_index::entries(spec.id, &keys, &own) {
            if view.get(&entry)?.is_none() {
                report.error(
                    encoding::damaged(address, &format!("has no entry in index {}", spec.name)).message,
                );
            }
        }
    }
    Ok(())
}

/// Returns the number of a document's keys in an index, and reports those that have no entry in the view, if they need one.
fn check_entries(
    report: &mut ValidationReport,
    view: Option<&dyn View>,
    index: &ShardIndex,
    document_key: &[u8],
    document: DocRef<'_>,
) -> Result<u64, Fault> {
    let name = &index.spec.name;
    let keys = match index::keys(&index.spec, document) {
        Ok(keys) => keys,
        Err(error) => {
            report.error(format!("index {name}: a document cannot be indexed: {}", error.message));
            return Ok(0);
        }
    };
    for &(field, component) in &keys.arrays {
        if !index.knows_array(field, component) {
            report.error(format!("index {name} is not marked as multikey for an array in a document"));
        }
    }
    for fields in &keys.keys {
        let Some(view) = view else { break };
        let entry_key = encoding::index_entry_key(index.spec.id, fields, document_key);
        let Some(value) = view.get(&entry_key)? else {
            report.error(encoding::damaged(document_key, &format!("has no entry in index {name}")).message);
            continue;
        };
        let payload =
            encoding::decode_index_entry(&entry_key, &value).map(|entry| entry.payload).unwrap_or_default();
        if !payload.is_empty() && payload != keys.payload(fields) {
            report.error(
                encoding::damaged(document_key, &format!("has an outdated entry in index {name}")).message,
            );
        }
    }
    if keys.has_cut && !index.has_cut_keys {
        report.error(format!("index {name} is not marked for a key that was cut"));
    }
    Ok(keys.keys.len() as u64)
}

/// Returns the number of entries of an index. If it differs from the expected one, reports the entries without a
/// document.
fn check_index(
    report: &mut ValidationReport,
    view: &dyn View,
    (index, is_series): (&ShardIndex, bool),
    expected: u64,
    steps: &StepCounter,
) -> Result<u64, Failure> {
    let name = &index.spec.name;
    let mut entries = 0;
    let mut last_fields: Option<Vec<u8>> = None;
    for pair in view.scan(encoding::index_range(index.spec.id), Direction::Forward) {
        let (key, value) = pair?;
        steps.take(CHECK_STEPS)?;
        entries += 1;
        match encoding::decode_index_entry(&key, &value) {
            Ok(entry) => {
                let repeated = last_fields.as_deref() == Some(entry.fields);
                // The only unique index of a time series is that on `_id`, which measurements may share.
                if index.spec.options.unique && repeated && !is_series {
                    report.error(
                        encoding::damaged(&key, &format!("is a duplicate in unique index {name}")).message,
                    );
                }
                last_fields = Some(entry.fields.to_vec());
            }
            Err(fault) => report.error(fault.message),
        }
    }
    if entries != expected {
        report.error(format!("index {name} has {entries} entries instead of {expected}"));
        report_stray_entries(report, view, index, steps)?;
    }
    Ok(entries)
}

fn report_stray_entries(
    report: &mut ValidationReport,
    view: &dyn View,
    index: &ShardIndex,
    steps: &StepCounter,
) -> Result<(), Failure> {
    for pair in view.scan(encoding::index_range(index.spec.id), Direction::Forward) {
        let (key, value) = pair?;
        steps.take(CHECK_STEPS)?;
        if !has_document(view, index.spec.id, &key, &value, index)? {
            let message = format!("is an entry of index {} without a document", index.spec.name);
            report.error(encoding::damaged(&key, &message).message);
        }
    }
    Ok(())
}

fn has_document(
    view: &dyn View,
    id: IndexId,
    key: &[u8],
    value: &Bytes,
    index: &ShardIndex,
) -> Result<bool, Fault> {
    let Ok(entry) = encoding::decode_index_entry(key, value) else { return Ok(false) };
    let document_key = entry.document_key();
    let Some(stored) = view.get(&document_key)? else { return Ok(false) };
    let Ok(stored) = encoding::decode_document(&document_key, &stored) else { return Ok(false) };
    let keys = index::keys(&index.spec, stored.document.as_doc()).unwrap_or_default();
    Ok(keys.keys.iter().any(|fields| encoding::index_entry_key(id, fields, &document_key) == key))
}

fn check_count(report: &mut ValidationReport, view: &dyn View, found: Count) -> Result<(), Fault> {
    let counted = Count::decode(view.get(encoding::COUNT_KEY)?.as_deref())?;
    if counted != found {
        report.error(format!(
            "the counters show {} documents with {} bytes, but there are {} with {} bytes",
            counted.documents, counted.bytes, found.documents, found.bytes
        ));
    }
    Ok(())
}
