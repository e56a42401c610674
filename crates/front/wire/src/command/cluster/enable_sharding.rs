//! `enableSharding`: does nothing, because every database can have sharded collections.

use base::{Error, Result};
use document::Value;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;
use crate::request::fields::{Accepts, Field, ignored};

const FIELDS: &[Field] = &[ignored("primaryShard", Accepts::String, "collections are placed individually")];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["enablesharding"],
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Rule(rules::enable_sharding),
    audit: Audit::Always,
    ..Spec::sync("enableSharding", "Does nothing: every database can have sharded collections.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let Some(Value::String(database)) = call.target.decode() else {
        return Err(Error::type_mismatch("enableSharding requires the name of a database, as a string"));
    };
    base::namespace::check_database(database)?;
    Ok(Reply::new().ok())
}
