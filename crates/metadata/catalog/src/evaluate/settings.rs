//! Evaluates the command that changes settings, and limits their number and their size.

use base::versions::Feature;
use base::{Code, Error, Result};
use storage::KvBatch;

use crate::record::encode;
use crate::settings::{
    APPROXIMATE_VECTOR_SEARCH, BACKGROUND_MIB_PER_SECOND, BACKGROUND_SHARE_PERCENT, HISTORY_ENABLED,
    SETTING_TAG, SettingRecord,
};
use crate::{Catalog, Reply, SettingChange};

/// Most settings that differ from their defaults.
const SETTINGS_MAX: usize = 1_000;
/// The largest setting, in bytes.
const SETTING_BYTES_MAX: usize = 64 * 1024;

impl Catalog {
    /// Fails if a node would ignore one of the changes. The proposer checks this, because the leader may be that node.
    pub fn check_settings(&self, changes: &[SettingChange]) -> Result<()> {
        if changes.iter().any(|change| change.name == HISTORY_ENABLED.name) {
            self.check_history()?;
        }
        match changes.iter().any(|change| change.name == APPROXIMATE_VECTOR_SEARCH.name) {
            true => self.check_search_segments(),
            false => Ok(()),
        }
    }

    /// Evaluates `Command::ChangeSettings`.
    pub(super) fn change_settings(&self, batch: &mut KvBatch, changes: &[SettingChange]) -> Result<Reply> {
        if !self.has(Feature::AccessControl) {
            let message = "settings need all nodes to run this release: upgrade the others first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let is_pace = |change: &SettingChange| {
            [BACKGROUND_MIB_PER_SECOND.name, BACKGROUND_SHARE_PERCENT.name].contains(&change.name.as_str())
        };
        if changes.iter().any(is_pace) && !self.has(Feature::BackgroundPace) {
            let message =
                "nodes of earlier releases would ignore the pace of background work: upgrade all nodes first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let added = changes.iter().filter(|change| self.settings().get(&change.name).is_none()).count();
        if added > 0 && self.settings().values.len() + added > SETTINGS_MAX {
            let message = format!("the cluster has {SETTINGS_MAX} settings, the maximum: reset some of them");
            return Err(Error::bad_value(message));
        }
        changes.iter().try_for_each(|change| put_setting(batch, change))?;
        self.follow_policies(batch, changes)?;
        Ok(Reply::Done)
    }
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
