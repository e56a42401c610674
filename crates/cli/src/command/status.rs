//! `psdb status`: an overview of the cluster: its nodes, its shards and their replicas, and the activity of the server
//! that answers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::words::duration;
use bson::{Bson, Document, doc};
use client::Client;

pub(super) use super::availability::documents;
use super::availability::{self, Copies, Outage};
use super::{background_status, encryption, outlook, reshard_progress, stream_status};
use crate::connection::{ReportArgs, database_names};
use crate::execute;
use crate::failure::Failure;
use crate::literal::print::printable;
use crate::output;
use crate::{size, table};

/// Interval of --watch.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long an election may take: `--check` waits that long for a primary, and the sizes of databases for their shards.
const ELECTION_TIME: Duration = Duration::from_secs(3);
/// Most damaged replicas of a node that are named.
const DAMAGE_LINES_MAX: usize = 5;
/// Most placements that are shown.
const PLACEMENT_LINES_MAX: usize = 5;
/// Moves the cursor home and clears the screen (ECMA-48, CUP and ED).
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// Show a cluster's nodes, shards, transactions, change streams and databases.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb status\n  \
    psdb status --watch\n  \
    psdb status --uri 127.0.0.1:27018 --json\n  \
    psdb status --check > /dev/null || echo 'some data is unavailable'")]
pub(super) struct Arguments {
    #[command(flatten)]
    report: ReportArgs,
    /// Refresh every second until Ctrl-C.
    #[arg(long)]
    watch: bool,
    /// Exit with code 1 if the cluster has a problem of this level or a worse one.
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "critical", conflicts_with = "watch")]
    check: Option<Level>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Level {
    /// Some data cannot be read or written. This is the level of --check alone.
    Critical,
    /// A node is down, a shard lacks a copy, or a backup is late or damaged.
    Warning,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.report.target.connect()?;
    let mut rates = Rates::default();
    let patience = if arguments.check.is_some() { ELECTION_TIME } else { Duration::ZERO };
    loop {
        let seen = read_status(&client, patience).await?;
        let printed = if arguments.report.json {
            output::json_line(&seen)
        } else if arguments.watch {
            // The last line of the terminal stays empty, so that nothing scrolls.
            let height = console::Term::stdout()
                .size_checked()
                .map_or(usize::MAX, |(rows, _)| usize::from(rows).saturating_sub(1));
            let shown = page(&seen, &mut rates, height);
            output::say_verbatim(format!(
                "{CLEAR}{}",
                shown.lines().take(height).collect::<Vec<_>>().join("\n")
            ))
        } else {
            output::say(page(&seen, &mut rates, usize::MAX))
        };
        // The verdict counts even if the reader has closed the output.
        arguments.check.map_or(Ok(()), |level| check(&seen, level))?;
        printed?;
        if !arguments.watch {
            return Ok(());
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Fails if the status has a problem of at least this level.
fn check(seen: &Document, level: Level) -> Result<(), Failure> {
    let health = seen.get_document("health").cloned().unwrap_or_default();
    let unavailable = seen.get_array("unavailableShards").map_or(0, Vec::len);
    match (text(&health, "level").as_str(), unavailable) {
        ("critical", _) => Err(Failure::refused(text(&health, "summary"))),
        (_, 1) => Err(Failure::refused("1 shard has no primary")),
        (_, 2..) => Err(Failure::refused(format!("{unavailable} shards have no primary"))),
        ("warning", _) if level == Level::Warning => Err(Failure::refused(text(&health, "summary"))),
        ("ok" | "warning", _) => Ok(()),
        _ => Err(Failure::refused("the server has not reported the health of the cluster")),
    }
}

/// Reads the status: `cluster`, `health`, `server`, `unavailableShards` and `databases`. Waits at most `patience` for elections.
async fn read_status(client: &Client, patience: Duration) -> Result<Document, Failure> {
    let started = Instant::now();
    let (mut cluster, health, unavailable, lacks_majority) = loop {
        let (cluster, health) = availability::read(client).await?;
        let unavailable = Copies::of(&cluster).unavailable;
        let lacks_majority = unavailable.values().any(|state| *state == Outage::NoMajority);
        if unavailable.is_empty() || lacks_majority || started.elapsed() >= patience {
            break (cluster, health, Vec::from_iter(unavailable.into_keys()), lacks_majority);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    };
    cluster.remove("ok");
    let server = client.run_command("admin", doc! { "serverStatus": 1 }).await?;
    let has_damage = documents(&health, "nodes").any(|node| documents(node, "damaged").next().is_some());
    let lacks_copies = has_damage || documents(&health, "silent").next().is_some();
    let is_claimed = documents(&health, "nodes").any(|node| node.contains_key("refusalAdvice"));
    let serves_nothing = is_claimed || health.get_bool("removed").unwrap_or(false);
    // The sizes would wait for shards that are unavailable.
    let databases =
        if serves_nothing || lacks_majority || (text(&health, "level") == "critical" && lacks_copies) {
            None
        } else {
            let limit = if unavailable.is_empty() { Duration::MAX } else { ELECTION_TIME };
            tokio::time::timeout(limit, read_databases(client)).await.ok().transpose()?
        };
    let mut seen =
        doc! { "cluster": cluster, "health": health, "server": server, "unavailableShards": unavailable };
    seen.extend(databases.map(|databases| ("databases".to_owned(), Bson::from(databases))));
    Ok(seen)
}

async fn read_databases(client: &Client) -> Result<Vec<Document>, Failure> {
    let mut databases = Vec::new();
    for name in database_names(client).await? {
        databases.push(client.run_command(&name, doc! { "dbStats": 1 }).await?);
    }
    Ok(databases)
}

/// The status as text. If it has more lines than `height`, only shards with problems are named.
fn page(seen: &Document, rates: &mut Rates, height: usize) -> String {
    let part = |name| seen.get_document(name).cloned().unwrap_or_default();
    let (cluster, server) = (part("cluster"), part("server"));
    let mut parts = Vec::from_iter(transactions_table(&cluster));
    parts.extend(stream_status::tables(&cluster));
    parts.extend(rates.describe_all(tasks(&cluster, &part("health")), Instant::now()));
    parts.extend(background_status::table(&cluster));
    parts.extend(upgrade(&cluster));
    parts.extend(notices(&cluster));
    parts.extend(backups(&part("health")));
    parts.extend(recommendations(&part("health")));
    parts.extend(verdict(&part("health")));
    let rows: Vec<Vec<String>> = documents(seen, "databases").map(database_row).collect();
    parts.push(match rows.is_empty() {
        true if !seen.contains_key("databases") => {
            "databases are listed when the cluster has recovered".to_owned()
        }
        true => "no databases yet".to_owned(),
        false => {
            let header = ["database", "collections", "documents", "data bytes", "indexes"];
            table::rows(&header, &rows, output::table_width())
        }
    });
    let with_shards = |shards| {
        let parts =
            [summary(&server, &cluster, &part("health")), nodes_table(&cluster), shards, parts.join("\n\n")];
        printable(&parts.join("\n\n"))
    };
    let whole = with_shards(shards_table(&cluster));
    if whole.lines().count() <= height {
        return whole;
    }
    let shards = || documents(&cluster, "shards");
    let copies = Copies::of(&cluster);
    let led = shards().filter_map(|shard| copies.primary(execute::number(shard, "shard"))).count();
    with_shards(format!("{led} of {} shards have a primary; 'psdb status' lists them", shards().count()))
}

/// A line for each backup. `None` if there is none.
fn backups(health: &Document) -> Option<String> {
    let line = |backup: &Document| {
        let newest = match backup.get_i64("ageSeconds") {
            Ok(seconds) => format!("can restore up to {} ago", duration(seconds)),
            Err(_) if backup.get_str("damage").is_ok() => "cannot restore anything".to_owned(),
            Err(_) => "cannot restore anything yet".to_owned(),
        };
        let verified = match backup.get_i64("verifiedAgeSeconds") {
            Ok(seconds) => format!("last verified {} ago", duration(seconds)),
            Err(_) => "never verified".to_owned(),
        };
        format!("The backup in {} ({}) {newest}; {verified}", text(backup, "location"), text(backup, "state"))
    };
    match health.get_array("backups").ok()?.is_empty() {
        true => Some("No backup is known; 'psdb backup create' makes one".to_owned()),
        false => Some(Vec::from_iter(documents(health, "backups").map(line)).join("\n")),
    }
}

/// The nodes of `psdbStatus`.
pub(super) fn nodes_table(cluster: &Document) -> String {
    let copies = Copies::of(cluster);
    // Only show this column if it has any values.
    let any_admin = documents(cluster, "nodes").any(|node| node.contains_key("admin"));
    let label =
        |node: &Document, name: &str| Some(node.get_document("labels").ok()?.get_str(name).ok()?.to_owned());
    let is_labelled = |name: &&str| documents(cluster, "nodes").any(|node| label(node, name).is_some());
    let any_witness = documents(cluster, "nodes").any(|node| !witnesses_cell(node).is_empty());
    let places = Vec::from_iter(["region", "zone"].into_iter().filter(is_labelled));
    let row = |node: &Document| {
        let primaries = documents(node, "replicas").filter(|replica| copies.is_primary(replica)).count();
        let replicas = documents(node, "replicas").count();
        let free = node.get_i64("diskFreeBytes").ok().and_then(|bytes| u64::try_from(bytes).ok());
        let up = text(node, "health") == "up";
        let mut row = vec![
            text(node, "name"),
            text(node, "listen"),
            text(node, "health"),
            if up { text(node, "version") } else { String::new() },
            if up { duration(execute::number(node, "uptimeSeconds")) } else { String::new() },
            free.map_or(String::new(), |bytes| match bytes >> 20 {
                mib @ ..2048 => format!("{mib} MiB"),
                mib => format!("{:.1} GiB", mib as f64 / 1024.0),
            }),
            if up { format!("{primaries} of {replicas}") } else { text(node, "reason") },
        ];
        row.splice(1..1, places.iter().map(|name| label(node, name).unwrap_or_default()));
        row.extend(any_witness.then(|| witnesses_cell(node)));
        if any_admin {
            row.push(node.get_str("admin").unwrap_or_default().to_owned());
        }
        row
    };
    let rows: Vec<Vec<String>> = documents(cluster, "nodes").map(row).collect();
    let mut header = vec!["node", "clients", "health", "version", "up for", "disk free", "primaries"];
    header.splice(1..1, places);
    header.extend(any_witness.then_some("witnesses"));
    if any_admin {
        header.push("admin");
    }
    table::fitted_rows(&header, &rows, &["admin", "version", "up for", "disk free"], output::table_width())
}

/// The number of a node's witnesses, how full their log is, and whether the node has nothing else. Empty if none of that applies.
fn witnesses_cell(node: &Document) -> String {
    let count = documents(node, "witnesses").count();
    let percent = node.get_document("witnessLog").map_or(0, |log| {
        let part =
            |used, max| execute::number(log, used).saturating_mul(100) / execute::number(log, max).max(1);
        part("bytes", "bytesMax").max(part("entries", "entriesMax"))
    });
    let parts = [
        (count > 0).then(|| count.to_string()),
        node.get_bool("witness").unwrap_or(false).then(|| "witness only".to_owned()),
        (percent > 0).then(|| format!("log {percent}% full")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

/// The transactions of each node's clients. `None` if there have been none.
fn transactions_table(cluster: &Document) -> Option<String> {
    let row = |node: &Document| {
        let counters = node.get_document("transactions").ok()?;
        let number = |name| execute::number(counters, name);
        let count = |name| output::grouped(u64::try_from(number(name)).unwrap_or(0));
        let oldest = match number("currentOpen") {
            0 => String::new(),
            _ => format!("{:.1} s", number("oldestOpenMillis") as f64 / 1e3),
        };
        let mut row = vec![text(node, "name"), count("currentOpen"), oldest];
        row.extend(
            ["openDocuments", "openBytes", "totalCommitted", "totalAborted", "totalWriteConflicts"]
                .map(count),
        );
        (number("totalStarted") > 0).then_some(row)
    };
    let rows: Vec<Vec<String>> = documents(cluster, "nodes").filter_map(row).collect();
    let header =
        ["node", "open transactions", "oldest", "documents", "bytes", "committed", "aborted", "conflicts"];
    (!rows.is_empty())
        .then(|| table::fitted_rows(&header, &rows, &["bytes", "documents"], output::table_width()))
}

fn shards_table(cluster: &Document) -> String {
    let copies = Copies::of(cluster);
    let shards = documents(cluster, "shards").chain(documents(cluster, "archive"));
    let rows: Vec<Vec<String>> = shards.map(|shard| shard_row(cluster, &copies, shard)).collect();
    let header = ["shard", "collection", "primary", "secondaries (entries behind)", "term", "log index"];
    table::fitted_rows(&header, &rows, &["log index", "term"], output::table_width())
}

fn shard_row(cluster: &Document, copies: &Copies<'_>, shard: &Document) -> Vec<String> {
    let number = execute::number(shard, "shard");
    let collection = shard.get_str("collection").unwrap_or("(catalog)").to_owned();
    let Some((node, primary)) = copies.primary(number) else {
        let shown = |placed: &Document, role: &str| {
            format!(
                "{} ({}{role})",
                node_name(cluster, execute::number(placed, "node")),
                copies.state(placed)
            )
        };
        let mut placed = Vec::from_iter(documents(shard, "replicas").map(|copy| shown(copy, "")));
        placed.extend(shard.get_document("witness").map(|witness| shown(witness, ", witness")));
        let why = match copies.unavailable.get(&number) {
            Some(Outage::NoMajority) => "none: unavailable",
            _ => "none",
        };
        return vec![format!("s{number}"), collection, why.to_owned(), placed.join(", ")];
    };
    let committed = execute::number(primary, "committed");
    let own = execute::number(primary, "replica");
    let others = documents(primary, "members").filter(|member| execute::number(member, "replica") != own);
    let other = |member: &Document| {
        let lag = copies.lag(member, committed);
        let learns = if member.get_bool("votes").unwrap_or(false) { "" } else { ", learner" };
        let role = if member.get_bool("witness").unwrap_or(false) { ", witness" } else { "" };
        format!("{} ({lag}{role}{learns})", node_name(cluster, execute::number(member, "node")))
    };
    let others: Vec<String> = others.map(other).collect();
    let term = execute::number(primary, "term").to_string();
    vec![format!("s{number}"), collection, text(node, "name"), others.join(", "), term, committed.to_string()]
}

/// The node of a shard's primary, and its replica. If two replicas claim to be the primary, the one with the later
/// term. A replica that has lost its majority claims it for a while, and does not count.
pub(super) fn primary_of(cluster: &Document, shard: i64) -> Option<(&Document, &Document)> {
    let replicas = documents(cluster, "nodes")
        .flat_map(|node| documents(node, "replicas").map(move |replica| (node, replica)));
    let primaries = replicas.filter(|(_, replica)| {
        execute::number(replica, "shard") == shard && text(replica, "role") == "primary"
    });
    let latest = primaries.max_by_key(|(_, replica)| execute::number(replica, "term"));
    latest.filter(|_| !availability::is_unavailable(cluster, shard))
}

/// A task in the cluster, with its progress.
struct Task {
    /// A description, which does not change while the task runs.
    title: String,
    done: i64,
    total: i64,
    unit: &'static str,
}

/// The running reshards, replica moves, drains and index builds.
fn tasks(cluster: &Document, health: &Document) -> Vec<Task> {
    let cut = |reshard: &Document| {
        let done = reshard_progress::progress(cluster, reshard);
        let title = format!(
            "{} is being resharded into {} shards from {}, {}",
            text(reshard, "collection"),
            reshard.get_array("targets").map_or(0, Vec::len),
            reshard.get_array("sources").map_or(0, Vec::len),
            reshard_progress::phase(reshard),
        );
        Task { title, done: done.documents, total: done.documents_total, unit: "documents" }
    };
    let copy = |node: &Document, copy: &Document| {
        let shard = execute::number(copy, "shard");
        let to = node.get_str("name").unwrap_or_default();
        let (done, total) = background_status::snapshot_progress(cluster, shard, to).unwrap_or_else(|| {
            let estimate =
                primary_of(cluster, shard).map_or(0, |(_, primary)| execute::number(primary, "bytes"));
            let received = execute::number(copy, "bytes");
            (received, estimate.max(received))
        });
        Task { title: format!("Shard s{shard} is being copied to {to}"), done, total, unit: "bytes" }
    };
    let drain = |node: &Document| {
        let (total, left) = (execute::number(node, "drainTotal"), execute::number(node, "drainLeft"));
        let title = format!("{} is being drained", text(node, "name"));
        Task { title, done: (total - left).max(0), total, unit: "replicas" }
    };
    let mut tasks: Vec<Task> = documents(cluster, "reshards").map(cut).collect();
    for node in documents(cluster, "nodes") {
        if node.get_bool("draining").unwrap_or(false) {
            tasks.push(drain(node));
        }
        let is_move = |each: &&Document| {
            !documents(cluster, "reshards").any(|reshard| reshard_progress::is_target(reshard, each))
        };
        tasks.extend(documents(node, "receiving").filter(is_move).map(|each| copy(node, each)));
    }
    tasks.extend(documents(health, "indexBuilds").map(|build| {
        let title = format!("The index {} of {} is being built", text(build, "index"), text(build, "ns"));
        let [done, total] = ["done", "total"].map(|name| execute::number(build, name));
        Task { title, done, total, unit: "documents" }
    }));
    tasks
}

/// The progress of each task when it was first seen. With --watch, it gives the rate.
#[derive(Default)]
struct Rates {
    first: BTreeMap<String, (i64, Instant)>,
}

impl Rates {
    fn describe_all(&mut self, tasks: Vec<Task>, now: Instant) -> Vec<String> {
        self.first.retain(|title, _| tasks.iter().any(|task| task.title == *title));
        let describe = |task: Task| {
            let (before, since) = *self.first.entry(task.title.clone()).or_insert((task.done, now));
            let per_s = (task.done - before) as f64 / now.duration_since(since).as_secs_f64().max(0.001);
            task.describe(per_s)
        };
        tasks.into_iter().map(describe).collect()
    }
}

impl Task {
    /// The progress as text. If the rate is known, also the rate and the remaining time.
    fn describe(&self, per_s: f64) -> String {
        let count = |number: i64| output::grouped(u64::try_from(number).unwrap_or(0));
        let mut said = format!("{}: {} of {} {}", self.title, count(self.done), count(self.total), self.unit);
        if per_s > 0.0 {
            let left_s = (self.total - self.done).max(0) as f64 / per_s;
            said.push_str(&format!(
                ", {} per second, {} left",
                count(per_s as i64),
                duration(left_s.ceil() as i64)
            ));
        }
        said
    }
}

/// Names the nodes that must be upgraded before the cluster's version can rise.
fn upgrade(cluster: &Document) -> Option<String> {
    let supported = |node: &Document| {
        node.get_document("supports").map_or(0, |versions| execute::number(versions, "max"))
    };
    let newest = documents(cluster, "nodes").map(supported).max()?;
    let older: Vec<String> = documents(cluster, "nodes")
        .filter(|node| supported(node) < newest)
        .map(|node| text(node, "name"))
        .collect();
    let version = execute::number(cluster, "version");
    (!older.is_empty()).then(|| {
        format!(
            "The cluster goes from version {version} to {newest} once these nodes are upgraded, and do not hold the version: {}",
            older.join(", ")
        )
    })
}

/// A line for each warning of a node, each damaged replica, and each scrub that runs.
fn notices(cluster: &Document) -> Option<String> {
    let mut lines = Vec::new();
    for node in documents(cluster, "nodes") {
        let name = text(node, "name");
        let warnings = node.get_array("warnings").into_iter().flatten().filter_map(Bson::as_str);
        lines.extend(warnings.map(|warning| format!("Warning of {name}: {warning}")));
        let count = documents(node, "damaged").count();
        lines.extend(documents(node, "damaged").take(DAMAGE_LINES_MAX).map(|damage| {
            let (shard, state) = (execute::number(damage, "shard"), text(damage, "state"));
            format!("Shard s{shard} is damaged on {name} ({state}): {}", text(damage, "reason"))
        }));
        if count > DAMAGE_LINES_MAX {
            lines.push(format!("{count} shards in all are damaged on {name}; --json lists them"));
        }
        lines.extend(encryption::notice(node));
        if let Ok(scrub) = node.get_document("scrub")
            && scrub.get_bool("running").unwrap_or(false)
        {
            let [done, total] = ["replicasDone", "replicasTotal"].map(|name| execute::number(scrub, name));
            let read = size::shown(execute::number(scrub, "bytesRead").unsigned_abs());
            lines.push(format!("{name} is being scrubbed: {done} of {total} replicas, {read} read"));
        }
    }
    lines.extend(super::protection::notices(cluster));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// The recommendations of `psdbHealth`. Those with the same advice share it.
fn recommendations(health: &Document) -> Vec<String> {
    let all = Vec::from_iter(documents(health, "recommendations"));
    let described = |group: &[&Document]| {
        let found = group.iter().map(|each| format!("Recommendation: {}", text(each, "what")));
        let advice =
            group.first().map(|first| format!("  {}\n  {}", text(first, "advice"), text(first, "command")));
        Vec::from_iter(found.chain(advice)).join("\n")
    };
    all.chunk_by(|a, b| a.get("advice") == b.get("advice")).map(described).collect()
}

/// The verdict of `psdbHealth`: one line, and each problem with its duration and what to do.
fn verdict(health: &Document) -> Option<String> {
    let mut lines = vec![health.get_str("summary").ok()?.to_owned()];
    let now = health.get_datetime("now").ok()?;
    for problem in documents(health, "problems") {
        let seconds = now.saturating_duration_since(*problem.get_datetime("since").unwrap_or(now)).as_secs();
        lines.push(format!("- For {}: {}", duration(seconds as i64), text(problem, "what")));
        lines.extend(
            ["advice", "command"]
                .iter()
                .filter_map(|name| Some(format!("  {}", problem.get_str(name).ok()?))),
        );
    }
    Some(lines.join("\n"))
}

/// A node's name in `psdbStatus`.
pub(super) fn node_name(cluster: &Document, node: i64) -> String {
    let found = documents(cluster, "nodes").find(|found| execute::number(found, "node") == node);
    found.map_or_else(|| format!("node #{node}"), |found| text(found, "name"))
}

fn summary(server: &Document, cluster: &Document, health: &Document) -> String {
    let release = server.get_document("psdb").and_then(|own| own.get_str("version")).unwrap_or("?");
    let connections = server.get_document("connections").map_or(0, |c| execute::number(c, "current"));
    let mut lines = vec![
        format!(
            "PSDB {release} at {}: {}",
            text(server, "host"),
            health.get_str("summary").unwrap_or("its health is unknown")
        ),
        format!(
            "cluster      {} at version {}",
            text(cluster, "cluster"),
            execute::number(cluster, "version")
        ),
        format!("up for       {}", duration(execute::number(server, "uptime"))),
        format!("connections  {connections}"),
    ];
    if let Ok(counters) = server.get_document("opcounters") {
        let counts: Vec<String> = counters
            .keys()
            .map(|name| {
                let count = u64::try_from(execute::number(counters, name)).unwrap_or(0);
                format!("{name} {}", output::grouped(count))
            })
            .collect();
        lines.push(format!("operations   {}", counts.join(", ")));
    }
    if let Ok(survives) = health.get_document("survives") {
        let because = survives.get_str("because").map(|because| format!(": {because}")).unwrap_or_default();
        lines.push(format!("survives     {}{because}", text(survives, "summary")));
    }
    if let Ok(outlook) = health.get_document("outlook") {
        lines.extend(outlook::lines(
            outlook,
            health.get_bool("balancer").unwrap_or(false),
            "connections  ".len(),
        ));
    }
    let placement = |placement: &Document| {
        format!(
            "placement    {}: {}",
            placement.get_str("database").unwrap_or("the cluster"),
            text(placement, "summary")
        )
    };
    lines.extend(documents(health, "placements").take(PLACEMENT_LINES_MAX).map(placement));
    if documents(health, "placements").count() > PLACEMENT_LINES_MAX {
        lines.push("placement    'psdb placement' lists the others".to_owned());
    }
    lines
        .push("production   'psdb doctor' checks backups, machines, users, TLS, disks and clocks".to_owned());
    lines.join("\n")
}

/// A string field, or "?" if it is missing.
pub(super) fn text(document: &Document, name: &str) -> String {
    document.get_str(name).unwrap_or("?").to_owned()
}

fn database_row(stats: &Document) -> Vec<String> {
    let count = |name| output::grouped(u64::try_from(execute::number(stats, name)).unwrap_or(0));
    vec![text(stats, "db"), count("collections"), count("objects"), count("dataSize"), count("indexes")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watched_task_shows_its_rate_and_the_remaining_time() {
        let task =
            |done| Task { title: "Shard s7 is being copied to n4".into(), done, total: 9_000, unit: "bytes" };
        let (mut rates, begun) = (Rates::default(), Instant::now());
        assert_eq!(
            rates.describe_all(vec![task(1_000)], begun),
            ["Shard s7 is being copied to n4: 1,000 of 9,000 bytes"]
        );
        let later = begun + Duration::from_secs(2);
        assert_eq!(
            rates.describe_all(vec![task(3_000)], later),
            ["Shard s7 is being copied to n4: 3,000 of 9,000 bytes, 1,000 per second, 6 seconds left"]
        );
    }

    #[test]
    fn shards_are_folded_if_they_do_not_fit() {
        let shards: Vec<Document> = (0..50).map(|shard| doc! { "shard": shard, "role": "primary" }).collect();
        let seen =
            doc! { "cluster": { "nodes": [{ "name": "n1", "replicas": shards.clone() }], "shards": shards } };
        assert!(page(&seen, &mut Rates::default(), 100).contains("s49"));
        let folded = page(&seen, &mut Rates::default(), 40);
        assert!(folded.lines().count() <= 40 && folded.contains("50 of 50 shards"), "{folded}");
    }

    #[test]
    fn replicas_are_shown_with_what_they_have_and_nodes_with_their_warnings() {
        let member = |id: i64| doc! { "replica": id, "node": id, "votes": true, "matched": 300_i64 };
        let members = Vec::from_iter((1..=5).map(member));
        let cluster = doc! {
            "shards": [{ "shard": 7 }],
            "nodes": [
                {
                    "node": 1, "name": "n1", "health": "up", "warnings": ["it has no --auth"],
                    "replicas": [{ "shard": 7, "replica": 1, "role": "primary", "committed": 300, "members": members }],
                    "scrub": { "running": true, "replicasDone": 1, "replicasTotal": 2, "bytesRead": 3 << 20 },
                },
                { "node": 2, "name": "n2", "health": "up", "replicas": [{ "shard": 7, "replica": 2, "lastIndex": 10_i64 }] },
                {
                    "node": 3, "name": "n3", "health": "up",
                    "damaged": [{ "shard": 7, "replica": 3, "state": "waiting", "reason": "a checksum is wrong" }],
                },
                { "node": 4, "name": "n4", "health": "up" },
                { "node": 5, "name": "n5", "health": "down" },
            ],
        };
        let row = shard_row(&cluster, &Copies::of(&cluster), &doc! { "shard": 7 });
        assert_eq!(row[3], "n2 (290), n3 (damaged), n4 (no data), n5 (down)");
        assert_eq!(
            notices(&cluster).expect("there are some"),
            "Warning of n1: it has no --auth\nn1 is being scrubbed: 1 of 2 replicas, 3.0 MiB read\n\
             Shard s7 is damaged on n3 (waiting): a checksum is wrong"
        );
    }

    #[test]
    fn a_copy_has_the_total_that_its_sender_tells() {
        let sent = |shard: i64, peer: &str, done: i64| {
            doc! { "shard": shard, "peer": peer, "doneBytes": done, "totalBytes": 40_i64 }
        };
        let sender = doc! {
            "replicas": [{ "shard": 7_i64, "role": "primary", "term": 1_i64, "bytes": 50_i64 }],
            "background": { "tasks": [sent(6, "n4", 1), sent(7, "n3", 2), sent(7, "n4", 30)] },
        };
        let receiver = doc! { "name": "n4", "receiving": [{ "shard": 7_i64, "bytes": 80_i64 }] };
        let tasks = tasks(&doc! { "nodes": [sender, receiver] }, &doc! {});
        assert_eq!(tasks[0].describe(0.0), "Shard s7 is being copied to n4: 30 of 40 bytes");
    }

    #[test]
    fn moving_replicas_and_draining_nodes_are_shown_as_tasks() {
        let cluster = doc! {
            "nodes": [
                { "name": "n1", "replicas": [{ "shard": 7_i64, "role": "primary", "term": 1_i64, "bytes": 50_i64 }] },
                { "name": "n2", "draining": true, "drainTotal": 5_i64, "drainLeft": 2_i64 },
                { "name": "n4", "receiving": [{ "shard": 7_i64, "replica": 9_i64, "bytes": 20_i64 }] },
            ],
        };
        let health = doc! { "indexBuilds": [{ "ns": "t.c", "index": "a_1", "done": 5_i64, "total": 9_i64 }] };
        let said: Vec<String> = tasks(&cluster, &health).iter().map(|task| task.describe(0.0)).collect();
        assert_eq!(
            said,
            [
                "n2 is being drained: 3 of 5 replicas",
                "Shard s7 is being copied to n4: 20 of 50 bytes",
                "The index a_1 of t.c is being built: 5 of 9 documents"
            ]
        );
    }
}
