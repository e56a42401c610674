//! `psdbPlacement`: reads, previews or changes where the data of a database or of the cluster belongs. For `psdb placement`.

use base::namespace::check_database;
use base::{Code, Error, Result};
use catalog::locality::Domain;
use catalog::policy::Policy;
use document::Value;
use protocol::reply::Reply;
use router::PlacementRequest;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("dryRun", Accepts::Bool),
    field("home", Accepts::String),
    field("only", Accepts::String),
    field("reset", Accepts::Bool),
    field("survive", Accepts::String),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Rule(rules::psdb_placement),
    audit: Audit::When(audited::has_setting),
    ..Spec::asynchronous(
        "psdbPlacement",
        "Reads or changes the regions of a database's data. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let request = PlacementRequest {
        database: database(call)?,
        policy: policy(call)?,
        is_dry_run: call.fields.bool("dryRun").unwrap_or(false),
    };
    let mut reply = Reply::new();
    reply.fields(&call.state.backend.placement(request).await?);
    Ok(reply.ok())
}

fn database(call: &Call<'_>) -> Result<Option<String>> {
    match call.target.decode() {
        Some(Value::String(name)) => check_database(name).map(|()| Some(name.to_owned())),
        Some(Value::Int32(1) | Value::Int64(1) | Value::Double(1.0)) => Ok(None),
        _ => Err(Error::bad_value("psdbPlacement takes the name of a database, or 1 for the cluster")),
    }
}

fn policy(call: &Call<'_>) -> Result<Option<Policy>> {
    let domain =
        |name| Domain::named(name).ok_or_else(|| Error::bad_value("survive must be \"zone\" or \"region\""));
    let policy = Policy {
        home: call.fields.str("home").map(str::to_owned),
        only: call.fields.str("only").map(str::to_owned),
        survive: call.fields.str("survive").map(domain).transpose()?,
        region: None,
    };
    match (call.fields.bool("reset").unwrap_or(false), policy == Policy::default()) {
        (true, false) => {
            Err(Error::new(Code::INVALID_OPTIONS, "reset cannot be combined with home, only or survive"))
        }
        (false, true) => Ok(None),
        _ => Ok(Some(policy)),
    }
}
