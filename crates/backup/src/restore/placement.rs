//! Gives the restored databases the placements that they have in the backup, before any of their data is written.
//!
//! Always holds: planning changes nothing. Unless the operator has decided that, a restore neither ignores the placement of a database,
//! nor replaces one of the cluster, nor moves data that the cluster has.

use std::collections::{BTreeMap, BTreeSet};

use base::Code;
use bson::{Bson, Document, doc};
use client::Client;
use job::Progress;

use super::Options;
use super::names::Renaming;
use super::target::explained;
use crate::placements::{Placement, Placements};
use crate::{Error, Result};

/// Most databases that a refusal names.
const NAMED_MAX: usize = 10;

/// Which placement a database gets if that of the backup does not fit the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementChoice {
    /// That of the backup, also for the data that the cluster has there.
    Backup,
    /// What holds for the database in the cluster.
    Cluster,
}

/// The placements to set, each with its database. That of the cluster has none.
pub(super) struct Plan(Vec<(Option<String>, Placement)>);

/// How a placement fits the cluster.
enum Fit {
    /// The cluster has it.
    Present,
    /// It would replace no rule, and move no data.
    Free,
    /// It would do one of these, as the clause says.
    Conflict(String),
    /// The cluster refuses it with this message.
    Impossible(String),
}

impl Plan {
    /// Plans for the collections and views with these full `names` in the backup. Fails if the operator must decide.
    pub(super) async fn new(
        client: &Client,
        (placements, names): (&Placements, &[&str]),
        (options, renaming): (&Options, &Renaming),
        progress: &Progress,
    ) -> Result<Plan> {
        let (mut changes, mut obstacles, mut inherits) = (Vec::new(), Vec::new(), false);
        let is_whole = options.selection.included.is_empty();
        if is_whole && placements.cluster.is_set() {
            let wanted = &placements.cluster;
            match (fit(client, None, wanted, &placements.cluster).await?, options.placement) {
                (Fit::Present, _) => {}
                (Fit::Free, _) | (Fit::Conflict(_), Some(PlacementChoice::Backup)) => {
                    changes.push((None, wanted.clone()));
                    inherits = true;
                }
                (Fit::Conflict(why) | Fit::Impossible(why), _) => progress.say(format!(
                    "the cluster's placement in the backup, {wanted}, holds only for the restored databases, because {why}"
                )),
            }
        }
        // By their names in the cluster.
        let mut databases = BTreeMap::new();
        for name in names {
            databases.insert(
                renaming.apply(name)?.database,
                name.split_once('.').map_or(*name, |(database, _)| database),
            );
        }
        // A placement also protects the collections that a database gets later.
        let empty =
            placements.databases.keys().filter(|name| is_whole && options.selection.has(&format!("{name}.")));
        databases.extend(empty.map(|name| (name.clone(), name.as_str())));
        let own_in_cluster = if inherits { own_placements(client).await? } else { BTreeSet::new() };
        let mut can_replace = true;
        for (database, source) in databases {
            let (wanted, is_own) = (placements.of(source), placements.databases.contains_key(source));
            let gets_new = inherits && !own_in_cluster.contains(&database);
            if !wanted.is_set() || gets_new && !is_own {
                continue;
            }
            let fit = fit(client, Some(&database), wanted, &placements.cluster).await?;
            can_replace &= !matches!(fit, Fit::Impossible(_));
            match (fit, options.placement) {
                (Fit::Present, _) if !gets_new => {}
                (Fit::Present | Fit::Free, _) | (Fit::Conflict(_), Some(PlacementChoice::Backup)) => {
                    changes.push((Some(database), wanted.clone()));
                }
                (Fit::Conflict(why) | Fit::Impossible(why), Some(PlacementChoice::Cluster)) => {
                    progress.say(format!("{database} does not get the placement {wanted}, because {why}"));
                }
                (Fit::Conflict(why) | Fit::Impossible(why), _) => {
                    obstacles.push(format!(
                        "the data for {database} has the placement {wanted} in the backup, but {why}"
                    ));
                }
            }
        }
        if obstacles.is_empty() { Ok(Plan(changes)) } else { Err(refusal(obstacles, can_replace)) }
    }

    /// The cluster comes last, so that no database follows its placement for a while.
    pub(super) async fn apply(self, client: &Client, progress: &Progress) -> Result<()> {
        for (database, placement) in self.0.into_iter().rev() {
            client
                .run_command("admin", command(database.as_deref(), placement.fields()))
                .await
                .map_err(explained)?;
            progress.say(format!(
                "{} has the placement {placement}",
                database.as_deref().unwrap_or("the cluster")
            ));
        }
        Ok(())
    }
}

fn command(database: Option<&str>, fields: Document) -> Document {
    let mut command = doc! { "psdbPlacement": database.map_or(Bson::Int32(1), Bson::from) };
    command.extend(fields);
    command
}

/// The databases that do not follow the cluster's placement.
async fn own_placements(client: &Client) -> Result<BTreeSet<String>> {
    let reply = client.run_command("admin", command(None, Document::new())).await.map_err(explained)?;
    Ok(reply.get("databases").and_then(Placements::parse).unwrap_or_default().databases.into_keys().collect())
}

/// `default` is the cluster's placement in the backup. A database that was an exception to it may become one again.
async fn fit(
    client: &Client,
    database: Option<&str>,
    wanted: &Placement,
    default: &Placement,
) -> Result<Fit> {
    let compare = async {
        let reply = client.run_command("admin", command(database, Document::new())).await?;
        let present = Placement::in_document(&reply).unwrap_or_default();
        if present == *wanted {
            return Ok(Fit::Present);
        }
        let mut preview = command(database, wanted.fields());
        preview.insert("dryRun", true);
        // The cluster may write the same area in another way.
        let previewed = Placement::in_document(&client.run_command("admin", preview).await?);
        let name =
            database.map_or_else(|| "this cluster".to_owned(), |name| format!("{name} in this cluster"));
        let is_default = reply.get_bool("inherited").unwrap_or(false) && present == *default;
        let is_empty = matches!(reply.get("shards"), Some(Bson::Int32(0) | Bson::Int64(0)));
        Ok::<_, Error>(if previewed.as_ref() == Some(&present) {
            Fit::Present
        } else if is_empty && (is_default || !present.is_set()) {
            Fit::Free
        } else if present.is_set() {
            Fit::Conflict(format!("{name} has the placement {present}"))
        } else {
            Fit::Conflict(format!("{name} has collections and no placement"))
        })
    };
    match compare.await {
        // The last two come from earlier releases.
        Err(Error::Cluster {
            code: Code::ILLEGAL_OPERATION | Code::UNAUTHORIZED | Code::COMMAND_NOT_FOUND,
            message,
        }) => Ok(Fit::Impossible(format!("this cluster refuses it ({message})"))),
        fit => fit,
    }
}

fn refusal(mut obstacles: Vec<String>, can_replace: bool) -> Error {
    let more = obstacles.len().saturating_sub(NAMED_MAX);
    obstacles.truncate(NAMED_MAX);
    obstacles.extend((more > 0).then(|| format!("{more} more databases cannot keep their placements")));
    let remedy = match can_replace {
        true => {
            "Use --placement backup to set the backup's placement, which also moves the data that is there"
        }
        false => "Add the nodes that the placement needs",
    };
    Error::Refused(format!(
        "{}. Nothing was changed. {remedy}, or use --placement cluster to put the data where this cluster places it",
        obstacles.join("; ")
    ))
}
