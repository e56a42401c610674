//! Documents at the limit of nesting, which depends on the cluster's version.

use base::Code;
use base::limits::{NESTING_MAX, STACK_BYTES};

use bson::{Document, doc};
use router::command::UpdateStatement;

use crate::support::{Node, set, things};

/// A document with this many levels.
fn nested(levels: usize) -> Document {
    (1..levels).fold(doc! { "a": 1 }, |inner, _| doc! { "a": inner })
}

/// Runs a test on a thread with the stack of a server's.
fn on_server_stack(test: impl Future<Output = ()> + Send + 'static) {
    let run = || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(test)
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("starts").join().expect("passes");
}

#[test]
fn updates_and_pipelines_store_what_the_limit_allows_and_no_more() {
    let levels = NESTING_MAX;
    on_server_stack(async move {
        let node = Node::new().await;
        node.insert([doc! { "_id": 1 }]).await;
        let path = |parts: usize| vec!["a"; parts].join(".");
        for (id, upsert) in [(1, false), (2, true)] {
            let setting = |parts| UpdateStatement {
                upsert,
                ..set(doc! { "_id": id }, doc! { "$set": { path(parts): 1 } })
            };
            let refused = node.update(setting(levels + 1)).await;
            assert_eq!(refused.write_errors[0].1.code, Code::OVERFLOW);
            assert_eq!(node.update(setting(levels)).await.n, 1);
        }
        let found = node.all(doc! { path(levels): 1 }).await;
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].get_document("a").ok(), Some(&nested(levels - 1)));
        node.validates().await;

        node.aggregate(vec![doc! { "$out": "copy" }]).await;
        assert_eq!(node.all_of("copy").await, found);
        let deeper = vec![doc! { "$project": { "b": { "b": "$a" } } }, doc! { "$out": "deeper" }];
        assert_eq!(node.try_aggregate(things(), deeper).await.expect_err("is too deep").code, Code::OVERFLOW);
    });
}
