//! The collation of an operation: the one that the command names, or else the default of its collection or view.
//!
//! The coordinator fills in the default as soon as it knows the collection, before anything parses a filter. Always holds:
//! an operation that was sent to a shard does not depend on the collection's default any more.

use base::{Namespace, Result};
use bson::Bson;
use catalog::{Catalog, CollectionRecord, ViewRecord};
use document::Collation;
use document::pipeline::referenced_collections;
use query::read::ReadSpec;

use crate::command::{ExplainCommand, WriteCommand, WriteStatement};
use crate::peer::Operation;

/// Fills in the collection's default if the read names no collation.
pub fn use_default(read: &mut ReadSpec, record: &CollectionRecord) {
    if read.collation.is_none() && !record.collation().is_simple() {
        read.collation = Some(record.collation().clone());
    }
}

/// Fills in the view's collation if the read names none. Fails with `OptionNotSupportedOnView` (167) if it names another.
pub fn use_collation_of_view(read: &mut ReadSpec, view: &ViewRecord) -> Result<()> {
    if let Some(collation) = &read.collation {
        return view.check_collation(collation);
    }
    read.collation = Some(view.collation.clone()).filter(|collation| !collation.is_simple());
    Ok(())
}

/// Fails with `OptionNotSupportedOnView` (167) if the stages of an operation read a view with another collation.
pub fn check_views(catalog: &Catalog, database: &str, stages: &[Bson], read: &ReadSpec) -> Result<()> {
    let collation = read.collation.as_ref().unwrap_or(Collation::simple());
    referenced_collections(stages).into_iter().try_for_each(|name| {
        let namespace = Namespace { database: database.to_owned(), collection: name.to_owned() };
        catalog.view(&namespace).map_or(Ok(()), |view| view.check_collation(collation))
    })
}

impl WriteCommand {
    /// Fills in the collection's default for the statements that name no collation.
    pub fn use_default_collation(&mut self, record: &CollectionRecord) {
        let targets = self.statements.iter_mut().filter_map(WriteStatement::target_mut);
        targets.for_each(|target| use_default(target, record));
    }
}

impl Operation {
    /// Fills in the collection's default if the operation names no collation.
    pub fn use_default_collation(&mut self, record: &CollectionRecord) {
        let read = match self {
            Operation::Write(command) => return command.use_default_collation(record),
            Operation::FindAndModify(command) => command.statement.target_mut(),
            Operation::Count(command) => Some(&mut command.read),
            Operation::Distinct(command) => Some(&mut command.read),
            Operation::Explain(command, _) => match command {
                ExplainCommand::Read { read, .. } => Some(read),
                ExplainCommand::Aggregate(command) => Some(&mut command.read),
                ExplainCommand::Count(command) => Some(&mut command.read),
                ExplainCommand::Write { statement, .. } => statement.target_mut(),
            },
            _ => None,
        };
        if let Some(read) = read {
            use_default(read, record);
        }
    }
}
