//! `psdb placement`: shows and changes the regions and zones that have the data of a database.

use std::time::Duration;

use bson::{Document, doc};
use client::Client;

use super::consent;
use super::node::Stall;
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
    /// Do not ask. A script needs this for a change that ends a confinement, lowers a quorum, or deletes a dropped collection.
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
    let shown = ask(&client, database, &change, true).await?;
    match json {
        true if is_done => return output::json_line(&shown),
        true => consent::require(yes, &harms(database, &shown))?,
        false => {
            output::say(describe(database, &shown))?;
            if is_done {
                return Ok(());
            }
            let is_notable = number(&shown, "replicasToMove") > 0 || !warnings(database, &shown).is_empty();
            if !yes && (!harms(database, &shown).is_empty() || is_notable && consent::can_ask()) {
                consent::confirm()?;
            }
        }
    }
    if !yes
        && consent::can_ask()
        && harms(database, &ask(&client, database, &change, true).await?) != harms(database, &shown)
    {
        return Err(Failure::refused(
            "nothing was changed, because the cluster differs from the preview now: repeat the command",
        ));
    }
    match json {
        true => output::json_line(&ask(&client, database, &change, false).await?),
        false => apply(&client, database, &change).await,
    }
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
    warnings.extend(harms(database, reply));
    warnings
}

/// The warnings that nobody may overlook.
fn harms(database: Option<&str>, reply: &Document) -> Vec<String> {
    let (name, mut harms) = (database.unwrap_or("the cluster"), Vec::new());
    if reply.get_bool("losesWitness").unwrap_or(false) {
        harms.push(format!(
            "the area has no node for a witness, so the majority writes of {name} stop while either copy is down. Writes that an absent \
             copy lacks are then on 1 disk. Add a witness in the area first"
        ));
    }
    if let Ok(area) = reply.get_str("leavesArea") {
        harms.push(format!(
            "the data of {name} had to stay in {area}. With this placement it can leave {area}"
        ));
    }
    let released = Vec::from_iter(
        reply.get_array("dropsToRelease").into_iter().flatten().filter_map(bson::Bson::as_str),
    );
    if !released.is_empty() {
        harms.push(format!(
            "these dropped collections have replicas outside of the area. Setting this placement deletes them, and `psdb undo` then cannot bring them back: {}",
            released.join(", ")
        ));
    }
    harms
}

fn setting(described: &Document) -> String {
    let fields = described.get_document("placement").into_iter().flatten();
    let parts =
        Vec::from_iter(fields.filter_map(|(name, value)| Some(format!("{name} {}", value.as_str()?))));
    if parts.is_empty() { "spread over all zones and regions".to_owned() } else { parts.join(", ") }
}
