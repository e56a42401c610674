//! `explain` of searches: which indexes a pipeline names, and whether they exist.
//!
//! A search in an index that does not exist finds nothing and raises no error, so the explanation warns of it, also for the pipelines
//! within stages.

use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::SearchIndexKind;
use cluster::OperationContext;
use cluster::command::AggregateCommand;

use super::Reads;
use super::relation::resolve_view;
use super::search::{find_index, uses_segments};
use super::search_index_list::search_index_rows;

/// The plans of the searches of a pipeline.
#[derive(Default)]
pub(super) struct Searches {
    plans: Vec<Document>,
    warnings: Vec<String>,
}

/// A search stage as the client wrote it.
struct NamedSearch<'p> {
    collection: &'p str,
    kind: SearchIndexKind,
    argument: &'p Document,
}

impl Searches {
    /// Fails as the search would if an index is of the wrong type.
    pub(super) async fn of(
        reads: &Reads,
        cx: &OperationContext,
        command: &AggregateCommand,
    ) -> Result<Searches> {
        let (mut named, mut searches) = (Vec::new(), Searches::default());
        collect(&command.namespace.collection, &command.pipeline, &mut named);
        for search in named {
            let namespace =
                Namespace { collection: search.collection.to_owned(), ..command.namespace.clone() };
            let namespace =
                resolve_view(&reads.cluster, cx, &namespace)?.map_or(namespace, |view| view.collection);
            searches.add(reads, cx, &namespace, &search, command.read.hint.is_some()).await?;
        }
        Ok(searches)
    }

    async fn add(
        &mut self,
        reads: &Reads,
        cx: &OperationContext,
        namespace: &Namespace,
        search: &NamedSearch<'_>,
        has_hint: bool,
    ) -> Result<()> {
        let name = search.argument.get_str("index").unwrap_or("default");
        let mut plan = doc! { "stage": "EOF", "namespace": namespace.full_name(), "indexName": name, "status": "DOES_NOT_EXIST" };
        let record = reads.cluster.names.collection_for(cx, namespace).await?;
        if let Some(record) = &record
            && let Some(index) = find_index(reads, record, name, search.kind).await?
        {
            let listed =
                search_index_rows(reads, cx, namespace, Some(&("name".to_owned(), name.to_owned())), true)
                    .await?;
            let facts = listed
                .into_iter()
                .flatten()
                .filter(|(name, _)| ["status", "numDocs"].contains(&name.as_str()));
            plan.extend(facts);
            plan.extend(doc! { "stage": "SEARCH_INDEX", "shards": record.shard_map.shards.len() as i64 });
            if search.kind.is_vector() {
                let catalog = reads.cluster.catalog.copy();
                let is_exact = search.argument.get_bool("exact").unwrap_or(false)
                    || !catalog.settings().is_approximate(&index);
                let limit = search
                    .argument
                    .get("limit")
                    .and_then(|limit| document::number::Number::of(&limit.into())?.integer());
                let is_ready = plan.get_str("status").is_ok_and(|status| status == "READY");
                let is_indexed =
                    is_ready && uses_segments(record, has_hint, is_exact, limit.unwrap_or(0).unsigned_abs());
                plan.extend(doc! { "stage": if is_indexed { "SEARCH_INDEX" } else { "COLLSCAN" }, "isExact": is_exact || !is_indexed });
            }
        } else {
            let names = record
                .iter()
                .flat_map(|record| &record.search_indexes)
                .map(|index| format!("'{}'", index.name));
            let others = Some(Vec::from_iter(names).join(", ")).filter(|names| !names.is_empty());
            self.warnings.push(format!(
                "The search finds nothing, because {namespace} has no search index '{name}'. It has {}.",
                others.as_deref().unwrap_or("none")
            ));
        }
        self.plans.push(plan);
        Ok(())
    }

    /// The explanation with the searches, if there are any.
    pub(super) fn added_to(self, mut explanation: Document) -> Document {
        if !self.plans.is_empty() {
            explanation.insert("psdbSearches", self.plans);
        }
        if !self.warnings.is_empty() {
            let earlier = explanation.get_str("warning").ok().map(str::to_owned);
            explanation.insert("warning", Vec::from_iter(earlier.into_iter().chain(self.warnings)).join(" "));
        }
        explanation
    }
}

/// Adds the searches of a pipeline and of those within its stages.
fn collect<'p>(collection: &'p str, pipeline: &'p [Bson], out: &mut Vec<NamedSearch<'p>>) {
    for (name, argument) in pipeline.iter().filter_map(|stage| stage.as_document()?.iter().next()) {
        let Some(argument) = argument.as_document() else { continue };
        let mut descend = |collection, pipeline: &'p Bson| {
            collect(collection, pipeline.as_array().map_or(&[], Vec::as_slice), out)
        };
        match name.as_str() {
            "$search" | "$searchMeta" => {
                out.push(NamedSearch { collection, kind: SearchIndexKind::Text, argument })
            }
            "$vectorSearch" => out.push(NamedSearch { collection, kind: SearchIndexKind::Vector, argument }),
            "$facet" => argument.values().for_each(|pipeline| descend(collection, pipeline)),
            "$rankFusion" | "$scoreFusion" => {
                let inputs = argument.get_document("input").and_then(|input| input.get_document("pipelines"));
                inputs
                    .into_iter()
                    .flat_map(Document::values)
                    .for_each(|pipeline| descend(collection, pipeline));
            }
            "$lookup" | "$unionWith" => {
                let other =
                    argument.get_str("from").or_else(|_| argument.get_str("coll")).unwrap_or(collection);
                argument.get("pipeline").into_iter().for_each(|pipeline| descend(other, pipeline));
            }
            _ => {}
        }
    }
}
