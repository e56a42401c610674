//! Retryable inserts whose `_id` the server generates (`docs/decisions/087-ids-that-the-server-makes.md`).
//!
//! Each attempt at such an insert has another `_id`, whose hash may belong to another shard. But only the shard of the first attempt has
//! the retry record. So the identity of the statement chooses the shard, and the router draws ids until one belongs to that shard.
//! On average, that takes as many ids as the collection has shards.
//!
//! Always holds: all attempts go to the owner of one hash. After a reshard, the new owner of that hash has inherited the retry record.
//! If that owner has too few hashes to draw an id for it, the attempt is refused.

use base::{Code, Error, Result, ShardId};
use catalog::CollectionRecord;
use cluster::command::{WriteCommand, WriteStatement};
use cluster::resolve::shard_key;
use cluster::{Cluster, OperationContext};
use document::value::RawDoc;
use document::{DocBuf, DocRef};

/// Where a document has the value of its `_id`, if that is an ObjectId and the first field.
const ID_BYTES: std::ops::Range<usize> = 9..21;
/// An id for a shard with fewer hashes would take over 65,000 draws.
const HOME_HASHES_MIN: u64 = u64::MAX >> 16;
/// The work between two checks of the deadline, in bytes of documents whose shard key is hashed. A draw adds `DRAW_BYTES` to that.
const SLICE_BYTES: usize = 8 << 20;
const DRAW_BYTES: usize = 512;

/// The ids of a command's latest attempt on this node, in the order of `WriteCommand::generated_ids`.
#[derive(Default)]
pub(super) struct GeneratedIds(Vec<[u8; 12]>);

impl GeneratedIds {
    /// Gives the inserts of an attempt ids that belong to their shards. Keeps the ids up to the first that does not fit, and draws the
    /// later ids again, so that all ascend. Fails with `QueryPlanKilled` (175) if a shard is too narrow.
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
        let (mut ids, mut are_kept) = (Vec::with_capacity(command.generated_ids.len()), true);
        let mut work = 0;
        for at in command.generated_ids.clone() {
            let statement = command.statement_id(at).to_le_bytes();
            let identity = [&session.0[..], &number.to_le_bytes(), &statement].concat();
            let home = map.owner(document::key::hash(&identity));
            let Some(WriteStatement::Insert(document)) = command.statements.get_mut(at) else { continue };
            let mut bytes = document.bytes().to_vec();
            let work_of_draw = DRAW_BYTES + bytes.len();
            let given = bytes[ID_BYTES].try_into().expect("an ObjectId has twelve bytes");
            let mut hash_with = |id: [u8; 12]| {
                bytes[ID_BYTES].copy_from_slice(&id);
                key.hash(DocRef::Raw(RawDoc::new(&bytes))).ok()
            };
            let mut id = self.0.get(ids.len()).copied().unwrap_or(given);
            // Other fields may decide the shard. The route reports an invalid shard key.
            let is_free = hash_with(id.map(|byte| !byte)) == hash_with(id);
            let mut fits =
                |id| hash_with(id).is_none_or(|hash| is_free || map.owner(hash).shard == home.shard);
            are_kept &= fits(id);
            let mut is_chosen = are_kept;
            if !is_free && home.hashes.last - home.hashes.first < HOME_HASHES_MIN {
                return Err(too_narrow(record, home.shard));
            }
            while !is_chosen {
                work += work_of_draw;
                if work > SLICE_BYTES {
                    work = 0;
                    cluster.threads.yield_and_check_deadline(cx).await?;
                }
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

/// Another shard would lack the retry record of an earlier attempt.
fn too_narrow(record: &CollectionRecord, shard: ShardId) -> Error {
    let message = format!(
        "shard {shard} of {} has too few hashes to generate an _id for this retryable insert. This attempt has inserted nothing, but an \
         earlier attempt may have. Give each document an _id, or even out the shards with reshardCollection",
        record.namespace
    );
    Error::new(Code::QUERY_PLAN_KILLED, message)
}
