//! The area of a large transaction on one shard, between its commit and the end of its copy.

use base::{Epoch, NodeId, Timestamp};
use bson::doc;
use catalog::LogSwitch;
use document::{DocBuf, Value};
use query::change_log::{Change, Event, TrimLimits, plan_trim};
use query::encoding::{self, TAG_STAGED};
use query::evaluate::{
    AreaCommand, ConfigChange, Item, Piece, PieceTarget, ShardCommand, ShardReply, Verifier,
};
use query::staged::{Owner, with_readable};
use query::transaction::TransactionStep;
use storage::{Direction, KeyRange, KvBatch};

use crate::change_log::{END, events, head, logging, trim};
use crate::shard::{Shard, insert_op, namespace, request};
use crate::transactions::{ANCHOR, id, step};

const DOCUMENTS: usize = 5;

fn run(shard: &mut Shard, command: AreaCommand) -> ShardReply {
    shard.run(&ShardCommand::Area(Box::new(command))).reply.expect("is not refused")
}

/// A shard that has just committed an area with inserts, and the number of that area.
fn committed() -> (Shard, u64) {
    let (mut shard, since) = (logging(false), Timestamp::from_millis(1_700_000_000_000));
    let insertion = |number: i32| {
        let document = DocBuf::encode(&doc! { "_id": number }).expect("small");
        let value = encoding::encode_document(document.bytes(), since);
        let event = Event::new(Change::Insert(document), None);
        let key = encoding::document_key(&Value::Int32(number)).into();
        [Item::Change(key, Some(value)), Item::Event(number.unsigned_abs().into(), event)]
    };
    let (snapshot, owner) = (shard.view(), Owner { id: id(1), since, router: NodeId(1) });
    let items = (0..).take(DOCUMENTS).flat_map(insertion).collect();
    let ShardReply::Staged(staging, _) =
        run(&mut shard, AreaCommand::Stage(Piece { owner, target: PieceTarget::New, items }))
    else {
        panic!("it is not staged")
    };
    run(&mut shard, AreaCommand::Lock((*staging).clone()));
    let (area, state) = (staging.layer.area, shard.state());
    let mut verifier =
        Verifier::new(namespace(), staging.layer, (shard.view(), state), (snapshot, state)).expect("valid");
    while verifier.check_documents().expect("no conflict").is_some() {}
    run(&mut shard, AreaCommand::Prepare(Box::new(verifier.finish(Epoch(1), ANCHOR, None))));
    let commit = Timestamp::from_millis(1_700_000_000_003);
    step(&mut shard, 1, TransactionStep::Resolve(Some(commit)), None).expect("is prepared");
    (shard, area)
}

/// Handles one key of the area.
fn advance(shard: &mut Shard, area: u64) {
    run(shard, AreaCommand::Advance { area, bytes_max: 0 });
}

fn finish(shard: &mut Shard, area: u64) {
    while !shard.state().staged.is_empty() {
        advance(shard, area);
    }
}

#[test]
fn a_log_that_is_switched_off_after_the_commit_gets_all_events() {
    let (mut shard, area) = committed();
    advance(&mut shard, area);
    assert_eq!(events(&shard).len(), 1);
    shard.run(&ShardCommand::Configure(ConfigChange::SwitchLog(LogSwitch(2))));
    assert!(!shard.state().log_switch.is_on());
    finish(&mut shard, area);
    assert_eq!((events(&shard).len(), shard.documents().len()), (DOCUMENTS, DOCUMENTS));
}

#[test]
fn a_trim_leaves_no_event_behind_that_was_added_after_its_plan() {
    let (mut shard, area) = committed();
    advance(&mut shard, area);
    shard.write(request(vec![insert_op(&doc! { "_id": -1 })]));
    let (planned, _) = plan_trim(&shard.view(), TrimLimits::new(END.time, 0)).expect("readable");
    finish(&mut shard, area);
    shard.run(&ShardCommand::TrimLogs(planned));
    trim(&mut shard, END.time, 0);
    assert_eq!(head(&shard).bytes, 0);
    let logged = shard.keys(KeyRange::prefix(vec![encoding::TAG_EVENT]));
    assert!(logged.is_empty(), "{logged:?}");
}

#[test]
fn a_damaged_shard_has_the_documents_of_an_area_if_they_are_all_readable() {
    let salvaged = |damaged_key: usize| {
        let (mut shard, _) = committed();
        let mut damage = KvBatch::default();
        damage.put(shard.keys(KeyRange::prefix(vec![TAG_STAGED]))[damaged_key].clone(), b"damaged".to_vec());
        shard.apply(&damage);
        let view = with_readable(shard.view(), &shard.state().staged);
        view.scan(encoding::document_range(), Direction::Forward).filter(Result::is_ok).count()
    };
    // The events follow the documents.
    assert_eq!([DOCUMENTS, DOCUMENTS - 1].map(salvaged), [DOCUMENTS, 0]);
}
