//! Evaluates the command that changes settings, and limits their number and their size.

use base::{Error, Result};
use storage::KvBatch;

use super::confinement;
use crate::record::encode;
use crate::settings::{SETTING_TAG, SettingRecord};
use crate::{Catalog, Reply, SettingChange};

/// Most settings that differ from their defaults.
const SETTINGS_MAX: usize = 1_000;
/// The largest setting, in bytes.
const SETTING_BYTES_MAX: usize = 64 * 1024;

/// Evaluates `Command::ChangeSettings`.
pub(super) fn change_settings(
    catalog: &Catalog,
    batch: &mut KvBatch,
    changes: &[SettingChange],
) -> Result<Reply> {
    let added = changes.iter().filter(|change| catalog.settings().get(&change.name).is_none()).count();
    if added > 0 && catalog.settings().values.len() + added > SETTINGS_MAX {
        let message = format!("the cluster has {SETTINGS_MAX} settings, the maximum: reset some of them");
        return Err(Error::bad_value(message));
    }
    changes.iter().try_for_each(|change| put_setting(batch, change))?;
    confinement::follow_policies(catalog, batch, changes)?;
    Ok(Reply::Done)
}

pub(super) fn put_setting(batch: &mut KvBatch, change: &SettingChange) -> Result<()> {
    let key = [&[SETTING_TAG], change.name.as_bytes()].concat();
    match &change.value {
        Some(value) if value.bytes.len() > SETTING_BYTES_MAX => {
            let message = format!("the setting '{}' has more than {SETTING_BYTES_MAX} bytes", change.name);
            return Err(Error::bad_value(message));
        }
        Some(value) => batch.put(key, encode(&SettingRecord { value: value.clone() })),
        None => batch.delete(key),
    }
    Ok(())
}
