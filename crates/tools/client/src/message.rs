//! Encodes commands as OP_MSG messages.
//!
//! The BSON goes directly into the buffer that is sent, as for the replies of the server. The fields of the protocol
//! (`$db`, `lsid`, ...) follow those of the command.

use base::limits::MESSAGE_BYTES_MAX;
use bson::Document;
use document::{DocBuf, RawDoc};
use protocol::reply::Reply;
use uuid::Uuid;

use crate::connection_string::ConnectionString;
use crate::error::ClientError;
use crate::retryability::Retryability;
use crate::socket::ServerDescription;

/// Buffer space for the fields that are added to a command.
const ADDED_BYTES: usize = 160;
/// The kind of an OP_MSG section that is a document sequence.
const SEQUENCE: u8 = 1;

/// A command for one database.
#[derive(Clone, Copy)]
pub(crate) struct Command<'c> {
    pub(crate) database: &'c str,
    pub(crate) body: RawDoc<'c>,
    /// The documents of an insert, or the statements of an update.
    documents: &'c [RawDoc<'c>],
    /// Whether it is repeated on another server if it gets no reply. Then it waits less long for a silent server.
    pub(crate) can_move: bool,
}

/// A logical session for retryable writes.
pub(crate) struct WriteSession {
    /// `{lsid: {id: UUID}}`, encoded.
    id: DocBuf,
    /// The transaction number of its last write.
    pub(crate) transaction_number: i64,
}

impl WriteSession {
    /// A session with a new random id.
    pub(crate) fn new() -> WriteSession {
        let id = bson::Binary {
            subtype: bson::spec::BinarySubtype::Uuid,
            bytes: Uuid::new_v4().into_bytes().to_vec(),
        };
        let id = DocBuf::encode(&bson::doc! { "lsid": { "id": id } }).expect("no name or value holds a NUL");
        WriteSession { id, transaction_number: 0 }
    }

    /// `lsid` and `txnNumber`.
    pub(crate) fn fields(&self) -> Document {
        let mut fields = self.id.to_document();
        fields.insert("txnNumber", self.transaction_number);
        fields
    }
}

/// Encodes a document. Fails if a field name contains a NUL.
pub(crate) fn encode(document: &Document) -> Result<DocBuf, ClientError> {
    DocBuf::encode(document).map_err(|error| ClientError::Invalid(error.message))
}

impl<'c> Command<'c> {
    pub(crate) fn new(database: &'c str, body: RawDoc<'c>, documents: &'c [RawDoc<'c>]) -> Command<'c> {
        Command { database, body, documents, can_move: false }
    }

    /// The whole message, with space for the header at its start.
    pub(crate) fn write(
        &self,
        options: &ConnectionString,
        server: &ServerDescription,
        session: Option<&WriteSession>,
        cluster_time: Option<&DocBuf>,
    ) -> Result<Vec<u8>, ClientError> {
        let documents_bytes: usize = self.documents.iter().map(|document| document.bytes().len()).sum();
        let bytes = self.body.bytes().len() + documents_bytes + ADDED_BYTES;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(ClientError::Invalid(format!(
                "the command has {bytes} bytes, but a message can have at most {MESSAGE_BYTES_MAX}"
            )));
        }
        let mut message = Reply::with_capacity(bytes);
        message.fields_of(self.body.bytes());
        message.str("$db", self.database);
        if let Some(session) = session {
            message.fields_of(session.id.bytes());
            message.i64("txnNumber", session.transaction_number);
        }
        cluster_time.iter().for_each(|field| message.fields_of(field.bytes()));
        self.add_options(&mut message, options, server);
        let mut message = message.into_message();
        if !self.documents.is_empty() {
            self.add_documents(&mut message, documents_bytes);
        }
        Ok(message)
    }

    /// Adds the read preference and the write concern of the connection string, unless the command has its own.
    fn add_options(&self, message: &mut Reply, options: &ConnectionString, server: &ServerDescription) {
        let preference = match (Retryability::of(self.body), &options.read_preference) {
            (Retryability::Read, Some(mode)) => Some(mode.as_str()),
            // A secondary rejects commands that require a primary.
            _ if !server.is_primary => Some("primaryPreferred"),
            _ => None,
        };
        if let Some(mode) = preference.filter(|_| self.body.get("$readPreference").is_none()) {
            message.begin_document("$readPreference");
            message.str("mode", mode);
            message.end();
        }
        let Some(concern) = &options.write_concern else { return };
        // The statements of a transaction have no write concern.
        if self.is_write() && self.body.get("autocommit").is_none() && self.body.get("writeConcern").is_none()
        {
            message.begin_document("writeConcern");
            message.value("w", concern);
            message.end();
        }
    }

    fn is_write(&self) -> bool {
        let name = self.body.iter().next().map_or("", |(name, _)| name);
        matches!(name, "delete" | "findAndModify" | "insert" | "update")
    }

    fn add_documents(&self, message: &mut Vec<u8>, documents_bytes: usize) {
        let name: &[u8] = if self.body.get("update").is_some() { b"updates\0" } else { b"documents\0" };
        let size = i32::try_from(4 + name.len() + documents_bytes).expect("the size was checked");
        message.push(SEQUENCE);
        message.extend_from_slice(&size.to_le_bytes());
        message.extend_from_slice(name);
        self.documents.iter().for_each(|document| message.extend_from_slice(document.bytes()));
    }
}
