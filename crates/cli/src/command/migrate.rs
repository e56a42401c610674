//! `psdb migrate`: the arguments of its commands, and what they print. The crate `migration` does the work.

use std::time::Instant;

use bson::{DateTime, doc};
use client::ConnectionString;
use futures::FutureExt;
use job::{Progress, Selection};
use migration::{Error, Findings, Migration, Options, Status, Target};

use super::running::{shown, stop_signal};
use crate::connection::prompted_options;
use crate::failure::Failure;
use crate::{output, table};

/// The exit code if the target differs from the source.
const DIFFERS: u8 = 4;

/// Move in from a live MongoDB: copy it, follow it, and cut over in seconds.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(
    after_help = "Runs until the cutover, or until Ctrl-C or SIGTERM. The same command, without --restart, continues.\n\
    Until the migration ends, the target refuses other clients' writes to the copies.\n\n\
    Exit codes: 0 success; 1 refused, failed, stopped early or not ready; 2 wrong usage; 3 no server answered; \
    4 the target differs from the source.\n\n\
    Examples:\n  \
    psdb migrate --from mongodb://old --to mongodb://new\n  \
    psdb migrate cutover --from mongodb://old --to mongodb://new"
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    from: Source,
    #[command(flatten)]
    to: DestinationArgs,
    /// Only say what the target would refuse.
    #[arg(long)]
    check: bool,
    /// Only these collections and views, and no users. A * stands for any text, as in 'shop.*'. May be repeated.
    #[arg(long, value_name = "PATTERN")]
    namespace: Vec<String>,
    /// Not these. May be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Leave the users and roles out.
    #[arg(long)]
    no_users: bool,
    /// Drop what an unfinished migration has copied, and begin again.
    #[arg(long)]
    restart: bool,
}

#[derive(clap::Subcommand)]
enum Action {
    /// After the writers have stopped: apply the last changes, compare and finish. Repeat it to learn if the source was written since.
    Cutover {
        #[command(flatten)]
        from: Source,
        #[command(flatten)]
        to: DestinationArgs,
    },
    /// If the source is lost: say what the target lacks. With --yes, end the migration all the same, so that the target accepts writes.
    Finish {
        #[command(flatten)]
        to: DestinationArgs,
        /// Accept what is missing. The migration cannot continue afterwards.
        #[arg(long)]
        yes: bool,
    },
    /// Give up an unfinished migration, and drop what it has copied. Needs no source.
    Abandon {
        #[command(flatten)]
        to: DestinationArgs,
        /// Only these collections and views; the others go on. May be repeated.
        #[arg(long, value_name = "PATTERN")]
        namespace: Vec<String>,
        /// Drop them. Without it, they are only listed.
        #[arg(long)]
        yes: bool,
    },
    /// Show how far a migration is. Exits with 1 until a cutover may begin.
    Status {
        #[command(flatten)]
        to: DestinationArgs,
    },
}

#[derive(clap::Args)]
struct Source {
    /// The connection string of MongoDB 4.2 or later: a replica set, or mongos.
    #[arg(long, env = "PSDB_MIGRATE_FROM", hide_env_values = true, value_name = "URI", required = true)]
    from: Option<String>,
}

#[derive(clap::Args)]
struct DestinationArgs {
    /// The connection string of PSDB.
    #[arg(long, env = "PSDB_MIGRATE_TO", hide_env_values = true, value_name = "URI", required = true)]
    to: Option<String>,
    /// Print one JSON document at the end.
    #[arg(long)]
    json: bool,
}

fn options(name: &str, uri: Option<&str>) -> Result<ConnectionString, Failure> {
    prompted_options(uri.unwrap_or_default()).map_err(|failure| failure.context(name))
}

impl DestinationArgs {
    fn options(&self) -> Result<ConnectionString, Failure> {
        options("--to", self.to.as_deref())
    }

    fn migration<'p>(&self, source: &Source, progress: &'p Progress) -> Result<Migration<'p>, Failure> {
        Ok(Migration::new(options("--from", source.from.as_deref())?, self.options()?, progress))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match &error {
            Error::Server { error: cause, .. } if cause.code().is_none() => Failure::unreachable(error),
            Error::Mismatch(_) => Failure { exit_code: DIFFERS, ..Failure::refused(error) },
            _ => Failure::refused(error),
        }
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let progress = &Progress::default();
    match &arguments.action {
        None => migrate(arguments, progress).boxed_local().await,
        Some(Action::Cutover { from, to }) => {
            let (migration, began) = (to.migration(from, progress)?, Instant::now());
            let status = shown(progress, migration.cut_over().boxed_local()).await?;
            output::warn(format!("done in {:.1} s", began.elapsed().as_secs_f64()));
            report(&status, to.json)
        }
        Some(Action::Finish { to, yes }) => {
            let target = Target::new(to.options()?, progress);
            let status = shown(progress, target.finish(*yes).boxed_local()).await?;
            let printed = report(&status, to.json);
            let advice = "nothing was changed. If the source can come back, cut over instead. --yes finishes without it";
            if status.is_done { printed } else { Err(Failure::refused(advice)) }
        }
        Some(Action::Abandon { to, namespace, yes }) => {
            abandon(to, namespace, *yes, progress).boxed_local().await
        }
        Some(Action::Status { to }) => {
            let status = Target::new(to.options()?, progress).status().await?;
            let printed = report(&status, to.json);
            if status.is_ready || status.is_done {
                printed
            } else {
                Err(Failure::refused("the migration is not ready for a cutover"))
            }
        }
    }
}

async fn migrate(arguments: Arguments, progress: &Progress) -> Result<(), Failure> {
    let (migration, is_json) = (arguments.to.migration(&arguments.from, progress)?, arguments.to.json);
    let options = Options {
        has_users: !arguments.no_users && arguments.namespace.is_empty(),
        selection: Selection { included: arguments.namespace, excluded: arguments.exclude },
        restarts: arguments.restart,
    };
    let Findings { collections, problems, notes } =
        shown(progress, migration.check(&options).boxed_local()).await?;
    notes.iter().for_each(|note| output::warn(format!("note: {note}")));
    problems.iter().for_each(|problem| output::warn(format!("refused: {problem}")));
    if arguments.check || !problems.is_empty() {
        let is_clear = problems.is_empty();
        let printed = match (is_json, is_clear) {
            (true, _) => output::json_line(
                &doc! { "collections": collections as i64, "problems": problems, "notes": notes },
            ),
            (false, true) => {
                output::say(format!("The target accepts all {collections} collections and views"))
            }
            (false, false) => Ok(()),
        };
        let refusal =
            "nothing was copied. Change the source, or leave parts out with --exclude or --no-users";
        return if is_clear { printed } else { Err(Failure::refused(refusal)) };
    }
    let status = shown(progress, migration.follow(&options, stop_signal()?).boxed_local()).await?;
    let printed = report(&status, is_json);
    let ending = match (status.is_done, status.missing.is_empty()) {
        (true, true) => return printed,
        (true, false) => "the migration was finished without a cutover",
        (false, _) => "the migration was stopped; the same command, without --restart, continues it",
    };
    Err(Failure::refused(ending))
}

async fn abandon(
    to: &DestinationArgs,
    patterns: &[String],
    yes: bool,
    progress: &Progress,
) -> Result<(), Failure> {
    let target = Target::new(to.options()?, progress);
    let names = shown(progress, target.abandon(patterns, yes).boxed_local()).await?;
    if to.json {
        output::json_line(&doc! { "dropped": yes, "collections": names })?;
    } else {
        let verb = if yes { "dropped" } else { "would drop" };
        names.iter().try_for_each(|name| output::say(format!("{verb} {name}")))?;
    }
    let advice = "nothing was changed. --yes drops the copies, and 'psdb migrate finish' keeps them";
    if yes { Ok(()) } else { Err(Failure::refused(advice)) }
}

fn report(status: &Status, is_json: bool) -> Result<(), Failure> {
    let until = status.applied_until.map(|seconds| DateTime::from_millis(i64::from(seconds) * 1000));
    let until = until.and_then(|until| until.try_to_rfc3339_string().ok());
    if is_json {
        let collections = status.collections.iter().map(|(name, phase, documents)| {
            doc! { "name": name, "phase": phase.name(), "documents": documents.cast_signed() }
        });
        let collections = Vec::from_iter(collections);
        return output::json_line(
            &doc! { "ready": status.is_ready, "done": status.is_done, "appliedUntil": until, "collections": collections, "missing": &status.missing },
        );
    }
    if !status.missing.is_empty() {
        output::say(match status.is_done {
            true => {
                "The migration was finished without its source, and the target accepts writes. What is missing:"
            }
            false => "What would be missing without the source:",
        })?;
        return status.missing.iter().try_for_each(|sentence| output::say(format!("- {sentence}")));
    }
    if status.is_done {
        let count = status.collections.len();
        return output::say(format!(
            "The target has all {count} collections and views. Start the application on it."
        ));
    }
    let rows = status.collections.iter().map(|(name, phase, documents)| {
        vec![name.clone(), phase.name().to_owned(), output::grouped(*documents)]
    });
    output::say_data(table::rows(
        &["collection", "phase", "documents"],
        &Vec::from_iter(rows),
        output::table_width(),
    ))?;
    until.map_or(Ok(()), |until| output::say(format!("Changes are applied up to {until}")))
}
