//! Creates, changes and drops views.

use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::Binary;
use bson::spec::BinarySubtype;
use catalog::{Catalog, CollectionOptions, Command, ViewRecord};
use cluster::OperationContext;
use cluster::command::buckets::check_not_buckets;
use cluster::command::config_database::check_not_catalog_view;
use cluster::command::{CollectionInfo, CreateViewCommand, ViewChange, ViewDefinition};

use super::Definitions;

impl Definitions {
    /// `create` with `viewOn`. Succeeds if the same view exists. Fails with `NamespaceExists` (48) if the name is in use,
    /// with `GraphContainsCycle` (5) if the view would read itself, and with `ViewDepthLimitExceeded` (165).
    pub async fn create_view(&self, cx: &OperationContext, command: CreateViewCommand) -> Result<()> {
        let CreateViewCommand { namespace, view_on, pipeline, collation } = command;
        check_not_catalog_view(&namespace)?;
        check_not_buckets(&namespace)?;
        let bytes = self.cluster.ids.random_uuid().to_vec();
        let uuid = Binary { subtype: BinarySubtype::Uuid, bytes };
        let view = ViewRecord { namespace, uuid, revision: 0, view_on, pipeline, collation };
        let command = |catalog: &Catalog| {
            let is_same = |existing: &&Arc<ViewRecord>| {
                existing.view_on == view.view_on
                    && existing.pipeline == view.pipeline
                    && existing.collation == view.collation
            };
            let existing = catalog.view(&view.namespace).filter(is_same);
            let view = existing.map_or_else(|| view.clone(), |existing| existing.as_ref().clone());
            Ok(Command::PutView { view: Box::new(view), drops_seen: catalog.drops() }
                .stamped(cx.stamp.as_ref()))
        };
        self.cluster.catalog.change_seen(&command).await.map(drop)
    }

    /// `collMod` of a view. Fails with `NamespaceNotFound` (26) if there is none, and otherwise like
    /// [`Definitions::create_view`].
    pub async fn change_view(&self, namespace: &Namespace, change: ViewChange) -> Result<()> {
        let command = |catalog: &Catalog| {
            let existing = catalog.view(namespace).ok_or_else(|| {
                Error::new(Code::NAMESPACE_NOT_FOUND, format!("ns does not exist: {namespace}"))
            })?;
            let mut view = existing.as_ref().clone();
            view.revision += 1;
            view.view_on = change.view_on.clone().unwrap_or(view.view_on);
            view.pipeline = change.pipeline.clone().unwrap_or(view.pipeline);
            Ok(Command::PutView { view: Box::new(view), drops_seen: catalog.drops() })
        };
        self.cluster.catalog.change_seen(&command).await.map(drop)
    }

    /// `drop` of a view. Returns the number of its indexes, which is zero.
    pub(crate) async fn drop_view(&self, cx: &OperationContext, view: &Arc<ViewRecord>) -> Result<usize> {
        let command = Command::DropView { view: Box::new(view.as_ref().clone()) };
        self.cluster.catalog.change(command.stamped(cx.stamp.as_ref())).await?;
        Ok(0)
    }
}

/// The entry of a view in `listCollections`.
pub(crate) fn describe_view(view: &ViewRecord) -> CollectionInfo {
    CollectionInfo {
        name: view.namespace.collection.clone(),
        uuid: view.uuid.bytes.as_slice().try_into().unwrap_or_default(),
        options: CollectionOptions { collation: view.collation.clone(), ..CollectionOptions::default() },
        view: Some(ViewDefinition { view_on: view.view_on.clone(), pipeline: view.pipeline.clone() }),
    }
}
