//! Refuses writes on a node that only reads a copy of a data directory.
//!
//! `dispatch` calls it before every command. The router refuses the other changes of the catalog.

use base::{Code, Error, Result};
use document::Value;

use crate::call::Call;

/// Fails with `IllegalOperation` (20), as MongoDB does in its read-only mode.
pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    let name = call.spec.name;
    let may_write = call.spec.writes || matches!(name, "aggregate" | "mapReduce");
    if !may_write || !call.state.facts.is_read_only() {
        return Ok(());
    }
    let writes = match (name, call.fields.value("pipeline")) {
        // Its statements have only read.
        ("commitTransaction" | "abortTransaction", _) => false,
        ("aggregate", Some(Value::Array(stages))) => {
            let mut stages = stages.iter().filter_map(|stage| stage.as_document());
            stages.any(|stage| stage.get("$out").is_some() || stage.get("$merge").is_some())
        }
        ("mapReduce", _) => {
            call.fields.value("out").and_then(|out| out.as_document()?.get("inline")).is_none()
        }
        _ => call.spec.writes,
    };
    if !writes {
        return Ok(());
    }
    let message = format!(
        "This node was started with --read-only and refuses {name}. Send writes to a node of the cluster."
    );
    Err(Error::new(Code::ILLEGAL_OPERATION, message))
}
