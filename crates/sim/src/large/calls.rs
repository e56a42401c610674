//! Counts the calls between nodes and the Raft entries that each kind of operation takes in a cluster of some size.
//!
//! One collection is sharded by `_id`, and has a unique index and an index `{user, at}`. Each node leads two of its shards. One client
//! uses all routers in turn, so no two operations share a call or an entry. Invariant: every answer is checked.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{NodeId, Result, SessionId};
use bson::{Document, doc};
use catalog::{IndexSpec, ShardPlacement};
use document::sort::SortDirection::Ascending;
use router::command::{
    AggregateCommand, CreateIndexesCommand, FindCommand, ReadSpec, WriteCommand, WriteStatement,
};
use router::{
    DefinitionBackend, FIRST_NODE, OperationContext, ReadBackend, Router, ShardRequest, ShardSelector,
    ShardingBackend, WriteBackend,
};

use super::layout::Layout;
use super::{CONDITIONS, nodes};
use crate::cluster::catalog_of_leader;
use crate::cluster::client::{delete_statement, encode, namespace, update_statement, upsert_statement};
use crate::costs::{Cost, Pattern};
use crate::options::Size;
use crate::rpc::call_router;
use crate::world::World;
use crate::{boot, groups};

const ACCOUNTS: &str = "accounts";
const SHARDS_PER_NODE: u32 = 2;
/// Number of documents of each user.
const USER_DOCUMENTS: i64 = 10;
/// Time for the work that operations leave to the background.
const SETTLING: Duration = Duration::from_millis(300);
/// Before the counts, each router gets so many rounds of operations, from which nodes learn where primaries and keys are.
const WARM_UP_ROUNDS: usize = 2;
/// Timeout of a request, in milliseconds.
const TIMEOUT_MS: u64 = 60_000;

/// An error describes a violation.
type Outcome<T = ()> = Result<T, String>;

/// Creates a cluster, and records the cost of each pattern.
pub(crate) async fn run(world: &Arc<World>, size: u32) {
    world.network.set_conditions(CONDITIONS);
    nodes::start_all(world, &Layout::new(Size { nodes: size, shards: 0, led: 0, rebuilds: false })).await;
    measure(world, size).await.unwrap_or_else(|what| world.violation(what));
}

async fn measure(world: &Arc<World>, size: u32) -> Outcome {
    let shards = create(world, size).await?;
    let count = world.options.operations.next_multiple_of(USER_DOCUMENTS.unsigned_abs()).cast_signed();
    let insertions = (0..count).map(|number| WriteStatement::Insert(encode(&account(number))));
    let fill =
        WriteCommand { ordered: false, ..WriteCommand::new(namespace(ACCOUNTS), insertions.collect()) };
    call(world, FIRST_NODE, |router, cx| async move { router.write(&cx, fill).await }).await?;
    // A node builds its part of the directory at the first lookup, and the counts must not include that.
    for number in 0..count {
        send(world, FIRST_NODE, Pattern::ReadByKey, number).await?;
    }
    tokio::time::sleep(SETTLING).await;
    for _ in 0..WARM_UP_ROUNDS {
        for (number, node) in (0..count).cycle().zip(world.members()) {
            for pattern in [Pattern::NewestTen, Pattern::ReadByKey, Pattern::UpdateByKey] {
                send(world, node, pattern, number).await?;
            }
        }
        tokio::time::sleep(SETTLING).await;
    }
    for pattern in Pattern::ALL {
        let before = totals(world, &shards);
        for (number, node) in (0..count).zip(world.members().into_iter().cycle()) {
            send(world, node, pattern, number).await?;
        }
        tokio::time::sleep(SETTLING).await;
        let after = totals(world, &shards);
        let cost =
            Cost { operations: count.unsigned_abs(), calls: after.0 - before.0, entries: after.1 - before.1 };
        world.history.lock().costs.insert(pattern, cost);
    }
    Ok(())
}

/// Creates the collection, and gives each node its primaries.
async fn create(world: &Arc<World>, size: u32) -> Outcome<Vec<ShardPlacement>> {
    let shards = Some(size * SHARDS_PER_NODE);
    let request = ShardRequest {
        namespace: namespace(ACCOUNTS),
        key: doc! { "_id": "hashed" },
        shards,
        unique_ids: None,
    };
    call(world, FIRST_NODE, |router, cx| async move { router.shard_collection(&cx, request).await }).await?;
    let key =
        |fields: &[&str]| fields.iter().map(|field| ((*field).to_owned(), Ascending)).collect::<Vec<_>>();
    let indexes = vec![IndexSpec::new(key(&["email"]), true), IndexSpec::new(key(&["user", "at"]), false)];
    let command = CreateIndexesCommand { namespace: namespace(ACCOUNTS), indexes };
    call(world, FIRST_NODE, |router, cx| async move { router.create_indexes(&cx, command).await }).await?;
    let catalog = catalog_of_leader(world).ok_or("the catalog has no leader")?;
    let shards =
        catalog.find(&namespace(ACCOUNTS)).ok_or("the collection is missing")?.shard_map.shards.clone();
    let mut free = world.members().repeat(SHARDS_PER_NODE as usize);
    let mut surplus = Vec::new();
    for placement in &shards {
        let leader = groups::leader_node(world, placement.shard);
        match free.iter().position(|node| Some(*node) == leader) {
            Some(at) => drop(free.swap_remove(at)),
            None => surplus.push(ShardSelector::Hash(placement.hashes.first)),
        }
    }
    for (shard, node) in surplus.into_iter().zip(free) {
        let name = boot::facts(node.get()).name;
        call(world, node, |router, cx| async move {
            router.move_shard(&cx, &namespace(ACCOUNTS), &shard, &name).await
        })
        .await?;
    }
    Ok(shards)
}

/// The calls and the entries so far. The balancer's polls do not depend on operations.
fn totals(world: &World, shards: &[ShardPlacement]) -> (u64, u64) {
    let sent = world.network.sent();
    let leaders = shards.iter().filter_map(|placement| groups::leader(world, placement.shard));
    let calls = sent.calls.load(Ordering::Relaxed) - sent.polls.load(Ordering::Relaxed);
    (calls, leaders.map(|leader| leader.commit().get()).sum())
}

/// Sends the operation with this number, as a driver with retryable writes does.
async fn send(world: &Arc<World>, node: NodeId, pattern: Pattern, number: i64) -> Outcome {
    let txn = world.history.lock().now().cast_signed();
    let work = |router: Arc<Router>, _| async move { execute(&router, txn, pattern, number).await };
    let expected = match pattern {
        Pattern::ReadAbsentKey => 0,
        Pattern::NewestTen => USER_DOCUMENTS.unsigned_abs(),
        _ => 1,
    };
    let found = call(world, node, work).await?;
    world.history.lock().answered += 1;
    if found == expected {
        Ok(())
    } else {
        Err(format!("{pattern} has met {found} documents instead of {expected}"))
    }
}

/// Returns the number of documents that were read or written.
async fn execute(router: &Router, txn: i64, pattern: Pattern, number: i64) -> Result<u64> {
    let cx = OperationContext { session: Some(SessionId([1; 16])), ..OperationContext::default() };
    let (by_id, by_key) = (doc! { "_id": number }, doc! { "email": email(number) });
    let (absent, change) = (doc! { "email": format!("new{number}") }, doc! { "$inc": { "logins": 1 } });
    let statement = match pattern {
        Pattern::ReadById => return find(router, &cx, &by_id, None, 1).await,
        Pattern::ReadByKey => return find(router, &cx, &by_key, None, 1).await,
        Pattern::ReadAbsentKey => return find(router, &cx, &absent, None, 1).await,
        Pattern::NewestTen => {
            return find(
                router,
                &cx,
                &doc! { "user": number / USER_DOCUMENTS },
                Some(&doc! { "at": -1 }),
                10,
            )
            .await;
        }
        Pattern::JoinByKey => {
            let lookup =
                doc! { "from": ACCOUNTS, "localField": "friend", "foreignField": "email", "as": "found" };
            let stages = [doc! { "$match": by_id }, doc! { "$lookup": lookup }, doc! { "$unwind": "$found" }];
            let (pipeline, read) = (stages.map(Into::into).to_vec(), ReadSpec::default());
            let command =
                AggregateCommand { namespace: namespace(ACCOUNTS), pipeline, read, batch_size: None };
            return Ok(router.aggregate(&cx, command).await?.batch.len() as u64);
        }
        Pattern::UpdateById => update_statement(by_id, change, false),
        Pattern::UpdateByKey => update_statement(by_key, change, false),
        Pattern::Insert => WriteStatement::Insert(encode(&account(-1 - number))),
        Pattern::UpsertNewKey => upsert_statement(absent, change),
        Pattern::DeleteByKey => delete_statement(by_key),
    };
    let cx = OperationContext { txn_number: Some(txn), ..cx };
    Ok(router.write(&cx, WriteCommand::new(namespace(ACCOUNTS), vec![statement])).await?.n)
}

async fn find(
    router: &Router,
    cx: &OperationContext,
    filter: &Document,
    sort: Option<&Document>,
    limit: u64,
) -> Result<u64> {
    let read = ReadSpec { sort: sort.map(encode), limit: Some(limit), ..ReadSpec::matching(encode(filter)) };
    Ok(router.find(cx, FindCommand::new(namespace(ACCOUNTS), read)).await?.batch.len() as u64)
}

fn account(number: i64) -> Document {
    let user = number.div_euclid(USER_DOCUMENTS);
    doc! { "_id": number, "email": email(number), "friend": email(number ^ 1), "user": user, "at": number }
}

fn email(number: i64) -> String {
    format!("user{number}@example.com")
}

async fn call<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    work: impl FnOnce(Arc<Router>, OperationContext) -> F,
) -> Outcome<T> {
    Ok(call_router(world, node, TIMEOUT_MS, |router| Box::pin(work(router, OperationContext::default())))
        .await?)
}
