//! The public keys of an issuer (RFC 7517), and the algorithms of signatures (RFC 7518 and 8037).
//!
//! Always holds: a key checks only the algorithms of its own type, and only the one that it names, if it names one. Only a
//! [`KeySet`] owns keys, so a weak reference tells whether the issuer still publishes one.

use std::sync::{Arc, Weak};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

/// Most keys of an issuer.
const KEYS_MAX: usize = 1_000;
/// Most keys that are tried for a token, which need not name its key.
const CANDIDATES_MAX: usize = 8;
/// Precedes both coordinates of a point (SEC 1).
const UNCOMPRESSED_POINT: u8 = 4;

/// An accepted value of `alg`.
#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    name: &'static str,
    scheme: Scheme,
}

#[derive(Clone, Copy)]
enum Scheme {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    pub(super) fn named(wanted: &str) -> Option<Algorithm> {
        let all = [
            ("RS256", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
            ("RS384", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
            ("RS512", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
            ("PS256", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
            ("PS384", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
            ("PS512", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
            ("ES256", Scheme::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED)),
            ("ES384", Scheme::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED)),
            ("EdDSA", Scheme::Curve("Ed25519", &signature::ED25519)),
        ];
        all.into_iter().find(|(name, _)| *name == wanted).map(|(name, scheme)| Algorithm { name, scheme })
    }
}

/// A public key for signatures.
#[derive(Debug, PartialEq, Eq)]
pub struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point { curve: String, encoded: Vec<u8> },
}

impl Key {
    /// `None` for keys of other types and purposes, which a set may have too.
    fn read(fields: &Value) -> Option<Key> {
        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some providers send a leading zero for the sign.
        let number =
            |name: &str| Some(Vec::from_iter(bytes(name)?.into_iter().skip_while(|byte| *byte == 0)));
        let operations = fields.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|purpose| purpose != "sig")
            || operations.is_some_and(|all| all.iter().all(|operation| operation != "verify"))
        {
            return None;
        }
        let point = |encoded| Some(Material::Point { curve: text("crv")?.to_owned(), encoded });
        let material = match text("kty")? {
            "RSA" => Material::Rsa { modulus: number("n")?, exponent: number("e")? },
            "EC" => point([vec![UNCOMPRESSED_POINT], bytes("x")?, bytes("y")?].concat())?,
            "OKP" => point(bytes("x")?)?,
            _ => return None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (&self.material, algorithm.scheme) {
            _ if self.algorithm.as_ref().is_some_and(|own| own != algorithm.name) => false,
            (Material::Rsa { modulus, exponent }, Scheme::Rsa(parameters)) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }
                    .verify(parameters, message, signature)
                    .is_ok()
            }
            (Material::Point { curve, encoded }, Scheme::Curve(wanted, scheme)) if curve == wanted => {
                UnparsedPublicKey::new(scheme, encoded).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

/// The keys that an issuer publishes.
#[derive(Debug, Default)]
pub struct KeySet(Vec<Arc<Key>>);

impl KeySet {
    /// Replaces the keys by those of a JWK Set. Changes nothing if it fails.
    pub fn replace(&mut self, json: &[u8]) -> Result<(), String> {
        let set: Value =
            serde_json::from_slice(json).map_err(|error| format!("they are not JSON: {error}"))?;
        let listed = set.get("keys").and_then(Value::as_array).filter(|keys| keys.len() <= KEYS_MAX);
        let listed = listed.ok_or_else(|| format!("they are not a set of at most {KEYS_MAX} keys"))?;
        let kept =
            |key: Key| self.0.iter().find(|known| ***known == key).cloned().unwrap_or_else(|| Arc::new(key));
        self.0 = listed.iter().filter_map(Key::read).map(kept).collect();
        Ok(())
    }

    /// Whether it accepts no token.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn signer(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> Option<Weak<Key>> {
        let named = self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        named
            .take(CANDIDATES_MAX)
            .find(|key| key.has_signed(algorithm, message, signature))
            .map(Arc::downgrade)
    }
}
