//! `psdb top`: where the time of a cluster goes. It shows what the console's view Queries shows, from the same commands.
//!
//! Only the query shapes are required. Another part that is refused, as during an upgrade, is named with the reason.

mod page;

use std::time::Duration;

use bson::{Bson, Document, doc};
use client::{Client, ClientError};

use crate::connection::ServerArgs;
use crate::execute::number;
use crate::failure::Failure;
use crate::literal::time::age_ms;
use crate::output;

/// The longest period that nodes keep.
const PERIOD_S_MAX: i64 = 86_400;

/// Show the queries that take the most time, with index advice. Also errors, waits for transactions and unused indexes.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb top\n  \
    psdb top --last 10s --watch\n  \
    psdb top shop.orders --last 1d --limit 50")]
pub(super) struct Arguments {
    /// Show only this collection, as DATABASE.COLLECTION.
    namespace: Option<String>,
    #[command(flatten)]
    target: ServerArgs,
    /// The period, such as 30s, 10m or 2h. At most 1d.
    #[arg(long, value_name = "AGE", default_value = "10m", value_parser = period_s)]
    last: i64,
    /// Most rows of each list.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: u16,
    /// Print one JSON document, with all rows.
    #[arg(long, conflicts_with = "limit")]
    json: bool,
    /// Refresh until Ctrl-C.
    #[arg(long)]
    watch: bool,
}

fn period_s(text: &str) -> Result<i64, String> {
    let seconds = Some(age_ms(text)? / 1_000).filter(|seconds| (1..=PERIOD_S_MAX).contains(seconds));
    seconds.ok_or_else(|| "the period must be between 1s and 1d".to_owned())
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    arguments.namespace.as_deref().map(crate::connection::split_namespace).transpose()?;
    let (client, terminal) = (arguments.target.connect()?, console::Term::stdout());
    loop {
        let (seen, pause) = read(&client, &arguments).await?;
        let lines = page::lines(&seen, arguments.limit.into());
        match terminal.size_checked().filter(|_| arguments.watch) {
            _ if arguments.json => output::json_line(&seen)?,
            None => output::say(lines.join("\n"))?,
            Some((rows, columns)) => {
                // Nothing wraps, and the last line stays empty, so that nothing scrolls.
                let shown = lines.iter().take(usize::from(rows).saturating_sub(1));
                let cut = Vec::from_iter(shown.map(|line| console::truncate_str(line, columns.into(), "…")));
                terminal.clear_screen()?;
                output::say(cut.join("\n"))?;
            }
        }
        if !arguments.watch {
            return Ok(());
        }
        tokio::time::sleep(pause).await;
    }
}

/// The document of `--json`, and the pause that the server asks for.
async fn read(client: &Client, arguments: &Arguments) -> Result<(Document, Duration), Failure> {
    let mut shapes = doc! { "psdbQueryShapes": 1, "seconds": arguments.last };
    shapes.extend(arguments.namespace.iter().map(|name| ("ns".to_owned(), Bson::from(name))));
    let commands = [
        (&[("shapes", "shapes"), ("others", "otherShapes")][..], shapes),
        (
            &[("errors", "errors"), ("others", "otherErrors")],
            doc! { "psdbErrors": 1, "seconds": arguments.last },
        ),
        (&[("transactions", "transactions")], doc! { "psdbTransactions": 1 }),
        (&[("indexes", "unusedIndexes")], doc! { "psdbUnusedIndexes": 1 }),
        (&[("means", "now")], doc! { "psdbMetrics": 1, "seconds": 10 }),
    ];
    let replies = futures::future::join_all(
        commands.iter().map(|(_, command)| client.run_command("admin", command.clone())),
    );
    let (mut seen, mut refused) =
        (doc! { "seconds": arguments.last, "ns": &arguments.namespace }, Document::new());
    let (mut silent, mut pause_ms) = (std::collections::BTreeSet::new(), 0);
    for ((fields, command), reply) in commands.iter().zip(replies.await) {
        let mut reply = match reply {
            Err(ClientError::Refused(refusal)) if seen.contains_key("shapes") => {
                refused.insert(command.keys().next().cloned().unwrap_or_default(), &refusal.message);
                continue;
            }
            reply => reply?,
        };
        silent
            .extend(super::status::documents(&reply, "silent").map(|node| super::status::text(node, "node")));
        pause_ms = pause_ms.max(number(&reply, "refreshMs"));
        if command.contains_key("psdbMetrics") {
            reply = doc! { "means": means(&reply) };
        }
        for (field, name) in *fields {
            let mut value = reply.remove(field);
            if let (Some(Bson::Array(rows)), Some(namespace)) = (&mut value, &arguments.namespace) {
                rows.retain(|row| row.as_document().is_some_and(|row| concerns(row, namespace)));
            }
            seen.insert(*name, value);
        }
    }
    seen.extend(doc! { "silent": Vec::from_iter(silent), "refused": refused });
    Ok((seen, Duration::from_millis(pause_ms.unsigned_abs())))
}

fn concerns(row: &Document, namespace: &str) -> bool {
    let written = row.get_array("collections").into_iter().flatten();
    written.chain(row.get("ns")).any(|name| name.as_str() == Some(namespace))
}

/// The mean of each column of `psdbMetrics` that is shown.
fn means(metrics: &Document) -> Document {
    let mean = |name: &str| {
        let points = Vec::from_iter(metrics.get_array(name).into_iter().flatten().filter_map(Bson::as_f64));
        (
            name.to_owned(),
            Bson::from((!points.is_empty()).then(|| points.iter().sum::<f64>() / points.len() as f64)),
        )
    };
    ["reads", "writes", "errors", "cpuCores", "fsyncMs"].into_iter().map(mean).collect()
}
