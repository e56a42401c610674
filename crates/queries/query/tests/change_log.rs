//! The change log of one shard: its events, how it is trimmed, and how it is archived.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{
    Author, Code, CollectionId, Epoch, EventPosition, SessionId, ShardId, Stamp, StatementId, Timestamp,
};
use bson::{Document, doc};
use catalog::LogSwitch;
use document::{DocBuf, diff};
use proptest::prelude::*;
use query::Failure;
use query::change_log::{
    ARCHIVE_BATCH_BYTES, ArchiveBatch, Change, Event, HistoryRead, LogHead, LogId, LogRead, LoggedEvent,
    Past, PendingEvent, Selection, TransactionEvents, TrimLimits, archive_batch, heads, plan_trim, read,
};
use query::evaluate::{ConfigChange, ReturnDocument, ShardCommand, ShardReply, WriteOp, WriteRequest};
use query::state::ShardState;
use query::transaction::{Decision, TransactionId, TransactionStep};

use crate::shard::{Shard, insert_op, request};
use crate::transactions::{ANCHOR, changes, step};

const START: EventPosition = EventPosition::first_at(Timestamp { seconds: 0, counter: 0 });
pub(crate) const END: EventPosition = EventPosition::first_at(Timestamp { seconds: u32::MAX, counter: 0 });
const ENDED: ShardId = ShardId(2);

pub(crate) fn logging(keeps_images: bool) -> Shard {
    let mut state = ShardState::new(CollectionId(1), Epoch(1));
    state.log_switch = LogSwitch(1);
    state.options.keeps_images = keeps_images;
    Shard::with_state(state)
}

/// The events from a position on, read in pages of this size.
fn events_of(
    shard: &Shard,
    log: LogId,
    mut from: EventPosition,
    bytes_max: u32,
) -> Result<Vec<LoggedEvent>, Code> {
    let mut events = Vec::new();
    while from < END {
        match read(
            &shard.view(),
            &LogRead { log, from, until: END, bytes_max, takes_first: true, history: None },
            true,
        ) {
            Ok(page) => {
                from = page.next;
                events.extend(page.events);
            }
            Err(Failure::Error(error)) => return Err(error.code),
            Err(Failure::Fault(fault)) => panic!("{fault}"),
        }
    }
    Ok(events)
}

pub(crate) fn events(shard: &Shard) -> Vec<LoggedEvent> {
    events_of(shard, LogId::Own, START, u32::MAX).expect("nothing was trimmed")
}

fn id(event: &Event) -> i32 {
    let document = event.key.clone().or_else(|| event.after()).expect("an event has its key");
    document.to_document().get_i32("_id").expect("a number")
}

fn summary(shard: &Shard) -> Vec<String> {
    let kind = |event: &Event| match event.change {
        Change::Insert(_) => "insert",
        Change::Replace(_) => "replace",
        Change::Update { .. } => "update",
        Change::Delete => "delete",
    };
    events(shard).iter().map(|logged| format!("{} {}", kind(&logged.event), id(&logged.event))).collect()
}

fn update(shard: &Shard, filter: &Document, update: &Document) -> WriteOp {
    shard.update_op(filter, update, !filter.contains_key("_id"), None, ReturnDocument::None).expect("valid")
}

/// A shard with one entry for each document.
fn with_entries(count: i32, bytes: usize) -> Shard {
    let mut shard = logging(false);
    for id in 0..count {
        shard.write(request(vec![insert_op(&doc! { "_id": id, "text": "x".repeat(bytes) })]));
    }
    shard
}

pub(crate) fn trim(shard: &mut Shard, until: Timestamp, bytes_max: u64) {
    loop {
        let (trims, is_done) = plan_trim(&shard.view(), TrimLimits::new(until, bytes_max)).expect("readable");
        shard.run(&ShardCommand::TrimLogs(trims));
        if is_done {
            return;
        }
    }
}

pub(crate) fn head(shard: &Shard) -> LogHead {
    LogHead::read(&shard.view(), LogId::Own).expect("readable")
}

#[test]
fn only_what_was_changed_has_an_event() {
    let mut shard = logging(false);
    shard.create_index(&doc! { "a": 1 }, true).expect("it is empty");
    let mut inserts = request([1, 2, 1, 3].map(|id| insert_op(&doc! { "_id": id, "a": id })).into());
    inserts.ordered = false;
    shard.write(inserts);
    shard.write(request(vec![update(&shard, &doc! { "_id": 1 }, &doc! { "$set": { "a": 1 } })]));
    // The second document would get the value of the third.
    shard.write(request(vec![update(&shard, &doc! {}, &doc! { "$mul": { "a": 1.5 } })]));
    shard.write(request(vec![update(&shard, &doc! { "_id": 2 }, &doc! { "a": 9 })]));
    let delete = shard.delete_op(&doc! { "_id": 3 }, false, ReturnDocument::None).expect("valid");
    shard.write(request(vec![delete.clone(), delete]));
    assert_eq!(summary(&shard), ["insert 1", "insert 2", "insert 3", "update 1", "replace 2", "delete 3"]);
}

#[test]
fn a_late_switch_has_no_effect() {
    let mut shard = Shard::new();
    for (id, switch) in [(1, 0), (2, 1), (3, 2), (4, 1), (5, 3)] {
        shard.run(&ShardCommand::Configure(ConfigChange::SwitchLog(LogSwitch(switch))));
        shard.write(request(vec![insert_op(&doc! { "_id": id })]));
    }
    assert_eq!(summary(&shard), ["insert 2", "insert 5"]);
}

#[test]
fn the_commands_of_an_entry_share_records_and_have_positions_of_their_own() {
    let mut shard = logging(false);
    let insert = |id| insert_op(&doc! { "_id": id, "text": "x".repeat(1_000) });
    let commands =
        [0..50, 50..51, 51..200].map(|ids| ShardCommand::Write(request(ids.map(insert).collect())));
    let (entry, _) = shard.run_together(&commands);
    let records = entry.ops.iter().filter(|op| op.key().first() == Some(&b'e')).count();
    assert_eq!(records, 4, "a record has 64 KiB");

    let all = events(&shard);
    assert!(all.iter().map(|logged| id(&logged.event)).eq(0..200));
    assert!(all.is_sorted_by(|one, next| one.position < next.position));
    assert_eq!(events_of(&shard, LogId::Own, START, 1), Ok(all.clone()), "a page has at least one event");
    for at in [0, 49, 50, 51, 120, 199] {
        assert_eq!(events_of(&shard, LogId::Own, all[at].position.next(), 5_000), Ok(all[at + 1..].to_vec()));
    }
}

#[test]
fn a_transaction_has_the_events_of_its_statements_at_the_position_of_its_commit() {
    let mut shard = logging(false);
    let mut written = changes(&shard, &[(1, Some(doc! { "_id": 1 }))]);
    let transaction = Some(TransactionId { session: SessionId([3; 16]), number: 8 });
    let key = written.documents[0].key.clone();
    let second = DocBuf::encode(&doc! { "_id": 2 }).expect("small");
    let made = |change, key| PendingEvent::Made(Event::new(change, key));
    let pending = vec![
        (0, made(Change::Insert(second.clone()), None)),
        (2, PendingEvent::Insert(key)),
        (5, made(Change::Delete, Some(second))),
    ];
    written.events = Some(Arc::new(TransactionEvents { stamp: None, transaction, events: pending }));
    assert_eq!(step(&mut shard, 1, TransactionStep::Prepare(ANCHOR), Some(written)), Ok(ShardReply::Done));
    shard.write(request(vec![insert_op(&doc! { "_id": 3 })]));
    assert_eq!(summary(&shard), ["insert 3"]);

    shard.forget();
    let commit = Timestamp::from_u64(events(&shard)[0].position.time.to_u64() - 1);
    for _ in 0..2 {
        step(&mut shard, 1, TransactionStep::Resolve(Some(commit)), None).expect("resolved");
    }
    assert_eq!(summary(&shard), ["insert 2", "insert 1", "delete 2", "insert 3"]);
    for (logged, number) in events(&shard).iter().zip([0, 2, 5]) {
        let position = EventPosition { time: commit, shard: ANCHOR.shard, command: u32::MAX, number };
        assert_eq!((logged.position, logged.transaction), (position, transaction));
    }
}

#[test]
fn a_transaction_that_began_before_the_log_has_one_event_for_each_document() {
    let mut shard = with_entries(3, 100);
    let changed = doc! { "_id": 0, "text": "x".repeat(100), "n": 1 };
    let written = changes(&shard, &[(0, Some(changed)), (1, None), (7, Some(doc! { "_id": 7 }))]);
    let aborted = changes(&shard, &[(2, None)]);
    let reply = step(&mut shard, 1, TransactionStep::Commit(Vec::new()), Some(written));
    step(&mut shard, 2, TransactionStep::Prepare(ANCHOR), Some(aborted)).expect("prepared");
    step(&mut shard, 2, TransactionStep::Resolve(None), None).expect("resolved");
    assert_eq!(summary(&shard)[3..], ["update 0", "delete 1", "insert 7"]);
    assert_eq!(reply, Ok(ShardReply::Decided(Decision::Committed(events(&shard)[5].position.time))));
}

#[test]
fn a_reader_behind_the_trimmed_events_is_told_so() {
    let mut shard = with_entries(20, 1_000);
    let all = events(&shard);
    let limits = TrimLimits::new(all[4].position.time, u64::MAX);
    let (outdated, _) = plan_trim(&shard.view(), limits).expect("readable");
    trim(&mut shard, all[9].position.time, u64::MAX);
    let trimmed = head(&shard);
    shard.run(&ShardCommand::TrimLogs(outdated));
    assert_eq!(head(&shard), trimmed, "an outdated command has no effect");
    assert_eq!(events_of(&shard, LogId::Own, all[9].position, 1), Err(Code::CHANGE_STREAM_HISTORY_LOST));
    assert_eq!(events_of(&shard, LogId::Own, all[9].position.next(), 1), Ok(all[10..].to_vec()));

    trim(&mut shard, Timestamp::default(), trimmed.bytes / 2);
    assert_eq!(head(&shard).trimmed, Some(all[14].position));
    assert_eq!(head(&shard).bytes, trimmed.bytes / 2);

    trim(&mut shard, END.time, u64::MAX);
    assert_eq!((head(&shard).bytes, shard.keys(storage::KeyRange::prefix(vec![b'e']))), (0, Vec::new()));
    assert_eq!(
        events_of(&shard, LogId::Own, all[19].position.next(), 1),
        Ok(Vec::new()),
        "nothing is missing"
    );
}

fn batches(shard: &Shard) -> Vec<ArchiveBatch> {
    let mut batches: Vec<ArchiveBatch> = Vec::new();
    while !batches.last().is_some_and(|batch| batch.is_last) {
        let after = batches.last().and_then(ArchiveBatch::end);
        batches.push(
            archive_batch(&shard.view(), LogId::Own, ENDED, after, ARCHIVE_BATCH_BYTES).expect("readable"),
        );
    }
    batches
}

#[test]
fn the_archive_has_a_log_without_a_gap_or_says_that_it_has_not() {
    let (log, lost) = (LogId::Archived(ENDED), Err(Code::CHANGE_STREAM_HISTORY_LOST));
    let source = with_entries(20, ARCHIVE_BATCH_BYTES / 7);
    let (all, batches) = (events(&source), batches(&source));
    assert_eq!(batches.len(), 3);
    let archived = |order: &[usize]| {
        let mut archive = Shard::new();
        for at in order {
            archive.run(&ShardCommand::Archive(Box::new(batches[*at].clone())));
        }
        archive
    };
    assert!(events_of(&archived(&[0, 1]), log, START, u32::MAX) == lost, "its end is missing");
    let with_gap = archived(&[0, 2, 1]);
    assert!(events_of(&with_gap, log, START, u32::MAX) == lost);
    assert!(events_of(&with_gap, log, all[13].position.next(), u32::MAX) == Ok(all[14..].to_vec()));

    let mut archive = archived(&[0, 0, 1, 0, 2, 1, 2]);
    assert!(events_of(&archive, log, START, u32::MAX) == Ok(all));
    trim(&mut archive, END.time, u64::MAX);
    assert_eq!(heads(&archive.view()).expect("readable"), []);
    assert!(events_of(&archive, log, START, u32::MAX) == lost);
}

fn any_update() -> impl Strategy<Value = Document> {
    let path = prop::sample::select(vec!["a", "b", "a.x", "a.0", "b.1.y", "c.d.e"]);
    (0..9_u8, path, 0..4_i32).prop_map(|(kind, path, n)| match kind {
        0 => doc! { "$set": { path: n } },
        1 => doc! { "$set": { path: [n, { "y": n }] } },
        2 => doc! { "$unset": { path: 1 } },
        3 => doc! { "$inc": { path: f64::from(n) } },
        4 => doc! { "$push": { path: { "$each": [n, n], "$slice": -3 } } },
        5 => doc! { "$pop": { path: 1 } },
        6 => doc! { "$rename": { path: "moved" } },
        7 => doc! { "$set": { path: { "x": n, "z": {} } } },
        _ => doc! { "b": n, "a": [n] },
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn the_events_rebuild_the_documents_byte_for_byte(
        writes in prop::collection::vec((0..8_u8, 0..3_i32, any_update()), 1..40),
        keeps_images: bool,
    ) {
        let mut shard = logging(keeps_images);
        for (kind, id, change) in writes {
            let filter = doc! { "_id": id };
            let op = match kind {
                0 => shard.delete_op(&filter, false, ReturnDocument::None),
                1 if change.keys().all(|name| name.starts_with('$')) => Ok(update(&shard, &doc! {}, &change)),
                _ => shard.update_op(&filter, &change, false, Some(id.into()), ReturnDocument::None),
            };
            shard.write(request(vec![op.expect("valid")]));
        }
        let mut rebuilt: BTreeMap<i32, DocBuf> = BTreeMap::new();
        for LoggedEvent { event, .. } in events(&shard) {
            let before = rebuilt.remove(&id(&event));
            prop_assert_eq!(&event.before, &before.clone().filter(|_| keeps_images));
            let after = match &event.change {
                Change::Update { diff, .. } => diff::apply(before.expect("it exists").as_raw(), diff.as_raw()),
                _ => event.after(),
            };
            prop_assert!(!keeps_images || event.after() == after);
            rebuilt.extend(after.map(|after| (id(&event), after)));
        }
        let bytes = |document: &DocBuf| document.bytes().to_vec();
        let stored: Vec<DocBuf> = shard.documents().iter().map(|stored| DocBuf::encode(stored).expect("small")).collect();
        prop_assert!(rebuilt.values().map(bytes).eq(stored.iter().map(bytes)), "{rebuilt:?} {stored:?}");
    }
}

#[test]
fn alike_events_share_an_outline() {
    let mut shard = logging(false);
    let stamp = |number, shape| Stamp {
        statement: StatementId::of_hash(number),
        began: Timestamp::default(),
        author: Author::new("ada@admin", "shop", shape),
    };
    let mut write = |stamp, ops| _ = shard.write(WriteRequest { stamp: Some(stamp), ..request(ops) });
    let inserts = |ids: std::ops::Range<i32>| Vec::from_iter(ids.map(|id| insert_op(&doc! { "_id": id })));
    write(stamp(2, "insert"), inserts(0..50));
    write(stamp(4, "insert"), inserts(50..53));
    let delete = |id| shard.delete_op(&doc! { "_id": id }, false, ReturnDocument::None).expect("valid");
    let mixed = [vec![delete(0), delete(1)], inserts(60..61), vec![delete(2)]].concat();
    shard.write(WriteRequest { stamp: Some(stamp(6, "bulkWrite")), ..request(mixed) });

    let outlines = |ids| {
        let history = Some(HistoryRead::Outlines(Selection { ids, until: END.time, ..Selection::default() }));
        let all = LogRead {
            log: LogId::Own,
            from: START,
            until: END,
            bytes_max: 1 << 20,
            takes_first: true,
            history,
        };
        let Ok(page) = read(&shard.view(), &all, true) else { panic!("the log is whole") };
        Vec::from_iter(page.events.into_iter().map(|logged| logged.event.past))
    };
    let outline = |events, bytes| Some(Past::Outline { events, bytes });
    assert_eq!(
        outlines(Vec::new()),
        [outline(50, 0), outline(3, 0), outline(2, 28), outline(1, 0), outline(1, 14)]
    );
    assert_eq!(outlines(vec![(StatementId::of_hash(4), StatementId::of_hash(4))]), [outline(3, 0)]);
}
