//! Writes to the database `config`, which is a read-only view of the catalog.
//!
//! Tools change cluster settings with updates of `config.settings`. These updates change the setting in the catalog.
//! All other writes are refused, so `config` never stores any data.

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::DocBuf;
use router::command::{UpdateSpec, WriteCommand, WriteReply, WriteStatement};
use router::config_database::CONFIG_DATABASE;

use super::update;
use crate::call::{Call, Spec};

/// Fails with `CommandNotSupported` (115) if a command other than `update` would write to `config`.
pub(crate) fn check(spec: &Spec, database: &str) -> Result<()> {
    match spec.writes && database == CONFIG_DATABASE && spec.name != update::SPEC.name {
        true => Err(refusal(
            "the database config is a read-only view of the catalog: use the commands that change the cluster",
        )),
        false => Ok(()),
    }
}

/// Runs an update of `config`.
pub(crate) async fn run(call: &Call<'_>, command: &WriteCommand) -> Result<WriteReply> {
    let mut reply = WriteReply::default();
    for statement in &command.statements {
        change(call, &command.namespace.collection, statement).await?;
        reply.n += 1;
        reply.n_modified += 1;
    }
    Ok(reply)
}

async fn change(call: &Call<'_>, collection: &str, statement: &WriteStatement) -> Result<()> {
    let filter = statement.target().and_then(|target| target.filter.as_ref()).map(DocBuf::to_document);
    let id = filter.as_ref().and_then(|filter| filter.get_str("_id").ok()).unwrap_or_default();
    let WriteStatement::Update(statement) = statement else { return Err(refused(collection, id)) };
    let UpdateSpec::Document(update) = &statement.update else { return Err(refused(collection, id)) };
    let update = update.to_document();
    let set = update.get_document("$set").unwrap_or(&update);
    let backend = &call.state.backend;
    match (collection, id) {
        ("settings", "balancer") => {
            let stopped = set.get_bool("stopped").ok().or_else(|| Some(set.get_str("mode").ok()? == "off"));
            backend.set_balancer(!stopped.ok_or_else(|| refused(collection, id))?).await
        }
        ("settings", "chunksize") => {
            let megabytes = megabytes(set).ok_or_else(|| {
                Error::bad_value("chunksize: `value` must be a positive whole number of megabytes")
            })?;
            let settings = backend.balancer_settings().await?;
            let split_bytes = megabytes.saturating_mul(1 << 20);
            let settings = catalog::BalancerSettings { split_bytes, has_own_split_bytes: true, ..settings };
            backend.change_balancer_settings(settings).await
        }
        _ => Err(refused(collection, id)),
    }
}

fn megabytes(set: &Document) -> Option<u64> {
    let value = match set.get("value")? {
        Bson::Int32(value) => u64::try_from(*value).ok(),
        Bson::Int64(value) => u64::try_from(*value).ok(),
        Bson::Double(value) if value.fract() == 0.0 && *value < f64::from(u32::MAX) => Some(*value as u64),
        _ => None,
    };
    value.filter(|value| *value > 0)
}

fn refused(collection: &str, id: &str) -> Error {
    refusal(match (collection, id) {
        ("collections", _) => {
            "the balancer cannot be disabled for a single collection: balancerStop disables it for all of them"
        }
        ("settings", "autosplit" | "automerge") => {
            "the balancer splits and merges shards: use balancerStart and balancerStop to enable and disable it"
        }
        ("settings", _) => "in config.settings, only balancer and chunksize can be changed",
        _ => {
            "the database config is a read-only view of the catalog: use the commands that change the cluster"
        }
    })
}

fn refusal(message: &str) -> Error {
    Error::new(Code::COMMAND_NOT_SUPPORTED, message)
}
