//! Parses a token in the compact form of RFC 7515, and checks its times.
//!
//! Its bytes come from a client that has not signed in. Always holds: a user is made only from a [`Verified`] token.

use std::sync::Weak;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::keys::{Algorithm, Key, KeySet};

/// Enough for a thousand groups.
const TOKEN_BYTES_MAX: usize = 64 * 1024;
/// How far the provider's clock may be ahead. It does not extend the end of a token.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Why a token is refused, as a part of a sentence.
pub type Refusal = &'static str;

const MALFORMED: Refusal = "it is not a signed JSON Web Token";

/// A token whose signature has not been checked. It is a secret, so it has no debug output.
pub struct Token<'t> {
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Map<String, Value>,
    signed: &'t str,
    signature: Vec<u8>,
}

/// The claims of a token that its issuer has signed.
pub struct Verified<'t> {
    pub(super) claims: &'t Map<String, Value>,
    pub(super) key: Weak<Key>,
}

impl<'t> Token<'t> {
    /// Refuses all algorithms without a public key, such as `none` and `HS256`.
    pub fn parse(text: &'t str) -> Result<Token<'t>, Refusal> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err("it has more than 64 KiB");
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
        let (header, claims) = (object(header)?, object(claims)?);
        if header.contains_key("crit") {
            return Err("its header requires an extension");
        }
        let algorithm = header.get("alg").and_then(Value::as_str).and_then(Algorithm::named);
        Ok(Token {
            algorithm: algorithm.ok_or("its algorithm is not accepted")?,
            key_id: header
                .get("kid")
                .map(|id| id.as_str().map(str::to_owned).ok_or(MALFORMED))
                .transpose()?,
            claims,
            signed,
            signature: URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?,
        })
    }

    pub(super) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    /// `None` if there are several: each of the other services could use the token here.
    pub(super) fn audience(&self) -> Option<&str> {
        match self.claims.get("aud")? {
            Value::Array(all) if all.len() == 1 => all.first()?.as_str(),
            other => other.as_str(),
        }
    }

    /// `None` unless one of these keys has signed it.
    pub fn verify(&self, keys: &KeySet) -> Option<Verified<'_>> {
        let key =
            keys.signer(self.algorithm, self.key_id.as_deref(), self.signed.as_bytes(), &self.signature)?;
        Some(Verified { claims: &self.claims, key })
    }
}

impl Verified<'_> {
    /// When the token ends. Fails unless it is valid now.
    pub(super) fn expiry_ms(&self, now_ms: i64) -> Result<i64, Refusal> {
        for name in ["nbf", "iat"] {
            if self.time_ms(name)?.is_some_and(|start_ms| start_ms > now_ms.saturating_add(CLOCK_SKEW_MS)) {
                return Err("it is not valid yet");
            }
        }
        let expiry_ms = self.time_ms("exp")?.ok_or("it has no expiry")?;
        if now_ms < expiry_ms { Ok(expiry_ms) } else { Err("it has expired") }
    }

    fn time_ms(&self, name: &str) -> Result<Option<i64>, Refusal> {
        let seconds =
            self.claims.get(name).map(|time| time.as_f64().ok_or("one of its times is not a number"));
        Ok(seconds.transpose()?.map(|seconds| (seconds * 1_000.0) as i64))
    }
}

fn object(encoded: &str) -> Result<Map<String, Value>, Refusal> {
    let json = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| MALFORMED)?;
    serde_json::from_slice(&json).map_err(|_| MALFORMED)
}
