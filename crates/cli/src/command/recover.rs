//! `psdb recover`: makes a working cluster of the stopped survivors of one that has lost its majority for good.

use std::path::PathBuf;

use server::{Member, Plan, Recovery, ShardPlan};

use super::key_options::KeyOptions;
use super::{consent, environment};
use crate::failure::Failure;
use crate::output;
use crate::table;

/// Make a cluster of the nodes that are left. Use it only if a majority is gone for good.
#[derive(clap::Args)]
#[command(mut_args = environment::prepare)]
#[command(after_help = "Examples:\n  \
    psdb recover --data ./data\n  \
    psdb recover --data ./d1 --data ./d2 --yes\n  \
    psdb recover --data ./data --report n1.report\n  \
    psdb recover --data ./data --with n1.report --with n2.report --yes\n\n\
    Stop all survivors first. The command shows its plan and what may be lost, and changes nothing without --yes or your \
    answer on a terminal. It refuses while a member answers, and keeps the old data in DIR/set-aside.\n\n\
    Exit codes: 0 recovered, or report written; 1 refused, or not confirmed; 2 wrong usage; 3 storage fault.")]
pub(super) struct Arguments {
    /// The data directory of a stopped survivor. Repeat it for several survivors on this machine.
    #[arg(long, value_name = "DIR", required = true)]
    data: Vec<PathBuf>,
    /// Follow the plan without asking.
    #[arg(long)]
    yes: bool,
    /// For survivors on several machines: only write what this one has to a new file. It contains the cluster's keys, and the documents in its witnesses' logs.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["yes", "with"])]
    report: Option<PathBuf>,
    /// With --report: write the file, which is clear text, although the data directory is encrypted.
    #[arg(long, requires = "report")]
    unencrypted: bool,
    /// The report of a survivor. Give the reports of all survivors to each of them, its own included.
    #[arg(long, value_name = "FILE")]
    with: Vec<PathBuf>,
    #[command(flatten)]
    keys: KeyOptions,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let keys = arguments.keys.source();
    if let Some(file) = &arguments.report {
        if keys.is_some() && !arguments.unencrypted {
            return Err(Failure::refused(
                "the report would have the cluster's keys and the documents of witnesses in clear text. Copy the encrypted directories to \
                 one machine, and repeat --data for each. Or add --unencrypted, and write the report to a safe place such as /dev/shm",
            ));
        }
        let warning = match Recovery::write_report(&arguments.data, keys.as_ref(), file)? {
            true => " The file is not encrypted, and has the documents in the logs of this node's witnesses.",
            false => "",
        };
        return output::say(format!(
            "Wrote {}. Copy it to the other survivors, and keep this node stopped.{warning}",
            file.display()
        ));
    }
    let recovery = Recovery::plan(&arguments.data, keys.as_ref(), &arguments.with).await?;
    if recovery.is_done() {
        return output::say(
            "This recovery is already complete. Start the survivors with their usual commands.",
        );
    }
    show(recovery.details())?;
    if !arguments.yes {
        consent::confirm()?;
    }
    output::say("Writing the recovered data. This takes about as long as copying it.")?;
    for folder in recovery.apply().await? {
        output::say(format!(
            "The old data is kept in {}. Delete it when you no longer need it.",
            folder.display()
        ))?;
    }
    output::say(
        "Recovered. Start the survivors with their usual commands, and add nodes: each shard has only one copy now.",
    )
}

fn show(plan: &Plan) -> Result<(), Failure> {
    // A node that was replaced shares its name with its successor, which has a higher id.
    let described = |member: &Member| {
        let which = match plan.survivors.iter().find(|survivor| survivor.name == member.name) {
            Some(survivor) if survivor.id < member.id => "the newer directory of ",
            Some(survivor) if survivor.id > member.id => "the older directory of ",
            _ => "",
        };
        format!("{which}{} ({})", member.name, member.peer)
    };
    let listed = |members: &[Member]| {
        let names: Vec<String> = members.iter().map(described).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    let name =
        |node| plan.survivors.iter().find(|member| member.id == node).map_or("", |member| &member.name);
    output::say(format!("Plan {:016x}", plan.id.0))?;
    output::say(format!("Survivors: {}", listed(&plan.survivors)))?;
    output::say(format!("Given up: {}", listed(&plan.given_up)))?;
    output::say(format!("The newest copy of the catalog is on {}.\n", name(plan.catalog_node)))?;
    let row = |shard: &ShardPlan| {
        let mut row = vec![shard.group.shard.to_string(), shard.namespace.to_string()];
        row.extend(match &shard.copy {
            Some(copy) => {
                let time = bson::DateTime::from_millis(copy.time.millis()).try_to_rfc3339_string().ok();
                let time = time.filter(|_| copy.time.seconds > 0).unwrap_or_default();
                let log = copy.witness().map(|node| format!(" + log of {}", name(node))).unwrap_or_default();
                [format!("{}{log}", name(copy.node)), output::grouped(copy.documents), time]
            }
            None => ["none".to_owned(), String::new(), String::new()],
        });
        row
    };
    let rows: Vec<Vec<String>> = plan.shards.iter().map(row).collect();
    if !rows.is_empty() {
        let headings = ["shard", "collection", "newest copy", "documents", "last change"];
        output::say(format!("{}\n", table::rows(&headings, &rows, output::table_width())))?;
    }
    output::say("What may be lost:")?;
    output::say(
        "- Changes that no survivor has received, even acknowledged ones. Of a transaction, only a part may be left.",
    )?;
    plan.losses.iter().try_for_each(|loss| output::say(format!("- {loss}")))?;
    if plan.given_up.is_empty() {
        return output::say("");
    }
    output::say(
        "\nWarning: nodes that are given up can still take writes if they run, until they hear from the recovered cluster. These \
         writes are lost. Make sure that they stay off, or that clients cannot reach them.\n",
    )
}
