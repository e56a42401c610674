//! `psdbBalancer`: reads and changes the balancer's settings, and with `explain` returns the actions it would take. For
//! `psdb balancer`.

use base::{Error, Result};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("automaticKeys", Accepts::Bool),
    field("explain", Accepts::BoolOrNumber),
    field("movesPerNodeMax", Accepts::Integer),
    field("nodeDeadAfterSeconds", Accepts::Integer),
    field("splitBytes", Accepts::Integer),
    field("splitOperationsPerSecond", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Rule(rules::psdb_balancer),
    audit: Audit::When(audited::has_setting),
    ..Spec::asynchronous(
        "psdbBalancer",
        "Reads or changes the balancer's settings, and explains its next actions. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let backend = &call.state.backend;
    let mut settings = backend.balancer_settings().await?;
    let known = settings;
    change(call, "splitBytes", &mut settings.split_bytes)?;
    settings.has_own_split_bytes |= call.fields.non_negative("splitBytes")?.is_some();
    change(call, "splitOperationsPerSecond", &mut settings.split_operations_per_s)?;
    change_small(call, "movesPerNodeMax", &mut settings.moves_per_node_max)?;
    change_small(call, "nodeDeadAfterSeconds", &mut settings.node_dead_after_s)?;
    settings.automatic_keys = call.fields.bool("automaticKeys").unwrap_or(settings.automatic_keys);
    if settings != known {
        backend.change_balancer_settings(settings).await?;
    }
    let mut reply = Reply::new();
    reply.bool("enabled", settings.enabled);
    reply.count("splitBytes", settings.split_bytes);
    reply.count("splitOperationsPerSecond", settings.split_operations_per_s);
    reply.count("movesPerNodeMax", u64::from(settings.moves_per_node_max));
    reply.count("nodeDeadAfterSeconds", u64::from(settings.node_dead_after_s));
    reply.bool("automaticKeys", settings.automatic_keys);
    if call.fields.bool("explain") == Some(true) {
        reply.strings("keys", backend.explain_keys().iter().map(String::as_str));
        reply.strings("proposals", backend.explain_balancer().await?.iter().map(String::as_str));
    }
    if let Some(outlook) = backend.balancer_outlook().await {
        reply.value("outlook", &outlook.to_document().into());
    }
    Ok(reply.ok())
}

fn change_small(call: &Call<'_>, name: &str, setting: &mut u32) -> Result<()> {
    let mut wanted = u64::from(*setting);
    change(call, name, &mut wanted)?;
    *setting = u32::try_from(wanted).map_err(|_| Error::bad_value(format!("{name} is too large")))?;
    Ok(())
}

fn change(call: &Call<'_>, name: &str, setting: &mut u64) -> Result<()> {
    if let Some(wanted) = call.fields.non_negative(name)? {
        *setting = wanted;
    }
    Ok(())
}
