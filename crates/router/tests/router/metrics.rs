//! What operations report about their work.

use bson::doc;
use router::{Backend, QueryMetrics};

use crate::support::{Node, set};

#[tokio::test]
async fn a_node_counts_what_reads_and_writes_examine() {
    let node = Node::new().await;
    node.insert((0..5).map(|id| doc! { "_id": id, "a": id })).await;
    assert_eq!(node.router.query_metrics(), QueryMetrics::default());
    node.aggregate(vec![doc! { "$sort": { "a": 1 } }]).await;
    let scanned = QueryMetrics { docs_examined: 5, collection_scans: 1, sorts: 1, ..QueryMetrics::default() };
    assert_eq!(node.router.query_metrics(), scanned);
    node.update(set(doc! { "_id": 1 }, doc! { "$set": { "b": 1 } })).await;
    assert_eq!(node.router.query_metrics(), QueryMetrics { keys_examined: 1, docs_examined: 6, ..scanned });
}
