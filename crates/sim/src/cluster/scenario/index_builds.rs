//! One scan builds indexes of several kinds, while clients write, a transaction commits, and the primary loses power.
//!
//! Invariant: each index has exactly the entries of its documents, also if another index of the scan fails.

use std::cell::Cell;

use bson::doc;
use catalog::{IndexSpec, KeyKind};
use futures::try_join;
use router::command::{CreateIndexesCommand, WriteCommand};
use router::{DefinitionBackend, MonitoringBackend, WriteBackend};

use super::Outcome;
use super::fixture::{ANCHOR, Fixture, PARTICIPANT, PARTICIPANT_NODE, expect, increment, insertion};
use crate::cluster::client::{namespace, update_statement};
use crate::world::sleep_ms;

const IDS: std::ops::Range<i32> = 100..140;

pub(super) async fn several_are_built_during_writes_and_failovers(fixture: &Fixture) -> Outcome {
    let (world, is_built) = (&fixture.world, Cell::new(false));
    world
        .processes()
        .into_iter()
        .filter_map(|(_, process)| process.router())
        .for_each(|router| router.build_in_tiny_runs());
    super::areas::set_threshold(fixture, world.pick(&[0, usize::MAX]));
    let documents =
        IDS.map(|id| insertion(&doc! { "_id": id, "n": 10 * id, "seat": id, "tags": [id % 3, id % 5] }));
    let command = WriteCommand::new(namespace(PARTICIPANT), documents.collect());
    fixture.command(|router, cx| async move { router.write(&cx, command).await.map(drop) }).await?;
    let change = |id: i32, seat: i32| {
        update_statement(doc! { "_id": id }, doc! { "$set": { "seat": seat, "tags": [seat] } }, false)
    };
    let mut transaction = fixture.begin(2).await?;
    transaction.write(PARTICIPANT, change(IDS.end - 1, -1)).await?;
    transaction.write(ANCHOR, increment()).await?;

    let index = |path: &str, kind| IndexSpec::new([(path.to_owned(), kind)], false);
    let mut indexes = vec![
        index("seat", KeyKind::Descending),
        index("tags", KeyKind::Ascending),
        index("n", KeyKind::Hashed),
    ];
    (indexes[0].options.unique, indexes[0].options.sparse) = (true, true);
    let command = CreateIndexesCommand { namespace: namespace(PARTICIPANT), indexes };
    let build = async {
        fixture.command(|router, cx| async move { router.create_indexes(&cx, command).await }).await?;
        is_built.set(true);
        Ok(())
    };
    // After a failover, this index joins the scan of the others. Only the last documents have arrays, which it cannot hash.
    let command = CreateIndexesCommand {
        namespace: namespace(PARTICIPANT),
        indexes: vec![index("tags", KeyKind::Hashed)],
    };
    let failure = async {
        world.pause(300).await;
        let built = fixture
            .command(|router, cx| async move { Ok(router.create_indexes(&cx, command).await) })
            .await?;
        expect("whether arrays were hashed", built.is_ok(), false)
    };
    let writes = async {
        for (id, seat) in IDS.step_by(4).zip(1_000..).take_while(|_| !is_built.get()) {
            world.pause(100).await;
            // It may fail with its primary. The indexes must be right either way.
            drop(fixture.write(PARTICIPANT, change(id, seat)).await);
        }
        Ok(())
    };
    let commit = async {
        world.pause(200).await;
        transaction.outcome().await;
        Ok(())
    };
    let faults = async {
        sleep_ms(50 + world.choose(300)).await;
        fixture.crash(PARTICIPANT_NODE).await;
        Outcome::Ok(())
    };
    try_join!(build, failure, writes, commit, faults)?;
    let report = fixture
        .command(|router, cx| async move { router.validate(&cx, namespace(PARTICIPANT)).await })
        .await?;
    expect(&report.to_string(), report.get_bool("valid").ok(), Some(true))
}
