//! Partial failures: slow nodes and broken links.
//!
//! Always holds: a link counts as broken if either of its ends uses a relay, or cannot reach the other end although that node runs.

use std::collections::BTreeMap;
use std::time::Duration;

use base::NodeId;
use bson::{Document, doc};
use catalog::SlowCause;

use super::availability::link;
use super::verdict::{Problem, listed};
use super::{Picture, Sightings};

/// Within this time, all nodes notice that a node has stopped or started, and find a relay if there is one.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// The pairs of running nodes that do not reach each other at all, each with the time for which that is known to have lasted.
pub(super) fn without_relay(picture: &Picture<'_>) -> BTreeMap<[NodeId; 2], Duration> {
    let lists = || {
        picture
            .nodes
            .iter()
            .filter_map(|seen| Some((seen.record.id, seen.report.as_ref().ok()?.unreachable.as_ref()?)))
    };
    let is_reached = |node: NodeId| lists().any(|(_, unreachable)| !unreachable.contains(&node));
    let cut = |from: NodeId, to: NodeId| {
        let silence = picture.node(to)?.silence;
        let runs = silence.is_none_or(|silence| silence > SETTLING_TIME && is_reached(to));
        runs.then(|| (link(from, to), silence.unwrap_or_default()))
    };
    lists().flat_map(|(from, unreachable)| unreachable.iter().filter_map(move |to| cut(from, *to))).collect()
}

pub(super) fn cut_links(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let links = without_relay(picture);
    let duration = links
        .iter()
        .map(|([a, b], known)| sightings.see_same(format!("no link {a} {b}")).max(*known))
        .max()?;
    let named = links.keys().map(|[a, b]| format!("between {} and {}", picture.name(*a), picture.name(*b)));
    let (noun, verb) = if links.len() == 1 { ("link", "is") } else { ("links", "are") };
    Some(Problem {
        is_critical: duration > SETTLING_TIME,
        what: format!("The {noun} {} {verb} broken, and no node relays their traffic", listed(named.collect())),
        duration,
        advice: "Clients of one end cannot use the shards whose primary is on the other end. Check the routes and firewalls between \
                 these nodes. A relay needs working links to both ends."
            .to_owned(),
        command: None,
    })
}

/// The ends of each broken link, and a node that relays between them.
fn links(picture: &Picture<'_>) -> BTreeMap<[NodeId; 2], NodeId> {
    let reports = picture
        .nodes
        .iter()
        .filter_map(|seen| Some((seen.record.id, seen.report.as_ref().ok()?.relayed.as_ref()?)));
    reports
        .flat_map(|(from, relayed)| relayed.iter().map(move |(to, relay)| (link(from, *to), *relay)))
        .collect()
}

pub(super) fn broken_links(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let links = links(picture);
    let ([a, b], relay) = links.first_key_value()?;
    let what = match links.len() {
        1 => format!(
            "The link between {} and {} is broken, and {} relays their traffic",
            picture.name(*a),
            picture.name(*b),
            picture.name(*relay)
        ),
        _ => {
            let named =
                links.keys().map(|[a, b]| format!("from {} to {}", picture.name(*a), picture.name(*b)));
            format!("The links {} are broken, and other nodes relay their traffic", listed(named.collect()))
        }
    };
    Some(Problem {
        is_critical: false,
        what,
        duration: sightings.see("broken links", 0).0,
        advice: "Check the routes and firewalls between these nodes. They use their own link again as soon as it works.".to_owned(),
        command: None,
    })
}

pub(super) fn slow_nodes(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let answering = picture.nodes.iter().filter(|seen| seen.report.is_ok());
    let slow =
        Vec::from_iter(answering.filter_map(|seen| Some((&seen.record.facts.name, seen.record.slow?))));
    let (name, first) = slow.first()?;
    let what = match slow.len() {
        1 => format!("Node {name} is slow: {first}"),
        _ => format!(
            "Nodes {} are slow",
            listed(slow.iter().map(|(name, slow)| format!("{name} ({})", slow.cause.name())).collect())
        ),
    };
    let check = match first.cause {
        SlowCause::Cpu => "its CPU limit, and what else runs on its machine",
        SlowCause::Disk => "its disk",
        SlowCause::Link => "its network, or give it a region if it is meant to be far away",
    };
    Some(Problem {
        is_critical: false,
        what,
        duration: sightings.see("slow nodes", 0).0,
        advice: format!(
            "A slow node gives up its primaries, and gets them back after it has been well for a while. On {name}, check {check}."
        ),
        command: None,
    })
}

/// `brokenLinks` and `linksWithoutRelay` of `psdbHealth`.
pub(super) fn describe(picture: &Picture<'_>) -> Document {
    let described = |(ends, relay): ([NodeId; 2], NodeId)| doc! { "nodes": ends.map(|end| picture.name(end)).to_vec(), "relay": picture.name(relay) };
    let cut = |ends: [NodeId; 2]| doc! { "nodes": ends.map(|end| picture.name(end)).to_vec() };
    doc! {
        "brokenLinks": Vec::from_iter(links(picture).into_iter().map(described)),
        "linksWithoutRelay": Vec::from_iter(without_relay(picture).into_keys().map(cut)),
    }
}
