//! The arguments of `createUser` and `updateUser` that determine how a user signs in.

use access::{credentials, passwords};
use base::{Error, Result};
use catalog::AccessName;
use catalog::access::{Credentials, EXTERNAL_DATABASE};

use crate::call::Call;

/// The mechanisms for which a password has credentials.
const MECHANISMS: [&str; 2] = ["SCRAM-SHA-1", "SCRAM-SHA-256"];

/// The credentials for the argument `pwd`, or `None` without one. Takes some milliseconds of CPU time, so it moves to
/// the query threads.
pub(super) async fn given_credentials(call: &Call<'_>, name: &AccessName) -> Result<Option<Credentials>> {
    let mechanisms = given_mechanisms(call)?;
    let Some(password) = call.fields.str("pwd") else { return Ok(None) };
    if name.database == EXTERNAL_DATABASE {
        let message = "Cannot set the password for users defined on the '$external' database";
        return Err(Error::bad_value(message));
    }
    call.state.backend.offload(&call.context).await;
    let mechanisms = mechanisms.as_deref().unwrap_or(&MECHANISMS);
    let digests = call.fields.bool("digestPassword").unwrap_or(true);
    let length_min = call.state.settings.access.password_length_min;
    if !digests && length_min > 0 {
        return Err(Error::bad_value(
            "passwords have a minimum length, which a digest does not show: leave digestPassword out",
        ));
    }
    passwords::check_length(passwords::characters(password), length_min)?;
    if passwords::is_trivial(&name.name, password) {
        // Without the user's name, because monitoring may read the log.
        tracing::warn!(client = %call.client.peer, command = call.spec.name, "{}", passwords::TRIVIAL_WARNING);
    }
    credentials::for_password(&name.name, password, mechanisms, digests, call.state.entropy.as_ref())
        .map(Some)
}

/// The argument `psdbCredentials`, with which a user of another server keeps a password that nobody knows.
pub(super) fn imported_credentials(call: &Call<'_>, name: &AccessName) -> Result<Option<Credentials>> {
    let Some(given) = call.fields.value("psdbCredentials").and_then(|given| given.as_document()) else {
        return Ok(None);
    };
    let has_password =
        ["pwd", "mechanisms", "digestPassword"].iter().any(|name| call.fields.value(name).is_some());
    if has_password || name.database == EXTERNAL_DATABASE {
        let message = "'psdbCredentials' stands for a password and its mechanisms, and is not for the '$external' database";
        return Err(Error::bad_value(message));
    }
    let may_restore = call.authority.as_ref().is_none_or(|authority| authority.may_restore());
    if call.state.settings.access.password_length_min > 0 && !may_restore {
        let message = "passwords have a minimum length, which 'psdbCredentials' does not show: it needs the role restore";
        return Err(Error::new(base::Code::UNAUTHORIZED, message));
    }
    credentials::from_document(&given.to_document()).map(Some)
}

/// The argument `mechanisms`. Fails with `BadValue` (2) if it is empty or has an unknown one.
pub(super) fn given_mechanisms(call: &Call<'_>) -> Result<Option<Vec<&'static str>>> {
    let Some(given) = call.fields.value("mechanisms").and_then(|given| given.as_array()) else {
        return Ok(None);
    };
    if given.is_empty() {
        return Err(Error::bad_value("mechanisms field must not be empty"));
    }
    let known = |value: document::Value<'_>| {
        let name = value.as_str().unwrap_or_default();
        let mechanism = MECHANISMS.into_iter().find(|known| *known == name);
        mechanism.ok_or_else(|| Error::bad_value(format!("Unknown auth mechanism '{name}'")))
    };
    given.iter().map(known).collect::<Result<_>>().map(Some)
}

/// The credentials for these mechanisms only. Fails with `BadValue` (2) if there are none for one of them.
pub(super) fn restricted_to(credentials: &Credentials, mechanisms: &[&str]) -> Result<Credentials> {
    let [sha_1, sha_256] = MECHANISMS.map(|name| mechanisms.contains(&name));
    let restricted = Credentials {
        scram_sha_1: credentials.scram_sha_1.clone().filter(|_| sha_1),
        scram_sha_256: credentials.scram_sha_256.clone().filter(|_| sha_256),
    };
    if restricted.scram_sha_1.is_some() != sha_1 || restricted.scram_sha_256.is_some() != sha_256 {
        return Err(Error::bad_value("mechanisms field must be a subset of previously set mechanisms"));
    }
    Ok(restricted)
}

/// The names of the mechanisms that a user can sign in with.
pub(super) fn mechanisms_of(credentials: &Credentials) -> Vec<&'static str> {
    let has = [credentials.scram_sha_1.is_some(), credentials.scram_sha_256.is_some()];
    let found: Vec<_> =
        MECHANISMS.into_iter().zip(has).filter(|(_, has)| *has).map(|(name, _)| name).collect();
    if found.is_empty() { vec!["external"] } else { found }
}
