//! The verdicts for typical workloads.

use std::time::Duration;

use base::MonoTime;
use monitoring::profiler::shape_statistics::{Execution, ShapeStatistics};
use protocol::message::Request;
use protocol::reply::Reply;

use super::*;

const BY_ID: (usize, &str) = (100, "{find: 'c', filter: {_id: 1}}");
const BY_USER: (usize, &str) = (100, "{find: 'c', filter: {user: 1}, sort: {at: -1}, limit: 10}");

/// The statistics of commands that have run so many times, for a millisecond each.
fn workload(commands: &[(usize, &str)]) -> Workload {
    let (statistics, ended) = (ShapeStatistics::default(), MonoTime(Duration::ZERO));
    for (times, text) in commands {
        let body = protocol::literal::parse_document(text).expect("a command");
        let body = document::DocBuf::encode(&body).expect("encodes");
        let request = &Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false };
        let names = ["find", "aggregate", "count", "findAndModify", "insert", "update", "delete"];
        let command =
            names.into_iter().find(|name| text.starts_with(&format!("{{{name}:"))).expect("a command");
        let (reply, offload, elapsed) = (&Reply::new(), &Default::default(), Duration::from_millis(1));
        for connection in 0..*times as u64 {
            statistics.record(&Execution {
                command,
                database: "shop",
                connection,
                request,
                reply,
                offload,
                ended,
                elapsed,
            });
        }
    }
    Workload::merge(statistics.list(ended, None, 60))
}

fn sharded_by(field: &str) -> Layout {
    Layout {
        namespace: "shop.c".to_owned(),
        key: Key { fields: vec![field.to_owned()], pattern: doc! { field: 1 }, unique_ids: false },
        shards: 6,
        nodes: 3,
        unique_keys: vec![vec!["mail".to_owned()]],
        is_time_series: false,
        has_collation: false,
    }
}

fn report(layout: Layout, commands: &[(usize, &str)]) -> Document {
    let mut analysis = Analysis::new(layout, &workload(commands));
    for id in 0..120 {
        let user = format!("u{}", id % 40);
        analysis.observe(DocRef::Tree(
            &doc! { "_id": id, "mail": id, "user": user, "state": id % 2, "day": id % 7, "tags": [id] },
        ));
    }
    analysis.report()
}

/// The suggested command, or else the summary.
fn advice(layout: Layout, commands: &[(usize, &str)]) -> String {
    let report = report(layout, commands);
    let command = report.get_document("suggestion").and_then(|suggestion| suggestion.get_str("command"));
    command.or_else(|_| report.get_str("summary")).expect("has a summary").to_owned()
}

const TO_USER: &str = "psdb reshard shop.c --key '{user: 1}' --unique-ids";

#[test]
fn the_present_key_has_a_row_with_unique_ids_only_if_these_gain_something() {
    let rows = |commands: &[(usize, &str)]| {
        let report = report(sharded_by("user"), commands);
        let candidates = report.get_array("candidates").expect("listed").iter().filter_map(Bson::as_document);
        candidates.filter(|candidate| candidate.get_str("keyText").ok() == Some("{user: 1}")).count()
    };
    assert_eq!((rows(&[BY_USER]), rows(&[BY_USER, BY_ID])), (1, 2));
}

#[test]
fn the_key_is_chosen_for_the_operations_without_a_unique_key() {
    let commands = [
        BY_ID,
        BY_USER,
        (100, "{find: 'c', filter: {mail: 1}}"),
        (100, "{update: 'c', updates: [{q: {_id: 1}, u: {$inc: {n: 1}}}]}"),
        (100, "{update: 'c', updates: [{q: {mail: 1}, u: {$inc: {n: 1}}}]}"),
        (100, "{insert: 'c'}"),
    ];
    let summary = "Reshard by {user: 1}: 100% of the operations would reach one shard, against 83% now.";
    assert_eq!(report(sharded_by("_id"), &commands).get_str("summary").ok(), Some(summary));
    let mut followed = sharded_by("user");
    followed.key.unique_ids = true;
    assert!(
        advice(followed, &commands)
            .ends_with("100% of the operations to one shard. No other key sends more.")
    );
    assert_eq!(advice(sharded_by("user"), &commands), TO_USER, "reads by _id need the option");
}

#[test]
fn inserts_are_no_evidence_and_hide_none() {
    let load = (5_000, "{insert: 'c'}");
    assert!(advice(sharded_by("_id"), &[load, (99, BY_USER.1)]).starts_with("There is too little evidence."));
    assert_eq!(advice(sharded_by("_id"), &[load, BY_USER]), TO_USER);
    assert!(advice(sharded_by("_id"), &[BY_ID, (2, BY_USER.1)]).ends_with("worth a reshard."));
}

#[test]
fn only_one_value_of_the_key_reaches_one_shard() {
    for (command, is_targeted) in [
        ("{count: 'c', query: {$and: [{user: {$eq: 1}}, {at: {$gt: 1}}]}}", true),
        ("{delete: 'c', deletes: [{q: {user: {$in: [1]}}, limit: 0}]}", true),
        ("{aggregate: 'c', pipeline: [{$sort: {at: 1}}, {$match: {user: 1, state: 1}}]}", true),
        ("{aggregate: 'c', pipeline: [{$limit: 1}, {$match: {user: 1}}]}", false),
        ("{find: 'c', filter: {user: {$in: [1, 2]}}}", false),
        ("{find: 'c', filter: {user: /a/}}", false),
        ("{find: 'c', filter: {$or: [{user: 1}, {at: 1}]}}", false),
        ("{find: 'c', filter: {user: 'a'}, collation: {locale: 'en'}}", false),
    ] {
        assert_eq!(advice(sharded_by("_id"), &[(100, command)]) == TO_USER, is_targeted, "{command}");
    }
}

#[test]
fn a_skewed_key_is_not_suggested() {
    for (filter, end) in [
        ("state: 1", "but 50% of the documents have the same value."),
        ("day: 1", "but it has only 7 values."),
        ("'no.such': 1", "but 100% of the documents lack it."),
        ("tags: 1", "but documents have arrays in it."),
        ("state: 1, day: 1", "--key '{day: 1, state: 1}' --unique-ids"),
    ] {
        let advice = advice(sharded_by("_id"), &[(100, &format!("{{find: 'c', filter: {{{filter}}}}}"))]);
        assert!(advice.ends_with(end), "{advice}");
    }
    assert_eq!(advice(sharded_by("state"), &[(100, "{find: 'c'}")]), "psdb reshard shop.c --key '{_id: 1}'");
}

#[test]
fn one_write_of_a_key_rules_it_out() {
    const FORBIDDEN: &str = "but it forbids 1 of the observed writes.";
    for (update, end) in [
        ("{$set: {user: 1}}, multi: true", FORBIDDEN),
        ("{$rename: {owner: 'user'}}, multi: true", FORBIDDEN),
        ("[{$unset: ['at', 'user']}], multi: true", FORBIDDEN),
        ("[{$replaceWith: '$old'}], multi: true", FORBIDDEN),
        ("{$push: {user: 1}}", FORBIDDEN),
        ("{$set: {user: [1]}}", FORBIDDEN),
        ("{$set: {user: 1}}, multi: false", "but 1 of the observed writes set it."),
        ("{$set: {username: 1}}, multi: true", TO_USER),
        ("[{$set: {at: '$user'}}], multi: true", TO_USER),
    ] {
        let advice = advice(
            sharded_by("_id"),
            &[BY_USER, (1, &format!("{{update: 'c', updates: [{{q: {{}}, u: {update}}}]}}"))],
        );
        assert!(advice.ends_with(end), "{update}: {advice}");
    }
}

#[test]
fn a_time_series_keeps_its_rule_for_ids() {
    let layout = Layout { is_time_series: true, ..sharded_by("_id") };
    assert_eq!(advice(layout, &[BY_USER]), "psdb reshard shop.c --key '{user: 1}'");
}

#[test]
fn odd_names_are_quoted() {
    let key = doc! { "it's.\"a\"\n": 1 };
    assert_eq!(protocol::literal::parse_document(&key_text(&key)).ok().as_ref(), Some(&key));
    assert_eq!(
        command_line::reshard("a.b `c`", &key, false),
        r#"psdb reshard 'a.b `c`' --key '{"it'\''s.\"a\"\u000a": 1}'"#
    );
    assert_eq!(
        command_line::reshard("-a.b\n'", &doc! { "a": "hashed" }, false),
        r#"psdb reshard --key '{a: "hashed"}' -- $'-a.b\n\''"#
    );
}

#[test]
fn a_placement_key_spreads_its_large_values() {
    let layout = Layout { shards: 18, ..sharded_by("_id") };
    let key = document::ShardKey::new(["tenant"]);
    let tenant =
        |tenant: Option<i32>| document::DocBuf::encode(&bson::doc! { "tenant": tenant }).expect("encodes");
    let large = vec![key.hash(tenant(Some(0)).as_doc()).expect("is no array")];
    let fit = |value, documents, in_use| {
        let mut skew = skew::Skew::default();
        (0..1_000)
            .for_each(|n| skew.observe(&key, tenant(if n < documents { value } else { Some(n) }).as_doc()));
        cost::fit(&layout, "tenant", (&skew, 1_000), in_use).ok()
    };
    assert_eq!(fit(Some(0), 80, None), Some(Vec::new()));
    assert_eq!(fit(Some(0), 280, None), Some(large.clone()));
    assert_eq!(fit(Some(0), 600, None), None);
    assert_eq!(fit(None, 600, None), Some(Vec::new()));
    assert_eq!(fit(Some(0), 120, Some(&[])), Some(Vec::new()));
    assert_eq!(fit(Some(0), 280, Some(&[])), Some(large.clone()));
    assert_eq!(fit(Some(0), 10, Some(&large)), Some(large.clone()));
}
