//! A step of an undo: the conditional write that takes the changes of one document back.

use base::{CollectionId, Error, Result};
use bson::Bson;
use cluster::command::{ReadSpec, UpdateSpec, UpdateStatement, WriteStatement};
use document::edit::Edit;
use document::value::RawElement;
use document::{Collation, DocBuf, DocWriter, Value};
use minicbor::{Decode, Encode};

use super::course::Remedy;
use super::spool::Spooled;

/// See the module's comment.
#[derive(Clone, Encode, Decode)]
#[cbor(array)]
pub(super) struct Step {
    #[n(0)]
    pub(super) collection: CollectionId,
    /// The `_id` of the document, and its shard key if that is known.
    #[n(1)]
    pub(super) key: DocBuf,
    #[n(2)]
    pub(super) remedy: Remedy,
    /// The position of the document's last chosen event, as bytes.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(super) position: [u8; base::EventPosition::BYTES],
    /// Why its last attempt has failed.
    #[n(4)]
    pub(super) refusal: Option<String>,
}

impl Spooled for Step {
    fn size_bytes(&self) -> usize {
        let remedy_bytes = match &self.remedy {
            Remedy::Remove(document) | Remedy::Insert(document) => document.bytes().len(),
            Remedy::Revert(edits) => edits.iter().map(Edit::size_bytes).sum(),
        };
        self.key.bytes().len() + remedy_bytes + self.refusal.as_ref().map_or(0, String::len)
    }
}

impl Step {
    /// Its write. `collation` must make strings compare by their bytes.
    pub(super) fn statement(&self, collation: Option<&Collation>) -> Result<WriteStatement> {
        let target = |expected| {
            let filter = self
                .filter(expected)
                .ok_or_else(|| Error::bad_value("a document is too large to be undone"))?;
            Ok::<_, Error>(ReadSpec {
                filter: Some(filter),
                limit: Some(1),
                collation: collation.cloned(),
                ..ReadSpec::default()
            })
        };
        Ok(match &self.remedy {
            Remedy::Insert(document) => WriteStatement::Insert(document.clone()),
            Remedy::Remove(document) => WriteStatement::Delete(Box::new(target(Some(document))?)),
            Remedy::Revert(edits) => WriteStatement::Update(Box::new(UpdateStatement {
                target: target(None)?,
                update: UpdateSpec::Revert(edits.clone()),
                upsert: false,
                array_filters: Vec::new(),
                constants: None,
                new_id: None,
                failed_move: None,
            })),
        })
    }

    /// The filter for the key, and for the whole document if one is `expected`.
    fn filter(&self, expected: Option<&DocBuf>) -> Option<DocBuf> {
        let (mut out, mut fields) = (DocWriter::with_capacity(64), self.key.as_raw().iter());
        while let Some(field) = fields.next_element() {
            // Such a value could be taken for a condition.
            match field.is_document() || field.tag == bson::spec::ElementType::RegularExpression as u8 {
                true => {
                    out.nested(field.name, false, |out| out.element(&RawElement { name: b"$eq", ..field }))
                }
                false => out.element(&field),
            }
        }
        if let Some(expected) = expected {
            let operands = |out: &mut DocWriter| {
                out.field("0", &Value::String("$$ROOT"));
                out.nested(b"1", false, |out| out.field("$literal", &Value::Document(expected.as_doc())));
            };
            out.nested(b"$expr", false, |out| out.nested(b"$eq", true, operands));
        }
        out.finish()
    }
}

/// The `_id` in the key of a document.
pub(super) fn id_of(key: &DocBuf) -> Bson {
    key.as_raw().get("_id").map_or(Bson::Null, |id| id.to_bson())
}
