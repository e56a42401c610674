//! A sharded collection with a search index.

use std::sync::Arc;

use base::cbor;
use bson::Document;
use document::metadata::{Metadata, MetadataField};
use document::{DocBuf, EvalContext};
use fulltext::{Definition, Omissions, Page, Search, Statistics, Synonyms, Totals};
use segments::Result;

use crate::replica::Replica;

pub(crate) struct Collection {
    pub(crate) definition: Arc<Definition>,
    pub(crate) shards: Vec<Replica>,
    pub(crate) synonyms: Vec<Document>,
    pub(crate) cx: EvalContext,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) id: i32,
    pub(crate) score: f32,
    pub(crate) document: Document,
    pub(crate) metadata: Metadata,
}

impl Row {
    pub(crate) fn token(&self) -> &bson::Bson {
        self.metadata.get(MetadataField::SearchSequenceToken).expect("each hit has a token")
    }
}

pub(crate) fn id_of(document: &Document) -> i32 {
    document.get_i32("_id").expect("ids are integers")
}

impl Collection {
    pub(crate) fn new(definition: &Document, shards: usize) -> Result<Collection> {
        Collection::of(Definition::parse(definition.into())?, shards)
    }

    pub(crate) fn of(definition: Definition, shards: usize) -> Result<Collection> {
        let definition = Arc::new(definition);
        Ok(Collection {
            shards: (0..shards).map(|_| Replica::new(definition.clone())).collect(),
            definition,
            synonyms: Vec::new(),
            cx: EvalContext::new(bson::DateTime::MIN, base::Timestamp { seconds: 1, counter: 1 }),
        })
    }

    pub(crate) fn put(&self, documents: &[Document]) {
        for (number, shard) in self.shards.iter().enumerate() {
            shard.put(
                documents
                    .iter()
                    .filter(|document| id_of(document) as usize % self.shards.len() == number)
                    .cloned(),
            );
            shard.snapshot();
        }
    }

    pub(crate) fn delete(&self, id: i32) {
        self.shards[id as usize % self.shards.len()].delete(id);
    }

    pub(crate) fn omissions(&self) -> Result<Omissions> {
        let mut all = Omissions::default();
        for shard in &self.shards {
            let fetch = |key: &[u8]| Ok(shard.view().get(key)?.map(DocBuf::from_validated));
            all.merge(&self.definition.omissions(shard.snapshot().segments(), &fetch, &self.cx)?);
        }
        Ok(all)
    }

    fn prepare(&self, stage: &Document) -> Result<(Search, Synonyms, Statistics)> {
        let search = Search::parse(&self.definition, stage.into(), &self.cx)?;
        let (mut synonyms, mut statistics) = (Synonyms::default(), Statistics::default());
        for mapping in search.synonym_mappings() {
            for source in &self.synonyms {
                search.add_synonyms(&self.definition, &mapping, source.into(), &mut synonyms)?;
            }
        }
        let synonyms = cbor::decode(&cbor::encode(&synonyms)?)?;
        for shard in self.shards.iter().filter(|_| search.needs_statistics()) {
            let own = search.statistics(&self.definition, &synonyms, &shard.snapshot(), &self.cx)?;
            statistics.merge(cbor::decode(&cbor::encode(&own)?)?);
        }
        Ok((search, synonyms, statistics))
    }

    /// The hits of so many pages with `limit` each.
    pub(crate) fn search(&self, stage: &Document, pages: usize, limit: usize) -> Result<Vec<Row>> {
        let (search, synonyms, statistics) = self.prepare(stage)?;
        let snapshots = Vec::from_iter(self.shards.iter().map(Replica::snapshot));
        let (mut rows, mut after) = (Vec::new(), None);
        for _ in 0..pages {
            let (page, mut hits) = (Page { after: after.as_deref(), limit, wants_totals: false }, Vec::new());
            for snapshot in &snapshots {
                let found = search.run(&self.definition, &synonyms, &statistics, snapshot, page, &self.cx)?;
                hits.extend(found.hits.into_iter().map(|hit| (hit, snapshot)));
            }
            hits.sort_by(|a, b| a.0.rank.cmp(&b.0.rank));
            if hits.is_empty() {
                break;
            }
            for (hit, snapshot) in hits.into_iter().take(limit) {
                let stored = snapshot.document(&snapshot.segments()[hit.segment], &hit.key)?;
                let (document, metadata) = search.present(
                    &self.definition,
                    &synonyms,
                    &statistics,
                    stored,
                    &hit.rank,
                    hit.score,
                    &self.cx,
                )?;
                let document = document.to_document();
                rows.push(Row { id: id_of(&document), score: hit.score, document, metadata });
                after = Some(hit.rank);
            }
        }
        Ok(rows)
    }

    pub(crate) fn meta(&self, stage: &Document) -> Result<Document> {
        let (search, synonyms, statistics) = self.prepare(stage)?;
        let (page, mut totals) = (Page { after: None, limit: 0, wants_totals: true }, Totals::default());
        for shard in &self.shards {
            let found =
                search.run(&self.definition, &synonyms, &statistics, &shard.snapshot(), page, &self.cx)?;
            totals.merge(cbor::decode(&cbor::encode(&found.totals)?)?);
        }
        Ok(search.meta(totals))
    }
}
