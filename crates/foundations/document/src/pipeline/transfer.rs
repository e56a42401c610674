//! Sends rows with metadata from a shard to the router, in one document each.
//!
//! Only filters that search give metadata, so most rows are sent as they are.

use base::Result;
use bson::{Bson, Document};
use bytes::Bytes;

use crate::batch::Row;
use crate::metadata::{Metadata, MetadataField};
use crate::value::{DocBuf, DocRef, Value};

/// The metadata that filters give, in the order in which it is sent.
const SENT: [MetadataField; 3] =
    [MetadataField::TextScore, MetadataField::GeoNearDistance, MetadataField::GeoNearPoint];

impl Row {
    /// The document and its metadata, for [`Row::from_message`].
    pub fn into_message(self) -> Result<DocBuf> {
        let metadata = self.metadata().cloned();
        let value = |field| metadata.as_ref().and_then(|metadata| metadata.get(field)).cloned();
        let values = SENT.iter().map(|field| value(*field).unwrap_or(Bson::Null)).collect();
        let mut message = Document::new();
        message.insert("metadata", Bson::Array(values));
        message.insert("document", self.into_tree());
        Row::Tree(message).into_docbuf()
    }

    /// The row of [`Row::into_message`].
    pub fn from_message(message: &DocBuf) -> Row {
        let message = message.as_doc();
        let document = match message.get("document") {
            Some(Value::Document(DocRef::Raw(document))) => {
                Row::Raw(DocBuf::from_validated(Bytes::copy_from_slice(document.bytes())))
            }
            other => {
                let document = other.and_then(|value| value.as_document());
                Row::Tree(document.map(|document| document.to_document()).unwrap_or_default())
            }
        };
        let mut metadata = Metadata::default();
        if let Some(values) = message.get("metadata").and_then(|values| values.as_array()) {
            let known =
                SENT.into_iter().zip(values.iter()).filter(|(_, value)| !matches!(value, Value::Null));
            for (field, value) in known {
                metadata = metadata.with(field, value.to_bson());
            }
        }
        document.with_metadata(Some(&metadata.into()))
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn a_row_keeps_its_document_and_its_metadata() {
        let metadata = Metadata::default().with(MetadataField::TextScore, 1.5).into();
        let row = Row::Tree(doc! { "a": 1, "metadata": 2 }).with_metadata(Some(&metadata));
        let received = Row::from_message(&row.clone().into_message().expect("fits"));
        assert_eq!(received.metadata(), row.metadata());
        assert_eq!(received.into_tree(), row.into_tree());
    }
}
