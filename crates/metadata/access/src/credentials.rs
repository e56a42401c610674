//! What the server stores to check passwords.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base::{Entropy, Error, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Document};
use catalog::access::{Credentials, ScramCredential};
use protocol::scram::{Keys, Mechanism, prepare};

/// Drivers refuse fewer.
const ITERATIONS_MIN: u32 = 4_096;
const SALT_BYTES_MAX: usize = 256;

/// The iterations for new passwords, as in MongoDB.
pub(crate) fn iterations(mechanism: Mechanism) -> NonZeroU32 {
    let iterations = match mechanism {
        Mechanism::Sha1 => 10_000,
        Mechanism::Sha256 => 15_000,
    };
    NonZeroU32::new(iterations).expect("a constant that is not zero")
}

/// The length of the salt of new passwords, as in MongoDB.
pub(crate) fn salt_bytes(mechanism: Mechanism) -> usize {
    match mechanism {
        Mechanism::Sha1 => 16,
        Mechanism::Sha256 => 28,
    }
}

/// The credential for this mechanism.
pub fn credential(mechanism: Mechanism, credentials: &Credentials) -> Option<&ScramCredential> {
    match mechanism {
        Mechanism::Sha1 => credentials.scram_sha_1.as_ref(),
        Mechanism::Sha256 => credentials.scram_sha_256.as_ref(),
    }
}

/// The credentials for a new password: one for each of the mechanisms. `digest_password` is false if the client has
/// already hashed the password with MD5, which only SCRAM-SHA-1 allows.
///
/// Takes tens of milliseconds, so it must run on the query threads (`router::ExecutionBackend::offload`). Fails with `BadValue`
/// (2).
pub fn for_password(
    user_name: &str,
    password: &str,
    mechanisms: &[&str],
    digest_password: bool,
    entropy: &dyn Entropy,
) -> Result<Credentials> {
    if mechanisms.is_empty() {
        return Err(Error::bad_value("mechanisms field must not be empty"));
    }
    let mut credentials = Credentials::default();
    for name in mechanisms {
        let mechanism = Mechanism::named(name)
            .ok_or_else(|| Error::bad_value(format!("Unknown auth mechanism '{name}'")))?;
        let prepared = match (digest_password, mechanism) {
            (true, _) => prepare(mechanism, user_name, password)?,
            (false, Mechanism::Sha1) => password.to_owned(),
            (false, Mechanism::Sha256) => {
                return Err(Error::bad_value("Use of SCRAM-SHA-256 requires undigested passwords"));
            }
        };
        let credential = Some(new_credential(mechanism, &prepared, entropy));
        match mechanism {
            Mechanism::Sha1 => credentials.scram_sha_1 = credential,
            Mechanism::Sha256 => credentials.scram_sha_256 = credential,
        }
    }
    Ok(credentials)
}

/// Reads the `credentials` of a user in `admin.system.users`. Fails with `BadValue` (2).
pub fn from_document(document: &Document) -> Result<Credentials> {
    let mut credentials = Credentials::default();
    for (name, value) in document {
        let (credential, key_bytes) = match Mechanism::named(name) {
            Some(Mechanism::Sha1) => (&mut credentials.scram_sha_1, 20),
            Some(Mechanism::Sha256) => (&mut credentials.scram_sha_256, 32),
            None => return Err(Error::bad_value(format!("Unknown auth mechanism '{name}'"))),
        };
        let invalid = || {
            Error::bad_value(format!(
                "the credential for {name} needs an iterationCount of at least {ITERATIONS_MIN}, and its salt, storedKey and serverKey in base64"
            ))
        };
        *credential = Some(
            value.as_document().and_then(|fields| read_credential(fields, key_bytes)).ok_or_else(invalid)?,
        );
    }
    if document.is_empty() {
        Err(Error::bad_value("the credentials have no mechanism"))
    } else {
        Ok(credentials)
    }
}

fn read_credential(fields: &Document, key_bytes: usize) -> Option<ScramCredential> {
    let binary = |name, lengths: RangeInclusive<usize>| {
        let binary = Binary::from_base64(fields.get_str(name).ok()?, None).ok()?;
        lengths.contains(&binary.bytes.len()).then_some(binary)
    };
    Some(ScramCredential {
        iterations: u32::try_from(fields.get_i32("iterationCount").ok()?)
            .ok()
            .filter(|count| *count >= ITERATIONS_MIN)?,
        salt: binary("salt", 1..=SALT_BYTES_MAX)?,
        stored_key: binary("storedKey", key_bytes..=key_bytes)?,
        server_key: binary("serverKey", key_bytes..=key_bytes)?,
    })
}

/// Random bytes.
pub(crate) fn random_bytes(length: usize, entropy: &dyn Entropy) -> Vec<u8> {
    std::iter::repeat_with(|| entropy.next_u64().to_be_bytes()).flatten().take(length).collect()
}

fn new_credential(mechanism: Mechanism, prepared: &str, entropy: &dyn Entropy) -> ScramCredential {
    let salt = random_bytes(salt_bytes(mechanism), entropy);
    let keys = Keys::derive(mechanism, prepared, &salt, iterations(mechanism));
    let binary = |bytes| Binary { subtype: BinarySubtype::Generic, bytes };
    ScramCredential {
        iterations: iterations(mechanism).get(),
        salt: binary(salt),
        stored_key: binary(keys.stored(mechanism)),
        server_key: binary(keys.server),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Zeros;

    impl Entropy for Zeros {
        fn next_u64(&self) -> u64 {
            0
        }
    }

    #[test]
    fn a_credential_is_made_for_each_mechanism() {
        let both = for_password("ada", "secret", &["SCRAM-SHA-1", "SCRAM-SHA-256"], true, &Zeros);
        let both = both.expect("valid");
        let lengths = |credential: Option<&ScramCredential>| {
            let credential = credential.expect("asked for");
            (credential.iterations, credential.salt.bytes.len(), credential.stored_key.bytes.len())
        };
        assert_eq!(lengths(both.scram_sha_1.as_ref()), (10_000, 16, 20));
        assert_eq!(lengths(both.scram_sha_256.as_ref()), (15_000, 28, 32));
        let digested = prepare(Mechanism::Sha1, "ada", "secret").expect("valid");
        let again = for_password("ada", &digested, &["SCRAM-SHA-1"], false, &Zeros).expect("valid");
        assert_eq!((again.scram_sha_1, again.scram_sha_256), (both.scram_sha_1, None));
    }

    #[test]
    fn imported_credentials_must_be_whole() {
        let key = "A".repeat(27) + "=";
        let valid =
            bson::doc! { "iterationCount": 10_000, "salt": "c2FsdA==", "storedKey": &key, "serverKey": &key };
        let read = from_document(&bson::doc! { "SCRAM-SHA-1": &valid }).expect("valid");
        assert_eq!(read.scram_sha_1.expect("given").salt.bytes, b"salt");
        let mut invalid =
            vec![Document::new(), bson::doc! { "SCRAM-SHA-256": &valid }, bson::doc! { "PLAIN": &valid }];
        let wrong = bson::doc! { "iterationCount": 1, "salt": "?", "storedKey": "", "serverKey": 1 };
        for (name, value) in wrong {
            let mut changed = valid.clone();
            changed.insert(name, value);
            invalid.push(bson::doc! { "SCRAM-SHA-1": changed });
        }
        for document in invalid {
            assert!(from_document(&document).is_err(), "{document}");
        }
    }

    #[test]
    fn unknown_mechanisms_and_digested_passwords_for_sha_256_are_refused() {
        let refusal = |mechanisms: &[&str], digest_password| {
            for_password("ada", "secret", mechanisms, digest_password, &Zeros).expect_err("refused").message
        };
        assert_eq!(refusal(&["PLAIN"], true), "Unknown auth mechanism 'PLAIN'");
        assert_eq!(refusal(&[], true), "mechanisms field must not be empty");
        let message = "Use of SCRAM-SHA-256 requires undigested passwords";
        assert_eq!(refusal(&["SCRAM-SHA-256"], false), message);
    }
}
