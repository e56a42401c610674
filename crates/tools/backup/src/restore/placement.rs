//! Gives the restored databases the placements that they have in the backup, before any of their data is written.
//!
//! Always holds: planning changes nothing. Unless the operator has decided that, a restore neither ignores the placement of a database,
//! nor replaces one of the cluster, nor moves data that the cluster has. It never replaces the placement of the cluster itself,
//! which also holds for databases that are not restored, and never lets data that the cluster has leave its area, or lose its witnesses.

use std::collections::{BTreeMap, BTreeSet};

use base::Code;
use bson::{Bson, Document, doc};
use client::Client;
use job::Progress;

use super::Options;
use super::names::Renaming;
use super::target::explained;
use crate::placements::{Placement, Placements, Recorded};
use crate::{Error, Result};

/// Most databases that a refusal names.
const NAMED_MAX: usize = 10;

/// Which placement a database gets if that of the backup does not fit the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementChoice {
    /// That of the backup, also for the data that the cluster has there, unless that data would leave its area.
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
    /// It would let data of the cluster leave its area, as the clause says.
    Confined(String),
    /// It would lower the quorum of data of the cluster, or delete a kept drop, as the clause says.
    Harmful(String),
    /// The cluster refuses it with this message.
    Impossible(String),
}

impl Fit {
    /// What the operator must do first, if choosing the backup's placement is not enough.
    fn remedy(&self) -> Option<&'static str> {
        match self {
            Fit::Confined(_) => {
                Some("Change the placement with `psdb placement` if that data may leave its area")
            }
            Fit::Harmful(_) => Some("Set that placement with `psdb placement` first, if you mean that"),
            Fit::Impossible(_) => Some("Add the nodes that the placement needs"),
            Fit::Present | Fit::Free | Fit::Conflict(_) => None,
        }
    }

    /// Leaves the decision to the operator if the data may belong in another area, as the clause says.
    fn unless(self, doubt: Option<String>) -> Fit {
        match (self, doubt) {
            (Fit::Free, Some(why)) => Fit::Conflict(why),
            (fit, _) => fit,
        }
    }
}

impl Plan {
    /// Plans for the collections and views with these full `names` in the backup. Fails if the operator must decide.
    pub(super) async fn new(
        client: &Client,
        (recorded, names): (&Recorded, &[&str]),
        (options, renaming): (&Options, &Renaming),
        progress: &Progress,
    ) -> Result<Plan> {
        let (mut changes, mut obstacles, mut inherits) = (Vec::new(), Vec::new(), false);
        let placements = recorded.wanted();
        let is_whole = options.selection.included.is_empty();
        if is_whole && placements.cluster.is_set() {
            let wanted = &placements.cluster;
            let doubt = changed_area(recorded, None, wanted)
                .filter(|_| options.placement != Some(PlacementChoice::Backup));
            match fit(client, None, (wanted, false), &placements.cluster).await?.unless(doubt) {
                Fit::Present => {}
                Fit::Free => {
                    changes.push((None, wanted.clone()));
                    inherits = true;
                }
                Fit::Conflict(why) | Fit::Confined(why) | Fit::Harmful(why) | Fit::Impossible(why) => progress.say(format!(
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
        let mut remedy = None;
        for (database, source) in databases {
            let (mut wanted, mut is_own) = (placements.of(source), placements.databases.contains_key(source));
            let (mut doubt, mut origin) =
                (changed_area(recorded, Some(source), wanted), "in the backup".to_owned());
            // The original may have been confined since the last run of the backup.
            let live = if database == source { None } else { confinement(client, source).await? };
            match &live {
                Some((live, is_inherited)) if !wanted.confines() => {
                    (wanted, is_own, origin) =
                        (live, !is_inherited, format!("from {source} in this cluster"));
                }
                Some((live, _)) if live.contradicts(wanted) => {
                    doubt = Some(format!("{source} in this cluster has the placement {live}"));
                }
                _ => {}
            }
            let gets_new = inherits && !own_in_cluster.contains(&database);
            if !wanted.is_set() || gets_new && !is_own && doubt.is_none() {
                continue;
            }
            let needs_own = is_own || doubt.is_some() && database != source;
            let fit =
                fit(client, Some(&database), (wanted, needs_own), &placements.cluster).await?.unless(doubt);
            remedy = remedy.or(fit.remedy());
            match (fit, options.placement) {
                (Fit::Present, _) if !gets_new => {}
                (Fit::Present | Fit::Free, _) | (Fit::Conflict(_), Some(PlacementChoice::Backup)) => {
                    changes.push((Some(database), wanted.clone()));
                }
                (
                    Fit::Conflict(why) | Fit::Confined(why) | Fit::Harmful(why) | Fit::Impossible(why),
                    Some(PlacementChoice::Cluster),
                ) => {
                    progress.say(format!("{database} does not get the placement {wanted}, because {why}"));
                }
                (Fit::Conflict(why) | Fit::Confined(why) | Fit::Harmful(why) | Fit::Impossible(why), _) => {
                    obstacles.push(format!(
                        "the data for {database} has the placement {wanted} {origin}, but {why}"
                    ));
                }
            }
        }
        if obstacles.is_empty() { Ok(Plan(changes)) } else { Err(refusal(obstacles, remedy)) }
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

fn changed_area(recorded: &Recorded, database: Option<&str>, wanted: &Placement) -> Option<String> {
    let rival = recorded.rival(database, wanted)?;
    Some(format!("it had the placement {rival} before, which may still have held at the chosen moment"))
}

/// The placement that confines a database of the cluster, and whether it is inherited.
async fn confinement(client: &Client, database: &str) -> Result<Option<(Placement, bool)>> {
    let reply = match client
        .run_command("admin", command(Some(database), Document::new()))
        .await
        .map_err(Error::from)
    {
        Err(Error::Cluster { code, .. }) if is_refusal(code) => return Ok(None),
        reply => reply?,
    };
    let is = |flag: &str| reply.get_bool(flag).unwrap_or(false);
    let placement = Placement::in_document(&reply)
        .filter(|placement| placement.confines() && (is("exists") || !is("inherited")));
    Ok(placement.map(|placement| (placement, is("inherited"))))
}

fn is_refusal(code: Code) -> bool {
    matches!(code, Code::ILLEGAL_OPERATION | Code::UNAUTHORIZED)
}

/// The databases that do not follow the cluster's placement.
async fn own_placements(client: &Client) -> Result<BTreeSet<String>> {
    let reply = client.run_command("admin", command(None, Document::new())).await.map_err(explained)?;
    Ok(reply.get("databases").and_then(Placements::parse).unwrap_or_default().databases.into_keys().collect())
}

/// `default` is the cluster's placement in the backup. A database that was an exception to it may become one again.
/// With `needs_own`, an inherited placement is not enough, because it ends when the cluster's changes.
async fn fit(
    client: &Client,
    database: Option<&str>,
    (wanted, needs_own): (&Placement, bool),
    default: &Placement,
) -> Result<Fit> {
    let compare = async {
        let reply = client.run_command("admin", command(database, Document::new())).await?;
        let present = Placement::in_document(&reply).unwrap_or_default();
        let is_inherited = reply.get_bool("inherited").unwrap_or(false);
        let lacks_own = needs_own && is_inherited;
        if present == *wanted && !lacks_own {
            return Ok(Fit::Present);
        }
        let mut preview = command(database, wanted.fields());
        preview.insert("dryRun", true);
        let preview = client.run_command("admin", preview).await?;
        // The cluster may write the same area in another way.
        let previewed = Placement::in_document(&preview);
        let leaves_area = present.confines() && (!wanted.confines() || preview.get_str("leavesArea").is_ok());
        let name =
            database.map_or_else(|| "this cluster".to_owned(), |name| format!("{name} in this cluster"));
        let is_default = is_inherited && present == *default;
        let is_empty = matches!(reply.get("shards"), Some(Bson::Int32(0) | Bson::Int64(0)));
        Ok::<_, Error>(if previewed.as_ref() == Some(&present) {
            if lacks_own { Fit::Free } else { Fit::Present }
        } else if preview.get_array("dropsToRelease").is_ok_and(|drops| !drops.is_empty()) {
            Fit::Harmful(format!("{name} has dropped collections, which that placement would delete"))
        } else if is_empty && (is_default || !present.is_set()) {
            Fit::Free
        } else if leaves_area && !is_empty {
            Fit::Confined(format!("{name} has the placement {present}, and data that must stay there"))
        } else if preview.get_bool("losesWitness").unwrap_or(false) && !is_empty {
            Fit::Harmful(format!("{name} has collections that would lose their witnesses"))
        } else if present.is_set() {
            Fit::Conflict(format!("{name} has the placement {present}"))
        } else {
            Fit::Conflict(format!("{name} has collections and no placement"))
        })
    };
    match compare.await {
        Err(Error::Cluster { code, message }) if is_refusal(code) => {
            Ok(Fit::Impossible(format!("this cluster refuses it ({message})")))
        }
        fit => fit,
    }
}

fn refusal(mut obstacles: Vec<String>, remedy: Option<&str>) -> Error {
    let more = obstacles.len().saturating_sub(NAMED_MAX);
    obstacles.truncate(NAMED_MAX);
    obstacles.extend((more > 0).then(|| format!("{more} more databases cannot keep their placements")));
    let remedy = remedy.unwrap_or(
        "Use --placement backup to set the backup's placement, which also moves the data that is there",
    );
    Error::Refused(format!(
        "{}. Nothing was changed. {remedy}, or use --placement cluster to put the data where this cluster places it",
        obstacles.join("; ")
    ))
}
