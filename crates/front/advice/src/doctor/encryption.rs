//! What nodes are asked and what they report about encryption at rest. `server::encryption` does the work.
//!
//! Always holds: no key is here, only its id. The numbers of requests ascend.

use bson::Bson;
use catalog::Settings;
use serde::{Deserialize, Serialize};

/// The setting with the number of the last request for a rotation.
pub const ROTATION_SETTING: &str = "encryption:rotation";
/// The same for a rewrite.
pub const REWRITE_SETTING: &str = "encryption:rewrite";

/// The last request of each kind, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRequests {
    /// To read the master key again.
    pub rotation: i64,
    /// To rewrite all data under a new data key.
    pub rewrite: i64,
}

impl KeyRequests {
    /// Those of the cluster.
    pub fn of(settings: &Settings) -> KeyRequests {
        let [rotation, rewrite] = [ROTATION_SETTING, REWRITE_SETTING]
            .map(|name| settings.get(name).and_then(Bson::as_i64).unwrap_or(0));
        KeyRequests { rotation, rewrite }
    }
}

/// The state of an encrypted node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeEncryption {
    /// The id of the key that its next start needs.
    pub master_key: String,
    /// Whether anything is not under the current data key.
    pub is_rewriting: bool,
    /// The size of those files.
    pub outdated_bytes: i64,
    /// Whether some of them may not be encrypted at all.
    pub has_plaintext: bool,
    /// What it has set aside before its last rewrite ended, and never rewrites.
    pub outdated_folders: Vec<String>,
    /// The requests that it has begun to follow.
    pub followed: KeyRequests,
    /// What keeps it from changing its master key.
    pub rotation_error: Option<String>,
    /// What keeps it from rewriting.
    pub rewrite_error: Option<String>,
}

impl NodeEncryption {
    /// Its name in the description of a node.
    pub const FIELD: &str = "encryption";
}
