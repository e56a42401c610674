//! Which reads and writes go to the home shards of their values, and not to all shards (`query::placement_key`).
//!
//! Always holds: such a request names the hashes of its values, so that the home can refuse it if there are strays.

use std::sync::Arc;

use base::{Code, Error, Result, Timestamp};
use catalog::{CollectionRecord, ShardPlacement};
use cluster::OperationContext;
use cluster::command::{ExplainCommand, ReadSpec, UpdateSpec, WriteStatement};
use cluster::context::plan_statistics::PlanStage;
use cluster::context::transaction::WriteBuffer;
use cluster::peer::Operation;
use cluster::placement_key::placed_shards;
use cluster::resolve::{ShardRef, owner_of, shard_key};
use document::filter::Filter;
use document::{DocBuf, EvalContext};
use query::directory::Keys;
use query::encoding::document_key;

use super::{Kind, Request, Route, RouteTarget, Topology};

/// The steps that a route spends on parsing an upsert, and on its document.
const UPSERT_STEPS_MAX: u64 = 10_000;

/// The request of a read, if it goes to home shards. `keys` are the unique keys that its filter names.
pub(super) fn request_of_read(
    kind: Kind,
    record: &Arc<CollectionRecord>,
    filter: &Filter,
    keys: Option<&Keys>,
) -> Option<Request> {
    // A read of one unique key must notice if that moves between shards, which it would not among strays.
    keys.is_none_or(|keys| keys.keys.len() > 1).then_some(())?;
    let (shards, hashes) = placed_shards(record, filter)?;
    (shards.len() == 1 || keys.is_none())
        .then(|| Request { placed: Some(hashes), ..Request::of_shards(kind, shards) })
}

/// The request of an update or a delete, with its home if it has one.
#[inline]
pub(super) fn request_of_write(
    kind: Kind,
    record: &Arc<CollectionRecord>,
    statement: &WriteStatement,
    read: &ReadSpec,
) -> Result<Request> {
    let filter =
        record.has_all_stray_notes().then(|| read.parse_filter(&read.parse_variables())).transpose()?;
    let mut request = Request::of_read(kind, record, read, filter.as_ref())?;
    // A statement for all matches of a unique key has its own way to one shard.
    let filter = filter.filter(|_| kind == Kind::Probe || request.keys.is_none());
    request.home = filter.and_then(|filter| home_hash(record, statement, &filter));
    Ok(request)
}

/// Whether these keys are one `_id`, in the index that keeps `_id` unique under a placement key.
pub(super) fn is_one_id(record: &CollectionRecord, keys: &Keys) -> bool {
    keys.keys.len() == 1
        && record.indexes.iter().any(|(spec, _)| spec.id == keys.index && spec.is_placed_ids_index())
}

/// The hash of the one value that a statement's filter gives to the placement key. It depends only on the statement and the key, so
/// all attempts agree.
fn home_hash(record: &CollectionRecord, statement: &WriteStatement, filter: &Filter) -> Option<u64> {
    let key = shard_key(record);
    // The values of variables can differ between attempts.
    let [hash] = key.placed_hashes(filter).filter(|_| !filter.has_expression())?[..] else { return None };
    match statement {
        WriteStatement::Update(upsert) if upsert.upsert => {
            // So can the result of a pipeline, with `$rand`, `$$NOW` or a new `_id`.
            let is_pipeline = matches!(upsert.update, UpdateSpec::Pipeline(_));
            (upsert.target.variables.is_none() && !is_pipeline).then_some(())?;
            let variables = upsert.target.parse_variables();
            variables.steps.set_limit(Some(UPSERT_STEPS_MAX));
            let update = upsert.parse_update(&variables).ok()?;
            // A document with another value goes to another shard, where a retry that asks only the home would not find its record.
            let stays_at = |ms: i64| {
                let context = EvalContext::new(bson::DateTime::from_millis(ms), Timestamp::from_millis(ms));
                context.steps.set_limit(Some(UPSERT_STEPS_MAX));
                let document = update.upsert_document(filter, bson::Bson::Null, &context).ok()?;
                key.hash(document.as_doc()).ok().filter(|own| *own == hash)
            };
            // `$currentDate` can give the filter's value at one time, but not at two.
            stays_at(0).and_then(|_| stays_at(1_000))
        }
        _ => Some(hash),
    }
}

/// The shard that a write asks before the others, and the hash of its value of the placement key.
pub(crate) fn home_of(request: &Request, topology: &impl Topology) -> Option<(ShardRef, u64)> {
    let (hash, record) = (request.home?, request.record());
    let home = owner_of(record, hash);
    (!has_written_others(record, std::slice::from_ref(&home), topology)).then_some((home, hash))
}

/// The shard in which a transaction has written the `_id` of a new document. Under a placement key, the document must take the place of the
/// deleted one, or a scan of several shards could miss both or return both.
pub(crate) fn former_shard(
    record: &Arc<CollectionRecord>,
    writes: &WriteBuffer,
    document: &DocBuf,
) -> Option<ShardRef> {
    record.placement_key()?;
    let key = document_key(&document.as_doc().get("_id")?);
    let has_key = |placement: &ShardPlacement| {
        writes.changes_of(placement.shard).is_some_and(|changes| changes.contains_key(&key[..]))
    };
    Some(ShardRef::at(record, record.shard_map.shards.iter().position(has_key)?))
}

/// Whether a transaction may have made strays outside of these shards. Their notes are newer than its snapshot.
pub(super) fn has_written_others(
    record: &CollectionRecord,
    shards: &[ShardRef],
    topology: &impl Topology,
) -> bool {
    let is_other = |shard: &ShardPlacement| shards.iter().all(|asked| asked.shard != shard.shard);
    record.shard_map.shards.iter().any(|shard| topology.has_written(shard.shard) && is_other(shard))
}

/// Gives each target the hashes whose home it is.
pub(super) fn divide_hashes(hashes: &[u64], targets: &mut [RouteTarget]) {
    for target in targets {
        let own = target.first.placement().hashes;
        target.placed = Some(hashes.iter().copied().filter(|hash| own.contains(*hash)).collect());
    }
}

/// The hashes of all targets, if the route goes to home shards.
pub(crate) fn hashes_of(route: &Route) -> Option<Vec<u64>> {
    let each: Option<Vec<_>> = route.targets.iter().map(|target| target.placed.clone()).collect();
    each.map(|each| each.concat())
}

/// Tells a home shard which notes a read must look for.
pub(super) fn mark_read(target: &RouteTarget, operation: &mut Operation) {
    if let Some((hashes, read)) = target.placed.as_ref().zip(first_read(operation)) {
        read.placed = Some(hashes.clone());
    }
}

/// The read of an operation, unless it continues one that has begun.
fn first_read(operation: &mut Operation) -> Option<&mut ReadSpec> {
    match operation {
        Operation::Scan(scan) if scan.after.is_none() => Some(&mut scan.read),
        Operation::Count(count) | Operation::Explain(ExplainCommand::Count(count), _) => {
            Some(&mut count.read)
        }
        Operation::Distinct(distinct) => Some(&mut distinct.read),
        Operation::Explain(ExplainCommand::Read { read, .. }, _) => Some(read),
        Operation::Explain(ExplainCommand::Write { statement, .. }, _) => statement.target_mut(),
        Operation::Explain(ExplainCommand::Aggregate(command), _) => Some(&mut command.read),
        _ => None,
    }
}

/// Whether a home shard has refused an operation because there are strays.
pub(crate) fn needs_all_shards(error: &Error) -> bool {
    error.code == Code::HAS_STRAYS
}

/// Records such a refusal, or a read of a value that is spread. Their cost counts in the choice of keys.
pub(crate) fn count_refusal(cx: &OperationContext) {
    cx.offload.record(|plans| plans.add_stage(PlanStage::Strays));
}
