//! `psdbMigration`: names all collections and views that a migration is filling. Other clients cannot write to them (`migration_target`).

use std::collections::BTreeSet;

use base::{Error, Namespace, Result};
use bson::doc;
use catalog::MigratedNames;
use document::ArrayRef;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::request::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("collections", Accepts::Array)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Rule(|_, authority| Ok(authority.may_restore())),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbMigration",
        "Names the collections that only a migration may write to. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (given, mut names) =
        (call.fields.value("collections").and_then(|names| names.as_array()), BTreeSet::new());
    for name in given.into_iter().flat_map(ArrayRef::iter) {
        let name = name.as_str().ok_or_else(|| Error::type_mismatch("'collections' must have strings"))?;
        if Namespace::parse(name)?.database == "admin" {
            return Err(Error::bad_value(format!("{name}: no migration fills the database admin")));
        }
        names.insert(name);
    }
    call.state.change_settings(MigratedNames::replacement(&names)?).await?;
    audit::describe(call, SPEC.name, doc! { "collections": names.len() as i64 });
    Ok(Reply::new().ok())
}
