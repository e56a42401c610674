//! Nodes join, restart and leave with and without protections.

use base::versions::{Feature, SUPPORTED, Versions};
use base::{Code, NodeId};
use proptest::prelude::*;

use super::tests::{facts, founded_by, run};
use crate::Protection::{Auth, Encryption};
use crate::{Catalog, Command, NodeFacts, Protection, Protections};

/// The facts of a node that uses and waives these.
fn node(name: &str, used: &[Protection], waived: &[Protection]) -> NodeFacts {
    let [used, waived] = [used, waived].map(|list| list.iter().copied().collect());
    NodeFacts { peer: name.into(), protections: Protections { used, waived }, ..facts(name) }
}

fn join(catalog: &mut Catalog, facts: NodeFacts) -> base::Result<()> {
    let token = format!("token {}", catalog.nodes().count());
    run(catalog, &Command::JoinNode { token, facts }).map(drop)
}

fn restart(catalog: &mut Catalog, id: u32, used: &[Protection], waived: &[Protection]) -> base::Result<()> {
    let facts = node(&format!("n{id}"), used, waived);
    run(catalog, &Command::RenewNode { node: NodeId(id), facts }).map(drop)
}

#[test]
fn a_protection_is_turned_on_and_off_node_by_node() {
    let catalog = &mut founded_by(SUPPORTED);
    join(catalog, node("n2", &[Auth], &[])).expect("nothing binds");
    restart(catalog, 2, &[], &[]).expect("n1 has never had it");
    restart(catalog, 2, &[Auth], &[]).expect("a protection may be added");
    assert!(!catalog.requires(Auth));
    restart(catalog, 1, &[Auth, Encryption], &[]).expect("a protection may be added");
    assert!(catalog.requires(Auth) && !catalog.requires(Encryption));

    let refusal = restart(catalog, 2, &[], &[Encryption]).expect_err("it binds");
    assert_eq!(refusal.code, Code::INVALID_OPTIONS);
    assert!(refusal.message.contains("requires --auth of") && refusal.message.contains("--without auth,"));
    assert!(join(catalog, node("n3", &[], &[])).is_err());
    assert!(join(catalog, node("n2", &[], &[])).is_err(), "a node that has lost its disk");

    restart(catalog, 2, &[], &[Auth]).expect("it is waived");
    assert!(restart(catalog, 1, &[], &[]).is_err(), "a waiver is only for its node");
    restart(catalog, 1, &[], &[Auth]).expect("it is waived");
    restart(catalog, 2, &[], &[]).expect("no node has it any more");
}

#[test]
fn nothing_is_stored_before_all_nodes_know_protections() {
    let version = Feature::ClusterProtection.since();
    let catalog = &mut founded_by(Versions::up_to(version.previous()));
    restart(catalog, 1, &[Auth], &[]).expect("accepted");
    join(catalog, node("n2", &[Auth], &[])).expect("accepted");
    assert!(catalog.nodes().all(|node| node.facts.protections.is_empty()));
    run(catalog, &Command::RaiseVersion { to: version }).expect("both support it");
    [1, 2].into_iter().try_for_each(|id| restart(catalog, id, &[Auth], &[])).expect("accepted");
    assert!(catalog.requires(Auth));
}

proptest! {
    #[test]
    fn a_protection_binds_until_no_member_uses_it(steps in prop::collection::vec((0..3, 1..5_u32, 0..3_usize), 1..40)) {
        let catalog = &mut founded_by(SUPPORTED);
        for (action, id, state) in steps {
            let states: [(&[Protection], &[Protection]); 3] = [(&[], &[]), (&[Auth], &[]), (&[], &[Auth])];
            let ((used, waived), was_bound) = (states[state], catalog.requires(Auth));
            let outcome = match action {
                0 => join(catalog, node(&format!("n{id}"), used, waived)),
                1 => restart(catalog, id, used, waived),
                _ => run(catalog, &Command::RemoveNode { node: NodeId(id), keeps_quorums: false }).map(drop),
            };
            if outcome.is_err_and(|error| error.code == Code::INVALID_OPTIONS) {
                prop_assert!(was_bound && state == 0);
            }
            let is_used = catalog.nodes().any(|node| node.is_member() && node.facts.protections.used.contains(Auth));
            prop_assert!(!was_bound || catalog.requires(Auth) == is_used);
        }
    }
}
