//! The certificates of a node, as PEM files in its data directory.

use super::DataDirectory;
use crate::Result;
use crate::files::{PRIVATE_FILE, read_if_present, replace_file};

/// The node's certificate and its private key.
const CREDENTIAL_FILE: &str = "node.pem";
/// The authorities of the cluster. Clients need them to recognise its nodes.
const AUTHORITIES_FILE: &str = "authorities.pem";
const AUTHORITIES_MODE: u32 = 0o644;

impl DataDirectory {
    /// The node's certificate with its private key, and the authorities of the cluster. `None` if the node has none yet.
    pub fn credentials(&self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        let read = |name: &str| read_if_present(&self.path.join(name));
        Ok(read(CREDENTIAL_FILE)?.zip(read(AUTHORITIES_FILE)?))
    }

    /// Replaces the files durably.
    pub fn set_credentials(&self, credential: &[u8], authorities: &[u8]) -> Result<()> {
        super::ballast::make_room(&self.path);
        replace_file(&self.path.join(AUTHORITIES_FILE), authorities, AUTHORITIES_MODE)?;
        replace_file(&self.path.join(CREDENTIAL_FILE), credential, PRIVATE_FILE)
    }
}
