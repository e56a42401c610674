//! The lists of sessions and users that commands such as `killSessions` have in their first field.
//!
//! Always holds: a list without valid elements is empty, and then most of these commands are about everything that the client
//! may end.

use base::{Error, Result, SessionId, UserId};
use catalog::AccessName;
use document::{ArrayRef, DocRef, Kind, RawDoc, Value};

use crate::call::Call;
use crate::request::fields::{Accepts, Field, Fields, field, ignored, missing_field, required, wrong_type};

/// The fields of a session in a list.
const SESSION: &[Field] = &[
    required("id", Accepts::Any),
    ignored("txnNumber", Accepts::Long, "internal"),
    ignored("txnUUID", Accepts::Any, "internal"),
    field("uid", Accepts::Any),
];

/// The fields of a user in a list.
const USER: &[Field] = &[required("db", Accepts::String), required("user", Accepts::String)];

/// The list in the first field. Fails with `Location40414` if it is null.
pub(super) fn required_list<'a>(call: &Call<'a>) -> Result<ArrayRef<'a>> {
    list(call)?.ok_or_else(|| missing_field(call.spec.name, call.spec.name))
}

/// The list in the first field. `None` if it is null.
pub(super) fn list<'a>(call: &Call<'a>) -> Result<Option<ArrayRef<'a>>> {
    match call.target.decode() {
        Some(Value::Array(list)) => Ok(Some(list)),
        Some(Value::Null | Value::Undefined) => Ok(None),
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind());
            Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::Array))
        }
    }
}

/// The documents in a list. Like MongoDB, ignores nulls.
pub(super) fn documents<'a>(owner: &str, list: ArrayRef<'a>) -> Result<Vec<RawDoc<'a>>> {
    let mut documents = Vec::new();
    for (position, element) in list.iter().enumerate() {
        match element {
            Value::Document(DocRef::Raw(document)) => documents.push(document),
            Value::Null | Value::Undefined => {}
            other => return Err(wrong_type(owner, &position.to_string(), other.kind(), Accepts::Object)),
        }
    }
    Ok(documents)
}

/// The sessions in a list.
pub(super) fn sessions(call: &Call<'_>, list: ArrayRef<'_>) -> Result<Vec<SessionId>> {
    let name = call.spec.name;
    let session = |document: RawDoc<'_>| {
        if let Some(Value::Binary { subtype, .. }) = Fields::read(name, SESSION, document)?.value("id")
            && subtype != 4
        {
            let message = format!(
                "BSON field '{name}.id' is the wrong binData type: subtype {subtype}, expected a UUID (4)"
            );
            return Err(Error::type_mismatch(message));
        }
        call.session(name, document)
    };
    documents(name, list)?.into_iter().map(session).collect()
}

/// The users in a list, as far as they can exist, and whether the list names any.
pub(super) fn users(call: &Call<'_>, list: ArrayRef<'_>) -> Result<(Vec<UserId>, bool)> {
    let name = |document: RawDoc<'_>| {
        let fields = Fields::read(call.spec.name, USER, document)?;
        let text = |field: &str| fields.str(field).unwrap_or_default();
        Ok(AccessName::new(text("db"), text("user")))
    };
    let names = documents(call.spec.name, list)?.into_iter().map(name).collect::<Result<Vec<_>>>()?;
    let access = call.state.backend.access();
    let users = names.iter().filter_map(|name| access.users.get(name)).map(|user| user.user_id());
    // One name can stand for both a record and the user of a token.
    let of_tokens = names.iter().filter_map(access::oidc::claimed_user_id);
    Ok((users.chain(of_tokens).collect(), !names.is_empty()))
}
