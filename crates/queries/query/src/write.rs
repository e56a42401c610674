//! The description of a write, as a client wrote it.
//!
//! `insert`, `update`, `delete` and `findAndModify` consist of [`WriteStatement`]s, which nodes send to each other
//! unchanged. The shard that executes a statement converts it to an `evaluate::WriteOp`. Always holds: a statement
//! describes the documents to change or remove by a [`ReadSpec`].

use base::{Error, Result};
use bson::Bson;
use document::edit::Edit;
use document::update::Update;
use document::{ArrayRef, DocBuf, Value, Variables};
use minicbor::{Decode, Encode};

use crate::read::ReadSpec;

/// One statement of a write.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum WriteStatement {
    /// Inserts a document, whose first field is `_id`.
    #[n(0)]
    Insert(#[cbor(n(0), decode_with = "document::cbor::decode_stored")] DocBuf),
    /// Updates documents.
    #[n(1)]
    Update(#[n(0)] Box<UpdateStatement>),
    /// Deletes the documents of this read: all of them if it has no limit, otherwise one.
    #[n(2)]
    Delete(#[n(0)] Box<ReadSpec>),
}

/// An update of one or many documents.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct UpdateStatement {
    /// The documents to update: all that match if it has no limit, otherwise one.
    #[n(0)]
    pub target: ReadSpec,
    /// The change to make.
    #[n(1)]
    pub update: UpdateSpec,
    /// Whether a document is inserted if none matches.
    #[n(2)]
    pub upsert: bool,
    /// `arrayFilters`: the conditions for the elements that `$[name]` selects in the update.
    #[n(3)]
    pub array_filters: Vec<DocBuf>,
    /// `c`: constants for a pipeline.
    #[n(4)]
    pub constants: Option<DocBuf>,
    /// The `_id` for the document of an upsert that has none. Without it, the node that inserts the document makes one.
    #[cbor(n(5), with = "document::cbor")]
    pub new_id: Option<bson::Bson>,
    /// The code with which a transaction has failed to move its document. The shard records that as the outcome.
    #[n(6)]
    pub failed_move: Option<i32>,
}

/// The change that an update makes.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum UpdateSpec {
    /// Update operators, or a replacement document.
    #[n(0)]
    Document(#[n(0)] DocBuf),
    /// The stages of an aggregation pipeline.
    #[n(1)]
    Pipeline(#[n(0)] Vec<DocBuf>),
    /// Edits that an undo takes back.
    #[n(2)]
    Revert(#[n(0)] Vec<Edit>),
}

impl WriteStatement {
    /// The read that finds the documents of the statement; `None` for an insert.
    pub fn target(&self) -> Option<&ReadSpec> {
        match self {
            WriteStatement::Insert(_) => None,
            WriteStatement::Update(update) => Some(&update.target),
            WriteStatement::Delete(target) => Some(target),
        }
    }

    /// Like [`WriteStatement::target`], to change it.
    pub fn target_mut(&mut self) -> Option<&mut ReadSpec> {
        match self {
            WriteStatement::Insert(_) => None,
            WriteStatement::Update(update) => Some(&mut update.target),
            WriteStatement::Delete(target) => Some(target),
        }
    }

    /// Whether the statement changes or removes all documents that match.
    pub fn is_multi(&self) -> bool {
        self.target().is_some_and(|target| target.limit.is_none())
    }

    /// Whether the statement inserts a document, always or if none matches.
    pub fn may_insert(&self) -> bool {
        match self {
            WriteStatement::Insert(_) => true,
            WriteStatement::Update(update) => update.upsert,
            WriteStatement::Delete(_) => false,
        }
    }
}

impl UpdateStatement {
    /// The parsed update. `variables` are the values of `let`; constants of the statement take precedence over them.
    /// Fails with `FailedToParse` (9) if a replacement document would replace many documents.
    pub fn parse_update(&self, variables: &Variables) -> Result<Update> {
        let with_constants = self.constants.as_ref().map(|constants| {
            let mut all = variables.clone();
            constants.as_doc().iter().for_each(|(name, value)| all.insert(name, value.to_bson()));
            all
        });
        let variables = with_constants.as_ref().unwrap_or(variables);
        let array_filters: Vec<_> = self.array_filters.iter().map(DocBuf::as_doc).collect();
        let update = match &self.update {
            UpdateSpec::Document(document) => {
                Update::parse(Value::Document(document.as_doc()), &array_filters, variables)?
            }
            UpdateSpec::Revert(edits) => Update::reverting(edits.clone()),
            UpdateSpec::Pipeline(stages) => {
                let stages: Vec<Bson> = stages.iter().map(|stage| stage.to_document().into()).collect();
                Update::parse(Value::Array(ArrayRef::Tree(&stages)), &array_filters, variables)?
            }
        };
        if self.target.limit.is_none() && update.is_replacement() {
            return Err(Error::failed_to_parse("multi update is not supported for replacement-style update"));
        }
        Ok(update)
    }
}
