//! `psdb backup`: the arguments of its commands. The crate `backup` does the work.

mod location;
mod report;
mod s3;

use std::path::PathBuf;
use std::time::Duration;

use backup::{Error, Repository, Wanted, create, prune, restore};
use bson::doc;
use futures::FutureExt;
use job::{Progress, Selection};

use self::location::LocationArgs;
use super::running::{shown, stop_signal};
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::literal::time;
use crate::output;
use crate::size;

/// The exit code if a backup is damaged, or a restored collection differs from it.
const DAMAGED: u8 = 4;

/// Back up a running cluster, and restore it to any moment.
#[derive(clap::Args)]
#[command(after_help = "A LOCATION is a directory, or s3://BUCKET/PREFIX.\n\n\
    Exit codes: 0 success; 1 refused, failed or stopped early; 2 wrong usage; 3 no server answered; 4 the backup is damaged.\n\n\
    Examples:\n  \
    psdb backup create /backups/shop --follow\n  \
    psdb backup list /backups/shop\n  \
    psdb backup restore /backups/shop --namespace shop.orders --as orders_restored")]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Back up the whole cluster. Later runs copy only what is new.
    Create(Create),
    /// Show which moments can be restored, each gap with its reason, and what was dropped.
    List {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        names: Names,
    },
    /// Read and check everything. Needs no cluster.
    Verify {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        temporary: Temporary,
    },
    /// Write the state at a moment into a cluster, and read it back.
    Restore(Restore),
    /// Verify what stays, and remove the files that only older moments need.
    Prune {
        #[command(flatten)]
        common: Common,
        /// Keep every moment up to this age, such as 12h or 30d, and the newest one in any case.
        #[arg(long, value_name = "AGE", value_parser = time::age_ms)]
        keep: i64,
        /// Only say what would be removed.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        temporary: Temporary,
    },
    /// Tell the cluster that a backup has ended for good, so that it keeps no log for it and does not warn.
    Forget {
        /// The location, as 'psdb status' shows it.
        location: String,
        #[command(flatten)]
        target: ServerArgs,
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
    },
}

#[derive(clap::Args)]
struct Common {
    #[command(flatten)]
    place: LocationArgs,
    #[command(flatten)]
    target: ServerArgs,
    /// Print one JSON document at the end.
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
struct Create {
    #[command(flatten)]
    common: Common,
    /// Go on until Ctrl-C or SIGTERM, so that every moment up to a few seconds ago can be restored.
    #[arg(long)]
    follow: bool,
    /// With --follow: keep every moment up to this age, such as 30d, and prune older ones.
    #[arg(long, value_name = "AGE", requires = "follow", value_parser = retention)]
    keep: Option<Duration>,
    /// Copy all collections again, so that 'prune' can remove the earlier files. Works beside a backup that follows.
    #[arg(long)]
    full: bool,
    /// Leave out the collections with psdbChangeLog: false. Otherwise they are an error.
    #[arg(long)]
    skip_unlogged: bool,
    /// Begin a backup without a key, although the cluster is encrypted.
    #[arg(long, conflicts_with = "key_file")]
    unencrypted: bool,
    /// Read at most this much of documents in a second, as in 500KiB. A number without a unit is MiB.
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    max_rate: Option<u64>,
}

fn rate(text: &str) -> Result<u64, String> {
    size::within(text.strip_suffix("/s").unwrap_or(text), size::MIB, 1 << 10..=size::MIB << 32)
}

#[derive(clap::Args)]
struct Restore {
    #[command(flatten)]
    common: Common,
    /// The moment: a time such as 2026-12-26T14:03:00Z, or an age such as 10m [default: the newest one].
    #[arg(long, value_name = "TIME", value_parser = at)]
    at: Option<(Wanted, String)>,
    /// The moment just before a drop in 'psdb backup list', or before the event of a change stream.
    #[arg(long, value_name = "TOKEN", conflicts_with = "at", value_parser = before)]
    before: Option<(Wanted, String)>,
    #[command(flatten)]
    names: Names,
    /// The new name of the one collection or database that --namespace selects.
    #[arg(long = "as", value_name = "NAME", requires = "namespace")]
    new_name: Option<String>,
    /// Replace collections, views, users and roles that the cluster has under the same names.
    #[arg(long)]
    replace: bool,
    /// Which placement a database gets if that of the backup does not fit the cluster. Without this option, such a restore is refused.
    #[arg(long, value_name = "WHOSE")]
    placement: Option<Whose>,
    /// Leave expireAfterSeconds out. Otherwise documents that have expired meanwhile are deleted at once.
    #[arg(long)]
    no_expiry: bool,
    /// Throw away what an interrupted restore with the same options has done.
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    temporary: Temporary,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Whose {
    /// Set that of the backup, which also moves the data that the database has in the cluster.
    Backup,
    /// Keep that of the cluster, even if the restored data then leaves its area.
    Cluster,
}

#[derive(clap::Args)]
struct Names {
    /// Only these collections and views, and no users. A * stands for any text, as in 'shop.*'. May be repeated.
    #[arg(long, value_name = "PATTERN")]
    namespace: Vec<String>,
    /// Not these. May be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
}

#[derive(clap::Args)]
struct Temporary {
    /// Where changes are sorted [default: TMPDIR, or /tmp].
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
}

impl Names {
    fn selection(self) -> Selection {
        Selection { included: self.namespace, excluded: self.exclude }
    }
}

impl Temporary {
    fn folder(self) -> PathBuf {
        self.temp_dir.unwrap_or_else(std::env::temp_dir)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match &error {
            Error::Unreachable(_) => Failure::unreachable(error),
            _ if error.is_damage() => Failure { exit_code: DAMAGED, ..Failure::refused(error) },
            _ => Failure::refused(error),
        }
    }
}

fn retention(text: &str) -> Result<Duration, String> {
    let keep = Some(Duration::from_millis(time::age_ms(text)?.unsigned_abs())).filter(|keep| !keep.is_zero());
    keep.ok_or_else(|| {
        "the collections would be copied all the time: write an age such as 12h or 30d".to_owned()
    })
}

/// The storage may make it wait, and says so.
async fn open(common: &Common, progress: &Progress) -> Result<Repository, Failure> {
    Ok(shown(progress, Repository::open(&common.place.location(progress, false)?).boxed_local()).await?)
}

fn at(text: &str) -> Result<(Wanted, String), String> {
    Ok((Wanted::At(time::moment_ms(text)?), text.to_owned()))
}

fn before(text: &str) -> Result<(Wanted, String), String> {
    let token = super::watch::token(text)?;
    Wanted::before(token.get_str("_data").unwrap_or_default())
        .map(|wanted| (wanted, text.to_owned()))
        .map_err(|error| error.to_string())
}

pub(super) async fn run(Arguments { action }: Arguments) -> Result<(), Failure> {
    let progress = &Progress::default();
    match action {
        Action::Create(arguments) => run_create(arguments, progress).boxed_local().await,
        Action::Restore(arguments) => run_restore(arguments, progress).boxed_local().await,
        Action::List { common, names } => {
            let repository = open(&common, progress).await?;
            let listing =
                shown(progress, backup::list::list(&repository, &names.selection()).boxed_local()).await?;
            for pattern in &listing.unmatched {
                output::warn(format!(
                    "{pattern} matches nothing in the backup; a pattern is DATABASE or DATABASE.COLLECTION"
                ));
            }
            damaged_unless(listing.problems.is_empty(), report::listing(&listing, common.json))
        }
        Action::Verify { common, temporary } => {
            let repository = open(&common, progress).await?;
            let verdict = shown(
                progress,
                backup::verify::verify(&repository, &temporary.folder(), progress).boxed_local(),
            )
            .await?;
            damaged_unless(verdict.problems.is_empty(), report::verdict(&verdict, common.json))
        }
        Action::Prune { common, keep, dry_run, temporary } => {
            let (location, keep_from_ms) =
                (common.place.location(progress, false)?, bson::DateTime::now().timestamp_millis() - keep);
            let options = prune::Options { keep_from_ms, is_trial: dry_run, folder: temporary.folder() };
            let pruned = shown(progress, prune::prune(&location, &options, progress).boxed_local()).await?;
            report::pruned(&pruned, dry_run, common.json)
        }
        Action::Forget { location, target, json } => {
            let location = location::name(&location)?;
            backup::forget(&target.connect()?, &location).await?;
            if json {
                output::json_line(&doc! { "forgotten": location })
            } else {
                output::say(format!("The cluster has forgotten {location}"))
            }
        }
    }
}

/// A reader that closes the output early must not turn damage into a success.
fn damaged_unless(is_intact: bool, printed: Result<(), Failure>) -> Result<(), Failure> {
    let message = "the backup is not intact. 'psdb backup create --full' adds a whole new copy";
    if is_intact { printed } else { Err(Failure { message: message.to_owned(), exit_code: DAMAGED }) }
}

async fn run_create(arguments: Create, progress: &Progress) -> Result<(), Failure> {
    let (location, client) =
        (arguments.common.place.location(progress, arguments.follow)?, arguments.common.target.connect()?);
    let options = create::Options {
        follows: arguments.follow,
        keep: arguments.keep,
        is_full: arguments.full,
        skips_unlogged: arguments.skip_unlogged,
        allows_clear_text: arguments.unencrypted,
        bytes_per_second_max: arguments.max_rate,
        ..create::Options::default()
    };
    let summary =
        shown(progress, create::create(&location, &client, options, progress, stop_signal()?).boxed_local())
            .await?;
    let printed = report::created(&summary, &location.name, arguments.common.json);
    match summary.is_unfinished {
        true => Err(Failure::refused(
            "the backup was stopped before it was complete; the same command continues it",
        )),
        false => printed,
    }
}

async fn run_restore(arguments: Restore, progress: &Progress) -> Result<(), Failure> {
    let client = arguments.common.target.connect()?;
    let (wanted, wanted_as) = arguments.at.or(arguments.before).unzip();
    let options = restore::Options {
        wanted: wanted.unwrap_or(Wanted::Newest),
        wanted_as,
        selection: arguments.names.selection(),
        new_name: arguments.new_name,
        replaces: arguments.replace,
        placement: arguments.placement.map(|whose| match whose {
            Whose::Backup => restore::PlacementChoice::Backup,
            Whose::Cluster => restore::PlacementChoice::Cluster,
        }),
        expires: !arguments.no_expiry,
        restarts: arguments.restart,
        folder: arguments.temporary.folder(),
    };
    let repository = open(&arguments.common, progress).await?;
    let summary =
        shown(progress, restore::restore(repository, &client, &options, progress).boxed_local()).await?;
    report::restored(&summary, arguments.common.json)
}
