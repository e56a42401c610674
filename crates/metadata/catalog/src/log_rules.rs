//! Which change logs the cluster should keep, by its version, its settings and the options of collections.

use base::Timestamp;

use crate::settings::{CHANGE_LOG_ENABLED, HISTORY_ENABLED};
use crate::{Catalog, CollectionRecord};

/// Most bytes of the catalog's log. Every node has it.
pub(crate) const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Decides which change logs and which history the cluster keeps.
#[derive(Clone, Copy)]
pub struct LogRules<'c> {
    catalog: &'c Catalog,
}

impl Catalog {
    /// Decides which change logs and which history the cluster keeps.
    pub fn logging(&self) -> LogRules<'_> {
        LogRules { catalog: self }
    }
}

impl LogRules<'_> {
    /// Whether collections have change logs, unless their options say otherwise.
    pub fn is_on(self) -> bool {
        self.catalog.settings().flag(CHANGE_LOG_ENABLED)
    }

    /// Whether statements get stamps.
    pub fn keeps_history(self) -> bool {
        let settings = self.catalog.settings();
        settings.flag(HISTORY_ENABLED) && settings.flag(CHANGE_LOG_ENABLED)
    }

    /// Whether the writes of a collection should have events.
    pub fn wants_log(self, record: &CollectionRecord) -> bool {
        self.is_on() && !record.options.skips_change_log && !record.is_archive()
    }

    /// Whether a collection's log still has to be switched, or its shards have not adopted that.
    pub fn is_switching(self, record: &CollectionRecord) -> bool {
        let wanted = self.wants_log(record);
        record.log.switch.is_on() != wanted || record.log.is_complete != wanted
    }

    /// Whether [`Command::TrimLog`] has anything to do.
    pub fn must_trim(self, until: Timestamp) -> bool {
        match self.catalog.log_head() {
            Some(head) => head.bytes > BYTES_MAX || head.bytes > 0 && head.oldest <= until,
            None => !self.catalog.cluster.is_read_only,
        }
    }
}
