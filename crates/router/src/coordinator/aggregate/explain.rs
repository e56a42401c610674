//! The router's part of `explain` for an aggregation. The shards explain how they find the documents.

use base::Result;
use bson::{Document, doc};
use document::Collation;
use document::pipeline::{Pipeline, RouterStage, Stage};

use crate::command::AggregateCommand;
use crate::coordinator::reads::Reads;

impl Reads {
    /// Checks what only the router can check. Returns the explanation of a pipeline that reads no documents, and `None` for
    /// all others.
    pub(crate) async fn explain_without_shards(
        &self,
        command: &AggregateCommand,
    ) -> Result<Option<Document>> {
        let stages = Pipeline::parse(&command.pipeline, &command.read.parse_variables())?.stages;
        if let Some(Stage::Router(RouterStage::Merge(merge))) = stages.last() {
            let into = merge.into.namespace(&command.namespace.database)?;
            let collation = match &command.read.collation {
                Some(collation) => collation.clone(),
                None => self
                    .cluster
                    .collection(&command.namespace)
                    .await?
                    .map_or_else(Collation::default, |record| record.collation().clone()),
            };
            self.on_fields(&into, merge, &collation).await?;
        }
        let creates_rows = matches!(
            stages.first(),
            Some(Stage::Router(RouterStage::Source(_) | RouterStage::RankFusion(_)) | Stage::VectorSearch(_))
        );
        Ok(creates_rows.then(|| doc! { "explainVersion": "1", "stages": command.pipeline.clone() }))
    }
}
