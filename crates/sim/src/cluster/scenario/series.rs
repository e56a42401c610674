//! A time series is converted and packed while clients write and read it, nodes lose power, and its shards are split.
//!
//! Invariant: it has exactly the measurements that were acknowledged, and a cursor returns each one once that was there all the time.

use std::cell::Cell;
use std::collections::BTreeMap;

use base::NodeId;
use bson::{DateTime, Document, doc};
use catalog::{CollectionOptions, TimeSeries, TimeSpacing};
use futures::future::try_join_all;
use futures::try_join;
use router::command::{CreateCommand, FindCommand, GetMoreCommand, ReadSpec, WriteCommand, WriteStatement};
use router::{CursorBackend, DefinitionBackend, MonitoringBackend, ReadBackend, WriteBackend};

use super::Outcome;
use super::fixture::{Fixture, expect, insertion};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::cluster::cursors::has_lost_view;
use crate::rpc::CallFailure;
use crate::world::network::NetworkConditions;
use crate::world::sleep_ms;

const SERIES: &str = "series";
/// The measurements that never change. A conversion takes two entries for them.
const LASTING: i32 = 1_050;
/// The others have this source, besides its `round`.
const CHANGING: i32 = 9;

fn measurement(number: i32, source: i32) -> WriteStatement {
    let time = DateTime::from_millis((number * 7 % 100).into());
    insertion(&doc! { "_id": number, "t": time, "m": { "round": 0, "source": source } })
}

pub(super) async fn it_is_converted_and_packed_during_crashes_and_splits(fixture: &Fixture) -> Outcome {
    let (world, is_over) = (&fixture.world, Cell::new(false));
    let series = TimeSeries {
        time_field: "t".to_owned(),
        meta_field: Some("m".to_owned()),
        spacing: TimeSpacing::Seconds,
    };
    let options = CollectionOptions { time_series: Some(series), ..CollectionOptions::default() };
    let create = CreateCommand { namespace: namespace(SERIES), options };
    fixture.command(|router, cx| async move { router.create(&cx, create).await }).await?;
    write(fixture, (0..LASTING).map(|number| measurement(number, number % 3)).collect()).await?;
    let upgrade = async {
        world.pause(1_000).await;
        fixture.upgrade().await
    };
    let crashes = async {
        for _ in 0..3 {
            sleep_ms(1_500 + world.choose(3_000)).await;
            fixture.crash(NodeId(world.pick(&[1, 2, 3]))).await;
        }
        Ok(())
    };
    let split = async {
        world.pause(world.pick(&[2_000, 12_000])).await;
        fixture.split(SERIES).await
    };
    let operator = async { try_join!(upgrade, crashes, split).map(|_| is_over.set(true)) };
    let cursors = try_join_all(
        [None, Some(doc! { "t": -1 }), Some(doc! { "_id": -1 })].map(|sort| read_lasting(fixture, sort)),
    );
    try_join!(operator, cursors, keep_changing(fixture, &is_over))?;

    sleep_ms(5_000).await;
    let stats = fixture
        .command(|router, cx| async move { router.collection_stats(&cx, namespace(SERIES)).await })
        .await?;
    let is_packed = stats.series.is_some_and(|series| series.unconverted == 0 && series.loose < 200);
    expect(&format!("whether {:?} is packed", stats.series), is_packed, true)?;
    let report =
        fixture.command(|router, cx| async move { router.validate(&cx, namespace(SERIES)).await }).await?;
    expect(&report.to_string(), report.get_bool("valid").ok(), Some(true))
}

async fn write(fixture: &Fixture, statements: Vec<WriteStatement>) -> Outcome {
    let command = WriteCommand::new(namespace(SERIES), statements);
    let reply = fixture.command(|router, cx| async move { router.write(&cx, command).await }).await?;
    expect("the errors of a write", reply.write_errors, Vec::new())
}

/// Inserts measurements, and changes them at about the time at which they are packed.
async fn keep_changing(fixture: &Fixture, is_over: &Cell<bool>) -> Outcome {
    let (mut rounds, mut next) = (BTreeMap::new(), LASTING);
    while !is_over.get() {
        write(fixture, (next..next + 12).map(|number| measurement(number, CHANGING)).collect()).await?;
        rounds.extend((next..next + 12).map(|number| (number, 0)));
        sleep_ms(1_000 + fixture.world.choose(1_000)).await;
        // A write is then in the log but not in the packer's view for a while.
        fixture.world.network.set_conditions(NetworkConditions { delay_ms: 200, ..Default::default() });
        let delete = ReadSpec::matching(encode(&doc! { "_id": { "$in": [next, LASTING.max(next - 5)] } }));
        write(fixture, vec![WriteStatement::Delete(Box::new(delete))]).await?;
        fixture.world.network.set_conditions(NetworkConditions { delay_ms: 2, ..Default::default() });
        rounds.retain(|number, _| ![next, next - 5].contains(number));
        let update = update_statement(doc! { "m.source": CHANGING }, doc! { "$inc": { "m.round": 1 } }, true);
        write(fixture, vec![update]).await?;
        rounds.values_mut().for_each(|round| *round += 1);
        let found = read(fixture, ReadSpec::matching(encode(&doc! { "m.source": CHANGING })), 0).await?;
        expect("the changing measurements", found, Some(Vec::from_iter(rounds.clone())))?;
        next += 12;
    }
    Ok(())
}

async fn read_lasting(fixture: &Fixture, sort: Option<Document>) -> Outcome {
    let lasting = ReadSpec::matching(encode(&doc! { "m.source": { "$ne": CHANGING } }));
    let found = read(fixture, ReadSpec { sort: sort.as_ref().map(encode), ..lasting }, 4_000).await?;
    match found {
        // An update can change the place of a measurement in any other order.
        None if sort.is_none_or(|sort| !sort.contains_key("_id")) => Ok(()),
        _ => expect(
            "the measurements of a cursor",
            found,
            Some((0..LASTING).map(|number| (number, 0)).collect()),
        ),
    }
}

/// The sorted numbers and rounds of a cursor that pauses between its batches. `None` if it has lost its view.
async fn read(fixture: &Fixture, read: ReadSpec, pause_ms: u64) -> Outcome<Option<Vec<(i32, i32)>>> {
    let (batch_size, mut found) = (Some(110), Vec::new());
    let find = FindCommand { batch_size, ..FindCommand::new(namespace(SERIES), read) };
    let mut reply = fixture.command(|router, cx| async move { router.find(&cx, find).await }).await?;
    loop {
        let numbers =
            |row: Document| row.get_i32("_id").ok().zip(row.get_document("m").ok()?.get_i32("round").ok());
        found.extend(reply.batch.iter().filter_map(|row| numbers(row.to_document())));
        let Some(cursor) = reply.cursor else { break };
        fixture.world.pause(pause_ms).await;
        let more = GetMoreCommand { cursor, namespace: reply.namespace, batch_size };
        reply =
            match fixture.command(|router, cx| async move { Ok(router.get_more(&cx, more).await) }).await? {
                Err(error) if has_lost_view(&error) => return Ok(None),
                reply => reply.map_err(CallFailure::Refused)?,
            };
    }
    found.sort_unstable();
    Ok(Some(found))
}
