//! A scenario in which the balancer follows CPU time (`docs/decisions/125-cpu-load.md`). Invariant: clients notice nothing when the only
//! shard of a collection becomes many under a placement key.

use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use bson::doc;

use catalog::balance::KeyAdvice;
use router::command::{CursorReply, FindCommand, GetMoreCommand, ReadSpec, WriteCommand};
use router::{ClusterBackend, CursorBackend, ReadBackend, WriteBackend};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{Fixture, OTHER_ROUTER, ROUTER, expect, find_all, insertion};
use crate::cluster::check;
use crate::cluster::client::{encode, namespace};
use crate::world::cpu::SteadyCpu;
use crate::world::sleep_ms;

const ORDERS: &str = "orders";
const DOCUMENTS: i32 = 1_000;
const USERS: i32 = 20;
const TIME_MAX: Duration = Duration::from_secs(240);

pub(super) async fn new_nodes_get_shards_and_a_key_in_one_copy(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;

    let orders = (0..DOCUMENTS).map(|id| insertion(&doc! { "_id": id, "user": id % USERS }));
    let load = WriteCommand::new(namespace(ORDERS), orders.collect());
    fixture.command(|router, cx| async move { router.write(&cx, load).await }).await?;
    for more in 1..=2 {
        fixture.join(OTHER_ROUTER.get() + more, true).await?;
    }
    for (node, process) in world.processes() {
        process.host.load_meter().measure_with(Arc::new(SteadyCpu::new(node < ROUTER)));
    }
    let all = FindCommand { batch_size: Some(2), ..find_all(ORDERS) };
    let first = fixture.command(|router, cx| async move { router.find(&cx, all).await }).await?;
    read_until_placed(fixture).await?;

    expect("the documents of a cursor", rest_of(fixture, first).await?, Vec::from_iter(0..DOCUMENTS))?;
    for user in 0..4 {
        let again = fixture.write(ORDERS, insertion(&doc! { "_id": 7, "user": user })).await?;
        expect("the errors for a used _id", again.write_errors.len(), 1)?;
    }
    sleep_ms(4_000).await;
    let outlook = fixture.call(ROUTER, |router| async move { Ok(router.balancer_outlook().await) }).await?;
    let notes = outlook.ok_or("there is no outlook")?.notes;
    expect("whether the split is explained", notes.iter().any(|note| note.contains("was split into")), true)
}

async fn read_until_placed(fixture: &Fixture) -> Outcome {
    let begun = Instant::now();
    for round in 0.. {
        let read = |user| {
            let read = ReadSpec { limit: Some(1), ..ReadSpec::matching(encode(&doc! { "user": user })) };
            fixture.command(|router, cx| async move {
                router.find(&cx, FindCommand::new(namespace(ORDERS), read)).await
            })
        };
        for reply in futures::future::try_join_all((0..USERS).map(read)).await? {
            expect("the documents of a user", reply.batch.len(), 1)?;
        }
        // By then the load is known, so the shard stays on the busy nodes.
        if round == 20 {
            fixture.call(ROUTER, |router| async move { router.set_balancer(true).await }).await?;
        }
        for (node, _) in fixture.world.processes() {
            advise(fixture, node).await?;
        }
        let record =
            check::catalog(&fixture.world).and_then(|catalog| catalog.find(&namespace(ORDERS)).cloned());
        if let Some(record) = record.filter(|record| record.shard_map.shards.len() > 1) {
            return expect(
                "the reshards and the key",
                (record.reshards, record.placement_key()),
                (1, Some("user")),
            );
        }
        if begun.elapsed() > TIME_MAX {
            break;
        }
        sleep_ms(1_000).await;
    }
    let outlook = fixture.call(ROUTER, |router| async move { Ok(router.balancer_outlook().await) }).await?;
    Err(format!("the collection was not split: {outlook:?}"))
}

/// Does the part of `wire`, which the simulator does not run.
async fn advise(fixture: &Fixture, node: NodeId) -> Outcome {
    let answered = fixture.call(node, |router| async move {
        for (_, question) in router.key_questions() {
            let advice = KeyAdvice {
                path: "user".to_owned(),
                reason: String::new(),
                targeted_percent: 100,
                spread: Vec::new(),
            };
            router.answer_key_question(question, Some(advice));
        }
        Ok(())
    });
    Ok(answered.await?)
}

/// The `_id`s of a reply, and of the rest of its cursor.
async fn rest_of(fixture: &Fixture, mut reply: CursorReply) -> Outcome<Vec<i32>> {
    let mut ids = Vec::new();
    loop {
        ids.extend(reply.batch.iter().filter_map(|document| document.to_document().get_i32("_id").ok()));
        let CursorReply { cursor: Some(cursor), namespace, .. } = reply else { return Ok(ids) };
        let more = GetMoreCommand { cursor, namespace, batch_size: None };
        reply = fixture.command(|router, cx| async move { router.get_more(&cx, more).await }).await?;
    }
}
