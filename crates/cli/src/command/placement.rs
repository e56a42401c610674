//! `psdb placement`: shows and changes the regions and zones that have the data of a database.

use std::io::IsTerminal;
use std::time::Duration;

use bson::{Document, doc};
use client::Client;

use super::node::Stall;
use super::recover::is_confirmed;
use super::status::{documents, text};
use crate::connection::ServerArgs;
use crate::execute::number;
use crate::failure::Failure;
use crate::output;

/// Interval for checking the progress.
const POLL: Duration = Duration::from_millis(500);
/// How long to wait until nodes outside of the area have erased the logs of their witnesses. After that, these nodes warn.
const ERASURE_WAIT: Duration = Duration::from_secs(120);
const TEMPLATE: &str = "{bar:30} {pos} of {len} shards are in place";

/// Keep the data of a database near its application, or in one region.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb placement shop\n  \
    psdb placement shop --home eu\n  \
    psdb placement shop --only eu --dry-run\n  \
    psdb placement shop --home eu --survive region\n\n\
    The options replace the whole setting. A change shows what it costs, and then waits until all shards are in place. It goes on if \
    the command is interrupted.")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// The database [default: the cluster, whose setting holds for all databases without their own].
    database: Option<String>,
    /// The region or zone that has the primaries whenever it can.
    #[arg(long, value_name = "NAME")]
    home: Option<String>,
    /// The region or zone that has all replicas. A zone can be written as REGION/ZONE.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// The loss that each shard must survive. With 'zone', most replicas are in the home region, so writes stay there.
    #[arg(long, value_name = "LOSS", value_parser = ["zone", "region"])]
    survive: Option<String>,
    /// Remove the setting.
    #[arg(long, conflicts_with_all = ["home", "only", "survive"])]
    reset: bool,
    /// Only show what the change would do.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before replicas move, or after a warning. Without a terminal, nothing is asked.
    #[arg(long, short)]
    yes: bool,
    /// Print the reply of the server as JSON, and do not wait.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Arguments { target, database, home, only, survive, reset, dry_run, yes, json } = arguments;
    let client = target.connect()?;
    let given = [("home", home), ("only", only), ("survive", survive)].into_iter();
    let mut change =
        Document::from_iter(given.filter_map(|(name, value)| Some((name.to_owned(), value?.into()))));
    if reset {
        change.insert("reset", true);
    }
    let (database, is_done) = (database.as_deref(), dry_run || change.is_empty());
    let shown = ask(&client, database, &change, dry_run || !json).await?;
    if json {
        return output::json_line(&shown);
    }
    output::say(describe(database, &shown))?;
    if is_done {
        return Ok(());
    }
    let asks = !yes
        && (number(&shown, "replicasToMove") > 0 || !warnings(database, &shown).is_empty())
        && std::io::stdin().is_terminal()
        && output::is_terminal();
    if asks && !is_confirmed()? {
        return Err(Failure::refused("nothing was changed"));
    }
    if asks
        && ask(&client, database, &change, true).await?.get("dropsToRelease") != shown.get("dropsToRelease")
    {
        return Err(Failure::refused(
            "nothing was changed, because the dropped collections differ from the preview now: repeat the command",
        ));
    }
    apply(&client, database, &change).await
}

/// Changes a placement, and waits until the shards have followed.
pub(super) async fn apply(client: &Client, database: Option<&str>, change: &Document) -> Result<(), Failure> {
    let mut progress = ask(client, database, change, false).await?;
    let (wanted, bar, mut stall) =
        (progress.get("placement").cloned(), output::progress(Some(0), TEMPLATE), Stall::default());
    while let pending @ 1.. = number(&progress, "pending") {
        bar.set_length(number(&progress, "shards").unsigned_abs());
        bar.set_position((number(&progress, "shards") - pending).unsigned_abs());
        stall.explain(client, pending, &bar).await?;
        tokio::time::sleep(POLL).await;
        progress = ask(client, database, &Document::new(), false).await?;
        if progress.get("placement") != wanted.as_ref() {
            bar.finish_and_clear();
            return Err(Failure::refused("another client has changed the placement"));
        }
        if progress.get_array("dropsToRelease").is_ok_and(|drops| !drops.is_empty()) {
            bar.finish_and_clear();
            return Err(Failure::refused(
                "the placement is set, but a collection was dropped before it had moved, and is kept outside of the area. Undo that drop, or \
                 repeat this command to delete the collection",
            ));
        }
    }
    bar.finish_and_clear();
    let deadline = tokio::time::Instant::now() + ERASURE_WAIT;
    while let Ok(nodes) = progress.get_array("erasing") {
        if tokio::time::Instant::now() >= deadline {
            let names = Vec::from_iter(nodes.iter().filter_map(bson::Bson::as_str)).join(", ");
            return output::say(format!(
                "All shards are in place, but the logs on {names} are not erased yet: see `psdb doctor`"
            ));
        }
        tokio::time::sleep(POLL).await;
        progress = ask(client, database, &Document::new(), false).await?;
    }
    output::say("All shards are in place")
}

pub(super) async fn ask(
    client: &Client,
    database: Option<&str>,
    change: &Document,
    is_dry_run: bool,
) -> Result<Document, Failure> {
    let mut command =
        doc! { "psdbPlacement": database.map_or(bson::Bson::Int32(1), Into::into), "dryRun": is_dry_run };
    command.extend(change.clone());
    Ok(client.run_command("admin", command).await?)
}

/// Warns if the cluster, or the area of a database, has too few nodes for the quorum of its replication factor.
pub(super) async fn warn_of_small_quorum(client: &Client) {
    // The user may not be allowed to read placements.
    let reply = ask(client, None, &Document::new(), false).await.unwrap_or_default();
    let smallest = [&reply]
        .into_iter()
        .chain(documents(&reply, "databases"))
        .min_by_key(|own| number(own, "copies") + witnesses(own))
        .unwrap_or(&reply);
    let (copies, factor) = (number(smallest, "copies"), number(&reply, "replicationFactor"));
    if witnesses(smallest) > 0 {
        return;
    }
    if factor == 2 {
        output::warn(format!(
            "warning: a write to {} is acknowledged by 1 disk, and nothing fails over. 'psdb doctor' says how to get two copies and a witness",
            smallest.get_str("database").unwrap_or("the cluster")
        ));
    } else if disks(copies) < disks(factor) {
        output::warn(format!(
            "warning: {} has nodes for only {copies} of its {factor} copies, so a write is now acknowledged by {} instead of {} disks. Add a node to \
             restore that quorum",
            smallest.get_str("database").unwrap_or("the cluster"),
            disks(copies),
            disks(factor)
        ));
    }
}

/// A warning if fewer disks would acknowledge some writes after the removal of this node, which is down.
pub(super) async fn smaller_quorum_without(client: &Client, name: &str) -> Option<String> {
    let reply = ask(client, None, &Document::new(), false).await.ok()?;
    let status = client.run_command("admin", doc! { "psdbStatus": 1 }).await.ok()?;
    let is = |node: &Document, flag: &str| node.get_bool(flag).unwrap_or(false);
    let in_use = documents(&status, "nodes")
        .filter(|node| (is(node, "storage") || is(node, "witness")) && !is(node, "draining"));
    let (removed, staying): (Vec<_>, Vec<_>) =
        in_use.partition(|node| text(node, "name") == name || text(node, "listen") == name);
    let removed = removed
        .into_iter()
        .find(|node| is(node, "dead") || witnesses(&reply) > 0 && text(node, "health") == "down")?;
    let mut placements = [&reply].into_iter().chain(documents(&reply, "databases"));
    placements.find_map(|own| {
        let count = |role| staying.iter().filter(|node| allows(own, node) && is(node, role)).count();
        let left = i64::try_from(count("storage")).ok()?;
        let left = left + i64::from(left == 2 && count("witness") > 0);
        // A node whose labels have changed still has its replicas, and their votes.
        let database = own.get_str("database").ok();
        let is_placed_so = |shard: &&Document| {
            let name = shard.get_str("collection").ok().and_then(|name| name.split_once('.')).map(|(name, _)| name);
            name.is_some_and(|name| {
                database == documents(&reply, "databases").map(|other| text(other, "database")).any(|other| other == name).then_some(name)
            })
        };
        let has_replica = |shard: &&Document| documents(shard, "replicas").any(|replica| number(replica, "node") == number(removed, "node"));
        let held = documents(&status, "shards").filter(is_placed_so).filter(has_replica);
        let held = held.filter_map(|shard| i64::try_from(documents(shard, "replicas").count()).ok());
        let copies = held.chain(allows(own, removed).then(|| number(own, "copies"))).max()?;
        let (before, after) = (disks(copies.min(number(&reply, "replicationFactor")) + witnesses(own)), disks(left));
        (after < before).then(|| {
            let whose = own.get_str("database").unwrap_or("the cluster");
            format!(
                "warning: without {name}, a write to {whose} is acknowledged by {after} instead of {before} disks. To keep the \
                 quorum, add a node before you remove {name}"
            )
        })
    })
}

/// Whether the placement in a reply allows copies on a node of the status.
fn allows(reply: &Document, node: &Document) -> bool {
    let Ok(area) = reply.get_document("placement").and_then(|placement| placement.get_str("only")) else {
        return true;
    };
    let Ok(labels) = node.get_document("labels") else { return false };
    let (region, zone) = (text(labels, "region"), text(labels, "zone"));
    (area == region || area == zone) && reply.get_str("region").ok().is_none_or(|pinned| pinned == region)
}

/// How many placements give their shards a witness. `None` if the user may not read them.
pub(super) async fn count_witnessed(client: &Client) -> Option<i64> {
    let reply = ask(client, None, &Document::new(), false).await.ok()?;
    Some(documents(&reply, "databases").chain([&reply]).map(witnesses).sum())
}

/// The number of witnesses that the placement in a reply gives each shard.
fn witnesses(reply: &Document) -> i64 {
    reply.get_bool("witness").map_or(0, i64::from)
}

/// How many disks acknowledge a write. Of an even number of replicas, one does not vote.
fn disks(replicas: i64) -> i64 {
    (replicas + 1) / 2
}

/// A reply in sentences.
pub(super) fn describe(database: Option<&str>, reply: &Document) -> String {
    let inherited = if reply.get_bool("inherited").unwrap_or(false) { ", as for the cluster" } else { "" };
    let mut lines =
        vec![format!("Placement of {}: {}{inherited}", database.unwrap_or("the cluster"), setting(reply))];
    if let Ok(survives) = reply.get_document("survives") {
        lines.push(format!("  Its shards survive {}.", text(survives, "summary")));
    }
    let crosses = reply.get_bool("writesCrossRegions").unwrap_or(false);
    let time = reply
        .get_i64("writeRoundTripMs")
        .map(|ms| format!(", for a round trip of {} ms", ms.max(1)))
        .unwrap_or_default();
    lines.push(format!(
        "  A write at its primary waits for {}{time}.",
        if crosses { "another region" } else { "its own region" }
    ));
    let [replicas, bytes, primaries, pending] =
        ["replicasToMove", "bytesToMove", "primariesToMove", "pending"]
            .map(|name| number(reply, name).unsigned_abs());
    lines.push(match pending {
        0 => "  No shard has to move.".to_owned(),
        _ => format!(
            "  Shards not in place: {pending} of {}. Replicas to move: {replicas} ({}). Primaries to transfer: {primaries}.",
            number(reply, "shards"),
            indicatif::HumanBytes(bytes)
        ),
    });
    lines.extend(warnings(database, reply).iter().map(|warning| format!("  Warning: {warning}.")));
    lines.extend(
        documents(reply, "databases")
            .map(|own| format!("Placement of {}: {}", text(own, "database"), setting(own))),
    );
    lines.join("\n")
}

/// What the operator may not have meant.
fn warnings(database: Option<&str>, reply: &Document) -> Vec<String> {
    let (name, mut warnings) = (database.unwrap_or("the cluster"), Vec::new());
    if reply.get_bool("exists").is_ok_and(|exists| !exists) {
        warnings.push(format!("no database {name} exists. Its placement applies once it is created"));
    }
    if reply.get_bool("losesWitness").unwrap_or(false) {
        warnings.push(format!("the area has no node for a witness, so 1 disk acknowledges the writes of {name}, and nothing fails over. Writes that an \
             absent copy lacks are then on 1 disk too. Add a witness in the area first"));
    }
    if let Ok(area) = reply.get_str("leavesArea") {
        warnings.push(format!(
            "the data of {name} had to stay in {area}. With this placement it can leave {area}"
        ));
    }
    if reply.get_bool("archivesAwaitUpgrade").unwrap_or(false) {
        warnings.push(format!(
            "archived change logs outside of the area may have values of {name} until all nodes are upgraded"
        ));
    }
    let released = Vec::from_iter(
        reply.get_array("dropsToRelease").into_iter().flatten().filter_map(bson::Bson::as_str),
    );
    if !released.is_empty() {
        warnings.push(format!(
            "these dropped collections have replicas outside of the area. Setting this placement deletes them, and `psdb undo` then cannot bring them back: {}",
            released.join(", ")
        ));
    }
    warnings
}

fn setting(described: &Document) -> String {
    let fields = described.get_document("placement").into_iter().flatten();
    let parts =
        Vec::from_iter(fields.filter_map(|(name, value)| Some(format!("{name} {}", value.as_str()?))));
    if parts.is_empty() { "spread over all zones and regions".to_owned() } else { parts.join(", ") }
}
