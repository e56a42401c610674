//! The field of the monitoring commands that says how far to look back.

use base::Result;

use super::fields::{Accepts, Field, Fields, field};

pub(crate) const SECONDS: Field = field("seconds", Accepts::Integer);

/// The period that a command asks for. The default is all that nodes keep. Fails with `BadValue` (2).
pub(crate) fn seconds(fields: &Fields<'_>) -> Result<u32> {
    monitoring::workload::checked_period_s("seconds", fields.non_negative("seconds")?)
}
