//! Creates the first user of a cluster from a secret, so that nobody has to log in to a node's machine for it.
//!
//! Invariants: the user is created only in a cluster that has never had a user or a role. The catalog counts these changes, and
//! refuses one that was computed from an earlier count. So one of several nodes wins, and no later start restores or resets the user.
//! The password is not kept after its keys were derived.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use access::audit::AuditLog;
use access::passwords;
use base::Code;
use bson::doc;
use catalog::access::{Credentials, role_documents};
use catalog::{Access, AccessChange, AccessName, UserRecord};
use router::{AccessBackend, Router};
use tracing::{info, warn};

use crate::system::now_ms;
use crate::{Failure, OsEntropy};

/// The database of the user, and its role there.
const DATABASE: &str = "admin";
const ROLE: &str = "root";
/// Most bytes of a password, with the end of its line.
const PASSWORD_BYTES_MAX: u64 = 4096;
/// The delay before the next try to change the catalog.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The options for the first user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FirstUserOptions {
    /// Its name. Default: the node creates no user.
    pub name: Option<String>,
    /// Its password, from the environment.
    pub password: Option<String>,
    /// A file with its password.
    pub password_file: Option<PathBuf>,
}

/// Never shows the password.
impl fmt::Debug for FirstUserOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FirstUserOptions").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The first user, with the keys that check its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstUser {
    name: AccessName,
    credentials: Credentials,
    is_trivial: bool,
    pub(crate) password_file: Option<PathBuf>,
}

impl FirstUserOptions {
    /// Checks the options, and derives the keys.
    pub(crate) fn resolve(&self, length_min: u16) -> Result<Option<FirstUser>, Failure> {
        let wrong = |message: &str| Err(Failure::Options(message.to_owned()));
        let (name, password) = match (&self.name, &self.password, &self.password_file) {
            (None, None, None) => return Ok(None),
            (None, ..) => return wrong("the first user has a password but no name: add --first-user NAME"),
            (Some(_), None, None) => {
                return wrong(
                    "--first-user needs a password: use --first-password-file, or set PSDB_FIRST_PASSWORD",
                );
            }
            (Some(_), Some(_), Some(_)) => {
                return wrong("use either --first-password-file or PSDB_FIRST_PASSWORD, not both");
            }
            (Some(name), Some(password), None) => (name, password.clone()),
            (Some(name), None, Some(path)) => (name, read_password(path)?),
        };
        if name.is_empty() || name.contains(char::is_control) {
            return wrong(
                "the name of the first user must not be empty, and must not contain control characters",
            );
        }
        // Secrets are often made with `echo`. No password can contain the end of a line.
        let password = password.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if password.is_empty() {
            return wrong("the password of the first user is empty");
        }
        passwords::check_length(passwords::characters(password), length_min)
            .map_err(|error| Failure::Options(format!("--first-user: {}", error.message)))?;
        let mechanisms = ["SCRAM-SHA-1", "SCRAM-SHA-256"];
        match access::credentials::for_password(name, password, &mechanisms, true, &OsEntropy) {
            Ok(credentials) => Ok(Some(FirstUser {
                name: AccessName::new(DATABASE, name),
                credentials,
                is_trivial: passwords::is_trivial(name, password),
                password_file: self.password_file.clone(),
            })),
            Err(_) => wrong(
                "the password of the first user must be one line, with characters that SCRAM allows (no emoji)",
            ),
        }
    }
}

fn read_password(path: &Path) -> Result<String, Failure> {
    let wrong = |reason: String| {
        Failure::Options(format!("cannot read the first user's password in {}: {reason}", path.display()))
    };
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(PASSWORD_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(error.to_string()))? as u64 > PASSWORD_BYTES_MAX {
        return Err(wrong(format!("the file has more than {PASSWORD_BYTES_MAX} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| wrong("it is not text in UTF-8".to_owned()))
}

impl FirstUser {
    /// Returns when this node's copy of the catalog shows that the cluster has had a user. If it does so already, that needs no majority.
    pub(crate) async fn create(&self, router: &Router, audit_log: Option<&AuditLog>) -> Result<(), Failure> {
        let id = uuid::Uuid::new_v4().into_bytes();
        let user = UserRecord {
            name: self.name.clone(),
            id: bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: id.to_vec() },
            credentials: self.credentials.clone(),
            roles: vec![AccessName::new(DATABASE, ROLE)],
            custom_data: None,
            restrictions: Vec::new(),
        };
        let change = |access: &Access| {
            let users = if access.version == 0 { vec![user.clone()] } else { Vec::new() };
            Ok(AccessChange { users, ..AccessChange::default() })
        };
        while router.access().version == 0 {
            match router.change_access(&change).await {
                Ok(()) => {}
                Err(error) if error.code == Code::ILLEGAL_OPERATION => {
                    return Err(Failure::Start(format!("cannot create the first user: {}", error.message)));
                }
                Err(error) => {
                    warn!(%error, "cannot create the first user yet");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        if router.access().users.get(&self.name).is_none_or(|known| known.id != user.id) {
            info!("the cluster has had a first user already, so --first-user changes nothing");
            return Ok(());
        }
        info!(user = %self.name, "created the first user");
        if self.is_trivial {
            warn!("{}", passwords::TRIVIAL_WARNING);
        }
        if let Some(log) = audit_log {
            let detail =
                doc! { "user": &self.name.name, "db": DATABASE, "roles": role_documents(&user.roles) };
            log.record_of_node(now_ms(), "createUser", detail, None);
        }
        Ok(())
    }
}
