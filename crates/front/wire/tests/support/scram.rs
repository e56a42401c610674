//! Users with passwords, and a client of SCRAM-SHA-256 that can also send wrong messages.

use std::num::NonZeroU32;

use base::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use catalog::access::{AccessChange, AccessName, Credentials, Restriction, ScramCredential, UserRecord};
use ring::{digest, hmac, pbkdf2};
use router::AccessBackend;

use super::recorder::Recorder;

const ITERATIONS: u32 = 4_096;

/// Puts a user with the password `secret` into the catalog, for SCRAM-SHA-256 only. A user who exists is replaced by
/// another one of the same name.
pub(crate) async fn create_user(
    backend: &Recorder,
    database: &str,
    name: &str,
    restrictions: Vec<Restriction>,
) {
    let salt = format!("salt of {name}").into_bytes();
    let (client_key, server_key) = keys("secret", &salt, ITERATIONS);
    let stored_key = digest::digest(&digest::SHA256, &client_key);
    let credential = ScramCredential {
        iterations: ITERATIONS,
        salt: binary(&salt),
        stored_key: binary(stored_key.as_ref()),
        server_key: binary(&server_key),
    };
    let version = backend.access().version.to_be_bytes();
    let user = UserRecord {
        name: AccessName::new(database, name),
        id: Binary { subtype: BinarySubtype::Uuid, bytes: [version, version].concat() },
        credentials: Credentials { scram_sha_1: None, scram_sha_256: Some(credential) },
        roles: Vec::new(),
        custom_data: None,
        restrictions,
    };
    let change = move |_: &catalog::Access| -> Result<AccessChange> {
        Ok(AccessChange { users: vec![user.clone()], ..AccessChange::default() })
    };
    backend.change_access(&change).await.expect("changed");
}

/// Removes a user from the catalog.
pub(crate) async fn drop_user(backend: &Recorder, database: &str, name: &str) {
    let name = AccessName::new(database, name);
    let change = move |_: &catalog::Access| -> Result<AccessChange> {
        Ok(AccessChange { removed_users: vec![name.clone()], ..AccessChange::default() })
    };
    backend.change_access(&change).await.expect("changed");
}

/// The client's side of a conversation.
pub(crate) struct Conversation {
    password: &'static str,
    first: String,
}

impl Conversation {
    /// A conversation of a user.
    pub(crate) fn new(user: &str, password: &'static str) -> Conversation {
        Conversation { password, first: format!("n={user},r=client") }
    }

    /// `saslStart`, without `$db`.
    pub(crate) fn start(&self) -> Document {
        doc! {
            "saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": binary(format!("n,,{}", self.first).as_bytes()),
            "options": { "skipEmptyExchange": true },
        }
    }

    /// The payload of `saslContinue`: the proof for the challenge in `reply`.
    pub(crate) fn proof(&self, reply: &Document) -> String {
        let challenge = payload(reply);
        let attribute = |name: &str| {
            challenge
                .split(',')
                .find_map(|part| part.strip_prefix(name))
                .expect("a challenge has all attributes")
        };
        let salt = STANDARD.decode(attribute("s=")).expect("encoded");
        let iterations = attribute("i=").parse().expect("a number");
        let (client_key, _) = keys(self.password, &salt, iterations);
        let signed = format!("c=biws,r={}", attribute("r="));
        let transcript = format!("{},{challenge},{signed}", self.first);
        let stored_key = digest::digest(&digest::SHA256, &client_key);
        let signature = sign(stored_key.as_ref(), transcript.as_bytes());
        let proof: Vec<u8> =
            client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
        format!("{signed},p={}", STANDARD.encode(proof))
    }
}

/// `saslContinue`, without `$db`.
pub(crate) fn proceed(payload: &str) -> Document {
    doc! { "saslContinue": 1, "conversationId": 1, "payload": binary(payload.as_bytes()) }
}

/// The payload of a reply.
pub(crate) fn payload(reply: &Document) -> String {
    let bytes = reply.get_binary_generic("payload").unwrap_or_else(|_| panic!("no payload in {reply}"));
    String::from_utf8(bytes.clone()).expect("text")
}

fn keys(password: &str, salt: &[u8], iterations: u32) -> (Vec<u8>, Vec<u8>) {
    let mut salted = [0; 32];
    let iterations = NonZeroU32::new(iterations).expect("not zero");
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut salted);
    (sign(&salted, b"Client Key"), sign(&salted, b"Server Key"))
}

fn sign(key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref().to_vec()
}

fn binary(bytes: &[u8]) -> Binary {
    Binary { subtype: BinarySubtype::Generic, bytes: bytes.to_vec() }
}
