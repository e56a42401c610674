//! The user of a connection string, and how it signs in. Passwords and tokens are never part of the debug output.

use std::fmt;
use std::path::PathBuf;

use document::{DocRef, Value};
use protocol::sasl::{OIDC, X509};
use protocol::scram::Mechanism;

/// Where a pod has its token, as in the drivers' specification "Authentication": in the file of a variable, or else in a fixed file.
const POD_TOKEN_VARIABLES: [&str; 2] = ["AZURE_FEDERATED_TOKEN_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"];
const POD_TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The user of a connection string, if it has one.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SignInOptions {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    /// `authSource`: the database of the user.
    pub(crate) source: Option<String>,
    /// `authMechanism`.
    pub(crate) method: Option<Method>,
    pub(crate) token: Option<TokenSource>,
    /// Whether `authMechanismProperties` was given.
    pub(crate) has_properties: bool,
}

/// Where the token of an identity provider comes from.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file, which is read for each sign-in. So another program can renew the token.
    File(PathBuf),
}

/// How to sign in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Password(Mechanism),
    Certificate,
    Token,
}

impl Method {
    /// The method with this `authMechanism`.
    pub(crate) fn named(name: &str) -> Option<Method> {
        match name {
            X509 => Some(Method::Certificate),
            OIDC => Some(Method::Token),
            name => Mechanism::named(name).map(Method::Password),
        }
    }
}

impl fmt::Debug for SignInOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SignInOptions { user, password, source, method, .. } = self;
        let password = password.as_ref().map(|_| "...");
        write!(f, "user {user:?}, password {password:?}, source {source:?}, method {method:?}")
    }
}

impl SignInOptions {
    /// Reads `authMechanismProperties`. The error does not quote them, because those of other mechanisms have secrets.
    pub(crate) fn set_properties(&mut self, properties: &str) -> Result<(), String> {
        self.has_properties = true;
        for property in properties.split(',') {
            match property.split_once(':') {
                Some(("ENVIRONMENT", "k8s")) => {
                    let named = POD_TOKEN_VARIABLES
                        .into_iter()
                        .filter_map(std::env::var_os)
                        .find(|path| !path.is_empty());
                    self.token =
                        Some(TokenSource::File(named.map_or_else(|| POD_TOKEN_FILE.into(), PathBuf::from)));
                }
                // Drivers ask the metadata service of the machine. Here the user must give the token, or signing in fails and says so.
                Some(("ENVIRONMENT", "azure" | "gcp") | ("TOKEN_RESOURCE", _)) => {}
                _ => return Err(
                    "authMechanismProperties takes only ENVIRONMENT (k8s, azure or gcp) and TOKEN_RESOURCE"
                        .to_owned(),
                ),
            }
        }
        Ok(())
    }

    /// Whether connections must sign in.
    pub(crate) fn is_given(&self) -> bool {
        self.user.is_some() || self.is_external()
    }

    /// Whether the user is in `$external`, and has no password.
    pub(crate) fn is_external(&self) -> bool {
        matches!(self.method, Some(Method::Certificate | Method::Token))
    }

    /// Whether there is a user who needs a password and has none.
    pub(crate) fn lacks_password(&self) -> bool {
        self.user.is_some() && self.password.is_none() && !self.is_external()
    }

    pub(crate) fn source(&self) -> &str {
        self.source.as_deref().unwrap_or("admin")
    }

    /// The value of `saslSupportedMechs` in `hello`, by which the client asks how the user can sign in.
    pub(crate) fn mechanisms_query(&self) -> Option<String> {
        let user = self.user.as_ref().filter(|_| self.method.is_none())?;
        Some(format!("{}.{user}", self.source()))
    }

    /// The best mechanism for passwords in the reply to that question.
    pub(crate) fn choose_mechanism(hello: DocRef<'_>) -> Mechanism {
        let Some(Value::Array(names)) = hello.get("saslSupportedMechs") else { return Mechanism::Sha256 };
        let known = names.iter().filter_map(|name| Mechanism::named(name.as_str()?));
        known.max_by_key(|mechanism| *mechanism == Mechanism::Sha256).unwrap_or(Mechanism::Sha256)
    }
}
