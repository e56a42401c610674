//! Finds the steps that validators and unique indexes would refuse, or whose documents would expire at once, before anything is written.
//!
//! It computes each old version, and checks it with the code that the shards use. The keys that steps free and need are sorted. A needed key
//! that no step frees is looked up in the shards. Always holds: it only reads, and holds up no other client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, CollectionId, Error, IndexId, Result};
use bytes::Bytes;
use catalog::{Catalog, CollectionRecord, CollectionState, IndexSpec};
use cluster::OperationContext;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{Retries, aborts_transaction, unavailable};
use document::DocBuf;
use document::edit::Edit;
use futures::FutureExt;
use minicbor::{Decode, Encode};
use query::evaluate::{DocumentCheck, KeyCheck, ReservationAge};
use shard::client::ShardCall;

use super::expiry::{EXPIRED, Expiry};
use super::goal::Goal;
use super::groups::{Handover, takers};
use super::pages::Pages;
use super::rulings::Refusal;
use crate::history::History;
use crate::spool::{Keyed, Spool, Spooled};
use crate::steps::forecast::Forecast;
use crate::steps::step::{Batcher, Ordinal, READ_BATCH, Remedy, Step};

/// A unique key that a step frees or needs. Its key in the spool is its collection, its key in the index, and a [`SUFFIX_BYTES`].
#[derive(Clone, Encode, Decode)]
#[cbor(array)]
struct KeyUse {
    #[n(0)]
    collection: CollectionId,
    #[n(1)]
    index: IndexId,
    #[n(2)]
    document: Ordinal,
    #[n(3)]
    is_needed: bool,
}

/// `is_needed` and the document.
const SUFFIX_BYTES: usize = 9;

/// Most documents of dropped collections that a check reads to find unique keys.
const SCANNED_MAX: usize = 1_000_000;

impl Spooled for KeyUse {
    fn size_bytes(&self) -> usize {
        0
    }
}

/// The result of the check.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) refused: BTreeMap<Ordinal, Refusal>,
    /// Sorted.
    pub(super) handovers: Vec<Handover>,
    /// The steps that are not checked, because their collections are still dropped.
    pub(super) unchecked: u64,
    messages: BTreeSet<Arc<str>>,
}

impl Checked {
    pub(super) fn size_bytes(&self) -> usize {
        // The groups need most of this for their order.
        128 * (self.refused.len() + self.handovers.len())
    }

    fn refuse(&mut self, document: Ordinal, reason: &'static str, message: &str) {
        let message = self.messages.get(message).cloned().unwrap_or_else(|| message.into());
        self.messages.insert(Arc::clone(&message));
        self.refused.entry(document).or_insert(Refusal { reason, message });
    }

    /// A document that stays keeps its keys.
    fn refuse_takers(&mut self) {
        self.handovers.sort_unstable();
        let mut waiting = Vec::from_iter(self.refused.keys().copied());
        while let Some(giver) = waiting.pop() {
            for taker in Vec::from_iter(
                takers(&self.handovers, giver).filter(|taker| !self.refused.contains_key(taker)),
            ) {
                self.refuse(taker, "uniqueKey", "a document with a conflict keeps this key");
                waiting.push(taker);
            }
        }
    }
}

/// Checks the steps of an undo against validators, unique indexes and expiry.
pub(super) struct Constraints<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    catalog: Arc<Catalog>,
    expiries: BTreeMap<CollectionId, Expiry>,
    unlogged: &'a BTreeSet<CollectionId>,
    scanned: usize,
    batcher: Batcher,
    keys: Spool<KeyUse>,
    pub(super) checked: Checked,
}

/// The unique indexes on other fields than `_id`. The events tell whether an `_id` is taken.
pub(super) fn unique_indexes(record: &CollectionRecord) -> impl Iterator<Item = &IndexSpec> {
    let live = record.indexes.iter().skip(1).filter(|(_, state)| state.is_live()).map(|(spec, _)| spec);
    live.filter(|spec| {
        spec.options.refuses_duplicates() && !spec.is_placed_ids_index() && !spec.is_unique_ids_index()
    })
}

pub(super) fn has_validator(record: &CollectionRecord, cx: &OperationContext) -> bool {
    let validation = &record.options.validation;
    validation.active_validator().is_some()
        && validation.action != Some(catalog::ValidationAction::Warn)
        && !cx.bypasses_validator
}

/// For the collections in which expired documents do not come back.
pub(super) fn expiries(History { cluster, .. }: &History, goal: &Goal) -> BTreeMap<CollectionId, Expiry> {
    let (catalog, applies) = (cluster.catalog.copy(), goal.restores() && !goal.rulings.is_forced);
    let records = goal.collections.iter().filter(|_| applies).filter_map(|id| catalog.collection(*id));
    records
        .map(|record| (record.id, Expiry::of(cluster, record)))
        .filter(|(_, own)| own.indexes().next().is_some())
        .collect()
}

fn touches(edits: &[Edit], index: &IndexSpec) -> bool {
    let filtered =
        index.options.partial_filter.iter().flat_map(|filter| filter.paths()).map(|path| path.first());
    let mut fields = index.key.iter().filter_map(|(path, _)| path.split('.').next()).chain(filtered);
    index.options.text.is_some() || fields.any(|field| edits.iter().any(|edit| edit.top() == field))
}

impl<'a> Constraints<'a> {
    pub(super) fn new(history: &'a History, cx: &'a OperationContext, goal: &'a Goal) -> Constraints<'a> {
        let (catalog, keys) = (history.cluster.catalog.copy(), Spool::new(&history.cluster, cx));
        Constraints {
            history,
            cx,
            catalog,
            expiries: expiries(history, goal),
            unlogged: &goal.unlogged,
            scanned: 0,
            batcher: Batcher::new(READ_BATCH),
            keys,
            checked: Checked::default(),
        }
    }

    pub(super) async fn add(&mut self, step: Step) -> Result<()> {
        let Some(record) = self.catalog.collection(step.collection) else { return Ok(()) };
        let is_concerned =
            |index: &IndexSpec| !matches!(&step.remedy, Remedy::Revert(edits) if !touches(edits, index));
        let expiring = self.expiries.get(&record.id).into_iter().flat_map(Expiry::indexes);
        let is_indexed = unique_indexes(record).chain(expiring).any(is_concerned);
        if !has_validator(record, self.cx) && !is_indexed && !self.unlogged.contains(&record.id) {
            return Ok(());
        }
        match self.batcher.add(step) {
            Some(batch) => self.check(&batch).await,
            None => Ok(()),
        }
    }

    async fn check(&mut self, steps: &[Step]) -> Result<()> {
        let record = steps.first().and_then(|step| self.catalog.collection(step.collection));
        let Some(record) = record.cloned() else { return Ok(()) };
        let (history, cx) = (self.history, self.cx);
        if self.unlogged.contains(&record.id) {
            for document in history.misfits(cx, steps).boxed().await? {
                self.checked.refuse(
                    document,
                    "laterWrite",
                    "it was written while its collection had no change log",
                );
            }
        }
        let conditions = DocumentCheck::new(&record.options);
        let validator = conditions.for_request(&record.namespace, !has_validator(&record, cx));
        let mut visit = |step: &Step, current: Option<&DocBuf>, old: Option<&DocBuf>| {
            let deleter = |version: Option<&DocBuf>| {
                self.expiries.get(&record.id)?.deleter(version?, &self.keys.context)
            };
            if let Some(index) = deleter(old).filter(|_| deleter(current).is_none()) {
                self.checked.refuse(
                    step.ordinal,
                    EXPIRED,
                    &format!("the index {} would delete it", index.name),
                );
                return Ok(());
            }
            let verdict =
                old.map(|old| validator.check(current.map(DocBuf::as_doc), old.as_doc(), &self.keys.context));
            match verdict {
                Some(Err(error)) if error.code == Code::DOCUMENT_VALIDATION_FAILURE => {
                    self.checked.refuse(step.ordinal, "validator", &error.message);
                    Ok(())
                }
                _ => unique_indexes(&record).try_for_each(|index| self.add_keys(step, index, [current, old])),
            }
        };
        history.visit_versions(cx, steps, &mut visit).await
    }

    fn add_keys(&mut self, step: &Step, index: &IndexSpec, versions: [Option<&DocBuf>; 2]) -> Result<()> {
        // The shard reports a document that cannot be indexed.
        let [current, old] = versions.map(|version| {
            version.and_then(|own| query::index::keys(index, own.as_doc()).ok()).unwrap_or_default().keys
        });
        let (Step { collection, ordinal: document, .. }, prefix) =
            (step, query::encoding::index_prefix(index.id));
        for (is_needed, own, other) in [(false, &current, &old), (true, &old, &current)] {
            for fields in own.iter().filter(|fields| other.binary_search(fields).is_err()) {
                let key = [
                    &collection.get().to_be_bytes()[..],
                    &prefix,
                    fields,
                    &[is_needed.into()],
                    &document.0.to_be_bytes(),
                ];
                self.keys.add(
                    key.concat(),
                    KeyUse { collection: *collection, index: index.id, document: *document, is_needed },
                )?;
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<Checked> {
        let batch = self.batcher.take();
        self.check(&batch).await?;
        self.keys.finish(&self.history.cluster, self.cx).await?;
        let memory = self.history.cluster.contexts.memory_of(self.cx).reservation();
        let (mut previous, mut open, mut bytes) =
            (None::<(Bytes, Ordinal, bool)>, Vec::<(Bytes, KeyUse)>::new(), 0);
        while let Some(Keyed { mut key, value: own }) = self.keys.next()? {
            key.truncate(key.len().saturating_sub(SUFFIX_BYTES));
            let key = Bytes::from(key);
            match previous
                .replace((key.clone(), own.document, own.is_needed))
                .filter(|(other, ..)| *other == key)
            {
                _ if !own.is_needed => {}
                Some((_, giver, false)) => self.checked.handovers.push((giver, own.document)),
                Some(_) => self.refuse_key(&own),
                None => {
                    let is_other = open.last().is_some_and(|(_, last)| last.collection != own.collection);
                    if is_other || open.len() >= READ_BATCH.0 || bytes >= READ_BATCH.1 {
                        self.look_up(&std::mem::take(&mut open)).await?;
                        bytes = 0;
                    }
                    bytes += key.len();
                    open.push((key.slice(size_of::<u64>().min(key.len())..), *own));
                }
            }
            memory.set(self.checked.size_bytes())?;
        }
        self.look_up(&open).await?;
        self.checked.refuse_takers();
        Ok(self.checked)
    }

    fn refuse_key(&mut self, needed: &KeyUse) {
        let mut indexes =
            self.catalog.collection(needed.collection).into_iter().flat_map(|record| unique_indexes(record));
        let name = indexes.find(|index| index.id == needed.index).map_or("", |index| index.name_in_errors());
        self.checked.refuse(
            needed.document,
            "uniqueKey",
            &format!("another document has this key in the index {name}"),
        );
    }

    /// Like [`Constraints::look_up`], for a dropped collection, whose indexes cannot be asked.
    async fn scan_for(&mut self, record: &Arc<CollectionRecord>, needed: &[(Bytes, KeyUse)]) -> Result<()> {
        let forecast = Forecast::default();
        let mut pages = Pages::of_source(record, &forecast);
        while self.scanned < SCANNED_MAX {
            let Some(page) = pages.next(self.history, self.cx).await? else { return Ok(()) };
            self.scanned += page.len();
            for index in unique_indexes(record) {
                let prefix = query::encoding::index_prefix(index.id);
                let all = page
                    .iter()
                    .flat_map(|(_, own)| query::index::keys(index, own.as_doc()).unwrap_or_default().keys);
                let taken = BTreeSet::from_iter(all.map(|fields| [&prefix[..], &fields].concat()));
                needed
                    .iter()
                    .filter(|(key, _)| taken.contains(&key[..]))
                    .for_each(|(_, own)| self.refuse_key(own));
            }
        }
        self.checked.unchecked +=
            BTreeSet::from_iter(needed.iter().map(|(_, own)| own.document)).len() as u64;
        Ok(())
    }

    /// Refuses the steps that need one of these keys of a collection, if a document has it.
    async fn look_up(&mut self, needed: &[(Bytes, KeyUse)]) -> Result<()> {
        let Some(record) = needed.first().and_then(|(_, first)| self.catalog.collection(first.collection))
        else {
            return Ok(());
        };
        if record.state != CollectionState::Active {
            return self.scan_for(&Arc::clone(record), needed).boxed().await;
        }
        let (History { cluster, dispatcher, transactions, .. }, cx) = (self.history, self.cx);
        let check = &Operation::CheckKeys(KeyCheck {
            age: ReservationAge { time: cluster.clock.now(), hash: 0 },
            keys: needed.iter().map(|(key, _)| key.clone()).collect(),
            removed: Vec::new(),
            staged: None,
            is_registered: Some(true),
        });
        // In a snapshot, the question cancels no reservation of another write.
        let attempt = || async move {
            let catalog = cluster.catalog.now().await?;
            let record = crate::steps::step::active(&catalog, record.id)?;
            let again = || Error::new(Code::STALE_CONFIG, "there is no snapshot of the collection");
            let snapshot = transactions.begin_internal(cx, record).await?.ok_or_else(again)?;
            let call = |at| ShardCall::new(ShardRef::at(record, at), check.clone());
            let calls = (0..record.shard_map.shards.len()).map(call).collect();
            dispatcher
                .call_all(&snapshot.cx, calls)
                .await
                .map_err(|error| if aborts_transaction(&error) { again() } else { error })
        };
        let replies = Retries::of_write()
            .run(&cluster.catalog, cx, attempt)
            .await
            .map_err(|error| unavailable(&record.namespace, error))?;
        let keys = |reply| if let OperationReply::Taken(keys) = reply { keys } else { Vec::new() };
        let taken = BTreeSet::from_iter(replies.into_iter().flat_map(keys));
        needed.iter().filter(|(key, _)| taken.contains(key)).for_each(|(_, own)| self.refuse_key(own));
        Ok(())
    }
}
