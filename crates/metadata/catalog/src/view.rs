//! Views: names for a collection with a pipeline that is applied to every read of it.
//!
//! A view can be on another view, and its pipeline can read others. Always holds: no view reads itself, directly or
//! through others, and a view that is created or changed has the collation of all views that it reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::limits::VIEW_DEPTH_MAX;
use base::{Code, Error, Namespace, Result};
use bson::Bson;
use document::Collation;
use document::pipeline::referenced_collections;
use serde::{Deserialize, Serialize};

/// The first byte of a view's key. Its full name follows.
pub(crate) const VIEW_TAG: u8 = b'v';

/// A view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewRecord {
    /// Its name.
    pub namespace: Namespace,
    /// Its random UUID. A view that is created again under the same name has another one.
    pub uuid: bson::Binary,
    /// The number of its changes.
    pub revision: u64,
    /// The collection or view in the same database that it reads.
    pub view_on: String,
    /// The stages that it applies.
    pub pipeline: Vec<Bson>,
    /// How strings compare in all operations on it.
    #[serde(default, skip_serializing_if = "Collation::is_simple")]
    pub collation: Collation,
}

/// The collection that a view reads, through all views in between.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedView {
    /// The collection. It may not exist.
    pub collection: Namespace,
    /// The stages of all these views, in the order in which they are applied.
    pub pipeline: Vec<Bson>,
}

impl ViewRecord {
    /// Its options, as `create` takes them.
    pub fn options(&self) -> bson::Document {
        let mut options = bson::doc! { "viewOn": &self.view_on, "pipeline": self.pipeline.clone() };
        if !self.collation.is_simple() {
            options.insert("collation", self.collation.to_document());
        }
        options
    }

    /// The collection or view that it reads.
    pub fn source(&self) -> Namespace {
        Namespace { database: self.namespace.database.clone(), collection: self.view_on.clone() }
    }

    /// Fails with `OptionNotSupportedOnView` (167) if an operation on the view has another collation.
    pub fn check_collation(&self, collation: &Collation) -> Result<()> {
        if self.collation == *collation {
            return Ok(());
        }
        let message = format!("Cannot override the default collation of the view {}", self.namespace);
        Err(Error::new(Code::OPTION_NOT_SUPPORTED_ON_VIEW, message))
    }

    /// The source, and the collections that its stages read.
    pub fn dependencies(&self) -> impl Iterator<Item = Namespace> {
        let in_stages = referenced_collections(&self.pipeline).into_iter();
        let database = &self.namespace.database;
        let named = move |name: &str| Namespace { database: database.clone(), collection: name.to_owned() };
        std::iter::once(self.source()).chain(in_stages.map(named))
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        view_key(&self.namespace)
    }
}

fn view_key(namespace: &Namespace) -> Vec<u8> {
    [&[VIEW_TAG], namespace.full_name().as_bytes()].concat()
}

/// The error for a command that needs a collection.
pub fn is_a_view(namespace: &Namespace) -> Error {
    Error::new(
        Code::COMMAND_NOT_SUPPORTED_ON_VIEW,
        format!("Namespace {namespace} is a view, not a collection"),
    )
}

pub(crate) fn too_deep(namespace: &Namespace) -> Error {
    let message =
        format!("View depth too deep: {namespace} reads more than {VIEW_DEPTH_MAX} views after another");
    Error::new(Code::VIEW_DEPTH_LIMIT_EXCEEDED, message)
}

/// The views of a catalog, by name.
pub(crate) type Views = BTreeMap<Namespace, Arc<ViewRecord>>;
