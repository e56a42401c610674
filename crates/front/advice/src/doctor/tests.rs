//! Each test spoils one thing in a cluster that is ready.

use monitoring::history::DiskSpace;

use super::finding::DAY_S;
use super::*;

const NOW_S: i64 = 1_800_000_000;
const GIB: u64 = 1 << 30;

/// Nodes n1, n2, ... on these machines, with 100 usable GiB each. The first three have a shard. `change` applies to n2.
fn cluster(machines: &str, change: impl Fn(&mut NodeSetup)) -> Evidence {
    let (mut nodes, mut space) = (Vec::new(), Vec::new());
    for (number, machine) in (1..).zip(machines.chars()) {
        let mut setup = NodeSetup {
            has_former_data: false,
            machine: Some(machine.to_string()),
            is_exposed: true,
            requires_sign_in: true,
            access: AccessSetup { has_audit_log: true, password_length_min: 12, digests: Default::default() },
            requires_tls: true,
            is_insecure: false,
            has_test_commands: false,
            disk_reserve_bytes: 1 << 30,
            wall_ms: NOW_S * 1_000,
            certificates: vec![CertificateExpiry {
                option: Some("--tls-cert".to_owned()),
                expiry_s: Some(NOW_S + 60 * DAY_S),
            }],
        };
        if number == 2 {
            change(&mut setup);
        }
        let (name, setup) = (format!("n{number}"), bson::serialize_to_document(&setup).expect("a document"));
        nodes.push(doc! { "name": &name, "storage": true, "diskFreeBytes": 101_i64 << 30, "setup": setup, "encryption": {} });
        space.push((name, vec![Some(DiskSpace::default()); 180]));
    }
    let health = doc! {
        "answeredBy": "n1",
        "replicationFactor": 3_i64,
        "nodes": nodes,
        "survives": { "summary": "the loss of any one node" },
        "collections": [{ "shards": [{ "voters": [0, 1, 2], "copies": 3 }] }],
        "backups": [{ "location": "s3://b", "ageSeconds": 3_i64, "verifiedAgeSeconds": DAY_S }],
    };
    let review = Review { guessed: Some(Default::default()), ..Review::default() };
    Evidence {
        health,
        review,
        asked_ms: NOW_S * 1_000..=NOW_S * 1_000,
        reach: Document::new(),
        users: 1,
        space: space.into_iter().collect(),
    }
}

fn ready() -> Evidence {
    cluster("abc", |_| ())
}

/// The findings that are not `ok`, one in a line.
fn complaints(evidence: &Evidence) -> String {
    let reply = examine(evidence);
    let found =
        Vec::from_iter(documents(&reply, "findings").filter(|finding| text(finding, "state") != "ok"));
    assert!(found.iter().all(|finding| !text(finding, "remedy").is_empty()));
    assert_eq!(
        reply.get_bool("ready").ok(),
        Some(found.iter().all(|finding| text(finding, "state") == "warning"))
    );
    Vec::from_iter(
        found.iter().map(|finding| format!("{}: {}", text(finding, "state"), text(finding, "message"))),
    )
    .join("\n")
}

#[test]
fn a_ready_cluster_passes_every_check() {
    let reach = doc! { "seconds": 86_400_i64, "retentionSeconds": 86_400_i64, "complete": true };
    let reply = examine(&Evidence { reach, ..ready() });
    assert_eq!(text(&reply, "summary"), "Ready for production");
    // The check `settings` has findings only if health offers a setting, and `witnesses` only if something is wrong.
    assert_eq!(documents(&reply, "findings").count(), CHECKS.len() - 2);
}

#[test]
fn nothing_is_called_fine_for_a_node_that_has_not_reported() {
    let mut evidence = ready();
    evidence.health.get_array_mut("nodes").expect("nodes")[2] = doc! { "name": "n3", "storage": true }.into();
    assert_eq!(complaints(&evidence), ["unknown: On n3, this could not be checked."; 6].join("\n"));
    assert_eq!(text(&examine(&evidence), "summary"), "Not known to be ready for production: 6 not checked");
}

#[test]
fn a_warning_fails_only_a_strict_examination() {
    let mut evidence = ready();
    evidence.review.is_strict = true;
    assert_eq!(complaints(&evidence), "");
    evidence.review.lax_schemas.push("hr.people".to_owned());
    assert!(complaints(&evidence).starts_with("problem: The validation of hr.people"));
    evidence.review.is_strict = false;
    assert!(complaints(&evidence).starts_with("warning: The validation of hr.people"));
}

#[test]
fn data_that_is_not_under_the_current_key_is_named() {
    let with = |state: Bson, is_strict| {
        let mut evidence = ready();
        evidence.review.is_strict = is_strict;
        let node = &mut evidence.health.get_array_mut("nodes").expect("nodes")[1];
        node.as_document_mut().expect("a node").insert("encryption", state);
        complaints(&evidence)
    };
    assert_eq!(with(Bson::Null, false), "warning: On n2, the data directory is not encrypted.");
    assert_eq!(with(Bson::Null, true), "problem: On n2, the data directory is not encrypted.");
    assert_eq!(
        with(doc! { "isRewriting": true, "outdatedBytes": 700_i64 }.into(), false),
        "warning: On n2, 700 bytes are not yet under the current key."
    );
    assert!(
        with(doc! { "outdatedFolders": ["aside"] }.into(), true).starts_with("problem: On n2, aside may")
    );
}

#[test]
fn a_zone_with_a_majority_is_named() {
    let mut evidence = ready();
    let zone =
        doc! { "count": 2, "survives": false, "because": "zone a has 2 of the 3 voters of the catalog" };
    evidence.health.get_document_mut("survives").expect("there").insert("zone", zone);
    assert_eq!(
        complaints(&evidence),
        "warning: The cluster survives the loss of any one node. It does not survive that of every zone: zone a has 2 of the 3 voters \
         of the catalog."
    );
}

#[test]
fn one_node_is_enough_for_a_finding() {
    let with = |change: fn(&mut NodeSetup)| complaints(&cluster("abc", change));
    assert_eq!(
        with(|node| node.requires_tls = false),
        "problem: On n2, clients on other machines can connect without TLS."
    );
    assert!(with(|node| node.requires_sign_in = false).starts_with("problem: On n2, clients can read"));
    assert_eq!(with(|node| node.is_insecure = true), "problem: On n2, security is waived.");
    assert_eq!(with(|node| node.machine = None), "unknown: On n2, the machine cannot be identified.");
    assert_eq!(with(|node| node.wall_ms += 2_000), "");
    assert_eq!(
        with(|node| node.wall_ms += 5_000),
        "warning: On n2, the clock is 5 seconds ahead of that of n1."
    );
    assert_eq!(
        with(|node| node.wall_ms -= 300_000),
        "problem: On n2, the clock is 5 minutes behind that of n1."
    );
    assert_eq!(
        with(|node| node.disk_reserve_bytes = i64::MAX),
        "problem: On n2, the disk has no space beyond its reserve."
    );
    for (days, state, end) in [
        (Some(20), "warning", "expires in 20 days"),
        (Some(6), "problem", "expires in 6 days"),
        (Some(-1), "problem", "has expired"),
        (None, "unknown", "cannot be read"),
    ] {
        let evidence =
            cluster("abc", |node| node.certificates[0].expiry_s = days.map(|days| NOW_S + days * DAY_S));
        assert_eq!(complaints(&evidence), format!("{state}: On n2, the certificate of --tls-cert {end}."));
    }
}

#[test]
fn a_slow_answer_is_no_wrong_clock() {
    let evidence = Evidence { asked_ms: NOW_S * 1_000..=(NOW_S + 3) * 1_000, ..ready() };
    assert!(complaints(&evidence).starts_with("unknown: On n2 and n3, the clock could not be compared"));
}

#[test]
fn nodes_of_one_machine_are_lost_together() {
    let on = |machines| complaints(&cluster(machines, |_| ()));
    assert!(on("aaa").starts_with("problem: All copies are on one machine"));
    assert!(on("aab").starts_with("problem: All copies are on two machines"));
    assert_eq!(on("aabc"), "problem: n1 and n2 share a machine, whose loss stops 1 shard.");
    assert!(on("abca").starts_with("warning: n1 and n4 share a machine"));
}

#[test]
fn a_backup_must_be_recent_whole_and_verified() {
    for (change, expected) in [
        (doc! { "verifiedAgeSeconds": null }, "problem: The backup in s3://b has never been verified."),
        (
            doc! { "verifiedAgeSeconds": 9 * DAY_S },
            "warning: The backup in s3://b was last verified 9 days ago.",
        ),
        (doc! { "ageSeconds": 3 * DAY_S }, "problem: The backup in s3://b is 3 days old."),
        (doc! { "ageSeconds": null }, "problem: The backup in s3://b cannot restore anything yet."),
        (doc! { "state": "stopped" }, "problem: The backup in s3://b is 3 seconds old, and has stopped."),
        (doc! { "damage": "a file is missing" }, "problem: The backup in s3://b is damaged."),
    ] {
        let mut evidence = ready();
        evidence.health.get_array_mut("backups").expect("backups")[0]
            .as_document_mut()
            .expect("one")
            .extend(change);
        assert_eq!(complaints(&evidence), expected);
    }
}

#[test]
fn the_days_of_a_disk_follow_its_trend_and_not_its_compactions() {
    let with = |minutes: u64, free_at_age: fn(u64) -> u64| {
        let mut evidence = ready();
        let history =
            (0..minutes).map(|age| Some(DiskSpace { stored_bytes: 0, free_bytes: free_at_age(age) }));
        evidence.space.insert("n2".to_owned(), history.collect());
        complaints(&evidence)
    };
    assert_eq!(
        with(180, |age| age * GIB / 60),
        "problem: On n2, the disk is full in 4 days at the recent rate."
    );
    assert_eq!(
        with(30, |age| age * GIB / 300),
        "warning: On n2, the disk is full in 20 days at the recent rate."
    );
    assert_eq!(with(180, |age| if age < 20 { GIB } else { 50 * GIB }), "");
    assert!(with(29, |_| GIB).starts_with("unknown: On n2, there are too few measurements"));
}

/// Two copies and a witness, with a node in each of these zones. n3 is only a witness.
fn witnessed(machines: &str, zones: &str) -> Evidence {
    let mut evidence = cluster(machines, |_| ());
    for (node, zone) in evidence.health.get_array_mut("nodes").expect("nodes").iter_mut().zip(zones.chars()) {
        let node = node.as_document_mut().expect("a node");
        let is_witness = text(node, "name") == "n3";
        node.extend(doc! { "zone": zone.to_string(), "witness": is_witness, "storage": !is_witness });
    }
    with_shard(evidence, doc! { "voters": [0, 1, 2], "copies": 2, "witness": 2 })
}

fn with_shard(mut evidence: Evidence, shard: Document) -> Evidence {
    evidence.health.insert("collections", vec![doc! { "shards": [shard] }]);
    evidence
}

#[test]
fn a_witness_needs_its_own_machine_and_site_and_two_copies() {
    assert_eq!(complaints(&witnessed("abc", "xyz")), "");
    assert_eq!(complaints(&witnessed("abc", "xxx")), "");
    let three = || doc! { "voters": [0, 1, 3], "copies": 3 };
    let mut behind = witnessed("abc", "xyz");
    behind.health.insert("counts", doc! { "missingWitnesses": 1_i64 });
    for (evidence, expected) in [
        (witnessed("abb", "xyz"), "problem: All copies and witnesses are on two machines"),
        (witnessed("abc", "xyy"), "warning: The witness n3 shares its zone"),
        (
            with_shard(witnessed("abc", "xyz"), doc! { "copies": 2 }),
            "problem: There is no witness for 1 shard",
        ),
        (behind, "problem: A copy or the witness of 1 shard"),
        (
            with_shard(witnessed("abcd", "xyzx"), three()),
            "warning: A shard with 3 copies has no witness on n3",
        ),
        (with_shard(witnessed("abcd", "xxzx"), three()), "warning: No shard has a witness on n3"),
    ] {
        let found = complaints(&evidence);
        assert!(found.starts_with(expected) && found.lines().count() == 1, "{found}");
    }
}

#[test]
fn an_upgraded_cluster_with_two_copies_is_offered_witnesses_once() {
    let mut evidence = with_shard(ready(), doc! { "voters": [0], "copies": 2 });
    let offer = doc! { "setting": "witnesses", "command": "psdb node replication 2" };
    evidence.health.extend(doc! { "replicationFactor": 2_i64, "recommendations": [offer] });
    assert!(complaints(&evidence).starts_with("problem: The replication factor is 2, and was set before"));
    assert_eq!(examine(&evidence).to_string().matches("psdb node replication 2").count(), 1);
}

#[test]
fn a_problem_of_the_health_keeps_its_command() {
    let mut evidence = ready();
    evidence
        .health
        .insert("problems", vec![doc! { "advice": "Give n2 up.", "command": "psdb node remove n2" }]);
    assert!(examine(&evidence).to_string().contains("Give n2 up. `psdb node remove n2`"));
}
