//! `merge`: copies the indexes and the documents of a collection that cannot have its name back into the collection that has the name.
//!
//! The application keeps the collection that it uses, so it never misses one of its own writes. The copies are ordinary inserts.
//!
//! Always holds: a merge only adds. Each document of the source is in the target afterwards, or is listed as a conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, CollectionId, Error, IndexId, Namespace, Result};
use catalog::{CollectionOptions, CollectionRecord, Command, IndexSpec, Reply};
use cluster::OperationContext;
use cluster::command::{CreateIndexesCommand, ReadSpec, WriteCommand, WriteStatement};
use cluster::resolve::live_indexes;
use cluster::retry::ends_command;
use document::DocBuf;
use document::key::wide_hash;
use futures::FutureExt;

use super::clashes::{Claims, Clashes, Side, TargetPast, Verdict};
use crate::documents::{EXPIRED, Expiry, Pages};
use crate::history::History;
use crate::report::{Conflict, Report};
use crate::steps::forecast::Forecast;

/// Most documents that a preview remembers as not copied. The preview of the next merge may list false conflicts with further ones.
const LEFT_MAX: usize = 100_000;

/// What the earlier merges of a preview would have added to a target.
#[derive(Default)]
pub(super) struct Previewed {
    /// See [`Side::EarlierSource`].
    sources: Vec<(Arc<CollectionRecord>, BTreeSet<[u8; 16]>)>,
    indexes: Vec<IndexSpec>,
}

/// One merge, or its preview.
pub(super) struct Merge<'a> {
    pub(super) history: &'a History,
    pub(super) cx: &'a OperationContext,
    pub(super) is_dry_run: bool,
    pub(super) forecast: &'a Forecast,
    /// The collections, with the names that they have during the merge.
    pub(super) source: (Arc<CollectionRecord>, Namespace),
    pub(super) target: (Arc<CollectionRecord>, Namespace),
    pub(super) report: &'a mut Report,
    /// Whether the target has got everything so far.
    pub(super) is_whole: bool,
}

/// The name of a dropped collection during its merge, and afterwards if some of its documents were not copied.
pub(crate) fn side_name(name: &Namespace, source: CollectionId) -> Namespace {
    let named = |start: &str| format!("{start}unmerged.{}", source.get());
    Namespace::new(&name.database, &named(&format!("{}.", name.collection)))
        .ok()
        .filter(|side| !side.collection.starts_with("system."))
        .unwrap_or_else(|| Namespace { database: name.database.clone(), collection: named("") })
}

pub(super) fn is_side_name(name: &Namespace, source: CollectionId) -> bool {
    name.collection.ends_with(&format!("unmerged.{}", source.get()))
}

/// Whether the target would get the validator of the source.
pub(super) fn copies_validator(source: &CollectionRecord, target: &CollectionRecord) -> bool {
    source.options.validation.validator.is_some() && target.options.validation.validator.is_none()
}

impl Merge<'_> {
    /// Returns whether the source is no longer needed.
    pub(super) async fn run(
        mut self,
        past: Option<TargetPast<'_>>,
        previewed: &mut Previewed,
    ) -> Result<bool> {
        let (source, target) = (Arc::clone(&self.source.0), Arc::clone(&self.target.0));
        let missing = self.missing_indexes(&source);
        let own = target
            .indexes
            .iter()
            .filter(|(spec, state)| state.is_live() && spec.id != IndexId(0) && !spec.options.is_implicit);
        let unique = Vec::from_iter(
            own.map(|(spec, _)| spec)
                .chain(&previewed.indexes)
                .chain(missing.iter().copied())
                .filter(|spec| spec.options.unique),
        );
        let mut claims = Claims::new(self.history, self.cx, unique);
        if let Some(past) = past {
            claims.add_events(&target, past).boxed().await?;
        }
        claims.add_documents(&target, self.forecast, Side::Target).boxed().await?;
        for (other, left) in &previewed.sources {
            claims.add_documents(other, self.forecast, Side::EarlierSource(left)).boxed().await?;
        }
        claims.add_documents(&source, self.forecast, Side::Source).boxed().await?;
        let mut duplicate = |id: &DocBuf, index: &str| {
            if missing.iter().any(|spec| spec.name == index) {
                let message = format!(
                    "Another new document has the same key, so the index {index} is not built. Change one of them, and repeat the undo"
                );
                self.conflict(Some(id), "uniqueKey", message);
            }
        };
        let mut clashes = claims.judge(&mut duplicate).boxed().await?;
        for spec in missing {
            match self.is_dry_run {
                _ if clashes.violated.contains(&spec.name) => {}
                true => previewed.indexes.push(spec.clone()),
                false => self.build(spec).boxed().await?,
            }
        }
        let left = self.copy(&source, &mut clashes).boxed().await?;
        match self.is_dry_run {
            true => previewed.sources.push((source, left)),
            false => self.copy_options(&source, &target).boxed().await?,
        }
        Ok(self.is_whole)
    }

    fn conflict(&mut self, document: Option<&DocBuf>, reason: &'static str, message: String) {
        self.is_whole = false;
        self.report.add_conflict_in(
            Some(&self.target.1),
            document,
            Conflict { message: Some(message), ..Conflict::new(reason) },
        );
    }

    fn not_copied(&mut self, document: &DocBuf, reason: &'static str, why: &str) {
        self.conflict(Some(document), reason, format!("The old document stays in {}. {why}", self.source.1));
    }

    fn not_built(&mut self, spec: &IndexSpec, error: &Error) {
        let reason = if error.code == Code::DUPLICATE_KEY { "uniqueKey" } else { "refused" };
        self.conflict(None, reason, format!("The index {} is not built. {}", spec.name, error.message));
    }

    /// The indexes that the target lacks or is still building, as far as the catalog would accept them.
    fn missing_indexes<'s>(&mut self, source: &'s CollectionRecord) -> Vec<&'s IndexSpec> {
        let (catalog, target) = (self.history.cluster.catalog.copy(), Arc::clone(&self.target.0));
        let is_missing = |spec: &&IndexSpec| {
            let add = Command::AddIndexes {
                collection: target.id,
                drops_seen: target.index_drops,
                indexes: vec![copy_of(spec)],
            };
            match catalog.evaluate(&add) {
                Ok((_, Reply::Indexes(added))) if added.is_empty() => {
                    target.index(&spec.name).is_some_and(|(_, state)| *state == catalog::IndexState::Building)
                }
                // In a preview, the target may not be back yet.
                Err(error) if !matches!(error.code, Code::NAMESPACE_NOT_FOUND | Code::WRITE_CONFLICT) => {
                    let is_renamed = live_indexes(&target).any(|own| {
                        own.has_same_signature(&spec.without_id()) && own.options.are_same(&spec.options)
                    });
                    if !is_renamed {
                        self.not_built(spec, &error);
                    }
                    false
                }
                _ if spec.options.expire_after_s.is_some() => {
                    let (index, name) = (&spec.name, &self.target.1);
                    self.report.left_out.push(format!("the TTL index {index} is not built on {name}, where it would delete new documents. Create it if it is right"));
                    false
                }
                _ => true,
            }
        };
        live_indexes(source).filter(|spec| spec.id != IndexId(0)).filter(is_missing).collect()
    }

    /// Fails if another collection has the target's name by now.
    fn target_name(&self) -> Result<Namespace> {
        let (record, name) = &self.target;
        match self.history.cluster.catalog.copy().find(name) {
            Some(now) if now.id == record.id => Ok(name.clone()),
            _ => Err(Error::new(
                Code::NAMESPACE_NOT_FOUND,
                format!(
                    "{name} was dropped or renamed during the merge. The old documents are in {}",
                    self.source.1
                ),
            )),
        }
    }

    async fn build(&mut self, spec: &IndexSpec) -> Result<()> {
        let command = CreateIndexesCommand { namespace: self.target_name()?, indexes: vec![copy_of(spec)] };
        match self.history.definitions.create_indexes(self.cx, command).await {
            Err(error) if ends_command(&error) => return Err(error),
            Err(error) => self.not_built(spec, &error),
            Ok(_) => {}
        }
        Ok(())
    }

    /// A preview returns the hashes of the places of the documents that it would not copy.
    async fn copy(
        &mut self,
        source: &Arc<CollectionRecord>,
        clashes: &mut Clashes,
    ) -> Result<BTreeSet<[u8; 16]>> {
        let (mut pages, mut left) = (Pages::of_source(source, self.forecast), BTreeSet::new());
        while let Some(page) = pages.next(self.history, self.cx).await? {
            let expiry = Expiry::of(&self.history.cluster, &self.target.0);
            let context = self.history.cluster.contexts.for_read(self.cx, None, &ReadSpec::default());
            let mut documents = Vec::with_capacity(page.len());
            for (place, document) in page {
                let count = documents.len();
                match clashes.at(&place)? {
                    None => match expiry.deleter(&document, &context) {
                        Some(spec) => self.not_copied(
                            &document,
                            EXPIRED,
                            &format!("The TTL index {} would delete it", spec.name),
                        ),
                        None => documents.push(document),
                    },
                    Some(Verdict::Present) => self.report.already_undone += 1,
                    Some(Verdict::Deleted) => self.not_copied(
                        &document,
                        "deleted",
                        "A later statement has deleted its _id. Insert it again if you need it",
                    ),
                    Some(Verdict::IdTaken) => {
                        self.not_copied(&document, "idTaken", "Another document has its _id")
                    }
                    Some(Verdict::UniqueKey(index)) => self.not_copied(
                        &document,
                        "uniqueKey",
                        &format!("Another document has its key in the index {index}"),
                    ),
                }
                if self.is_dry_run && documents.len() == count && left.len() < LEFT_MAX {
                    left.insert(wide_hash(&place));
                }
            }
            if self.is_dry_run {
                let may_be_refused =
                    self.target.0.options.validation.validator.is_some() && !self.cx.bypasses_validator;
                self.report.merged += documents.len() as u64;
                self.report.unchecked += if may_be_refused { documents.len() as u64 } else { 0 };
            } else if !documents.is_empty() {
                self.insert(&documents).await?;
            }
        }
        Ok(left)
    }

    async fn insert(&mut self, documents: &[DocBuf]) -> Result<()> {
        let statements = documents.iter().cloned().map(WriteStatement::Insert).collect();
        let command = WriteCommand { ordered: false, ..WriteCommand::new(self.target_name()?, statements) };
        let errors = self.history.writes.write(self.cx, command).boxed().await?.write_errors;
        self.report.merged += documents.len().saturating_sub(errors.len()) as u64;
        for (at, error) in errors {
            let reason = match error.code {
                _ if ends_command(&error) => return Err(error),
                Code::DUPLICATE_KEY => "uniqueKey",
                Code::DOCUMENT_VALIDATION_FAILURE => "validator",
                _ => "refused",
            };
            documents
                .get(at)
                .into_iter()
                .for_each(|document| self.not_copied(document, reason, &error.message));
        }
        Ok(())
    }

    /// The validator comes after the documents, which may be older than it.
    async fn copy_options(&mut self, source: &CollectionRecord, target: &CollectionRecord) -> Result<()> {
        let (definitions, name) = (&self.history.definitions, self.target_name()?);
        if copies_validator(source, target) {
            let change = |options: &CollectionOptions| {
                Ok(CollectionOptions { validation: source.options.validation.clone(), ..options.clone() })
            };
            definitions.change_options(self.cx, &name, &change).await?;
        }
        if target.search_indexes.is_empty() && source.namespace.database == name.database {
            definitions.copy_search_indexes(&self.source.1, &name).await?;
        }
        Ok(())
    }
}

/// The index states its collation, because the target may have another default.
fn copy_of(spec: &IndexSpec) -> IndexSpec<()> {
    let mut copy = spec.without_id();
    copy.options.collation = Some(spec.options.collation().clone());
    copy
}
