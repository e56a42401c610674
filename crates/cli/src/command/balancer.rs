//! `psdb balancer`: shows and controls the balancer, which distributes shards over the nodes.

use bson::{Bson, Document, doc};

use super::outlook;
use crate::connection::{ReportArgs, ServerArgs};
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
    /// Show the balancer's settings, how busy and full each node is, and whether more nodes would help.
    #[command(after_help = "Examples:\n  psdb balancer status")]
    Status(ReportArgs),
    /// Switch the balancer on.
    #[command(after_help = "Examples:\n  psdb balancer start")]
    Start(ServerArgs),
    /// Switch the balancer off. Lost replicas are still rebuilt, and nodes are still drained.
    #[command(after_help = "Examples:\n  psdb balancer stop")]
    Stop(ServerArgs),
    /// Show what the balancer would do, and why.
    #[command(after_help = "Examples:\n  psdb balancer explain")]
    Explain(ReportArgs),
    /// Let PSDB choose placement keys for collections without a shard key, or stop that.
    #[command(after_help = "Examples:\n  psdb balancer automatic-keys on")]
    AutomaticKeys {
        #[command(flatten)]
        target: ServerArgs,
        /// With off, collections keep the keys that they have.
        #[arg(value_parser = ["on", "off"])]
        switch: String,
    },
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.action {
        Action::Status(shown) => show(&shown, doc! { "psdbBalancer": 1 }, status).await,
        Action::Explain(shown) => show(&shown, doc! { "psdbBalancer": 1, "explain": true }, explained).await,
        Action::AutomaticKeys { target, switch } => {
            ask(&target, doc! { "psdbBalancer": 1, "automaticKeys": switch == "on" }).await?;
            output::say(format!("automatic keys are {switch}"))
        }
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

async fn show(shown: &ReportArgs, command: Document, page: fn(&Document) -> String) -> Result<(), Failure> {
    let mut answer = ask(&shown.target, command).await?;
    answer.remove("ok");
    match shown.json {
        true => output::json_line(&answer),
        false => output::say(page(&answer)),
    }
}

async fn ask(target: &ServerArgs, command: Document) -> Result<Document, Failure> {
    Ok(target.connect()?.run_command("admin", command).await?)
}

fn status(answer: &Document) -> String {
    let Ok(outlook) = answer.get_document("outlook") else { return settings(answer) };
    let lines =
        outlook::lines(outlook, answer.get_bool("enabled").unwrap_or(false), "automatic keys  ".len());
    [settings(answer), lines.join("\n"), outlook::nodes_table(outlook)].join("\n\n")
}

fn settings(answer: &Document) -> String {
    let count = |name| output::grouped(u64::try_from(execute::number(answer, name)).unwrap_or(0));
    format!(
        "balancer        {}\nsplits above    {} bytes or {} operations per second\nmoves per node  {} at a time\ndead after      {} seconds without an answer\nautomatic keys  {}",
        if answer.get_bool("enabled").unwrap_or(false) { "on" } else { "off" },
        count("splitBytes"),
        count("splitOperationsPerSecond"),
        count("movesPerNodeMax"),
        count("nodeDeadAfterSeconds"),
        if answer.get_bool("automaticKeys").unwrap_or(false) { "on" } else { "off" },
    )
}

fn explained(answer: &Document) -> String {
    let sentences = |name| answer.get_array(name).into_iter().flatten().filter_map(Bson::as_str);
    let mut lines = Vec::from_iter(sentences("proposals"));
    let outlook = answer.get_document("outlook").ok();
    let notes = outlook.and_then(|outlook| outlook.get_array("notes").ok());
    let is_waiting = outlook
        .is_some_and(|outlook| outlook.get_str("moreNodes").is_ok_and(|more| more == "afterBalancing"));
    if lines.is_empty() {
        lines.push(if is_waiting {
            "the balancer begins nothing now"
        } else {
            "the balancer has nothing to do"
        });
    }
    lines.extend(notes.into_iter().flatten().filter_map(Bson::as_str));
    lines.extend(sentences("keys").filter(|key| sentences("proposals").all(|proposal| proposal != *key)));
    lines.join("\n")
}
