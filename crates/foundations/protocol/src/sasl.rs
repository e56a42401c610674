//! The names and the payloads in the commands with which a client signs in.

use bson::Binary;
use document::{DocBuf, Value};

/// The mechanism for certificates.
pub const X509: &str = "MONGODB-X509";
/// The mechanism for the tokens of an identity provider.
pub const OIDC: &str = "MONGODB-OIDC";
pub use base::namespace::EXTERNAL_DATABASE;

/// The SASL message in a reply.
pub fn payload(reply: &DocBuf) -> &[u8] {
    match reply.as_doc().get("payload") {
        Some(Value::Binary { bytes, .. }) => bytes,
        _ => &[],
    }
}

/// A SASL message as the payload of a command.
pub fn binary(text: &str) -> Binary {
    Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: text.as_bytes().to_vec() }
}
