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
const SERVING_THREAD_IDS_MAX: usize = 20_000;

/// The ids of a command's latest attempt on this node, in the order of `WriteCommand::generated_ids`.
#[derive(Default)]
pub(super) struct GeneratedIds(Vec<[u8; 12]>);

impl GeneratedIds {
    /// Gives the inserts of an attempt ids that belong to their shards. Keeps the ids up to the first that does not fit, and draws the
    /// later ids again, so that all ascend.
    pub(super) async fn fit(
        &mut self,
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
        let (mut ids, mut are_kept) = (Vec::with_capacity(command.generated_ids.len()), true);
        for at in command.generated_ids.clone() {
            let statement = command.statement_id(at).to_le_bytes();
            let identity = [&session.0[..], &number.to_le_bytes(), &statement].concat();
            let home = map.owner(document::key::hash(&identity)).shard;
            let Some(WriteStatement::Insert(document)) = command.statements.get_mut(at) else { continue };
            let mut bytes = document.bytes().to_vec();
            let given = bytes[ID_BYTES].try_into().expect("an ObjectId has twelve bytes");
            let mut hash_with = |id: [u8; 12]| {
                bytes[ID_BYTES].copy_from_slice(&id);
                key.hash(DocRef::Raw(RawDoc::new(&bytes))).ok()
            };
            let mut id = self.0.get(ids.len()).copied().unwrap_or(given);
            // Other fields may decide the shard. The route reports an invalid shard key.
            let is_free = hash_with(id.map(|byte| !byte)) == hash_with(id);
            let mut fits = |id| hash_with(id).is_none_or(|hash| is_free || map.owner(hash).shard == home);
            are_kept &= fits(id);
            let mut is_chosen = are_kept;
            while !is_chosen {
                cx.interrupt.check()?;
                id = cluster.ids.new_object_id().bytes();
                is_chosen = fits(id);
            }
            ids.push(id);
            *document = DocBuf::from_validated(bytes.into());
        }
        self.0 = ids;
        Ok(())
    }
}
