//! Each case changes one thing in a valid token or provider. `tests/security` has the algorithms of another library.

use serde_json::{Value, json};

use self::checks::{NOW_MS, check, published, signed};
use super::*;

#[path = "../../../../../fuzz/checks/token.rs"]
mod checks;

/// A null removes a field.
fn changed(mut fields: Value, changes: &Value) -> Value {
    let all = fields.as_object_mut().expect("an object");
    all.extend(changes.as_object().expect("an object").clone());
    all.retain(|_, value| !value.is_null());
    fields
}

fn token(header: &Value, claims: &Value) -> String {
    let valid = json!({"iss": "i", "aud": "a", "sub": "ada", "groups": ["root"], "exp": 1_001});
    signed(
        1,
        &changed(json!({"alg": "EdDSA", "kid": "k"}), header).to_string(),
        &changed(valid, claims).to_string(),
    )
}

fn keys(json: &str) -> KeySet {
    let mut keys = KeySet::default();
    keys.replace(json.as_bytes()).expect("valid");
    keys
}

fn providers(changes: &[Value]) -> Result<Providers, String> {
    let valid = json!({"issuer": "i", "audience": "a", "authNamePrefix": "p", "clientId": "c", "authorizationClaim": "g"});
    Providers::parse(
        &Value::from_iter(changes.iter().map(|change| changed(valid.clone(), change))).to_string(),
    )
}

#[test]
fn a_token_is_valid_until_it_expires_or_its_key_is_withdrawn() {
    let mut keys = keys(&published(1));
    let principal = check(&token(&json!({}), &json!({"nbf": 1_060})), &keys).expect("accepted");
    assert_eq!(principal.name.to_string(), "p/ada@$external");
    assert_eq!(principal.claimed.as_ref().expect("a user").roles[0].to_string(), "p/root@admin");
    keys.replace(published(1).as_bytes()).expect("valid");
    keys.replace(b"{}").expect_err("no set");
    assert!(principal.is_valid(NOW_MS + 999) && !principal.is_valid(NOW_MS + 1_000));
    keys.replace(published(2).as_bytes()).expect("valid");
    assert!(!principal.is_valid(NOW_MS));
}

#[test]
fn wrong_claims_are_refused() {
    for (claims, expected) in [
        (json!({"iss": "i/"}), "issuer"),
        (json!({"aud": "A"}), "another audience"),
        (json!({"aud": ["a", "b"]}), "one audience"),
        (json!({"aud": null}), "one audience"),
        (json!({"exp": 1_000}), "expired"),
        (json!({"exp": null}), "no expiry"),
        (json!({"exp": "2000"}), "not a number"),
        (json!({"nbf": 1_061}), "not valid yet"),
        (json!({"iat": 1e300}), "not valid yet"),
        (json!({"sub": ""}), "principalName"),
        (json!({"groups": null}), "authorizationClaim"),
        (json!({"groups": ["a", 1]}), "authorizationClaim"),
        (json!({"filler": "x".repeat(50_000)}), "64 KiB"),
    ] {
        let refusal = check(&token(&json!({}), &claims), &keys(&published(1))).expect_err(expected);
        assert!(refusal.contains(expected), "{claims}: {refusal}");
    }
}

#[test]
fn header_and_key_must_agree() {
    let with = |field: &str| published(1).replace(r#""kid""#, &format!(r#"{field}, "kid""#));
    for (header, set, is_accepted) in [
        (json!({"kid": null}), with(r#""use": "sig", "alg": "EdDSA", "key_ops": ["verify"]"#), true),
        (json!({"alg": "none"}), published(1), false),
        (json!({"alg": "HS256"}), published(1), false),
        (json!({"alg": "ES256"}), published(1), false),
        (json!({"kid": "other"}), published(1), false),
        (json!({"crit": ["b64"]}), published(1), false),
        (json!({}), published(2), false),
        (json!({}), with(r#""use": "enc""#), false),
        (json!({}), with(r#""key_ops": ["encrypt"]"#), false),
        (json!({}), with(r#""alg": "RS256""#), false),
    ] {
        assert_eq!(check(&token(&header, &json!({})), &keys(&set)).is_ok(), is_accepted, "{header} {set}");
    }
}

#[test]
fn mistakes_in_the_providers_are_named() {
    for (changes, expected) in [
        (vec![json!({"audience": null})], "an audience"),
        (vec![json!({"authNamePrefix": "a/b"})], "authNamePrefix"),
        (vec![json!({"clientId": null})], "clientId"),
        (vec![json!({"authorizationClaim": null})], "authorizationClaim"),
        (vec![json!({"useAuthorizationClaim": false})], "authorizationClaim"),
        (vec![json!({"matchPattern": "("})], "regular expression"),
        (vec![json!({"audiences": []})], "unknown field"),
        (vec![json!({}), json!({})], "provider 2: an earlier one has the same issuer and audience"),
        (vec![json!({}), json!({"audience": "b", "JWKSPollSecs": 1})], "JWKSPollSecs"),
        (vec![json!({}), json!({"issuer": "j"})], "same authNamePrefix"),
        (vec![json!({}), json!({"audience": "b"})], "no matchPattern"),
    ] {
        let mistake = providers(&changes).expect_err(expected);
        assert!(mistake.contains(expected), "{mistake}");
    }
}

#[test]
fn a_person_is_sent_to_the_first_provider_that_matches() {
    let of =
        |name: &str| json!({"issuer": name, "authNamePrefix": name, "matchPattern": format!("@{name}$")});
    let listed = [json!({"supportsHumanFlows": false}), of("x"), of("y")];
    let issuer = |count: usize, name| {
        Some(providers(&listed[..count]).expect("valid").of_person(name)?.issuer.clone())
    };
    assert_eq!(issuer(3, Some("ada@y")).as_deref(), Some("y"));
    assert_eq!(issuer(2, None).as_deref(), Some("x"));
    assert_eq!([issuer(3, Some("ada@z")), issuer(3, None), issuer(1, None)], [None, None, None]);
}

#[test]
fn every_input_of_the_fuzz_corpus_passes_also_with_a_changed_byte() {
    let corpus = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/token"));
    for input in corpus.expect("the target has a corpus").map(|entry| entry.expect("listed")) {
        let bytes = std::fs::read(input.path()).expect("readable");
        assert_ne!(
            checks::run(&bytes),
            input.file_name().to_string_lossy().starts_with("invalid"),
            "{input:?}"
        );
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            checks::run(&changed);
        }
    }
}
