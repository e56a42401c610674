//! `psdb role`: shows, adds, changes and removes roles.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use bson::{Bson, Document, doc};
use client::Client;

use super::status::{documents, text};
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::output;
use crate::table;

/// Show, add, change and remove roles.
#[derive(clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Add a role.
    #[command(after_help = "Examples:\n  psdb role add clerk@shop --allow find,insert@shop.orders\n  \
        psdb role add operator --role clusterMonitor --allow-cluster inprog,killop")]
    Add(Contents),
    /// Show the roles that were added, or the built-in ones.
    #[command(after_help = "Examples:\n  psdb role list\n  psdb role list --builtin")]
    List {
        #[command(flatten)]
        target: ServerArgs,
        /// Show the built-in roles.
        #[arg(long)]
        builtin: bool,
        /// Print one line of JSON for each role.
        #[arg(long)]
        json: bool,
    },
    /// Show a role with all inherited roles and privileges, as JSON.
    #[command(after_help = "Examples:\n  psdb role show readWrite@shop")]
    Show(Role),
    /// Remove a role, also from all users who have it.
    #[command(after_help = "Examples:\n  psdb role remove clerk@shop")]
    Remove(Role),
    /// Add privileges and inherited roles to a role.
    #[command(after_help = "Examples:\n  psdb role grant clerk@shop --allow update@shop.orders")]
    Grant(Contents),
    /// Remove privileges and inherited roles from a role.
    #[command(after_help = "Examples:\n  psdb role revoke clerk@shop --allow insert@shop.orders")]
    Revoke(Contents),
}

/// A role and the server that knows it.
#[derive(clap::Args)]
struct Role {
    #[command(flatten)]
    target: ServerArgs,
    /// The role, as ROLE@DATABASE. Without a database, it is one of admin.
    name: RoleName,
}

/// A role and what it gets or loses.
#[derive(clap::Args)]
struct Contents {
    #[command(flatten)]
    role: Role,
    /// A role that it inherits, as ROLE@DATABASE. Can be repeated.
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<RoleName>,
    /// Actions on a database or a collection, as ACTION,ACTION@DATABASE.COLLECTION. Can be repeated.
    #[arg(long, value_name = "PRIVILEGE")]
    allow: Vec<DataPrivilege>,
    /// Actions on the cluster, separated by commas.
    #[arg(long, value_name = "ACTIONS", value_delimiter = ',')]
    allow_cluster: Vec<String>,
}

/// The name of a role: `ROLE@DATABASE`, or `ROLE` for one of `admin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RoleName {
    name: String,
    database: String,
}

impl RoleName {
    /// The name in a document `{role, db}`.
    pub(super) fn of(document: &Document) -> RoleName {
        RoleName { name: text(document, "role"), database: text(document, "db") }
    }
}

impl FromStr for RoleName {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<RoleName, Infallible> {
        let (name, database) = text.rsplit_once('@').unwrap_or((text, "admin"));
        Ok(RoleName { name: name.to_owned(), database: database.to_owned() })
    }
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.database)
    }
}

/// The names as the server expects them.
pub(super) fn role_names(roles: &[RoleName]) -> Vec<Document> {
    roles.iter().map(|role| doc! { "role": &role.name, "db": &role.database }).collect()
}

/// Actions on a collection, or on all collections of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DataPrivilege {
    actions: Vec<String>,
    database: String,
    collection: String,
}

impl FromStr for DataPrivilege {
    type Err = String;

    fn from_str(text: &str) -> Result<DataPrivilege, String> {
        let (actions, place) = text
            .split_once('@')
            .filter(|(actions, place)| !actions.is_empty() && !place.is_empty())
            .ok_or("write ACTION,ACTION@DATABASE.COLLECTION, for example find,insert@shop.orders")?;
        let (database, collection) = place.split_once('.').unwrap_or((place, ""));
        Ok(DataPrivilege {
            actions: actions.split(',').map(str::to_owned).collect(),
            database: database.to_owned(),
            collection: collection.to_owned(),
        })
    }
}

impl Contents {
    fn privileges(&self) -> Vec<Document> {
        let on_data = self.allow.iter().map(|privilege| {
            let resource = doc! { "db": &privilege.database, "collection": &privilege.collection };
            doc! { "resource": resource, "actions": &privilege.actions }
        });
        let on_cluster = doc! { "resource": { "cluster": true }, "actions": &self.allow_cluster };
        on_data.chain((!self.allow_cluster.is_empty()).then_some(on_cluster)).collect()
    }

    /// Sends the command for the privileges and the one for the inherited roles, each only if there are some.
    async fn change(&self, for_privileges: &str, for_roles: &str) -> Result<(), Failure> {
        let (privileges, roles) = (self.privileges(), role_names(&self.roles));
        if privileges.is_empty() && roles.is_empty() {
            return Err(Failure::usage("give at least one of --allow, --allow-cluster and --role"));
        }
        if !privileges.is_empty() {
            self.role.ask(doc! { for_privileges: &self.role.name.name, "privileges": privileges }).await?;
        }
        if !roles.is_empty() {
            self.role.ask(doc! { for_roles: &self.role.name.name, "roles": roles }).await?;
        }
        output::say(format!("{} was changed", self.role.name))
    }
}

impl Role {
    async fn ask(&self, command: Document) -> Result<Document, Failure> {
        Ok(self.target.connect()?.run_command(&self.name.database, command).await?)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.action {
        Action::Add(contents) => {
            let Contents { role, roles, .. } = &contents;
            let command = doc! {
                "createRole": &role.name.name,
                "privileges": contents.privileges(),
                "roles": role_names(roles),
            };
            role.ask(command).await?;
            output::say(format!("{} was added", role.name))
        }
        Action::List { target, builtin, json } => list(&target.connect()?, builtin, json).await,
        Action::Show(role) => show(&role).await,
        Action::Remove(role) => {
            role.ask(doc! { "dropRole": &role.name.name }).await?;
            output::say(format!("{} was removed", role.name))
        }
        Action::Grant(contents) => contents.change("grantPrivilegesToRole", "grantRolesToRole").await,
        Action::Revoke(contents) => contents.change("revokePrivilegesFromRole", "revokeRolesFromRole").await,
    }
}

async fn list(client: &Client, builtin: bool, json: bool) -> Result<(), Failure> {
    let roles: Vec<Document> = match builtin {
        true => {
            let command = doc! { "rolesInfo": 1, "showBuiltinRoles": true };
            let reply = client.run_command("admin", command).await?;
            documents(&reply, "roles")
                .filter(|role| role.get_bool("isBuiltin").unwrap_or_default())
                .cloned()
                .collect()
        }
        false => {
            let find = doc! { "find": "system.roles" };
            client.open_cursor("admin", find).await?.collect().await?
        }
    };
    if json {
        return roles.iter().try_for_each(output::json_line);
    }
    let row = |role: &Document| {
        let inherits: Vec<String> =
            documents(role, "roles").map(|role| RoleName::of(role).to_string()).collect();
        vec![text(role, "role"), text(role, "db"), inherits.join(" ")]
    };
    let rows: Vec<Vec<String>> = roles.iter().map(row).collect();
    output::say(match rows.is_empty() {
        true => "no roles were added yet; show the built-in ones with: psdb role list --builtin".to_owned(),
        false => table::rows(&["role", "database", "inherits"], &rows, output::table_width()),
    })
}

async fn show(role: &Role) -> Result<(), Failure> {
    let reply = role.ask(doc! { "rolesInfo": &role.name.name, "showPrivileges": true }).await?;
    let found = reply.get_array("roles").ok().and_then(|roles| roles.first()).and_then(Bson::as_document);
    match found {
        Some(found) => output::json_line(found),
        None => Err(Failure::refused(format!("there is no role {}", role.name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_without_a_database_is_one_of_admin() {
        let parse = |text: &str| text.parse::<RoleName>().expect("any text is a name").to_string();
        assert_eq!(parse("root"), "root@admin");
        assert_eq!(parse("read@shop"), "read@shop");
    }

    #[test]
    fn a_privilege_is_about_a_collection_or_a_whole_database() {
        let parse = |text: &str| {
            let privilege = text.parse::<DataPrivilege>()?;
            Ok::<_, String>((privilege.actions.join(" "), privilege.database, privilege.collection))
        };
        let owned = |parts: [&str; 3]| parts.map(str::to_owned).into();
        assert_eq!(parse("find,insert@shop.orders"), Ok(owned(["find insert", "shop", "orders"])));
        assert_eq!(parse("find@shop"), Ok(owned(["find", "shop", ""])));
        assert!(parse("find").is_err());
        assert!(parse("@shop").is_err());
    }
}
