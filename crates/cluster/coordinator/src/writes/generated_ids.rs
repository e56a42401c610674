//! Retryable inserts whose `_id` the server generates (`docs/decisions/087-ids-that-the-server-makes.md`).
//!
//! Each attempt at such an insert has another `_id`, whose hash may belong to another shard. But only the shard of the first attempt has
//! the retry record. So the identity of the statement chooses the shard, and the router draws ids until one belongs to that shard.
//! On average, that takes as many ids as the collection has shards.
//!
//! Always holds: all attempts go to the owner of one hash. After a reshard, the new owner of that hash has inherited the retry record.

use base::Result;
use catalog::CollectionRecord;
use cluster::command::{WriteCommand, WriteStatement};
use cluster::resolve::shard_key;
use cluster::{Cluster, OperationContext};
use document::value::RawDoc;
use document::{DocBuf, DocRef};

/// Where a document has the value of its `_id`, if that is an ObjectId and the first field.
const ID_BYTES: std::ops::Range<usize> = 9..21;
/// The most ids that a command may expect to draw on the threads that serve connections.
const SERVING_THREAD_IDS_MAX: usize = 2_000;

/// Replaces the generated ids of a command, so that each attempt at an insert goes to the same shard. The ids still ascend.
pub(super) async fn fit_to_shards(
    cluster: &Cluster,
    cx: &OperationContext,
    record: &CollectionRecord,
    command: &mut WriteCommand,
) -> Result<()> {
    let (map, key) = (&record.shard_map, shard_key(record));
    let (Some((session, number)), 2..) = (cx.session.zip(cx.txn_number), map.shards.len()) else {
        return Ok(());
    };
    if command.generated_ids.len() * map.shards.len() > SERVING_THREAD_IDS_MAX {
        cluster.threads.offload(cx).await;
    }
    for at in command.generated_ids.clone() {
        let identity =
            [&session.0[..], &number.to_le_bytes(), &command.statement_id(at).to_le_bytes()].concat();
        let home = map.owner(document::key::hash(&identity)).shard;
        let Some(WriteStatement::Insert(document)) = command.statements.get_mut(at) else { continue };
        let (mut bytes, mut previous) = (document.bytes().to_vec(), None);
        loop {
            cx.interrupt.check()?;
            let id = bytes.get_mut(ID_BYTES).expect("this node has written the field");
            id.copy_from_slice(&cluster.ids.new_object_id().bytes());
            // The route reports an invalid shard key. If the hash stays the same, other fields decide the shard.
            let Ok(hash) = key.hash(DocRef::Raw(RawDoc::new(&bytes))) else { break };
            if map.owner(hash).shard == home || previous.replace(hash) == Some(hash) {
                break;
            }
        }
        *document = DocBuf::from_validated(bytes.into());
    }
    Ok(())
}
