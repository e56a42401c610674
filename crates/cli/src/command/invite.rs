//! `psdb node invite` and `psdb node ca`: what another machine needs to join the cluster or to trust it.
//!
//! Invariants: standard output has only the command or the certificates. The command has no secret but its token.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bson::{Bson, Document, doc};
use client::Client;

use super::status::{documents, text};
use super::{protection, reshard_progress};
use crate::execute;
use crate::failure::Failure;
use crate::output;

/// Where an invited node is, and its role.
#[derive(clap::Args)]
pub(super) struct NewPlace {
    /// The zone of the new node [default: that of the node that answers, unless the cluster has several regions or confined data].
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// The region of the new node [default: that of the other nodes in its zone].
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// The new node is only a witness: a small machine at a third place, with which two copies fail over.
    #[arg(long)]
    witness: bool,
}

/// Prints the command that adds another machine to the cluster.
pub(super) async fn invite(
    client: &Client,
    uses: u32,
    lifetime_ms: i64,
    place: NewPlace,
) -> Result<(), Failure> {
    let seconds = lifetime_ms / 1_000;
    let command = doc! { "psdbNode": 1, "invite": i64::from(uses), "expireAfterSeconds": seconds };
    let invitation = client.run_command("admin", command).await?;
    let status = reshard_progress::status(client).await?;
    let options = client.run_command("admin", doc! { "getCmdLineOpts": 1 }).await?;
    let peer = answering_peer(&status);
    let mut passed = invitation.get_document("options").cloned().unwrap_or_default();
    protection::complete(&mut passed, &status);
    let (labels, place_note) = place.options(client, &status).await;
    passed.extend(labels);
    let command = start_command(&peer, &text(&invitation, "token"), has_authentication(&options));
    output::say(command + &String::from_iter(passed.iter().map(|(name, value)| shown_option(name, value))))?;
    protection::preparation(&passed).into_iter().chain(place_note).for_each(output::warn);
    if is_loopback(&peer) {
        output::warn(format!(
            "This cluster can only be reached from this machine: {peer} is a loopback address. For nodes on other machines, \
             start this one with --listen and an address of this machine."
        ));
    }
    Ok(())
}

impl NewPlace {
    /// The options for the new node, and what the operator must check about them.
    async fn options(self, client: &Client, status: &Document) -> (Document, Option<String>) {
        let NewPlace { mut zone, mut region, witness } = self;
        let (nodes, mut note) = (|| documents(status, "nodes"), None);
        let [zones, regions] =
            ["zone", "region"].map(|name| BTreeSet::from_iter(nodes().filter_map(|node| label(node, name))));
        if zone.is_some() {
            let in_zone = nodes().filter(|node| label(node, "zone") == zone);
            let mut found = BTreeSet::from_iter(in_zone.filter_map(|node| label(node, "region")));
            region = region.or(found.pop_first().filter(|_| found.is_empty()));
        } else if region.is_none()
            && !witness
            && regions.len() <= 1
            && zones.len() + regions.len() > 0
            && let Some(own) = answering_node(status)
            && !may_confine(client).await
        {
            (zone, region) = (label(own, "zone"), label(own, "region"));
            note = Some(format!(
                "The new node gets the place of {}. If its machine is elsewhere, change --zone and --region.",
                text(own, "name")
            ));
        }
        let (mut options, mut missing) = (Document::new(), Vec::new());
        if witness {
            options.insert("--witness", true);
        }
        for (option, value, known) in [("--region", region, regions), ("--zone", zone, zones)] {
            if let Some(value) = value {
                options.insert(option, value);
            } else if !known.is_empty() {
                missing.push(format!("{option} (other nodes have {})", Vec::from_iter(known).join(", ")));
            }
        }
        let advice = if witness { " A witness belongs in a place without copies." } else { "" };
        let request = (!missing.is_empty())
            .then(|| format!("Say where the new node is: add {}.{advice}", missing.join(" and ")));
        (options, request.or(note))
    }
}

/// Whether a wrong guess of a node's place could take data out of its area.
async fn may_confine(client: &Client) -> bool {
    let Ok(cluster) = client.run_command("admin", doc! { "psdbPlacement": 1 }).await else { return true };
    let confines =
        |scope: &Document| scope.get_document("placement").is_ok_and(|policy| policy.get_str("only").is_ok());
    confines(&cluster) || documents(&cluster, "databases").any(confines)
}

fn label(node: &Document, name: &str) -> Option<String> {
    Some(node.get_document("labels").ok()?.get_str(name).ok()?.to_owned())
}

/// An option for a shell, after a space. A secret value comes from the option's variable, without which the shell refuses the command.
fn shown_option(name: &str, value: &Bson) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    match value {
        Bson::String(text) if !text.is_empty() && text.bytes().all(is_plain) => format!(" {name} {text}"),
        Bson::String(text) => format!(" {name} '{}'", text.replace('\'', r"'\''")),
        Bson::Null => format!(
            r#" {name} "${{PSDB_{}:?}}""#,
            name.trim_start_matches('-').replace('-', "_").to_uppercase()
        ),
        Bson::Boolean(false) => format!(" {name}=false"),
        _ => format!(" {name}"),
    }
}

/// Prints the certificates of the cluster's authority.
pub(super) async fn authorities(client: &Client, replace: bool, force: bool) -> Result<(), Failure> {
    let action = if replace { "replaceAuthority" } else { "authorities" };
    let mut command = doc! { "psdbNode": 1, action: true };
    if force {
        command.insert("force", true);
    }
    let reply = client.run_command("admin", command).await?;
    output::say(text(&reply, "authorities").trim_end())?;
    if replace {
        output::warn(
            "The cluster has a new authority. It still trusts the previous authority, and no earlier one.\n\
             Next, give this list to all clients, in place of their tlsCAFile or --tls-ca file.\n\
             If the previous authority must lose its trust too, wait until all nodes are up and all clients have the list. \
             Then run 'psdb node ca --replace' again.",
        );
    }
    Ok(())
}

fn answering_node(status: &Document) -> Option<&Document> {
    let answered_by = execute::number(status, "answeredBy");
    documents(status, "nodes").find(|node| execute::number(node, "node") == answered_by)
}

/// The address for other nodes of the node that has answered.
fn answering_peer(status: &Document) -> String {
    answering_node(status).map_or_else(|| "HOST:PORT".to_owned(), |node| text(node, "peer"))
}

fn has_authentication(options: &Document) -> bool {
    let parsed = options.get_document("parsed").and_then(|parsed| parsed.get_document("security"));
    parsed.and_then(|security| security.get_str("authorization")).is_ok_and(|state| state == "enabled")
}

fn is_loopback(peer: &str) -> bool {
    peer.starts_with("localhost:")
        || peer.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

fn start_command(peer: &str, token: &str, authentication: bool) -> String {
    let protection = match (authentication, is_loopback(peer)) {
        (true, _) => " --auth",
        (false, true) => "",
        (false, false) => " --insecure",
    };
    format!("psdb start --data ./data --join {peer} --token {token}{protection}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_protects_the_new_node_like_the_others() {
        let command = |peer, authentication| start_command(peer, "T", authentication);
        assert_eq!(
            command("10.0.0.1:27117", true),
            "psdb start --data ./data --join 10.0.0.1:27117 --token T --auth"
        );
        assert!(command("10.0.0.1:27117", false).ends_with("--token T --insecure"));
        assert!(command("127.0.0.1:27117", false).ends_with("--token T"));
    }
}
