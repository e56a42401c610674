//! The certificates of a node, as PEM files in its data directory. With a keyring, the file with the private key is a sealed record.

use super::DataDirectory;
use crate::Result;
use crate::encryption::{KeyId, Location};
use crate::files::{PRIVATE_FILE, read_if_present, remove_if_present, replace_file};

/// The node's certificate and its private key.
pub(super) const CREDENTIAL_FILE: &str = "node.pem";
const LOCATION: Location<'_> = Location::Saved { name: CREDENTIAL_FILE };
/// The authorities of the cluster. Clients need them to recognise its nodes.
const AUTHORITIES_FILE: &str = "authorities.pem";
const AUTHORITIES_MODE: u32 = 0o644;

impl DataDirectory {
    /// The node's certificate with its private key, and the authorities of the cluster. `None` if the node has none yet.
    pub fn credentials(&self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        Ok(self.read_credential()?.zip(read_if_present(&self.path.join(AUTHORITIES_FILE))?))
    }

    /// Replaces the files durably.
    pub fn set_credentials(&self, credential: &[u8], authorities: &[u8]) -> Result<()> {
        self.while_saving(|| {
            super::ballast::make_room(&self.path);
            replace_file(&self.path.join(AUTHORITIES_FILE), authorities, AUTHORITIES_MODE)?;
            self.write_credential(credential)
        })
    }

    pub(super) fn rewrite_credential(&self) -> Result<()> {
        let _saving = self.saving.lock();
        remove_if_present(&self.path.join(CREDENTIAL_FILE).with_added_extension("new"))?;
        self.read_credential()?.map_or(Ok(()), |credential| self.write_credential(&credential))
    }

    /// A damaged record reads as empty, and the node issues a new certificate.
    fn read_credential(&self) -> Result<Option<Vec<u8>>> {
        Ok(read_if_present(&self.path.join(CREDENTIAL_FILE))?.map(|stored| {
            match KeyId::of_record(&stored).is_none() && self.keyring.accepts_plaintext() {
                true => stored,
                false => {
                    self.keyring.unseal(stored.into(), LOCATION, CREDENTIAL_FILE).unwrap_or_default().into()
                }
            }
        }))
    }

    fn write_credential(&self, credential: &[u8]) -> Result<()> {
        let sealed = self.keyring.is_on().then(|| self.keyring.seal(credential, LOCATION));
        replace_file(&self.path.join(CREDENTIAL_FILE), sealed.as_deref().unwrap_or(credential), PRIVATE_FILE)
    }
}
