//! Scenarios of ordered updates and deletes, and of the workers of a queue. Invariant: each statement takes effect once, and in order.

use bson::doc;
use futures::future::try_join_all;
use futures::join;
use router::command::{FindAndModifyCommand, ReadSpec, WriteCommand, WriteStatement};
use router::peer::PeerRequest;
use router::read_time::ReadAt;
use router::{OperationContext, WriteBackend};

use super::Outcome;
use super::fixture::{
    Fixture, OTHER_ROUTER, PARTICIPANT_NODE, ROUTER, context_at, expect, insertion, open_after,
};
use super::statements::{HALVES, create_halves};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::world::gates::Effect;
use crate::world::sleep_ms;

const PAIRS: i32 = 7;

/// Each pair has a document in either shard. Its first one is in the first shard if its number is even. Returns a side of each shard.
async fn fill_pairs(fixture: &Fixture) -> Outcome<[i32; 2]> {
    fixture.upgrade().await?;
    let sides = create_halves(fixture).await?;
    for (id, side) in (0..2 * PAIRS).zip(sides.into_iter().cycle()) {
        fixture
            .write(
                HALVES,
                insertion(&doc! { "_id": id, "side": side, "seat": id, "pair": id % PAIRS, "n": 0 }),
            )
            .await?;
    }
    // A build of the key directory would refuse the run, and a router that does not know the fences probes twice.
    for node in [ROUTER, OTHER_ROUTER, ROUTER, OTHER_ROUTER] {
        for absent in 100..110 {
            let update = update_statement(doc! { "_id": absent }, doc! { "$set": { "n": 1 } }, false);
            fixture.write_with(node, OperationContext::default(), HALVES, update).await?;
        }
        sleep_ms(1_000).await;
    }
    Ok(sides)
}

fn retryable() -> OperationContext {
    OperationContext { txn_number: Some(1), ..context_at(ReadAt::Now) }
}

fn delete_one_of(pair: i32) -> WriteStatement {
    WriteStatement::Delete(Box::new(ReadSpec {
        limit: Some(1),
        ..ReadSpec::matching(encode(&doc! { "pair": pair }))
    }))
}

async fn write_each_pair(fixture: &Fixture, statement: fn(i32) -> WriteStatement) -> Outcome {
    let command = WriteCommand::new(namespace(HALVES), (0..PAIRS).map(statement).collect());
    let reply =
        fixture.call(ROUTER, |router| async move { router.write(&retryable(), command).await }).await?;
    expect("the matches", reply.n, PAIRS as u64)
}

/// The same, with something else between the evaluation of the run and its commit.
async fn overtake(
    fixture: &Fixture,
    statement: fn(i32) -> WriteStatement,
    meanwhile: impl Future<Output = Outcome>,
) -> Outcome {
    let held = fixture.gate_steps(Effect::Hold, |_| true);
    let (written, other) = join!(write_each_pair(fixture, statement), async move {
        held.reached().await;
        meanwhile.await
    });
    written.and(other)
}

async fn retry_first_delete(fixture: &Fixture) -> Outcome {
    expect("the retry", fixture.write_with(OTHER_ROUTER, retryable(), HALVES, delete_one_of(0)).await?.n, 1)
}

/// No shard has a retry record of the statement yet, and afterwards another document matches.
pub(super) async fn a_retry_meets_a_prepared_run(fixture: &Fixture) -> Outcome {
    fill_pairs(fixture).await?;
    let withheld = fixture.withhold_outcomes();
    write_each_pair(fixture, delete_one_of).await?;
    join!(retry_first_delete(fixture), open_after(withheld, 500)).0?;
    fixture.expect(HALVES, &[0; PAIRS as usize]).await
}

/// The retry chooses a document in another shard than the run.
pub(super) async fn a_retry_overtakes_a_run(fixture: &Fixture) -> Outcome {
    let [_, side] = fill_pairs(fixture).await?;
    let retry = async {
        fixture.write(HALVES, insertion(&doc! { "_id": -1, "side": side, "pair": 0, "n": 0 })).await?;
        retry_first_delete(fixture).await
    };
    overtake(fixture, delete_one_of, retry).await?;
    fixture.expect(HALVES, &[0; PAIRS as usize + 1]).await
}

/// The last statement changes nothing in the snapshot. But it follows the others, and these follow the other client's write.
pub(super) async fn a_document_changes_that_a_run_has_only_tested(fixture: &Fixture) -> Outcome {
    fill_pairs(fixture).await?;
    let statement = |id| {
        update_statement(
            doc! { "_id": id },
            doc! { "$set": { if id < PAIRS - 1 { "m" } else { "n" }: 0 } },
            false,
        )
    };
    let other = update_statement(doc! { "_id": PAIRS - 1 }, doc! { "$set": { "n": 1 } }, false);
    overtake(fixture, statement, async { fixture.write(HALVES, other).await.map(drop) }).await?;
    fixture.expect(HALVES, &[0; 2 * PAIRS as usize]).await
}

/// It has executed a worker's write in its turn, and the answer is lost.
pub(super) async fn the_node_of_a_line_crashes(fixture: &Fixture) -> Outcome {
    fill_pairs(fixture).await?;
    let first = ReadSpec { limit: Some(1), sort: Some(encode(&doc! { "seat": 1 })), ..ReadSpec::default() };
    let command = FindAndModifyCommand {
        namespace: namespace(HALVES),
        statement: WriteStatement::Delete(Box::new(first)),
        return_new: false,
    };
    let work = async |node| -> Outcome<Vec<i32>> {
        let mut taken = Vec::new();
        loop {
            let (cx, command) = (OperationContext::default(), command.clone());
            match fixture
                .call(node, |router| async move { router.find_and_modify(&cx, command).await })
                .await?
                .value
            {
                Some(job) => taken.extend(job.to_document().get_i32("_id")),
                None => return expect("whether jobs come in order", taken.is_sorted(), true).map(|()| taken),
            }
        }
    };
    let lost =
        fixture.world.gates.add(Effect::LoseAnswer, |_, request| matches!(request, PeerRequest::Queued(_)));
    let (taken, ()) =
        join!(try_join_all([ROUTER, OTHER_ROUTER, ROUTER, OTHER_ROUTER].map(work)), async move {
            lost.reached().await;
            drop(lost);
            fixture.crash(PARTICIPANT_NODE).await;
        });
    let mut taken = taken?.concat();
    taken.sort_unstable();
    expect("the jobs", taken, (0..2 * PAIRS).collect())
}
