//! `psdb user`: shows, adds, changes and removes users.

use bson::{Bson, Document, doc};
use client::Client;

use super::password;
use super::role::{RoleName, role_names};
use super::status::{documents, text};
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::output;
use crate::table;

/// The database of users who sign in with a certificate.
const EXTERNAL: &str = "$external";

/// Show, add, change and remove users.
#[derive(clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Add a user. Asks for the password.
    #[command(
        after_help = "Examples:\n  psdb user add ada --role root\n  psdb user add shop --role readWrite@shop --role read@news"
    )]
    Add {
        #[command(flatten)]
        user: User,
        /// A role, as ROLE@DATABASE. Without a database, it is one of admin. Can be repeated.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<RoleName>,
        #[command(flatten)]
        password: password::Source,
    },
    /// Show all users.
    #[command(after_help = "Examples:\n  psdb user list\n  psdb user list --json")]
    List {
        #[command(flatten)]
        target: ServerArgs,
        /// Print one line of JSON for each user.
        #[arg(long)]
        json: bool,
    },
    /// Show a user with all inherited roles and privileges, as JSON.
    #[command(after_help = "Examples:\n  psdb user show ada")]
    Show(User),
    /// Remove a user, who loses all rights immediately.
    #[command(after_help = "Examples:\n  psdb user remove ada")]
    Remove(User),
    /// Change the password of a user. Asks for the new one.
    #[command(after_help = "Examples:\n  psdb user password ada")]
    Password {
        #[command(flatten)]
        user: User,
        #[command(flatten)]
        password: password::Source,
    },
    /// Set a forgotten password without signing in. Run it on the machine of a running node, as the owner of its data.
    #[command(after_help = "Examples:\n  psdb user reset-password ada --data /var/lib/psdb")]
    ResetPassword {
        /// The name of the user.
        name: String,
        /// The database of the user.
        #[arg(long, default_value = "admin")]
        database: String,
        /// The data directory of the node.
        #[arg(long, value_name = "DIR")]
        data: std::path::PathBuf,
        #[command(flatten)]
        password: password::Source,
    },
    /// Give roles to a user.
    #[command(after_help = "Examples:\n  psdb user grant ada dbAdmin@shop clusterMonitor")]
    Grant(Roles),
    /// Take roles from a user, who loses the rights immediately.
    #[command(after_help = "Examples:\n  psdb user revoke ada dbAdmin@shop")]
    Revoke(Roles),
}

/// A user and the server that knows it.
#[derive(clap::Args)]
struct User {
    #[command(flatten)]
    target: ServerArgs,
    /// The name of the user.
    name: String,
    /// The database of the user, which clients name when they sign in. Users of $external sign in with a certificate.
    #[arg(long, default_value = "admin")]
    database: String,
}

#[derive(clap::Args)]
struct Roles {
    #[command(flatten)]
    user: User,
    /// The roles, as ROLE@DATABASE. Without a database, they are those of admin.
    #[arg(required = true, value_name = "ROLE")]
    roles: Vec<RoleName>,
}

impl User {
    async fn ask(&self, command: Document) -> Result<Document, Failure> {
        Ok(self.target.connect()?.run_command(&self.database, command).await?)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.action {
        Action::Add { user, roles, password } => add(&user, &roles, &password).await,
        Action::List { target, json } => list(&target.connect()?, json).await,
        Action::Show(user) => show(&user).await,
        Action::Remove(user) => {
            user.ask(doc! { "dropUser": &user.name }).await?;
            output::say(format!("{} was removed", user.name))
        }
        Action::Password { user, password } => {
            let password = password.read(&user.name)?;
            user.ask(doc! { "updateUser": &user.name, "pwd": password }).await?;
            output::say(format!("{} has a new password", user.name))
        }
        Action::ResetPassword { name, database, data, password } => {
            server::reset_password(&data, &database, &name, &password.read(&name)?).await?;
            output::say(format!("{name} has a new password"))
        }
        Action::Grant(Roles { user, roles }) => {
            user.ask(doc! { "grantRolesToUser": &user.name, "roles": role_names(&roles) }).await?;
            output::say(format!("{} has {}", user.name, listed(&roles)))
        }
        Action::Revoke(Roles { user, roles }) => {
            user.ask(doc! { "revokeRolesFromUser": &user.name, "roles": role_names(&roles) }).await?;
            output::say(format!("{} no longer has {}", user.name, listed(&roles)))
        }
    }
}

async fn add(user: &User, roles: &[RoleName], password: &password::Source) -> Result<(), Failure> {
    let mut command = doc! { "createUser": &user.name, "roles": role_names(roles) };
    if user.database != EXTERNAL {
        command.insert("pwd", password.read(&user.name)?);
    }
    user.ask(command).await?;
    output::say(match roles.is_empty() {
        true => {
            format!("{0} was added, without any role; grant some with: psdb user grant {0} ROLE", user.name)
        }
        false => format!("{} was added, with {}", user.name, listed(roles)),
    })
}

async fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let reply = client.run_command("admin", doc! { "usersInfo": { "forAllDBs": true } }).await?;
    if json {
        return documents(&reply, "users").try_for_each(output::json_line);
    }
    let row = |user: &Document| {
        let roles: Vec<String> =
            documents(user, "roles").map(|role| RoleName::of(role).to_string()).collect();
        vec![text(user, "user"), text(user, "db"), roles.join(" ")]
    };
    let rows: Vec<Vec<String>> = documents(&reply, "users").map(row).collect();
    output::say(match rows.is_empty() {
        true => "there are no users yet; add one with: psdb user add NAME --role root".to_owned(),
        false => table::rows(&["user", "database", "roles"], &rows, output::table_width()),
    })
}

async fn show(user: &User) -> Result<(), Failure> {
    let reply = user.ask(doc! { "usersInfo": &user.name, "showPrivileges": true }).await?;
    let found = reply.get_array("users").ok().and_then(|users| users.first()).and_then(Bson::as_document);
    match found {
        Some(found) => output::json_line(found),
        None => Err(Failure::refused(format!("there is no user {} in {}", user.name, user.database))),
    }
}

fn listed(roles: &[RoleName]) -> String {
    let names: Vec<String> = roles.iter().map(ToString::to_string).collect();
    format!("{} {}", if names.len() == 1 { "the role" } else { "the roles" }, names.join(", "))
}
