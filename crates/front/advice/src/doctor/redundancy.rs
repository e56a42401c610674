//! Whether the cluster keeps serving after the loss of a node, of a machine with all its nodes, of a zone or of a region.

use std::collections::BTreeMap;

use base::words::listed;
use bson::{Bson, Document};

use super::evidence::{Evidence, Member, documents, text};
use super::finding::{Finding, counted, of_nodes, or_ok};

/// The fewest copies of which a majority is left without one.
const COPIES_MIN: usize = 3;

const ADD_NODES: &str =
    "Run three nodes, each on its own machine. `psdb node invite` prints the command that adds one.";
const ADD_WITNESS: &str = "Run `psdb node invite --witness`, and paste its `psdb start --witness` command on a small third machine. \
     Without `--witness`, that machine gets copies.";
const SPREAD: &str = "Give each node its own machine: add one with `psdb node invite`, and empty an old one with `psdb node drain NAME`.";

/// Whether a recommendation of `psdbHealth` says that two copies lack a witness. That is a problem, which [`copies`] reports.
pub(super) fn offers_witnesses(recommendation: &Document) -> bool {
    text(recommendation, "setting") == "witnesses"
}

pub(super) fn copies(evidence: &Evidence) -> Vec<Finding> {
    let (members, factor) = (evidence.members(), evidence.replication_factor());
    let nodes = members.iter().filter(|member| member.stores).count();
    let has_witness_node = members.iter().any(|member| member.is_witness);
    let why = format!("It takes {COPIES_MIN} copies, or 2 and a witness, to keep serving without one.");
    vec![if nodes < 2 || nodes == 2 && !has_witness_node {
        let remedy = match nodes {
            2 => ADD_WITNESS,
            _ if has_witness_node => "Start the node of the second copy, or add one with `psdb node invite`.",
            _ => ADD_NODES,
        };
        Finding::problem(format!("The data is on {}. {why}", counted(nodes, "node")), remedy)
    } else if factor < 2 {
        Finding::problem(
            format!("The replication factor is {factor}. {why}"),
            "Run `psdb node replication 3`.",
        )
    } else if factor == 2 && documents(&evidence.health, "recommendations").any(offers_witnesses) {
        Finding::problem(
            format!("The replication factor is 2, and was set before this cluster had witnesses. {why}"),
            "Run `psdb node replication 2` again, which gives each shard a witness, or `psdb node replication 3`.",
        )
    } else {
        current_copies(evidence)
    }]
}

/// For a cluster that has the nodes and the settings for three voters.
fn current_copies(evidence: &Evidence) -> Finding {
    let is_witnessed = |shard: &Document| shard.contains_key("witness");
    let lacks = |shard: &&Document| {
        shard.get_i32("copies").unwrap_or(0) + i32::from(is_witnessed(shard)) < COPIES_MIN as i32
    };
    let remedy = "Start the nodes that are down, and wait until `psdb status` shows all copies.";
    let wants_witnesses = evidence.copies_wanted() == 2;
    let missing =
        evidence.health.get_document("counts").and_then(|counts| counts.get_i64("missingWitnesses"));
    let missing = usize::try_from(missing.unwrap_or(0)).unwrap_or(0);
    match evidence.shards().filter(lacks).count().max(missing) {
        0 if wants_witnesses => Finding::ok("Every shard has 2 up-to-date copies and a witness."),
        0 if evidence.shards().any(is_witnessed) => Finding::ok(format!(
            "Every shard has at least {COPIES_MIN} up-to-date copies, or 2 and a witness."
        )),
        0 => Finding::ok(format!("Every shard has at least {COPIES_MIN} up-to-date copies.")),
        lacking if wants_witnesses && missing == 0 && !evidence.shards().filter(lacks).any(is_witnessed) => {
            Finding::problem(
                format!(
                    "There is no witness for {}, so the loss of either copy stops writes.",
                    counted(lacking, "shard")
                ),
                "Witnesses need this release on all nodes, and a third node that `psdb placement` allows. `psdb node invite --witness` adds one.",
            )
        }
        lacking if wants_witnesses || missing > 0 => Finding::problem(
            format!("A copy or the witness of {} is missing or behind.", counted(lacking, "shard")),
            remedy,
        ),
        lacking => Finding::problem(
            format!("There are fewer than {COPIES_MIN} up-to-date copies of {}.", counted(lacking, "shard")),
            remedy,
        ),
    }
}

/// Too few copies are the matter of [`copies`]. This warns only of zones and regions that are labelled, and could be survived.
/// It accepts that the cluster needs a place which a placement has chosen.
pub(super) fn losses(evidence: &Evidence) -> Vec<Finding> {
    let Ok(survives) = evidence.health.get_document("survives") else { return Vec::new() };
    let mut summary = format!("The cluster survives {}.", text(survives, "summary"));
    if let Ok(because) = survives.get_str("because") {
        // The checks `health` and `copies` have the problem behind it.
        summary += &format!(" That is because {because}.");
    }
    let weakness = |domain: &str| {
        let of_domain = survives.get_document(domain).ok()?;
        let remedy = match of_domain.get_i32("count").ok()? {
            ..=1 => return None,
            2 => format!(
                "It takes nodes in three {domain}s to keep serving without one. With a replication factor of 2, the third needs only a \
                 witness: `psdb node invite --witness --{domain} NAME`."
            ),
            _ => "Start the nodes that are down, and wait for the balancer. `psdb placement` shows what keeps data in one place.".to_owned(),
        };
        let because = of_domain.get_str("because").ok()?;
        let message = format!("{summary} It does not survive that of every {domain}: {because}.");
        Some(match of_domain.get_bool("chosen") {
            Ok(true) => Finding::ok(format!("{message} The placement asks for that.")),
            _ => Finding::warning(message, &remedy),
        })
    };
    let worst = ["zone", "region"].into_iter().filter_map(weakness).min_by_key(|finding| finding.state);
    or_ok(Vec::from_iter(worst), &summary)
}

pub(super) fn machines(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = of_nodes(evidence, |_, setup| {
        let remedy = "Let the node read /proc/sys/kernel/random/boot_id.";
        setup.machine.is_none().then(|| Finding::unknown("the machine cannot be identified.", remedy))
    });
    let members = evidence.members();
    let uses_witness_node = evidence.copies_wanted() == 2 && members.iter().any(|member| member.is_witness);
    let votes = |member: &Member<'_>| member.stores || uses_witness_node && member.is_witness;
    // The names of the nodes of each machine, by their positions.
    let mut machines = BTreeMap::<&str, BTreeMap<i32, &str>>::new();
    for (position, member) in (0..).zip(&members).filter(|(_, member)| votes(member)) {
        if let Some(machine) = member.setup.as_ref().and_then(|setup| setup.machine.as_deref()) {
            machines.entry(machine).or_default().insert(position, member.name);
        }
    }
    if findings.is_empty() && machines.len() < COPIES_MIN {
        let message = match machines.len() {
            2 if uses_witness_node => {
                "All copies and witnesses are on two machines, and the loss of one can stop the cluster."
            }
            2 => "All copies are on two machines, and the loss of one can stop the cluster.",
            _ => "All copies are on one machine, and are lost with it.",
        };
        return vec![Finding::problem(message, if members.len() < COPIES_MIN { ADD_NODES } else { SPREAD })];
    }
    for nodes in machines.values().filter(|nodes| nodes.len() > 1) {
        let needs_machine = |shard: &&Document| {
            let voters =
                Vec::from_iter(shard.get_array("voters").into_iter().flatten().filter_map(Bson::as_i32));
            2 * voters.iter().filter(|node| nodes.contains_key(node)).count() >= voters.len()
        };
        let shared = format!("{} share a machine", listed(&Vec::from_iter(nodes.values().copied())));
        findings.push(match evidence.shards().filter(needs_machine).count() {
            0 => Finding::warning(
                format!("{shared}, which may have most copies of the catalog or of a new shard."),
                SPREAD,
            ),
            shards => {
                Finding::problem(format!("{shared}, whose loss stops {}.", counted(shards, "shard")), SPREAD)
            }
        });
    }
    let kinds = if uses_witness_node { "data or witnesses" } else { "data" };
    or_ok(
        findings,
        format!("The nodes with {kinds} run on {} different machines or virtual machines.", machines.len()),
    )
}
