//! Reports that the cluster may have lost acknowledged writes, which a node has set aside.
//!
//! Each report is a setting, which earlier releases ignore. Always holds: only an operator removes a report.

use base::{NodeId, Result};
use bson::{Bson, doc};

use crate::{SettingChange, Settings};

/// The start of the name of a report's setting. The id of the former node follows.
const SETTING: &str = "lostWrites:";

/// See the module's comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrites {
    /// The id that the node had before it was rebuilt.
    pub former: NodeId,
    /// The name of the node.
    pub node: String,
    /// Where its former data is, on its machine.
    pub folder: String,
    /// When it has set the data aside, in milliseconds since 1970.
    pub since_ms: i64,
}

impl LostWrites {
    /// The reports that nobody has dismissed.
    pub fn all(settings: &Settings) -> impl Iterator<Item = LostWrites> {
        settings.with_prefix(SETTING).filter_map(|(former, value)| LostWrites::read(former, value))
    }

    fn read(former: &str, value: &Bson) -> Option<LostWrites> {
        let fields = value.as_document()?;
        Some(LostWrites {
            former: NodeId(former.parse().ok()?),
            node: fields.get_str("node").ok()?.to_owned(),
            folder: fields.get_str("folder").ok()?.to_owned(),
            since_ms: fields.get_i64("sinceMs").ok()?,
        })
    }

    /// The change that stores this report.
    pub fn record(&self) -> Result<SettingChange> {
        SettingChange::set(
            self.setting(),
            doc! { "node": &self.node, "folder": &self.folder, "sinceMs": self.since_ms },
        )
    }

    /// The change that removes it.
    pub fn dismiss(&self) -> SettingChange {
        SettingChange::reset(self.setting())
    }

    fn setting(&self) -> String {
        format!("{SETTING}{}", self.former.get())
    }
}
