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
fn workload(commands: &[(usize, &str)]) -> Workload {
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
        "{aggregate: 'c', pipeline: [{$match: {a: VALUE}}, {$set: {b: {$literal: '$secret'}}}], let: {hint: VALUE}}",
        "{aggregate: 'c', pipeline: [{$match: {a: '$secret', b: {$eq: {$expr: '$secret'}}}}, {$documents: [{from: VALUE, a: '$secret'}]}]}",
        "{aggregate: 'c', pipeline: [{$set: {from: VALUE, sortBy: VALUE, a: '$2secret', b: '$a$secret', c: {$push: {field: VALUE}}}}]}",
        "{aggregate: 'c', pipeline: [{$bucket: {groupBy: '$a', boundaries: [VALUE], default: VALUE}}, {$project: {a: VALUE}}]}",
        "{aggregate: 'c', pipeline: [{$lookup: {from: 'd', let: {as: VALUE}, pipeline: [{$match: {from: VALUE}}]}}]}",
        "{aggregate: 'c', pipeline: [{$search: {moreLikeThis: {like: {path: VALUE}}, text: {path: 't', query: VALUE}}}]}",
        "{aggregate: 'c', pipeline: [{$searchMeta: {facet: {facets: {sort: {path: 'n', boundaries: [VALUE], default: VALUE}}}}}]}",
        "{aggregate: 'c', pipeline: [{$vectorSearch: {path: 'v', filter: {path: VALUE}, queryVector: [VALUE]}}]}",
        "{find: 'c', filter: {$expr: {$eq: ['$a', VALUE]}}, projection: {a: {$elemMatch: {b: '$secret'}}}}",
        "{update: 'c', updates: [{q: {}, u: {secret: VALUE}}]}",
        "{update: 'c', updates: [{q: {}, u: {$set: {a: {secret: VALUE}, 'b.1secret': [VALUE]}}}]}",
        "{update: 'c', updates: [{q: {}, u: {$pull: {items: {sku: VALUE}}}}]}",
        "{update: 'c', updates: [{q: {}, u: {$pull: {items: {price: {$lt: VALUE}}}}}]}",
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
    for command in commands.iter().filter(|command| !command.contains("secret: ")) {
        let (name, request) = request(&command.replace("VALUE", "'secret'"));
        let logged = crate::profiler::shape::of(name, &request);
        assert!(!logged.contains("secret"), "{logged}");
    }
}

#[test]
fn reports_that_differ_in_a_path_or_a_collection_have_different_shapes() {
    for stage in [
        "{$group: {_id: '$NAME', n: {$sum: 1}}}",
        "{$group: {_id: null, n: {$sum: {$cond: [{$gt: ['$a', 1]}, 0, '$NAME']}}}}",
        "{$group: {_id: null, n: {$top: {sortBy: {a: 1}, output: [1, 2, 3, '$NAME']}}}}",
        "{$sortByCount: '$NAME'}",
        "{$sortByCount: '$NAME.$id'}",
        "{$set: {a: [{k: 1}, {k: 2}, {k: [3, '$NAME']}]}}",
        "{$search: {text: {path: 't', query: 'q', synonyms: 'NAME'}}}",
        "{$searchMeta: {facet: {facets: {value: {type: 'string', path: 'NAME'}}}}}",
        "{$project: {a: {b: '$$ROOT.NAME'}}}",
        "{$replaceWith: {$getField: 'NAME'}}",
        "{$match: {$or: [{a: 1}, {b: 1}, {$expr: {$gt: ['$a', '$NAME']}}]}}",
        "{$unwind: '$NAME'}",
        "{$unwind: {path: '$NAME'}}",
        "{$unset: ['a', 'b', 'NAME']}",
        "{$lookup: {from: 'NAME', localField: 'a', foreignField: 'b', as: 'c'}}",
        "{$lookup: {from: 'd', localField: 'a', foreignField: 'NAME', as: 'c'}}",
        "{$lookup: {from: 'd', pipeline: [{$limit: 1}, {$skip: 1}, {$count: 'NAME'}], as: 'c'}}",
        "{$graphLookup: {from: 'd', startWith: '$NAME'}}",
        "{$unionWith: 'NAME'}",
        "{$facet: {a: [{$limit: 1}, {$skip: 1}, {$bucketAuto: {groupBy: '$NAME', buckets: 2}}]}}",
        "{$setWindowFields: {partitionBy: '$NAME'}}",
        "{$merge: {into: {db: 'd', coll: 'NAME'}}}",
        "{$out: 'NAME'}",
        "{$search: {compound: {must: [{}, {}, {text: {path: ['t', 'NAME'], query: 'q'}}]}}}",
        "{$rankFusion: {input: {pipelines: {a: [{$vectorSearch: {index: 'NAME'}}]}}}}",
    ] {
        let commands = ["city", "state"]
            .map(|name| format!("{{aggregate: 'c', pipeline: [{}]}}", stage.replace("NAME", name)));
        let shapes = workload(&[(2, &commands[0]), (1, &commands[1])]).shapes;
        assert_eq!(shapes.len(), 2, "{stage}");
        let (name, request) = request(&commands[0]);
        let text = shapes[0].shape.text();
        assert!(text.contains("city") && text == crate::profiler::shape::of(name, &request), "{text}");
    }
}

#[test]
fn the_length_of_a_list_of_constants_in_an_expression_makes_no_shape() {
    let commands = ["1, 2", "1, 2, 3, 4"]
        .map(|list| format!("{{find: 'c', filter: {{$expr: {{$in: ['$a', [{list}]]}}}}}}"));
    let shapes = workload(&[(1, &commands[0]), (1, &commands[1])]).shapes;
    assert_eq!(
        Vec::from_iter(shapes.iter().map(|report| report.shape.text())),
        [r#"{ find: "c", filter: { $expr: { $in: ["$a", [?]] } } }"#]
    );
}

#[test]
fn the_length_of_a_list_of_documents_or_arrays_without_paths_makes_no_shape() {
    for constant in ["{k: 1, l: ['x']}", "[1, 2]", "{$literal: '$a'}"] {
        let commands = [2, 5].map(|length| {
            let list = vec![constant; length].join(", ");
            format!("{{find: 'c', filter: {{$expr: {{$in: ['$a', [{list}]]}}}}}}")
        });
        let shapes = workload(&[(1, &commands[0]), (1, &commands[1])]).shapes;
        assert_eq!(shapes.len(), 1, "{constant}");
        let (name, request) = request(&commands[1]);
        assert_eq!(shapes[0].shape.text(), crate::profiler::shape::of(name, &request));
    }
}

#[test]
fn the_direction_of_a_sort_makes_a_shape_but_its_type_does_not() {
    for stage in ["{$sort: {a: WAY}}", "{$search: {exists: {path: 'a'}, sort: {a: WAY}}}"] {
        let commands = ["1", "1.0", "NumberLong(1)", "-1", "-1.0"]
            .map(|way| format!("{{aggregate: 'c', pipeline: [{}]}}", stage.replace("WAY", way)));
        let shapes = workload(&Vec::from_iter(commands.iter().map(|command| (1, command.as_str())))).shapes;
        assert_eq!(Vec::from_iter(shapes.iter().map(|report| report.totals.count)), [3, 2], "{stage}");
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
