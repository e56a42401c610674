//! A shard with the implicit vector index of an earlier release works until the index is dropped.

use base::IndexId;
use bson::{Bson, doc};
use catalog::{IndexSpec, KeyKind};
use document::pipeline::Pipeline;
use document::{Value, Variables, key};
use query::encoding;
use query::evaluate::{ConfigChange, ReturnDocument, ShardCommand};
use query::execute::{Output, Progress, ShardRead, Slice};
use query::tree::{LogicalPlan, ShardStages};
use storage::KvBatch;

use crate::shard::{Shard, insert_op, pull, request};
use crate::support::context;

/// The `_id`s of the two vectors that are nearest to the origin.
fn nearest(shard: &Shard) -> Vec<i32> {
    let search = doc! { "index": "i", "path": "v", "queryVector": [0, 0], "limit": 2, "exact": true, "similarity": "euclidean" };
    let (given, variables) = ([Bson::from(doc! { "$vectorSearch": search })], Variables::default());
    let parsed = Pipeline::parse(&given, &variables).expect("valid");
    let tree = LogicalPlan::new(Some(Box::default()), &given, parsed, None).optimized(&variables);
    let exchange = tree.expect("plans").exchange.expect("reads the shard");
    let mut request = exchange.read.parse(context()).expect("valid");
    let part = ShardStages::parse(&exchange.stages, &variables).expect("valid");
    part.direct(&mut request);
    let plan = query::plan::plan(shard.state(), &shard.view(), &request).expect("plans");
    let output = Output { part, ..Output::default() };
    let (mut read, mut rows) = (ShardRead::new(plan, Box::new(request), output, shard.view()), Vec::new());
    while pull(&mut read, &Slice::examining(100), &mut rows).expect("runs") != Progress::Done {}
    let found = rows.iter().map(|row| row.document.to_document());
    found.map(|row| row.get_document("d").and_then(|found| found.get_i32("_id")).expect("an id")).collect()
}

#[test]
fn outdated_entries_of_a_vector_index_change_no_result_and_end_with_the_index() {
    let (mut shard, id) = (Shard::new(), IndexId(1));
    let mut spec = IndexSpec::new([("v".to_owned(), KeyKind::Vector)], false).with_id(id);
    spec.options.is_implicit = true;
    let name = spec.name.clone();
    shard.run(&ShardCommand::Configure(ConfigChange::BeginIndex(spec)));
    shard.write(request((1..4).map(|id| insert_op(&doc! { "_id": id, "v": [id, 0] })).collect()));
    // An entry has the number of elements as its field, and three floats and a byte for each element as its payload.
    let (mut batch, mut fields) = (KvBatch::default(), Vec::new());
    key::encode(&Value::Int32(2), &mut fields);
    for document_key in shard.keys(encoding::document_range()) {
        let entry_key = encoding::index_entry_key(id, &fields, &document_key);
        let value = encoding::index_entry_value(&entry_key, fields.len(), &[0; 14]);
        batch.put(entry_key, value);
    }
    shard.apply(&batch);
    shard.forget();

    let moved = doc! { "$set": { "v": [9, 9] } };
    let ops = vec![
        shard.delete_op(&doc! { "_id": 1 }, false, ReturnDocument::None).expect("valid"),
        shard.update_op(&doc! { "_id": 2 }, &moved, false, None, ReturnDocument::None).expect("valid"),
        insert_op(&doc! { "_id": 4, "v": [0, 1] }),
    ];
    shard.write(request(ops));
    assert_eq!(nearest(&shard), [4, 3]);
    assert_eq!(shard.validate().errors, [""; 0]);

    assert_eq!(shard.keys(encoding::index_range(id)).len(), 3);
    shard.drop_index_by_name(&name);
    assert!(shard.keys(encoding::index_range(id)).is_empty());
}
