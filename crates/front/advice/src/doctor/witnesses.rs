//! Whether the nodes that are only witnesses protect the shards: that needs two copies, and a site of their own.
//!
//! A site is a region, or a zone if all copies are in one region. A log that fills up is a problem of `psdbHealth`.

use std::collections::BTreeSet;

use super::evidence::{Evidence, Member};
use super::finding::Finding;

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let (members, copies) = (evidence.members(), evidence.copies_wanted());
    let storing = || members.iter().filter(|member| member.stores);
    let witnesses = || members.iter().filter(|member| member.is_witness);
    let has_regions = BTreeSet::from_iter(storing().map(|member| member.region)).len() > 1;
    let sites = BTreeSet::from_iter(storing().map(|member| site(member, has_regions)));
    let has_third_site = witnesses().any(|witness| !sites.contains(&site(witness, has_regions)));
    let is_used = evidence.shards().any(|shard| shard.contains_key("witness"));
    let domain = if has_regions { "region" } else { "zone" };
    let judge = |witness: &Member<'_>| {
        let name = witness.name;
        if sites.len() == 2 && !has_third_site {
            Some(Finding::warning(
                format!(
                    "The witness {name} shares its {domain} with copies, so the loss of that {domain} takes two votes."
                ),
                &format!(
                    "Add a witness elsewhere with `psdb node invite --witness --{domain} NAME`. Then drain and remove {name}."
                ),
            ))
        } else if copies > 2 && sites.len() == 2 {
            Some(Finding::warning(
                format!(
                    "A shard with {copies} copies has no witness on {name}, and stops without the {domain} that has most of its voters."
                ),
                &format!(
                    "Run `psdb node replication 2`. Each shard then has a copy in each {domain}, and a witness."
                ),
            ))
        } else {
            (copies > 2 && !is_used).then(|| {
                Finding::warning(
                    format!("No shard has a witness on {name}, because each has {copies} copies."),
                    &format!("Run `psdb node replication 2`, or drain and remove {name}."),
                )
            })
        }
    };
    witnesses().filter_map(judge).collect()
}

fn site<'e>(member: &Member<'e>, has_regions: bool) -> (&'e str, &'e str) {
    (member.region, if has_regions { "" } else { member.zone })
}
