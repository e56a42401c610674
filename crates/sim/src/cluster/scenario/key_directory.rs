//! Scenarios of the key directory. Invariants: a read by a unique key finds the document that has it, no other one gets the key, and
//! a write by the key takes effect once.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::SessionId;
use bson::{Document, doc};
use document::{DocRef, ShardKey};
use futures::join;
use parking_lot::Mutex;
use replica::pace::Priority;
use router::command::{FindCommand, IndexSelector, ReadSpec, WriteStatement};
use router::peer::{DirectoryCommand, Operation};
use router::read_time::ReadAt;
use router::{
    DefinitionBackend, FIRST_NODE, MonitoringBackend, OperationContext, ReadBackend, ShardSelector,
    ShardingBackend,
};

use super::Outcome;
use super::fixture::{
    ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT_NODE, ROUTER, expect, increment, insertion, open_after,
};
use super::reshards::hold_switch;
use super::statements::{HALVES, create_halves, seated};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// The collection [`HALVES`], and a key whose directory shard is its left shard.
struct Hall<'a> {
    fixture: &'a Fixture,
    left: i32,
    right: i32,
    seat: i32,
}

/// The keys whose directory shard is the left shard.
fn seats() -> impl Iterator<Item = i32> {
    let hash = |seat: i32| ShardKey::new(["seat"]).hash(DocRef::Tree(&doc! { "seat": seat }));
    (0..100).filter(move |seat| hash(*seat).is_ok_and(|hash| hash >> 63 == 0))
}

fn deletion(seat: i32) -> WriteStatement {
    WriteStatement::Delete(Box::new(ReadSpec {
        limit: Some(1),
        ..ReadSpec::matching(encode(&doc! { "seat": seat }))
    }))
}

impl Hall<'_> {
    async fn empty(fixture: &Fixture) -> Outcome<Hall<'_>> {
        let [left, right] = create_halves(fixture).await?;
        fixture.upgrade().await?;
        let routers = fixture.world.processes().into_iter().filter_map(|(_, process)| process.router());
        routers.for_each(|router| router.use_directory_eagerly());
        Ok(Hall { fixture, left, right, seat: seats().next().ok_or("no seat")? })
    }

    /// With the key in the right shard, and a complete table.
    async fn occupied(fixture: &Fixture) -> Outcome<Hall<'_>> {
        let hall = Hall::empty(fixture).await?;
        hall.insert(hall.right).await?;
        hall.await_table().await?;
        Ok(hall)
    }

    /// Looks up another key of the same directory shard through both routers, which also learn the fences.
    async fn look_up(&self) -> Outcome {
        for node in [ROUTER, OTHER_ROUTER] {
            let other = deletion(seats().nth(1).ok_or("no seat")?);
            self.fixture.write_with(node, OperationContext::default(), HALVES, other).await?;
        }
        Ok(())
    }

    async fn await_table(&self) -> Outcome {
        let answered = || -> u64 {
            let routers =
                self.fixture.world.processes().into_iter().filter_map(|(_, process)| process.router());
            routers.map(|router| router.directory_metrics().answered).sum()
        };
        let before = answered();
        while answered() < before + 4 {
            sleep_ms(100).await;
            self.look_up().await?;
        }
        Ok(())
    }

    /// The primary in between gets no lookup, so it has no table to hand over.
    async fn lose_table(&self) -> Outcome {
        self.fixture.move_primary(HALVES, 0, ANCHOR_NODE).await?;
        self.fixture.move_primary(HALVES, 0, FIRST_NODE).await
    }

    async fn rebuild(&self) -> Outcome {
        self.lose_table().await?;
        self.await_table().await
    }

    async fn insert(&self, side: i32) -> Outcome<u64> {
        Ok(self.fixture.write(HALVES, seated(side, self.seat)).await?.n)
    }

    async fn set(&self, side: i32, fields: Document) -> Outcome {
        let statement = update_statement(doc! { "side": side }, doc! { "$set": fields }, false);
        expect("the changed documents", self.fixture.write(HALVES, statement).await?.n_modified, 1)
    }

    /// An attempt at the same retryable write.
    async fn delete_through(&self, node: base::NodeId) -> Outcome {
        let cx =
            OperationContext { session: Some(SessionId([2; 16])), txn_number: Some(1), ..Default::default() };
        expect(
            "the deleted documents",
            self.fixture.write_with(node, cx, HALVES, deletion(self.seat)).await?.n,
            1,
        )
    }

    async fn expect_found(&self, cx: OperationContext) -> Outcome {
        let command =
            FindCommand::new(namespace(HALVES), ReadSpec::matching(encode(&doc! { "seat": self.seat })));
        let reply =
            self.fixture.call(ROUTER, |router| async move { router.find(&cx, command).await }).await?;
        expect("the documents with the seat", reply.batch.len(), 1)
    }
}

pub(super) async fn a_key_is_registered_between_two_terms_of_its_directory_shard(
    fixture: &Fixture,
) -> Outcome {
    let hall = Hall::empty(fixture).await?;
    hall.await_table().await?;
    fixture.move_primary(HALVES, 0, FIRST_NODE).await?;
    hall.insert(hall.right).await?;
    fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
    expect("the inserted duplicates", hall.insert(hall.left).await?, 0)?;

    // The last primary's predecessor has only the table of an older term.
    let other = Hall { seat: seats().nth(2).ok_or("no seat")?, ..hall };
    hall.await_table().await?;
    fixture.move_primary(HALVES, 0, FIRST_NODE).await?;
    hall.set(hall.right, doc! { "seat": other.seat }).await?;
    fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(HALVES, 0, FIRST_NODE).await?;
    hall.await_table().await?;
    expect("the duplicates after two transfers", other.insert(hall.left).await?, 0)?;

    // The table is first inherited, then names the source, and then its target.
    expect("the inserted documents", hall.insert(hall.left).await?, 1)?;
    fixture.split(HALVES).await?;
    for _ in 0..3 {
        let taking =
            update_statement(doc! { "side": hall.right }, doc! { "$set": { "seat": hall.seat } }, false);
        expect("the duplicates after a split", fixture.write(HALVES, taking).await?.n_modified, 0)?;
        sleep_ms(500).await;
    }
    Ok(())
}

/// Clients wait for the switch without polling. Afterwards, only a table that was lost needs a scan that does not wait for them.
pub(super) async fn splits_and_transfers_cost_few_requests(fixture: &Fixture) -> Outcome {
    let hall = Hall::occupied(fixture).await?;
    // A router forgets a primary that has refused a request. So the read has another router than the write.
    let read = async || expect(HALVES, fixture.read(ROUTER, ReadAt::Now, HALVES).await?, vec![0]);
    read().await?;
    let seen = Arc::new(Mutex::new((0, BTreeSet::new())));
    let noted = Arc::clone(&seen);
    let _watch = fixture.gate(Effect::Hold, move |_, operation| {
        let (attempts, scans) = &mut *noted.lock();
        match operation {
            Operation::Write(_) | Operation::Scan(_) => *attempts += 1,
            Operation::Directory(DirectoryCommand::Keys { priority, .. }) => scans.extend(*priority),
            _ => {}
        }
        false
    });
    let scans = || Vec::from_iter(std::mem::take(&mut seen.lock().1));

    let (sealed, right) = (hold_switch(fixture), ShardSelector::Hash(u64::MAX));
    let split = fixture
        .command(|router, cx| async move { router.split_shard(&cx, &namespace(HALVES), &right, 2).await });
    let (split, served) = join!(split, async {
        sealed.reached().await;
        sleep_ms(100).await;
        let count = async {
            open_after(sealed, 1_000).await;
            expect("the requests of a write to one shard and a read of both", seen.lock().0, 3)
        };
        let (written, read, counted) = join!(hall.set(hall.right, doc! { "paid": true }), read(), count);
        written.and(read).and(counted)
    });
    split.and(served)?;

    fixture.move_primary(HALVES, u64::MAX, ANCHOR_NODE).await?;
    fixture.move_primary(HALVES, 0, FIRST_NODE).await?;
    hall.await_table().await?;
    expect("the scans after a split and a transfer", scans(), vec![Priority::Growth])?;
    hall.rebuild().await?;
    expect("the scans for a new table", scans(), vec![Priority::Urgent])?;

    // The first primaries of the targets get no lookup, so the next ones inherit from the source.
    fixture.split(HALVES).await?;
    for hash in [0, u64::MAX / 3] {
        fixture.move_primary(HALVES, hash, ANCHOR_NODE).await?;
    }
    for _ in 0..2 {
        expect("the inserted duplicates", hall.insert(hall.left).await?, 0)?;
        hall.await_table().await?;
    }
    expect("a new table after the transfer of a target", scans().contains(&Priority::Urgent), false)
}

pub(super) async fn a_snapshot_has_a_key_that_a_later_build_has_not_seen(fixture: &Fixture) -> Outcome {
    let hall = Hall::occupied(fixture).await?;
    let transaction = fixture.begin(1).await?;
    hall.delete_through(ROUTER).await?;
    hall.rebuild().await?;
    hall.expect_found(transaction.context()).await
}

/// The registration has found no table, and has started the build.
pub(super) async fn a_build_overtakes_a_registered_write(fixture: &Fixture) -> Outcome {
    let hall = Hall::empty(fixture).await?;
    let gate = fixture.gate(Effect::HoldAnswer, |_, operation| matches!(operation, Operation::CheckKeys(_)));
    join!(hall.insert(hall.right), open_after(gate, 1_000)).0?;
    hall.expect_found(OperationContext::default()).await
}

pub(super) async fn a_build_meets_a_prepared_key(fixture: &Fixture) -> Outcome {
    let hall = Hall::empty(fixture).await?;
    // The newest shard decides.
    fixture.write("later", insertion(&doc! { "_id": 0, "n": 0 })).await?;
    fixture.move_primary("later", 0, PARTICIPANT_NODE).await?;
    let mut transaction = fixture.begin(1).await?;
    transaction.write(HALVES, seated(hall.right, hall.seat)).await?;
    transaction.write("later", increment()).await?;
    let gate = fixture.withhold_outcomes();
    transaction.commit().await?;
    hall.lose_table().await?;
    join!(hall.await_table(), open_after(gate, 1_000)).0?;
    hall.expect_found(OperationContext::default()).await
}

/// Neither the new table nor its heir names the shard with the retry record.
pub(super) async fn a_delete_is_retried_after_a_build(fixture: &Fixture) -> Outcome {
    let hall = Hall::occupied(fixture).await?;
    hall.delete_through(ROUTER).await?;
    hall.rebuild().await?;
    fixture.move_primary(HALVES, 0, PARTICIPANT_NODE).await?;
    hall.await_table().await?;
    hall.insert(hall.left).await?;
    hall.delete_through(OTHER_ROUTER).await?;
    fixture.expect(HALVES, &[0]).await
}

/// The retry has deleted the key in another shard, and the key is back. The shard may also have lost its ballots.
pub(super) async fn a_first_attempt_arrives_after_its_retry(fixture: &Fixture) -> Outcome {
    let hall = &Hall::occupied(fixture).await?;
    let gate = fixture.gate(Effect::Hold, |to, operation| {
        let Operation::Write(command) = operation else { return false };
        to == ANCHOR_NODE && matches!(command.statements[..], [WriteStatement::Delete(_)])
    });
    let (first, retry) = join!(hall.delete_through(ROUTER), async move {
        gate.reached().await;
        let other = seats().nth(2).ok_or("no seat")?;
        hall.set(hall.right, doc! { "seat": other }).await?;
        hall.insert(hall.left).await?;
        hall.delete_through(OTHER_ROUTER).await?;
        if fixture.world.pick(&[false, true]) {
            fixture.move_primary(HALVES, u64::MAX, FIRST_NODE).await?;
            fixture.move_primary(HALVES, u64::MAX, ANCHOR_NODE).await?;
        }
        hall.set(hall.right, doc! { "seat": hall.seat }).await
    });
    first.and(retry)?;
    fixture.expect(HALVES, &[0]).await
}

pub(super) async fn a_key_moves_between_its_lookup_and_its_read(fixture: &Fixture) -> Outcome {
    let hall = &Hall::occupied(fixture).await?;
    let gate = fixture.gate(Effect::Hold, |_, operation| matches!(operation, Operation::Scan(_)));
    let (found, moved) = join!(hall.expect_found(OperationContext::default()), async move {
        gate.reached().await;
        hall.set(hall.right, doc! { "side": hall.left }).await
    });
    found.and(moved)
}

/// Without a lookup, the shard that answers later has not got the key yet, or has got it too.
pub(super) async fn a_key_moves_during_a_read_of_all_shards(fixture: &Fixture) -> Outcome {
    let [left, right] = create_halves(fixture).await?;
    fixture.upgrade().await?;
    let hall = &Hall { fixture, left, right, seat: 0 };
    hall.insert(right).await?;
    for (from, to) in [(right, left), (left, right)] {
        let gate = fixture.gate(Effect::Hold, |node, operation| {
            node == ANCHOR_NODE && matches!(operation, Operation::Scan(_))
        });
        let (found, moved) = join!(hall.expect_found(OperationContext::default()), async move {
            gate.reached().await;
            sleep_ms(100).await;
            hall.set(from, doc! { "side": to }).await
        });
        found.and(moved)?;
    }
    Ok(())
}

pub(super) async fn a_key_moves_after_its_index_was_dropped(fixture: &Fixture) -> Outcome {
    let hall = &Hall::occupied(fixture).await?;
    let gate = fixture.gate(Effect::Hold, |_, operation| {
        matches!(operation, Operation::Directory(DirectoryCommand::Lookup(_)))
    });
    let (found, moved) = join!(hall.expect_found(OperationContext::default()), async move {
        gate.reached().await;
        fixture
            .command(|router, cx| async move {
                router.drop_indexes(&cx, namespace(HALVES), IndexSelector::All).await
            })
            .await?;
        hall.set(hall.right, doc! { "side": hall.left }).await
    });
    found.and(moved)
}
