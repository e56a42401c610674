//! The default read and write concern of the cluster, which `getDefaultRWConcern` shows and `setDefaultRWConcern` changes.
//!
//! The default write concern applies to writes that have none. Reads satisfy every default read concern,
//! and `majority` gives them a cutoff.

use base::{Error, Result};
use bson::{Bson, DateTime, Document, Timestamp, doc};
use catalog::{SettingChange, Settings};
use document::RawDoc;
use protocol::reply::Reply;

use crate::call::Call;
use crate::node::settings::{DEFAULT_CONCERNS_SETTING, default_write_concern};
use crate::request::fields::{Accepts, Field, Fields, field, ignored};
use crate::request::write_concern::WriteConcern;

/// The defaults that a client has set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DefaultConcerns {
    /// The level of the read concern.
    pub(super) read: Option<String>,
    pub(super) write: Option<WriteConcern>,
    /// When they were changed.
    changed: Option<(Timestamp, DateTime)>,
}

impl DefaultConcerns {
    pub(super) fn read(settings: &Settings) -> DefaultConcerns {
        let Some(stored) = settings.get(DEFAULT_CONCERNS_SETTING).and_then(Bson::as_document) else {
            return DefaultConcerns::default();
        };
        DefaultConcerns {
            read: stored.get_str("read").ok().map(str::to_owned),
            write: default_write_concern(settings),
            changed: stored.get_timestamp("time").ok().zip(stored.get_datetime("wallTime").ok().copied()),
        }
    }

    /// The change of the settings that makes these the defaults from now on.
    pub(super) fn change(&mut self, call: &Call<'_>) -> Result<SettingChange> {
        let now = call.state.new_timestamp();
        let time = Timestamp { time: now.seconds, increment: now.counter };
        let wall_time = DateTime::from_millis(call.state.clock.wall_ms());
        self.changed = Some((time, wall_time));
        let mut stored = doc! { "time": time, "wallTime": wall_time };
        stored.extend(self.read.iter().map(|level| ("read".to_owned(), level.as_str().into())));
        stored.extend(self.write.iter().map(|write| ("write".to_owned(), write.to_document().into())));
        SettingChange::set(DEFAULT_CONCERNS_SETTING, stored)
    }

    /// Adds the defaults to a reply, with those that apply if a client has set none.
    pub(super) fn show(&self, call: &Call<'_>, reply: &mut Reply) {
        let source = |is_set: bool| if is_set { "global" } else { "implicit" };
        let read = doc! { "level": self.read.as_deref().unwrap_or("local") };
        reply.value("defaultReadConcern", &Bson::Document(read));
        let write: Document = self.write.clone().unwrap_or_default().to_document();
        reply.value("defaultWriteConcern", &Bson::Document(write));
        if let Some((time, wall_time)) = self.changed {
            reply.value("updateOpTime", &Bson::Timestamp(time));
            reply.value("updateWallClockTime", &Bson::DateTime(wall_time));
        }
        reply.str("defaultWriteConcernSource", source(self.write.is_some()));
        reply.str("defaultReadConcernSource", source(self.read.is_some()));
        reply.date("localUpdateWallClockTime", call.state.clock.wall_ms());
    }
}

/// Reads a default read concern. `None` for an empty document, which removes the default.
pub(super) fn parse_read_concern(document: RawDoc<'_>) -> Result<Option<String>> {
    const FIELDS: &[Field] =
        &[field("level", Accepts::String), ignored("provenance", Accepts::String, "informational")];
    let fields = Fields::read("defaultReadConcern", FIELDS, document)?;
    match fields.str("level") {
        None => Ok(None),
        Some(level @ ("available" | "local" | "majority")) => Ok(Some(level.to_owned())),
        Some(level @ ("linearizable" | "snapshot")) => {
            let message = format!("level: \"{level}\" is not suitable for the default read concern");
            Err(Error::bad_value(message))
        }
        Some(other) => Err(Error::bad_value(format!(
            "Enumeration value '{other}' for field 'defaultReadConcern.level' is not a valid value."
        ))),
    }
}
