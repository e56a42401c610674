//! Which statements share a shape, and what the table keeps of them.

use document::DocBuf;
use protocol::literal::parse_document;

use super::*;

fn request(command: &str) -> (&'static str, Request) {
    let body = parse_document(command).expect("a command");
    let names = ["find", "aggregate", "count", "findAndModify", "insert", "update", "delete", "bulkWrite"];
    let name = names.into_iter().find(|name| body.contains_key(name)).expect("a known command");
    let body = DocBuf::encode(&body).expect("encodes");
    (name, Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false })
}

fn run(statistics: &ShapeStatistics, times: usize, command: &str) {
    let (name, request) = request(command);
    for connection in 0..times {
        statistics.record(&Execution {
            command: name,
            database: "shop",
            connection: connection as u64,
            request: &request,
            reply: &Reply::new(),
            offload: &Offload::default(),
            ended: minute(0),
            elapsed: Duration::from_millis(1),
        });
    }
}

fn minute(number: u64) -> MonoTime {
    MonoTime(Duration::from_mins(number))
}

/// The statistics of commands that have run so many times, for a millisecond each.
pub(crate) fn workload(commands: &[(usize, &str)]) -> Workload {
    let statistics = ShapeStatistics::default();
    commands.iter().for_each(|(times, command)| run(&statistics, *times, command));
    Workload::merge(statistics.list(minute(0), None, 60))
}

#[test]
fn statements_that_differ_in_values_share_a_shape_without_them() {
    let commands = [
        "{find: 'c', filter: {a: VALUE, b: {$in: [1, 2, VALUE]}}, sort: {at: -1}, comment: VALUE}",
        "{find: 'c', filter: {a: VALUE, b: {$in: [1, 2, VALUE]}}, sort: {at: 1}}",
        "{find: 'c', filter: {a: /secret/}}",
        "{find: 'c', filter: {a: /^secret/}}",
        "{find: 'c', filter: {a: {$regex: '^secret'}}}",
        "{find: 'c', filter: {a: VALUE}}",
        "{find: 'c', limit: 1, filter: {_id: {secret: VALUE}}}",
        "{find: 'c', filter: {_id: {$gt: VALUE}}}",
        "{find: 'c', filter: {_id: VALUE, a: 1}}",
        "{find: 'd', filter: {a: VALUE}}",
        "{find: 'c', filter: {sort: VALUE, key: {$eq: {$sort: VALUE}}}}",
        "{aggregate: 'c', pipeline: [{$match: {a: VALUE}}, {$set: {b: '$secret'}}], let: {hint: VALUE}}",
        "{update: 'c', updates: [{q: {}, u: {secret: VALUE}}]}",
        "{update: 'c', updates: [{q: {}, u: {$set: {a: {secret: VALUE}, 'b.1secret': [VALUE]}}}]}",
        "{insert: 'c', documents: [{secret: VALUE}]}",
    ];
    let statistics = ShapeStatistics::default();
    for (command, value) in commands.iter().flat_map(|command| [(command, "'secret'"), (command, "7")]) {
        run(&statistics, 1, &command.replace("VALUE", value));
    }
    let listed = statistics.list(minute(0), None, 60);
    assert_eq!(listed.len(), commands.len() + 1);
    for ShapeReport { shape, totals, .. } in Workload::merge(listed).shapes {
        let kept = shape.command.to_document().to_string();
        assert!(totals.count == 2 && !kept.contains("secret"), "{kept}");
    }
}

#[test]
fn a_read_has_the_shape_that_it_has_among_slow_operations() {
    let command = "{find: 'c', filter: {$or: [{a: 1}, {b: {$in: [1, 2]}}, {c: /x/}]}, sort: {at: -1}, limit: 9, lsid: {}}";
    let (name, request) = request(command);
    assert_eq!(workload(&[(1, command)]).shapes[0].shape.text(), crate::profiler::shape::of(name, &request));
}

#[test]
fn each_statement_of_a_batch_counts_with_its_part_of_the_time() {
    let update = "{update: 'c', updates: [{q: {a: 1}, u: {$inc: {n: 1}}}, {q: {b: 1}, u: {$inc: {n: 1}}}]}";
    let bulk =
        "{bulkWrite: 1, nsInfo: [{ns: 'x.y'}, {ns: 'shop.c'}], ops: [{insert: 0}, {insert: 0}, {insert: 0},
        {update: 1, filter: {a: 2}, updateMods: {$inc: {n: 1}}}]}";
    let shapes = workload(&[(1, update), (1, bulk)]).shapes;
    let seen = Vec::from_iter(shapes.iter().map(|ShapeReport { shape, totals, .. }| {
        (shape.namespace.as_str(), totals.count, totals.micros.sum)
    }));
    assert_eq!(seen, [("shop.c", 2, 750), ("x.y", 1, 750), ("shop.c", 1, 500)]);
}

#[test]
fn a_period_has_only_its_own_statements() {
    let statistics = ShapeStatistics::default();
    for (at, times) in [(0, 1_000), (1_000, 100), (1_970, 10), (1_999, 1)] {
        run(&statistics, times, "{find: 'c'}");
        statistics.collect(minute(at));
    }
    let count = |period_s| {
        Workload::merge(statistics.list(minute(2_000), Some("shop.c"), period_s)).shapes[0].totals.count
    };
    assert_eq!([300, 3_600, u32::MAX].map(count), [1, 11, 111]);
}

#[test]
fn a_flood_of_shapes_is_bounded_and_displaces_no_frequent_one() {
    let statistics = ShapeStatistics::default();
    for round in 0..3 {
        run(&statistics, 5, &format!("{{find: 'frequent{round}'}}"));
        (0..1_500).for_each(|number| {
            run(&statistics, 1, &format!("{{find: 'c', filter: {{f{round}_{number}: 1}}}}"))
        });
        statistics.collect(minute(round));
    }
    let Workload { shapes, others } = Workload::merge(statistics.list(minute(3), None, 3_600));
    assert!(shapes.len() <= SETS * WAYS && shapes[..3].iter().all(|report| report.totals.count == 5));
    assert_eq!(shapes.iter().map(|report| report.totals.count).sum::<u64>() + others.count, 3 * 1_505);
}

#[test]
fn a_large_statement_is_cut_and_keeps_its_options() {
    let fields = Vec::from_iter((0..2_000).map(|number| format!("f{number}: 1"))).join(", ");
    let shapes =
        workload(&[(1, &format!("{{update: 'c', updates: [{{q: {{{fields}}}, multi: true}}]}}"))]).shapes;
    assert_eq!(shapes[0].shape.statement().get_bool("multi").ok(), Some(true));
}
