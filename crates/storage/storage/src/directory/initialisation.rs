//! Records that init scripts are filling a new directory.
//!
//! Invariant: the record is durable before the directory has an identity, and is removed before a client from outside is served. So a
//! directory with the record holds only what the scripts can write again.

use super::{DataDirectory, set_aside};
use crate::files::{if_present, io};
use crate::{Fault, Result};

/// The saved file. It is empty, or has the number of the folder in which the previous attempt was set aside.
const RECORD: &str = "initialising";

impl DataDirectory {
    /// Whether an initialisation has begun, and has not been completed.
    pub fn is_initialising(&self) -> Result<bool> {
        Ok(self.load(RECORD)?.is_some())
    }

    /// Begins an initialisation. Fails if the directory is in use. The data of a failed attempt is set aside,
    /// in place of that of the attempt before: a container may be restarted for ever.
    pub fn begin_initialisation(&mut self) -> Result<()> {
        match (self.load(RECORD)?, self.identity.is_some()) {
            (None, true) => {
                return Err(Fault::directory(format!("{} is initialised already.", self.path.display())));
            }
            (None, false) => self.save(RECORD, &[])?,
            (Some(_), false) => {}
            (Some(record), true) => {
                if let Ok(number) = String::from_utf8_lossy(&record).parse::<u32>() {
                    let earlier = self.path.join(set_aside::FOLDER).join(number.to_string());
                    io("removing", &earlier, if_present(std::fs::remove_dir_all(&earlier)))?;
                }
                let folder = self.set_aside("the init scripts of a first start did not complete")?;
                self.save(RECORD, folder.file_name().unwrap_or_default().as_encoded_bytes())?;
                tracing::warn!(
                    "the init scripts did not complete, and run again; what they wrote is in {}",
                    folder.display()
                );
            }
        }
        Ok(())
    }

    /// Records durably that all scripts have succeeded.
    pub fn complete_initialisation(&self) -> Result<()> {
        self.unsave(RECORD)
    }
}
