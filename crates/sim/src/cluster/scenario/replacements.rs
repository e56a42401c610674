//! Scenarios in which a driver retries after its collection has lost its name. Invariant: nothing is executed twice, and new writes go on.

use base::{Code, NodeId, SessionId};
use bson::doc;
use futures::join;
use router::command::{RenameCommand, RenameTarget, WriteStatement};
use router::read_time::ReadAt;
use router::{DefinitionBackend, OperationContext, TransactionBackend};

use super::Outcome;
use super::fixture::{ANCHOR, Fixture, OTHER_ROUTER, PARTICIPANT, ROUTER, expect, increment, insertion};
use crate::cluster::client::namespace;
use crate::rpc::CallFailure;
use crate::world::sleep_ms;

const ROUNDS: i32 = 4;

pub(super) async fn retries_follow_drops_and_renames_during_crashes(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let world = &fixture.world;
    for round in 1..=ROUNDS {
        let send = |node, number: i32| {
            let (session, txn_number) = (Some(SessionId([7; 16])), Some(i64::from(number)));
            let statement: WriteStatement = insertion(&doc! { "_id": number, "n": number });
            fixture.write_with(
                node,
                OperationContext { session, txn_number, ..Default::default() },
                PARTICIPANT,
                statement,
            )
        };
        send(ROUTER, round).await?;
        if world.pick(&[false, true]) {
            fixture.split(PARTICIPANT).await?;
        }
        // The retry may come at any moment of the replacement, and so may the crash.
        let (replaced, retried, ()) = join!(
            replace(fixture, round),
            async {
                sleep_ms(world.choose(40)).await;
                send(world.pick(&[ROUTER, OTHER_ROUTER]), round).await
            },
            async {
                sleep_ms(world.choose(40)).await;
                fixture.crash(NodeId(world.pick(&[1, 2, 3]))).await;
            }
        );
        replaced?;
        match retried {
            Ok(reply) => expect("the retried statements", reply.retried_statement_ids, vec![0])?,
            refused => expect_refusal(refused)?,
        }
        for node in [ROUTER, OTHER_ROUTER] {
            expect_refusal(send(node, round).await)?;
        }
        let counters = fixture.read(OTHER_ROUTER, ReadAt::Now, PARTICIPANT).await?;
        expect("whether the new collection has the insert", counters.contains(&round), false)?;
        fixture.await_replicas().await?;
    }
    Ok(())
}

/// Takes the name from the collection in one of the three ways.
async fn replace(fixture: &Fixture, round: i32) -> Outcome {
    let (own, other) = (PARTICIPANT.to_owned(), format!("other{round}"));
    let (from, to) = match fixture.world.choose(3) {
        0 => return fixture.drop_collection(PARTICIPANT).await,
        1 => (own, other),
        _ => {
            fixture.write(&other, insertion(&doc! { "_id": 0, "n": 0 })).await?;
            (other, own)
        }
    };
    rename(fixture, &from, &to).await
}

pub(super) async fn rename(fixture: &Fixture, from: &str, to: &str) -> Outcome {
    let command = RenameCommand { from: namespace(from), to: namespace(to), target: RenameTarget::Replace };
    fixture.command(|router, cx| async move { router.rename_collection(&cx, command).await }).await
}

/// Otherwise the collection would get a write after its rename was acknowledged.
pub(super) async fn a_collection_is_renamed_before_a_commit(fixture: &Fixture) -> Outcome {
    let transaction = fixture.increment_both(1).await?;
    let renamed = fixture.world.pick(&[PARTICIPANT, ANCHOR]);
    rename(fixture, renamed, "renamed").await?;
    expect("whether the transaction is committed", transaction.try_commit(ROUTER).await, Some(false))?;
    rename(fixture, "renamed", renamed).await?;
    fixture.expect_both(0).await
}

pub(super) async fn a_commit_is_retried_without_its_token_after_a_drop(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let mut transaction = fixture.begin(1).await?;
    transaction.write(ANCHOR, increment()).await?;
    transaction.commit().await?;
    fixture.drop_collection(ANCHOR).await?;
    fixture.await_replicas().await?;
    sleep_ms(10_000).await;
    // After `NoSuchTransaction`, a driver would run the transaction again.
    let cx = transaction.context();
    expect_refusal(
        fixture.call(OTHER_ROUTER, |router| async move { router.commit_transaction(&cx, None).await }).await,
    )
}

fn expect_refusal<T: std::fmt::Debug>(outcome: Result<T, CallFailure>) -> Outcome {
    match outcome {
        Err(CallFailure::Refused(error)) if error.code == Code::QUERY_PLAN_KILLED => Ok(()),
        other => Err(format!("a retry is answered with {other:?}")),
    }
}
