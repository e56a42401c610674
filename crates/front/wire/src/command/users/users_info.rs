//! `usersInfo`: describes users.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{ActionSet, Authority, Securable, actions, roles};
use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use catalog::access::{Privilege, restriction_documents, role_documents};
use catalog::{Access, AccessName, UserRecord};
use document::Value;
use protocol::reply::Reply;
use protocol::value::is_truthy;

use super::password::mechanisms_of;
use super::{sorted, user_name};
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::collections::list_collections::{matches, parse_filter};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("filter", Accepts::Object),
    field("showAuthenticationRestrictions", Accepts::BoolOrNumber),
    field("showCredentials", Accepts::BoolOrNumber),
    field("showCustomData", Accepts::BoolOrNumber),
    field("showPrivileges", Accepts::BoolOrNumber),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Rule(needs),
    audit: Audit::When(|call| call.fields.bool("showCredentials") == Some(true)),
    ..Spec::asynchronous("usersInfo", "Describes users.", |call| Box::pin(run(call)))
};

/// The users that the command is about.
enum Asked {
    Everywhere,
    OfDatabase,
    Named(Vec<AccessName>),
}

impl Asked {
    fn read(call: &Call<'_>) -> Result<Asked> {
        let name = |user: &Value<'_>| user_name(user, Some(call.database));
        match call.target.decode() {
            Some(Value::Int32(1) | Value::Int64(1)) => Ok(Asked::OfDatabase),
            Some(Value::Double(1.0)) => Ok(Asked::OfDatabase),
            Some(Value::Document(given)) if given.get("forAllDBs").is_some_and(|all| is_truthy(&all)) => {
                Ok(Asked::Everywhere)
            }
            Some(Value::Array(users)) if users.is_empty() => {
                Err(Error::bad_value("usersInfo requires the name of a user in its array"))
            }
            Some(Value::Array(users)) => {
                users.iter().map(|user| name(&user)).collect::<Result<_>>().map(Asked::Named)
            }
            other => name(&other.unwrap_or(Value::Null)).map(|user| Asked::Named(vec![user])),
        }
    }

    fn includes(&self, user: &AccessName, database: &str) -> bool {
        match self {
            Asked::Everywhere => true,
            Asked::OfDatabase => user.database == database,
            Asked::Named(names) => names.contains(user),
        }
    }
}

const VIEW: ActionSet = actions("viewUser");

/// Users can always look at themselves.
fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let may_view = |target| authority.allows(target, VIEW);
    Ok(match Asked::read(call)? {
        Asked::Everywhere => may_view(Securable::Cluster),
        Asked::OfDatabase => may_view(Securable::Database(call.database)),
        Asked::Named(names) => {
            names.iter().all(|name| authority.is_user(name) || may_view(Securable::Database(&name.database)))
        }
    })
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (asked, filter) = (Asked::read(call)?, parse_filter(call)?);
    let shows_details =
        ["showPrivileges", "showAuthenticationRestrictions"].iter().any(|name| shows(call, name));
    if shows_details && (filter.is_some() || !matches!(asked, Asked::Named(_))) {
        let message = "Privilege or restriction details require exact-match usersInfo queries";
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    let access = call.state.backend.current_access().await?;
    let chosen = access.users.values().filter(|user| asked.includes(&user.name, call.database));
    let mut users: Vec<Bson> = Vec::new();
    for user in sorted(chosen.map(Arc::clone), |user: &UserRecord| &user.name) {
        let mut described = describe(call, &user);
        if shows_details {
            described.extend(details(&access, &user));
        }
        if matches(call, &filter, &described)? {
            users.push(Bson::Document(described));
        }
    }
    let mut reply = Reply::new();
    reply.values("users", &users);
    Ok(reply.ok())
}

fn shows(call: &Call<'_>, name: &str) -> bool {
    call.fields.bool(name) == Some(true)
}

fn describe(call: &Call<'_>, user: &UserRecord) -> Document {
    let mut described = user.to_document();
    let hidden = [
        ("credentials", !shows(call, "showCredentials")),
        ("customData", call.fields.bool("showCustomData") == Some(false)),
        ("authenticationRestrictions", !shows(call, "showAuthenticationRestrictions")),
    ];
    for (name, _) in hidden.into_iter().filter(|(_, is_hidden)| *is_hidden) {
        described.remove(name);
    }
    described.insert("mechanisms", mechanisms_of(&user.credentials));
    described
}

/// What a user has from all roles.
fn details(access: &Access, user: &UserRecord) -> Document {
    let inherited: BTreeSet<AccessName> = roles::with_inherited(access, &user.roles);
    let privileges = roles::privileges(access, &inherited).list();
    let privileges: Vec<Document> = privileges.iter().map(Privilege::to_document).collect();
    doc! {
        "inheritedRoles": role_documents(&inherited),
        "inheritedPrivileges": privileges,
        "inheritedAuthenticationRestrictions": inherited_restrictions(access, &inherited),
    }
}

/// The lists of restrictions of these roles.
pub(super) fn inherited_restrictions(access: &Access, roles: &BTreeSet<AccessName>) -> Vec<Bson> {
    let lists = roles::restrictions(access, roles);
    lists.into_iter().map(|list| Bson::Array(restriction_documents(list))).collect()
}
