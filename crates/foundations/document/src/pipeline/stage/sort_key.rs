//! The internal stage after a sort whose keys a later stage reads: sets `{$meta: "sortKey"}` of each row.

use std::sync::Arc;

use base::Result;

use super::RowStep;
use crate::batch::Row;
use crate::context::EvalContext;
use crate::metadata::{Metadata, MetadataField};
use crate::sort::SortSpec;

pub(super) struct SortKeyStep(pub(super) SortSpec);

impl RowStep for SortKeyStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let metadata = row.metadata().map(|metadata| Metadata::clone(metadata)).unwrap_or_default();
        let values = self.0.values(row.as_doc(), Some(&metadata), cx.collation());
        Ok(Some(row.with_metadata(Some(&Arc::new(metadata.with(MetadataField::SortKey, values))))))
    }
}
