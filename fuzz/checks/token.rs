//! Properties of the parsers of tokens and keys that hold for arbitrary input. The tests of `access` run them too.

use access::oidc::{KeySet, Principal, Providers, Refusal, Token};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};

pub(crate) const NOW_MS: i64 = 1_000_000;
const PROVIDERS: &str = r#"[{"issuer": "i", "audience": "a", "authNamePrefix": "p", "clientId": "c", "authorizationClaim": "groups"}]"#;

/// Takes the input for a token, for a set of keys, and for a line with a header and one with claims. It signs these itself, so that they
/// reach the code behind the signature. Returns whether that token is accepted.
pub(crate) fn run(data: &[u8]) -> bool {
    let text = String::from_utf8_lossy(data);
    let mut keys = KeySet::default();
    keys.replace(published(1).as_bytes()).expect("a valid set");
    assert!(check(&text, &keys).is_err(), "a token was forged");

    let (header, claims) = text.split_once('\n').unwrap_or((r#"{"alg": "EdDSA"}"#, "{}"));
    let token = signed(1, header, claims);
    let accepted = check(&token, &keys).inspect(|principal| {
        let roles = principal.claimed.iter().flat_map(|user| &user.roles);
        assert!(roles.chain([&principal.name]).all(|name| name.name.starts_with("p/")));
        assert!(principal.is_valid(NOW_MS) && !principal.is_valid(i64::MAX));
    });
    if keys.replace(data).is_ok() {
        assert!(check(&token, &keys).is_err(), "another key has accepted the token");
    }
    accepted.is_ok()
}

pub(crate) fn check(text: &str, keys: &KeySet) -> Result<Principal, Refusal> {
    let (providers, token) = (Providers::parse(PROVIDERS).expect("valid"), Token::parse(text)?);
    let verified = token.verify(keys).ok_or("no key has signed it")?;
    providers.of_token(&token)?.principal(verified, NOW_MS)
}

/// The set with the key of a seed.
pub(crate) fn published(seed: u8) -> String {
    let point = URL_SAFE_NO_PAD.encode(key(seed).public_key());
    format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": "{point}"}}]}}"#)
}

pub(crate) fn signed(seed: u8, header: &str, claims: &str) -> String {
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(message.as_bytes())))
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("any seed is a key")
}
