//! The options of `create` and `collMod` about a collection's change log.

use base::{Code, Error, Result};
use catalog::CollectionOptions;
use document::RawDoc;

use crate::call::Call;
use crate::request::fields::{Accepts, Field, Fields, required};

const IMAGES: &str = "changeStreamPreAndPostImages";

/// The options that a command sets.
pub(crate) struct LogFields {
    keeps_images: Option<bool>,
    keeps_log: Option<bool>,
}

impl LogFields {
    pub(crate) fn read(call: &Call<'_>) -> Result<LogFields> {
        const FIELDS: &[Field] = &[required("enabled", Accepts::Bool)];
        let images =
            call.fields.element(IMAGES).map(|images| Fields::read(IMAGES, FIELDS, RawDoc::new(images.value)));
        let keeps_images = images.transpose()?.and_then(|images| images.bool("enabled"));
        Ok(LogFields { keeps_images, keeps_log: call.fields.bool("psdbChangeLog") })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keeps_images.is_none() && self.keeps_log.is_none()
    }

    /// The options after the command. Fails with `InvalidOptions` (72) if the collection cannot have them.
    pub(crate) fn apply(&self, mut options: CollectionOptions) -> Result<CollectionOptions> {
        if options.time_series.is_some() && self.keeps_images.is_some() {
            return Err(Error::new(Code::INVALID_OPTIONS, "a time series collection has no change streams"));
        }
        options.keeps_images = self.keeps_images.unwrap_or(options.keeps_images);
        options.skips_change_log = self.keeps_log.map_or(options.skips_change_log, |keeps| !keeps);
        Ok(options)
    }
}
