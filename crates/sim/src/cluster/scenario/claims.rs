//! Scenarios of workers that take the first match of two shards at the same time. Invariant: a worker passes over a document only while
//! another one takes it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use base::NodeId;
use bson::{Document, doc};
use futures::future::try_join_all;
use router::command::{FindAndModifyCommand, WriteStatement};
use router::read_time::ReadAt;
use router::{FIRST_NODE, OperationContext, WriteBackend};

use super::Outcome;
use super::fixture::{Fixture, OTHER_ROUTER, PARTICIPANT_NODE, ROUTER, expect, insertion};
use super::statements::{HALVES, create_halves};
use crate::cluster::client::{encode, namespace, update_statement};

const WORKERS: [NodeId; 4] = [ROUTER, OTHER_ROUTER, FIRST_NODE, PARTICIPANT_NODE];

pub(super) async fn a_document_stays_the_first_match(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let sides = create_halves(fixture).await?;
    // The workers lose some of the first documents to each other, which opens their write queue.
    for (seat, side) in (0..10).zip(sides.into_iter().cycle()) {
        let n = if seat < 8 { 1 } else { 100 };
        fixture.write(HALVES, insertion(&doc! { "_id": seat, "side": side, "seat": seat, "n": n })).await?;
    }
    let work = async |node| -> Outcome {
        for _ in 0..8 {
            expect(
                "whether the document is one of the first nine",
                matches!(take(fixture, node).await?, Some(0..9)),
                true,
            )?;
        }
        Ok(())
    };
    try_join_all(WORKERS.map(work)).await.map(drop)
}

/// The first jobs are in one shard. If they are large, it sends only a few of them.
pub(super) async fn the_queue_runs_empty(fixture: &Fixture) -> Outcome {
    const JOBS: i32 = 24;
    fixture.upgrade().await?;
    let ([first, second], text) =
        (create_halves(fixture).await?, "x".repeat(fixture.world.pick(&[0, 140_000])));
    for seat in 0..JOBS {
        let (side, text) = if seat < JOBS / 2 { (first, text.as_str()) } else { (second, "") };
        fixture
            .write(HALVES, insertion(&doc! { "_id": seat, "side": side, "seat": seat, "n": 1, "text": text }))
            .await?;
    }
    let waiting = RefCell::new(BTreeSet::from_iter(0..JOBS));
    let work = async |node| -> Outcome {
        while let Some(seat) = take(fixture, node).await? {
            let mut waiting = waiting.borrow_mut();
            expect("whether a job was waiting", waiting.remove(&seat), true)?;
            expect(
                "whether other workers can have all earlier jobs",
                waiting.range(..seat).count() < WORKERS.len(),
                true,
            )?;
        }
        expect(
            "the jobs in an empty queue",
            fixture.read(node, ReadAt::Now, HALVES).await?.into_iter().sum(),
            0,
        )
    };
    try_join_all(WORKERS.map(work)).await?;
    expect("the jobs that nobody has got", waiting.into_inner().len(), 0)
}

/// Decrements the first document whose counter is positive. Returns its seat.
async fn take(fixture: &Fixture, node: NodeId) -> Outcome<Option<i32>> {
    let mut statement = update_statement(doc! { "n": { "$gte": 1 } }, doc! { "$inc": { "n": -1 } }, false);
    if let WriteStatement::Update(update) = &mut statement {
        update.target.sort = Some(encode(&doc! { "seat": 1 }));
    }
    let (cx, command) = (
        OperationContext::default(),
        FindAndModifyCommand { namespace: namespace(HALVES), statement, return_new: false },
    );
    let reply =
        fixture.call(node, |router| async move { router.find_and_modify(&cx, command).await }).await?;
    Ok(reply.value.map(|job| job.to_document()).and_then(|job: Document| job.get_i32("seat").ok()))
}
