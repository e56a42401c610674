//! `psdb balancer`: shows and controls the balancer, which distributes shards over the nodes.

use bson::{Bson, Document, doc};

use crate::connection::Target;
use crate::execute;
use crate::failure::Failure;
use crate::output;

/// Control the balancer, and show what it would do.
#[derive(clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show whether the balancer is on, and its settings.
    #[command(after_help = "Examples:\n  psdb balancer status")]
    Status(Shown),
    /// Switch the balancer on.
    #[command(after_help = "Examples:\n  psdb balancer start")]
    Start(Target),
    /// Switch the balancer off. Lost replicas are still rebuilt, and nodes are still drained.
    #[command(after_help = "Examples:\n  psdb balancer stop")]
    Stop(Target),
    /// Show what the balancer would do, and why.
    #[command(after_help = "Examples:\n  psdb balancer explain")]
    Explain(Shown),
}

#[derive(clap::Args)]
struct Shown {
    #[command(flatten)]
    target: Target,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.action {
        Action::Status(shown) => show(&shown, doc! { "psdbBalancer": 1 }, status).await,
        Action::Explain(shown) => show(&shown, doc! { "psdbBalancer": 1, "explain": true }, explained).await,
        Action::Start(target) => {
            ask(&target, doc! { "balancerStart": 1 }).await?;
            output::say("the balancer is on")
        }
        Action::Stop(target) => {
            ask(&target, doc! { "balancerStop": 1 }).await?;
            output::say("the balancer is off")
        }
    }
}

async fn show(shown: &Shown, command: Document, page: fn(&Document) -> String) -> Result<(), Failure> {
    let mut answer = ask(&shown.target, command).await?;
    answer.remove("ok");
    match shown.json {
        true => output::json_line(&answer),
        false => output::say(page(&answer)),
    }
}

async fn ask(target: &Target, command: Document) -> Result<Document, Failure> {
    Ok(target.connect()?.run_command("admin", command).await?)
}

fn status(answer: &Document) -> String {
    let count = |name| output::grouped(u64::try_from(execute::number(answer, name)).unwrap_or(0));
    format!(
        "balancer        {}\nsplits above    {} bytes or {} operations per second\nmoves per node  {} at a time\ndead after      {} seconds without an answer",
        if answer.get_bool("enabled").unwrap_or(false) { "on" } else { "off" },
        count("splitBytes"),
        count("splitOperationsPerSecond"),
        count("movesPerNodeMax"),
        count("nodeDeadAfterSeconds"),
    )
}

fn explained(answer: &Document) -> String {
    let reasons: Vec<&str> =
        answer.get_array("proposals").into_iter().flatten().filter_map(Bson::as_str).collect();
    match reasons.is_empty() {
        true => "the balancer has nothing to do".to_owned(),
        false => reasons.join("\n"),
    }
}
