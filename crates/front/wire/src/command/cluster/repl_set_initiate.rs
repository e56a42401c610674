//! `replSetInitiate`, which the health checks of containers send again and again. A node that was started with `--replica-set` is
//! initiated already, so the command succeeds whenever the configuration describes the cluster. A single node takes its address from it.
//!
//! A node that was started as `mongod` accepts one configuration, as MongoDB does: launchers create their users after each success.

use std::collections::BTreeSet;

use access::action;
use base::{Code, Error, Result};
use document::{DocRef, RawDoc, Value};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::replica_set::ReplicaSet;
use crate::request::fields::{Accepts, Field, Fields, Unless, field, ignored, refused, required};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    any_fields: true,
    needs: Needs::Cluster(action("replSetConfigure")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "replSetInitiate",
        "With `--replica-set`: checks a configuration of the set.",
        |call| Box::pin(run(call)),
    )
};

const CHOSEN: &str = "the cluster chooses its primary and its voters";
const EQUAL: &str = "every node is an equal member";

const CONFIG: &[Field] = &[
    required("_id", Accepts::String),
    refused("configsvr", Accepts::BoolOrNumber, Unless::False, "every node has the catalog"),
    required("members", Accepts::Array),
    ignored("protocolVersion", Accepts::Integer, CHOSEN),
    ignored("settings", Accepts::Object, CHOSEN),
    ignored("term", Accepts::Integer, CHOSEN),
    ignored("version", Accepts::Integer, CHOSEN),
    ignored("writeConcernMajorityJournalDefault", Accepts::Bool, "every write is durable"),
];

const MEMBER: &[Field] = &[
    ignored("_id", Accepts::Integer, "nodes have ids of their own"),
    field("arbiterOnly", Accepts::BoolOrNumber),
    refused("buildIndexes", Accepts::BoolOrNumber, Unless::True, EQUAL),
    refused("hidden", Accepts::BoolOrNumber, Unless::False, EQUAL),
    required("host", Accepts::String),
    ignored("priority", Accepts::Any, CHOSEN),
    refused("secondaryDelaySecs", Accepts::Integer, Unless::False, EQUAL),
    refused("tags", Accepts::Object, Unless::Empty, "use `labels` in the configuration file"),
    ignored("votes", Accepts::Integer, CHOSEN),
];

/// Longest `host:port`.
const HOST_BYTES_MAX: usize = 253 + ":65535".len();

async fn run(call: &Call<'_>) -> Result<Reply> {
    let Some(set) = call.state.topology().set else {
        let message = "no such command: 'replSetInitiate'. To look like a replica set, start the node with --replica-set NAME";
        return Err(Error::new(Code::COMMAND_NOT_FOUND, message));
    };
    if let Some(Value::Document(DocRef::Raw(config))) = call.target.decode()
        && !DocRef::Raw(config).is_empty()
    {
        if call.state.is_mongod() && !set.lacks_initiation(&call.state.backend.settings()) {
            return Err(Error::new(Code::ALREADY_INITIALIZED, "already initialized"));
        }
        configure(call, &set, config).await?;
    }
    if call.state.is_mongod() && set.lacks_initiation(&call.state.backend.settings()) {
        call.state.change_settings(vec![set.record_initiation()?]).await?;
    }
    let set = call.state.topology().set.unwrap_or(set);
    let mut reply = Reply::new();
    reply.str("me", set.hosts.get(&set.own).map_or("", String::as_str));
    Ok(reply.ok())
}

/// Succeeds if the configuration describes the cluster, or only gives a single node another address.
pub(super) async fn configure(call: &Call<'_>, set: &ReplicaSet, config: RawDoc<'_>) -> Result<()> {
    let fields = Fields::read("ReplSetConfig", CONFIG, config).map_err(|error| invalid(error.message))?;
    let name = fields.str("_id").unwrap_or_default();
    if name != set.name {
        let flag = if call.state.is_mongod() { "--replSet" } else { "--replica-set" };
        return Err(invalid(format!("The set is called '{}' by {flag}, and not '{name}'", set.name)));
    }
    let members = fields.value("members").and_then(|members| members.as_array());
    let mut given = Vec::new();
    for member in members.iter().flat_map(|members| members.iter()) {
        // `hello` does not list witnesses, so a configuration may lack them too.
        match read_member(member)? {
            (host, _) if set.witnesses.iter().any(|node| set.hosts.get(node) == Some(&host)) => {}
            (host, false) => given.push(host),
            (host, true) => {
                return Err(invalid(format!(
                    "{host} cannot be arbiterOnly: {EQUAL}, unless it has joined with 'psdb start --witness'."
                )));
            }
        }
    }
    let actual: BTreeSet<&String> = set.serving_hosts().collect();
    if given.len() == actual.len() && given.iter().collect::<BTreeSet<_>>() == actual {
        return Ok(());
    }
    let is_free = call.state.settings.node.as_ref().is_some_and(|node| !node.has_chosen_address);
    match given.as_slice() {
        [only] if set.hosts.len() == 1 && is_free => call.state.change_settings(vec![set.initiate(only)?]).await,
        [_, _, ..] if call.state.is_mongod() => Err(invalid(
            "PSDB as mongod is a replica set of one member. Several nodes form a cluster with 'psdb start --join'.".to_owned(),
        )),
        _ => Err(invalid(format!(
            "The members are {}. A node becomes a member with 'psdb start --join', and --advertise-client sets its address.",
            Vec::from_iter(set.hosts.values().map(String::as_str)).join(", ")
        ))),
    }
}

/// The address of a member as drivers compare it: in lower case, and with a port. Also whether it is an arbiter.
fn read_member(member: Value<'_>) -> Result<(String, bool)> {
    let Value::Document(DocRef::Raw(member)) = member else {
        return Err(invalid("Each member must be a document".to_owned()));
    };
    let fields = Fields::read("MemberConfig", MEMBER, member).map_err(|error| invalid(error.message))?;
    let text = fields.str("host").unwrap_or_default();
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) if !text.ends_with(']') => (name, port.parse().ok()),
        _ => (text, Some(27_017_u16)),
    };
    let is_address = |inner: &str| inner.parse::<std::net::Ipv6Addr>().is_ok();
    let is_name =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let is_host =
        is_name || name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).is_some_and(is_address);
    match port.filter(|port| *port != 0 && is_host && text.len() <= HOST_BYTES_MAX) {
        Some(port) => {
            Ok((format!("{}:{port}", name.to_ascii_lowercase()), fields.bool("arbiterOnly") == Some(true)))
        }
        None => Err(invalid(
            "The host of a member must be a name or an address, with an optional port".to_owned(),
        )),
    }
}

fn invalid(message: String) -> Error {
    Error::new(Code::INVALID_REPLICA_SET_CONFIG, message)
}
