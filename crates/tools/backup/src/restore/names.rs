//! The names that collections and views get in the cluster.

use base::Namespace;
use job::Selection;

use crate::{Error, Result};

/// What `--as` means.
pub(super) enum Renaming {
    None,
    Database(String),
    Collection(Namespace),
}

impl Renaming {
    pub(super) fn new(selection: &Selection, new_name: Option<&str>) -> Result<Renaming> {
        let Some(new_name) = new_name else { return Ok(Renaming::None) };
        let invalid =
            |error: base::Error| Error::Refused(format!("--as {new_name} is not valid: {}", error.message));
        let pattern = match selection.included.as_slice() {
            [only] => only.strip_suffix(".*").filter(|database| !database.contains('.')).unwrap_or(only),
            _ => "*",
        };
        match pattern.split_once('.') {
            _ if pattern.contains('*') => Err(Error::Refused(
                "--as needs one --namespace, which is DATABASE.COLLECTION or DATABASE.*".to_owned(),
            )),
            None => {
                let database = new_name.strip_suffix(".*").unwrap_or(new_name);
                base::namespace::check_database(database)
                    .map(|()| Renaming::Database(database.to_owned()))
                    .map_err(invalid)
            }
            Some((database, _)) => {
                let (database, collection) = new_name.split_once('.').unwrap_or((database, new_name));
                Namespace::new(database, collection).map(Renaming::Collection).map_err(invalid)
            }
        }
    }

    pub(super) fn apply(&self, name: &str) -> Result<Namespace> {
        let (database, collection) = name.split_once('.').unwrap_or((name, ""));
        let named = match self {
            Renaming::None => Namespace::new(database, collection),
            Renaming::Database(database) => Namespace::new(database, collection),
            Renaming::Collection(namespace) => Ok(namespace.clone()),
        };
        named.map_err(|error| Error::Refused(format!("{name} cannot get its name: {}", error.message)))
    }
}
