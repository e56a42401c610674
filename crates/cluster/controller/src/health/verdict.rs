//! The health of the cluster in words: one line, and for each problem what is wrong, since when, and what to do.
//!
//! Always holds: problems of one kind are one entry, so the verdict stays short in a large cluster. It is critical if clients
//! cannot use some of the data, and a warning if the cluster has less redundancy than it should.

use std::collections::BTreeSet;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{NodeId, ShardId};
use bson::{Bson, Document, doc};
use catalog::policy::Policy;
use cluster::client_operations::{REFUSAL_ADVICE, REFUSALS};
use cluster::command::BackupStatus;

use super::availability::{Group, GroupRole, GroupState};
use super::{Picture, SeenNode, Sightings, damaged_of, network, rebuild};

/// A group without a leader is critical after this time. Elections are much shorter.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// A continuous backup whose newest moment is older is behind.
const BACKUP_AGE_MS_MAX: u64 = 5 * 60 * 1000;

const SPACE_ADVICE: &str =
    "Free some space, delete documents, drop collections or indexes, or add a node and drain the full one.";

pub(super) struct Problem {
    pub(super) is_critical: bool,
    /// A sentence without its full stop.
    pub(super) what: String,
    pub(super) duration: Duration,
    pub(super) advice: String,
    pub(super) command: Option<String>,
}

/// The shards in one state.
#[derive(Default)]
pub(super) struct Affected {
    shards: usize,
    collections: BTreeSet<String>,
    /// The silent nodes that have replicas of them.
    silent: BTreeSet<NodeId>,
    fewest_copies: usize,
}

/// `level`, `summary` and `problems` of `psdbHealth`. `others` are the problems that other modules have found.
pub(super) fn of(
    picture: &Picture<'_>,
    backups: &[BackupStatus],
    others: impl Iterator<Item = Problem>,
    sightings: &mut Sightings,
) -> Document {
    let found = [
        without_quorum(picture, sightings),
        silent_nodes(picture),
        without_primary(picture, sightings),
        catalog_without_leader(picture, sightings),
        full_disks(picture),
        waiting_for_space(picture, sightings),
        damaged(picture),
        differing(picture, sightings),
        degraded(picture, sightings),
        too_few_voters(picture, sightings),
        refusing_nodes(picture, sightings),
        refused_connections(picture),
        damaged_backup(backups),
        late_backup(backups),
    ];
    let (mut problems, warnings): (Vec<_>, Vec<_>) =
        found.into_iter().flatten().chain(others).partition(|problem| problem.is_critical);
    problems.extend(warnings);
    in_words(picture, &problems)
}

/// The same on a node that is no member any more. Its picture of the cluster is wrong, and so would be the advice from it.
pub(super) fn of_removed_node(picture: &Picture<'_>, sightings: &mut Sightings) -> Document {
    let problem = Problem {
        is_critical: true,
        what: "This node was removed from the cluster, and cannot see its state".to_owned(),
        duration: sightings.see("removed", 0).0,
        advice: "Ask another node, and stop this one. To add the machine again, start it with an empty data directory and --join."
            .to_owned(),
        command: None,
    };
    let mut verdict = in_words(picture, &[problem]);
    verdict.insert("removed", true);
    verdict
}

/// `problems` has the worst one first.
fn in_words(picture: &Picture<'_>, problems: &[Problem]) -> Document {
    let level = |problem: &Problem| if problem.is_critical { "critical" } else { "warning" };
    let describe = |problem: &Problem| {
        doc! {
            "level": level(problem),
            "what": format!("{}.", problem.what),
            "since": picture.ago(problem.duration),
            "advice": &problem.advice,
            "command": problem.command.as_deref(),
        }
    };
    doc! {
        "level": problems.first().map_or("ok", level),
        "summary": summary(picture, problems.first()),
        "problems": Vec::from_iter(problems.iter().map(describe)),
    }
}

fn summary(picture: &Picture<'_>, worst: Option<&Problem>) -> String {
    let nodes = counted(picture.nodes.len(), "node", "nodes");
    // Without the catalog's leader, or with an outdated copy, there may be shards that this node does not know.
    let is_in_doubt = || {
        affected(picture, GroupState::Leaderless).is_some()
            || !network::without_relay(picture).is_empty()
            || picture.primary(CATALOG_SHARD).is_none()
            || picture.is_outdated
    };
    match (worst, picture.copies_wanted) {
        (Some(worst), _) if worst.is_critical || is_in_doubt() => worst.what.clone(),
        (Some(worst), _) => format!("{}; all data is available", worst.what),
        (None, 0 | 1) if picture.nodes.iter().any(|seen| seen.record.facts.witness) => {
            format!(
                "{nodes}, every shard has 1 copy; with the witness, it takes 2 copies to survive the loss of a node"
            )
        }
        (None, 0 | 1) => {
            format!("{nodes}, every shard has 1 copy; it takes 3 copies to survive the loss of a node")
        }
        (None, 2) if picture.catalog.policies().wants_witness(&Policy::default()) => {
            let alone = picture
                .groups
                .values()
                .filter(|group| group.role == GroupRole::Data && group.quorum.voters.len() == 1);
            match affected_among(picture, alone) {
                None => format!("{nodes}, every shard has 2 up-to-date copies and a witness"),
                Some(alone) => format!(
                    "{nodes}, every shard has 2 up-to-date copies; {} no failover, because the placement allows no node for a witness",
                    alone.subject("has", "have")
                ),
            }
        }
        (None, 2) => {
            let is_paired = |shard: &ShardId| picture.catalog.pairs().is_paired(*shard);
            let mut in_use = picture.groups.iter().filter(|(_, group)| group.role == GroupRole::Data);
            let disks = match picture.catalog.pairs().exist() && in_use.all(|(shard, _)| is_paired(shard)) {
                true => "a write waits for both",
                false => "one disk acknowledges a write",
            };
            format!(
                "{nodes}, every shard has 2 up-to-date copies, of which one votes: {disks}, and there is no failover; it takes 3 copies \
                 to keep serving without a node, or a witness"
            )
        }
        (None, copies) => format!("{nodes}, every shard has {copies} up-to-date copies"),
    }
}

fn without_quorum(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let affected = affected(picture, GroupState::NoQuorum)?;
    Some(Problem {
        is_critical: true,
        what: format!("{} unavailable: too few copies are reachable", affected.subject("is", "are")),
        // The node that was lost last has taken the majority with it.
        duration: affected.silences(picture).min().unwrap_or_default().max(sightings.see("no quorum", 0).0),
        advice: regain_quorum(picture, &affected.silent),
        command: None,
    })
}

/// The advice for groups without a majority. Nothing can be copied to new nodes then.
fn regain_quorum(picture: &Picture<'_>, silent: &BTreeSet<NodeId>) -> String {
    const RECOVER: &str =
        "stop the remaining nodes and run `psdb recover --data DIR`, which first says what may be lost.";
    if silent.is_empty() {
        return format!("Too many copies are lost or damaged to rebuild them: {RECOVER}");
    }
    format!(
        "Bring back {}, and keep the data directories: the data is served again once a majority of its copies is started. Only if \
         the missing nodes are gone for good, {RECOVER}",
        listed(silent.iter().map(|node| picture.name(*node)).collect())
    )
}

fn damaged(picture: &Picture<'_>) -> Option<Problem> {
    let of = |seen: &'_ SeenNode<'_>| {
        Vec::from_iter(seen.report.iter().flat_map(|report| damaged_of(report)).cloned())
    };
    let nodes = Vec::from_iter(picture.nodes.iter().filter(|seen| !of(seen).is_empty()));
    let all = Vec::from_iter(nodes.iter().flat_map(|seen| of(seen)));
    let seconds = all.iter().map(|damage| damage.get_i64("seconds").unwrap_or_default()).max()?;
    let collections = BTreeSet::from_iter(all.iter().filter_map(|damage| damage.get_str("collection").ok()));
    let collections = match collections.is_empty() {
        true => String::new(),
        false => format!(" of {}", listed(collections.into_iter().map(str::to_owned).collect())),
    };
    let repair = match all
        .iter()
        .all(|damage| damage.get_str("state").is_ok_and(|state| state == "rebuilding"))
    {
        true => "It is being rebuilt from the other copies.",
        false
            if all
                .iter()
                .any(|damage| damage.get_str("reason").is_ok_and(replica::damage::is_divergence)) =>
        {
            "It differs from the other copies, so its node keeps all its data aside and is rebuilt, as soon as all its shards have a \
             majority elsewhere: start the nodes that are down, or drain that node."
        }
        false => {
            "It is rebuilt as soon as a majority of its shard runs without it: start the nodes that are down."
        }
    };
    let (copies, verb) = (counted(all.len(), "copy", "copies"), if all.len() == 1 { "is" } else { "are" });
    Some(Problem {
        is_critical: false,
        what: format!("{copies}{collections} on {} {verb} damaged", names(&nodes)),
        duration: Duration::from_secs(seconds.unsigned_abs()),
        advice: format!(
            "A damaged copy serves nothing. {repair} Check the disk; the node's log says what was found."
        ),
        command: None,
    })
}

/// Copies that a scrub has found to differ, without a majority that says which one is right.
fn differing(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let reports = picture.nodes.iter().filter_map(|seen| seen.report.as_ref().ok());
    let lists =
        reports.filter_map(|report| report.process.get_document("scrub").ok()?.get_array("differing").ok());
    let shards = BTreeSet::from_iter(lists.flatten().filter_map(Bson::as_i64));
    let has_witness = |shard: &i64| {
        picture.groups.get(&ShardId(shard.unsigned_abs())).is_some_and(|group| group.witness.is_some())
    };
    let advice = match shards.iter().any(has_witness) {
        true => {
            "A witness has no documents, so no third copy tells which one is damaged. Compare the primary's documents with the \
                 secondary's, start the node with the wrong ones on an empty data directory, and scrub again."
        }
        false => {
            "It takes a majority of three or more copies to tell which one is damaged. Scrub again when these run."
        }
    };
    (!shards.is_empty()).then(|| Problem {
        is_critical: false,
        what: format!(
            "The copies of {} differ",
            listed(shards.iter().map(|shard| format!("s{shard}")).collect())
        ),
        duration: sightings.see("differing", 0).0,
        advice: advice.to_owned(),
        command: Some("psdb scrub".to_owned()),
    })
}

/// Nodes that have recently refused connections of clients.
fn refused_connections(picture: &Picture<'_>) -> Option<Problem> {
    let of = |seen: &SeenNode<'_>| seen.report.as_ref().ok()?.process.get_document(REFUSALS).ok().cloned();
    let nodes = Vec::from_iter(picture.nodes.iter().filter(|seen| of(seen).is_some()));
    let longest = nodes.iter().filter_map(|seen| of(seen)).max_by_key(|each| each.get_i64("seconds").ok())?;
    let number = |name| longest.get_i64(name).unwrap_or_default().unsigned_abs();
    Some(Problem {
        is_critical: false,
        what: format!("New connections to {} were refused in the last minute", names(&nodes)),
        duration: Duration::from_secs(number("seconds")),
        advice: format!("The limit is {} connections: {}.", number("limit"), longest.get_str("advice").ok()?),
        command: None,
    })
}

fn without_primary(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let affected = affected(picture, GroupState::Leaderless)?;
    let leaderless = picture
        .groups
        .values()
        .filter(|group| group.role == GroupRole::Data && group.state == GroupState::Leaderless);
    let longest = leaderless.map(|group| leaderless_for(picture, group.shard, sightings)).max();
    let duration = sightings.see("no primary", 0).0.max(longest.unwrap_or_default());
    Some(Problem {
        is_critical: duration > ELECTION_TIME_MAX,
        what: format!("{} no primary", affected.subject("has", "have")),
        duration,
        advice:
            "An election takes a few seconds. If this lasts, check the log and the network between the nodes."
                .to_owned(),
        command: None,
    })
}

/// Each new leader appends an entry. So a group that has applied nothing since the last look has had no leader in between.
fn leaderless_for(picture: &Picture<'_>, shard: ShardId, sightings: &mut Sightings) -> Duration {
    let applied = picture.quorums.get(&shard).map(|(applied, _)| applied);
    sightings.see_same(format!("no leader of {shard} at {applied:?}"))
}

fn degraded(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let affected = affected(picture, GroupState::Degraded)?;
    let (subject, fewest, wanted) =
        (affected.subject("has", "have"), affected.fewest_copies, picture.copies_wanted);
    let only = if affected.shards > 1 && fewest + 1 < wanted { "as few as" } else { "only" };
    let advice = match affected.silent.is_empty() {
        true => rebuild::obstacle(picture).unwrap_or_else(|| {
            "The other copies are catching up. Do not stop a node until they have.".to_owned()
        }),
        // The problem of the silent nodes says whether their copies can be rebuilt.
        false => "Do not stop another node until the missing copies are back.".to_owned(),
    };
    Some(Problem {
        is_critical: false,
        what: format!("{subject} {only} {fewest} of {wanted} up-to-date copies"),
        duration: affected.silences(picture).max().unwrap_or_default().max(sightings.see("degraded", 0).0),
        advice,
        command: None,
    })
}

/// Groups whose majority is smaller than that of the replication factor.
fn too_few_voters(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let lacking = || picture.groups.values().filter(|group| group.lacks_voters);
    let worst = lacking().min_by_key(|group| group.quorum.voters.len())?;
    let voters = worst.quorum.voters.len();
    let others = match lacking().count() - 1 {
        0 => String::new(),
        others => {
            format!("; {} too few voters as well", counted(others, "other group has", "other groups have"))
        }
    };
    let remedy = rebuild::obstacle(picture).unwrap_or_else(|| "Start any node that is down.".to_owned());
    Some(Problem {
        is_critical: false,
        what: format!(
            "The replication factor is {}, but {} has only {}, so {} a write{others}",
            picture.catalog.cluster().replication_factor,
            worst.name(),
            counted(voters, "voter", "voters"),
            counted(voters / 2 + 1, "disk acknowledges", "disks acknowledge")
        ),
        duration: sightings.see("too few voters", 0).0,
        advice: format!("Further copies get their votes when they have caught up. {remedy}"),
        command: None,
    })
}

fn refusing_nodes(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let refusing = Vec::from_iter(picture.nodes.iter().filter(|seen| seen.refusal().is_some()));
    let reason = refusing.first()?.refusal()?;
    let advice = refusing.first()?.report.as_ref().ok()?.process.get_str(REFUSAL_ADVICE);
    Some(Problem {
        is_critical: picture
            .nodes
            .iter()
            .all(|seen| seen.report.is_err() || seen.record.facts.witness || seen.refusal().is_some()),
        what: format!("Reads and writes are refused on {}: {reason}", names(&refusing)),
        duration: sightings.see("refusing nodes", 0).0,
        advice: format!(
            "{}.",
            advice
                .unwrap_or("The node's log has the cause. Until it is removed, send clients to other nodes")
        ),
        command: None,
    })
}

fn catalog_without_leader(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let lost = match picture.group(CATALOG_SHARD).state {
        GroupState::Ok | GroupState::Degraded => return None,
        GroupState::Leaderless => None,
        GroupState::NoQuorum => picture.nodes.iter().filter_map(|seen| seen.silence).min(),
    };
    let duration = sightings
        .see("catalog", 0)
        .0
        .max(lost.unwrap_or_else(|| leaderless_for(picture, CATALOG_SHARD, sightings)));
    let mut advice =
        "It elects one as soon as a majority of its voters is up. No lost copy is rebuilt until then."
            .to_owned();
    // Otherwise the problem of the shards has this advice.
    if lost.is_some() && affected(picture, GroupState::NoQuorum).is_none() {
        let silent = picture
            .group(CATALOG_SHARD)
            .quorum
            .sets()
            .flatten()
            .copied()
            .filter(|node| picture.report(*node).is_none());
        advice = format!("{advice} {}", regain_quorum(picture, &silent.collect()));
    }
    Some(Problem {
        is_critical: lost.is_some() || duration > ELECTION_TIME_MAX,
        what: "The catalog has no leader: collections, indexes and users cannot be changed".to_owned(),
        duration,
        advice,
        command: None,
    })
}

fn silent_nodes(picture: &Picture<'_>) -> Option<Problem> {
    let silent = Vec::from_iter(picture.nodes.iter().filter(|seen| seen.report.is_err()));
    let duration = silent.iter().filter_map(|seen| seen.silence).max()?;
    let is_replaced =
        |seen: &&&SeenNode<'_>| seen.record.dead && picture.catalog.left_to_drain(seen.record) == 0;
    let replaced = silent.iter().find(is_replaced).map(|seen| &seen.record.facts.name);
    let lacks_quorum = affected(picture, GroupState::NoQuorum).is_some()
        || picture.group(CATALOG_SHARD).state == GroupState::NoQuorum;
    let replaced = replaced.filter(|_| !lacks_quorum);
    let remaining =
        picture.nodes.iter().filter(|seen| seen.report.is_ok() && seen.record.is_in_use()).count();
    let otherwise = match (rebuild::obstacle(picture), replaced) {
        _ if lacks_quorum => "Without a majority, no copy can be rebuilt elsewhere.".to_owned(),
        (Some(obstacle), _) => obstacle,
        (None, Some(name)) => format!("{name} has no copies any more: remove it if it will not return."),
        (None, None) if silent.iter().all(|seen| seen.record.facts.witness) => {
            "A witness has no copies. If its machine is lost, add another witness with `psdb node invite --witness`.".to_owned()
        }
        (None, None) if remaining < picture.copies_wanted => rebuild::ADD_NODE.to_owned(),
        (None, None) => format!(
            "The copies of a node are rebuilt on others when it has been silent for {} seconds.",
            picture.catalog.cluster().balancer.node_dead_after_s
        ),
    };
    let (noun, verb, pronoun) =
        if silent.len() == 1 { ("Node", "does", "it") } else { ("Nodes", "do", "them") };
    let running = BTreeSet::from_iter(network::without_relay(picture).into_keys().flatten());
    let advice = match silent.iter().all(|seen| running.contains(&seen.record.id)) {
        true => format!("Other nodes still reach {pronoun}, so check the network."),
        false => format!(
            "Start {pronoun} again, or check the network. If a node runs, read its log: it may wait on an empty data directory."
        ),
    };
    Some(Problem {
        is_critical: false,
        what: format!("{noun} {} {verb} not answer", names(&silent)),
        duration,
        advice: format!("{advice} {otherwise}"),
        command: replaced.filter(|name| is_shell_word(name)).map(|name| format!("psdb node remove {name}")),
    })
}

fn full_disks(picture: &Picture<'_>) -> Option<Problem> {
    let full_s = |seen: &SeenNode<'_>| seen.report.as_ref().ok()?.disk_full_s;
    let duration = Duration::from_secs(picture.nodes.iter().filter_map(full_s).max()?);
    let full = Vec::from_iter(picture.nodes.iter().filter(|seen| full_s(seen).is_some()));
    let refuses_writes =
        full.len() == picture.nodes.len() || picture.groups.values().any(|group| group.lacks_space);
    let consequence = if refuses_writes { ": writes are refused" } else { "" };
    Some(Problem {
        is_critical: refuses_writes,
        what: format!("The disk is nearly full on {}{consequence}", names(&full)),
        duration,
advice: match full.iter().all(|seen| seen.record.facts.witness) {
true => "A witness has only its log, which shrinks when both copies run. Free some space there, or enlarge the disk.".to_owned(),
false => SPACE_ADVICE.to_owned(),
},
        command: None,
    })
}

/// Splits, merges, moves and replicas that wait for disk space.
fn waiting_for_space(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let reports = picture.nodes.iter().filter_map(|seen| seen.report.as_ref().ok());
    let lists = reports.filter_map(|report| report.process.get_array("waitingForSpace").ok());
    let mut sentences = lists.flatten().filter_map(Bson::as_str);
    let first = sentences.next()?;
    Some(Problem {
        is_critical: false,
        what: format!("{first}{}", sentences.next().map_or("", |_| "; other work waits too")),
        duration: sightings.see("waiting for space", 0).0,
        advice: SPACE_ADVICE.to_owned(),
        command: None,
    })
}

/// A backup that has found files of its own missing or changed.
fn damaged_backup(backups: &[BackupStatus]) -> Option<Problem> {
    let (backup, (damage, since_ms)) =
        backups.iter().find_map(|backup| Some((backup, backup.damage.as_ref()?)))?;
    Some(Problem {
        is_critical: false,
        what: format!("The backup to {} is damaged: {damage}", backup.location),
        duration: Duration::from_millis(*since_ms),
        advice: "Find out what removes or changes its files, such as a lifecycle rule or a lost mount. `psdb backup list` shows what can \
                 still be restored.".to_owned(),
        command: None,
    })
}

/// A continuous backup that has stopped, or that runs and gets no further.
fn late_backup(backups: &[BackupStatus]) -> Option<Problem> {
    let age_ms = |backup: &BackupStatus| backup.restorable.map_or(0, |(_, age_ms)| age_ms);
    let behind = || backups.iter().find(|backup| backup.follows && age_ms(backup) > BACKUP_AGE_MS_MAX);
    let backup = backups.iter().find(|backup| backup.has_stopped).or_else(behind)?;
    let (what, since_ms, advice) = match backup.has_stopped {
        true => (
            "has stopped",
            backup.silence_ms,
            "Start `psdb backup create --follow` again. If the backup is no longer wanted, run `psdb backup forget` with its location.",
        ),
        false => {
            ("is behind", age_ms(backup), "Its messages and `psdb backup list` say what it is waiting for.")
        }
    };
    Some(Problem {
        is_critical: false,
        what: format!("The backup to {} {what}", backup.location),
        duration: Duration::from_millis(since_ms),
        advice: advice.to_owned(),
        command: None,
    })
}

/// The shards in this state, if there are any.
fn affected(picture: &Picture<'_>, wanted: GroupState) -> Option<Affected> {
    let groups = || picture.groups.values().filter(|group| group.state == wanted);
    // A shard in the background is named only if it has no majority while the shards of all collections have theirs.
    affected_among(picture, groups().filter(|group| group.role == GroupRole::Data)).or_else(|| {
        affected_among(
            picture,
            groups().filter(|group| group.role == GroupRole::Background && group.is_unavailable()),
        )
    })
}

pub(super) fn affected_among<'g>(
    picture: &Picture<'_>,
    groups: impl Iterator<Item = &'g Group<'g>>,
) -> Option<Affected> {
    let mut affected = Affected { fewest_copies: usize::MAX, ..Affected::default() };
    for group in groups {
        affected.shards += 1;
        affected.fewest_copies = affected.fewest_copies.min(group.current.len());
        affected.collections.extend(group.record.map(|record| record.namespace.to_string()));
        let nodes =
            group.placed.iter().map(|replica| replica.node).chain(group.quorum.sets().flatten().copied());
        let nodes = nodes.filter(|node| picture.catalog.node(*node).is_some_and(|node| node.is_member()));
        affected.silent.extend(nodes.filter(|node| picture.report(*node).is_none()));
    }
    (affected.shards > 0).then_some(affected)
}

impl Affected {
    /// The beginning of a sentence, up to its verb: "3 shards of shop.orders have".
    pub(super) fn subject(&self, singular: &str, plural: &str) -> String {
        let verb = if self.shards == 1 { singular } else { plural };
        format!(
            "{} of {} {verb}",
            counted(self.shards, "shard", "shards"),
            listed(self.collections.iter().cloned().collect())
        )
    }

    pub(super) fn silences(&self, picture: &Picture<'_>) -> impl Iterator<Item = Duration> {
        self.silent.iter().filter_map(|node| picture.node(*node)?.silence)
    }
}

/// Whether a name is safe in a command that the operator pastes into a shell.
pub(super) fn is_shell_word(name: &str) -> bool {
    name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter))
}

/// A number with its noun.
pub(super) fn counted(count: usize, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

fn names(nodes: &[&SeenNode<'_>]) -> String {
    listed(nodes.iter().map(|seen| seen.record.facts.name.clone()).collect())
}

/// In alphabetical order.
pub(super) fn listed(mut names: Vec<String>) -> String {
    names.sort();
    base::words::listed(&names)
}
