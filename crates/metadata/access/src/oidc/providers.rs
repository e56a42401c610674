//! MongoDB's parameter `oidcIdentityProviders`, and the user that a provider's token stands for.
//!
//! Always holds: each name from a token gets the prefix of its provider, and no two issuers have the same prefix. So a token can name
//! neither a built-in role nor a user or role of another issuer.

use std::sync::{Arc, Weak};

use base::UserId;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use catalog::access::{Credentials, EXTERNAL_DATABASE};
use catalog::{AccessName, UserRecord};
use regex_automata::meta::Regex;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys::Key;
use super::token::{Refusal, Token, Verified};

/// The database of the roles that claims name.
const ROLES_DATABASE: &str = "admin";
/// Longest name of a user, in a token or in the question for its provider.
const NAME_BYTES_MAX: usize = 1_024;

/// One element of the parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Provider {
    /// The claim `iss` of its tokens, and the address below which it describes itself.
    pub issuer: String,
    audience: String,
    auth_name_prefix: String,
    match_pattern: Option<String>,
    client_id: Option<String>,
    request_scopes: Option<Vec<String>>,
    principal_name: String,
    supports_human_flows: bool,
    use_authorization_claim: bool,
    authorization_claim: Option<String>,
    log_claims: Vec<String>,
    /// How often its keys are fetched. With 0, only when a token has an unknown key.
    #[serde(rename = "JWKSPollSecs")]
    pub poll_s: u32,
}

impl Default for Provider {
    fn default() -> Provider {
        Provider {
            issuer: String::new(),
            audience: String::new(),
            auth_name_prefix: String::new(),
            match_pattern: None,
            client_id: None,
            request_scopes: None,
            principal_name: "sub".to_owned(),
            supports_human_flows: true,
            use_authorization_claim: true,
            authorization_claim: None,
            log_claims: vec!["iss".to_owned(), "sub".to_owned()],
            poll_s: 3_600,
        }
    }
}

/// What a valid token proves.
#[derive(Debug)]
pub struct Principal {
    /// The name of the user.
    pub name: AccessName,
    /// The user with the roles of the token. `None` if the catalog must have the user.
    pub claimed: Option<Arc<UserRecord>>,
    /// The claims for the audit log.
    pub logged_claims: Document,
    expiry_ms: i64,
    key: Weak<Key>,
}

impl Principal {
    /// Whether the token has not expired, and its issuer has not withdrawn its key.
    pub fn is_valid(&self, now_ms: i64) -> bool {
        now_ms < self.expiry_ms && self.key.strong_count() > 0
    }
}

impl Provider {
    fn check(&self, earlier: &[Provider]) -> Result<(), &'static str> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let of_issuer = || earlier.iter().filter(|other| other.issuer == self.issuer);
        let takes_prefix =
            |other: &Provider| other.issuer != self.issuer && other.auth_name_prefix == self.auth_name_prefix;
        let takes_all_people = |other: &Provider| other.supports_human_flows && other.match_pattern.is_none();
        let mistakes = [
            (self.issuer.is_empty() || self.audience.is_empty(), "it needs an issuer and an audience"),
            (
                self.auth_name_prefix.is_empty() || !self.auth_name_prefix.bytes().all(is_plain),
                "it needs an authNamePrefix of letters, digits, '-' and '_'",
            ),
            (
                self.supports_human_flows && self.client_id.is_none(),
                "it needs a clientId, or supportsHumanFlows: false",
            ),
            (
                self.use_authorization_claim != self.authorization_claim.is_some(),
                "it needs either an authorizationClaim or useAuthorizationClaim: false",
            ),
            (
                of_issuer().any(|other| other.audience == self.audience),
                "an earlier one has the same issuer and audience",
            ),
            (
                of_issuer().any(|other| other.poll_s != self.poll_s),
                "an earlier one has the same issuer and another JWKSPollSecs",
            ),
            (
                earlier.iter().any(takes_prefix),
                "another issuer has the same authNamePrefix, and could pose as its users",
            ),
            (
                self.supports_human_flows && earlier.iter().any(takes_all_people),
                "no person would be sent to it, because an earlier one for people has no matchPattern",
            ),
        ];
        mistakes.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, mistake)| Err(mistake))
    }

    /// What a driver needs to send a person to this provider.
    pub fn directions(&self) -> Document {
        let mut directions = doc! { "issuer": &self.issuer };
        directions.extend(self.client_id.as_ref().map(|id| ("clientId".to_owned(), id.into())));
        directions
            .extend(self.request_scopes.clone().map(|scopes| ("requestScopes".to_owned(), scopes.into())));
        directions
    }

    /// The user of a token that a key of this provider has signed.
    pub fn principal(&self, token: Verified<'_>, now_ms: i64) -> Result<Principal, Refusal> {
        let expiry_ms = token.expiry_ms(now_ms)?;
        let name = self.user_name(&token).ok_or("it lacks a name in the claim of principalName")?;
        let roles = self.authorization_claim.as_ref().map(|path| {
            self.roles(claim(token.claims, path))
                .ok_or("it lacks a list of names in the claim of authorizationClaim")
        });
        Ok(Principal {
            claimed: roles.transpose()?.map(|roles| Arc::new(user(&name, roles))),
            name,
            logged_claims: self.logged_claims(&token),
            expiry_ms,
            key: token.key,
        })
    }

    /// Whom a token names, even if it has expired or lacks other claims.
    pub fn user_name(&self, token: &Verified<'_>) -> Option<AccessName> {
        let name = claim(token.claims, &self.principal_name)?.as_str()?;
        let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0');
        is_valid.then(|| self.prefixed(EXTERNAL_DATABASE, name))
    }

    /// The claims of a token for the audit log.
    pub fn logged_claims(&self, token: &Verified<'_>) -> Document {
        let value = |path: &str| bson::serialize_to_bson(claim(token.claims, path)?).ok();
        self.log_claims.iter().filter_map(|path| Some((path.clone(), value(path)?))).collect()
    }

    /// What the names of its users and roles begin with.
    pub(crate) fn prefix(&self) -> String {
        format!("{}/", self.auth_name_prefix)
    }

    fn roles(&self, claim: Option<&Value>) -> Option<Vec<AccessName>> {
        let groups = match claim? {
            Value::Array(groups) => groups.as_slice(),
            single => std::slice::from_ref(single),
        };
        groups.iter().map(|group| Some(self.prefixed(ROLES_DATABASE, group.as_str()?))).collect()
    }

    fn prefixed(&self, database: &str, name: &str) -> AccessName {
        AccessName::new(database, self.prefix() + name)
    }
}

/// The claim with this name, or else at this path, such as `realm_access.roles`. Names may have dots too: many are URLs.
fn claim<'c>(claims: &'c Map<String, Value>, path: &str) -> Option<&'c Value> {
    let nested = |(dot, _): (usize, &str)| claim(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.rmatch_indices('.').find_map(nested))
}

/// The id that the user with this name has if its roles come from a token. `None` if no token can have the name.
pub fn claimed_user_id(name: &AccessName) -> Option<UserId> {
    (name.database == EXTERNAL_DATABASE).then(|| user(name, Vec::new()).user_id())
}

/// Its id follows from its name, so that it keeps its cursors with each token and on each node.
fn user(name: &AccessName, roles: Vec<AccessName>) -> UserRecord {
    let id = digest(&SHA256, name.name.as_bytes()).as_ref().iter().copied().take(16).collect();
    UserRecord {
        name: name.clone(),
        id: Binary { subtype: BinarySubtype::Uuid, bytes: id },
        credentials: Credentials::default(),
        roles,
        custom_data: None,
        restrictions: Vec::new(),
    }
}

/// All providers whose tokens a node accepts.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    all: Vec<Provider>,
    /// The `matchPattern` of each.
    patterns: Vec<Option<Regex>>,
}

impl PartialEq for Providers {
    fn eq(&self, other: &Providers) -> bool {
        self.all == other.all
    }
}

impl Eq for Providers {}

impl Providers {
    /// Reads the parameter. Fails with a sentence.
    pub fn parse(json: &str) -> Result<Providers, String> {
        let listed: Vec<Provider> = serde_json::from_str(json)
            .map_err(|error| format!("it must be a JSON array of providers: {error}"))?;
        let mut providers = Providers::default();
        for (number, provider) in (1..).zip(listed) {
            provider.check(&providers.all).map_err(|mistake| format!("provider {number}: {mistake}"))?;
            let pattern = provider.match_pattern.as_deref().map(|pattern| {
                Regex::new(pattern).map_err(|_| {
                    format!(
                        "provider {number}: matchPattern must be a regular expression without look-around"
                    )
                })
            });
            providers.patterns.push(pattern.transpose()?);
            providers.all.push(provider);
        }
        Ok(providers)
    }

    /// In the order of the parameter.
    pub fn all(&self) -> &[Provider] {
        &self.all
    }

    /// The provider that a token claims to be from.
    pub fn of_token(&self, token: &Token<'_>) -> Result<&Provider, Refusal> {
        let mut of_issuer = self.all.iter().filter(|known| token.issuer() == Some(&known.issuer)).peekable();
        of_issuer.peek().ok_or("its issuer is not configured")?;
        let audience = token.audience().ok_or("it must have exactly one audience")?;
        of_issuer.find(|known| known.audience == audience).ok_or("it is for another audience")
    }

    /// The provider to which a person is sent. The name proves nothing.
    pub fn of_person(&self, name: Option<&str>) -> Option<&Provider> {
        let for_people =
            || self.all.iter().zip(&self.patterns).filter(|(provider, _)| provider.supports_human_flows);
        let found = for_people().find(|(_, pattern)| match (pattern, name) {
            (None, _) => true,
            (Some(pattern), Some(name)) => name.len() <= NAME_BYTES_MAX && pattern.is_match(name),
            (Some(_), None) => for_people().count() == 1,
        });
        found.map(|(provider, _)| provider)
    }
}
