//! Samples of the messages about change logs.

use base::cbor::COUNTER_MAX;
use base::{
    Author, BootId, CollectionId, EventPosition, LogIndex, Namespace, ReplicaId, SessionId, ShardId, Stamp,
    StatementId, Term, Timestamp,
};
use bson::doc;
use catalog::{Command, LogSwitch};
use document::{DocBuf, diff};
use query::change_log::{
    ArchiveBatch, ArchivedRecord, Change, Event, HistoryRead, LogId, LogPage, LogRead, LoggedEvent, Past,
    PendingEvent, Selection, TransactionEvents, TrimLimits,
};
use query::transaction::TransactionId;
use replica::activity::{ChangeNumber, Offer, Report, Standing};
use router::command::UpdateSpec;
use router::peer::{
    LogPages, Operation, PeerFailure, PeerReply, PeerRequest, ReportReply, ReportRequest, ShardRead,
    ShardReads,
};

use super::{document, error, key};

const TIME: Timestamp = Timestamp { seconds: 5, counter: u32::MAX };
const POSITION: EventPosition =
    EventPosition { time: TIME, shard: ShardId(COUNTER_MAX), command: u32::MAX, number: 1 << 63 };
const TRANSACTION: TransactionId = TransactionId { session: SessionId([5; 16]), number: 7 };

pub(super) fn stamp() -> Stamp {
    Stamp {
        statement: StatementId::of_hash(u64::MAX),
        began: TIME,
        author: Author::new("app@admin", "shop", "update"),
    }
}

pub(super) fn revert() -> UpdateSpec {
    let [old, new] = [doc! { "a": 1, "b": 2, "c": 3, "d": 4 }, doc! { "d": 4, "a": 5, "c": 3, "e": 6 }]
        .map(|version| DocBuf::encode(&version).expect("small"));
    UpdateSpec::Revert(diff::edits_between(old.as_raw(), new.as_raw()).expect("valid documents"))
}

fn events() -> impl Iterator<Item = Event> {
    let update = Change::Update { diff: document(), checksum: u32::MAX };
    let of_stored = |change| Event { before: Some(document()), ..Event::new(change, Some(document())) };
    let pasts =
        [Past::Document(document()), Past::Diff(document(), 9), Past::Outline { events: 2, bytes: u32::MAX }];
    let stamped = pasts.map(|past| Event {
        stamp: Some(stamp()),
        past: Some(past),
        ..Event::new(Change::Delete, Some(document()))
    });
    let insert = Event::new(Change::Insert(document()), None);
    [Change::Replace(document()), update, Change::Delete]
        .map(of_stored)
        .into_iter()
        .chain([insert])
        .chain(stamped)
}

pub(super) fn transaction_events() -> TransactionEvents {
    let pending = events().map(PendingEvent::Made).chain([PendingEvent::Insert(key())]);
    TransactionEvents {
        transaction: Some(TRANSACTION),
        events: (0..).zip(pending).collect(),
        stamp: Some(stamp()),
    }
}

pub(super) fn operations() -> [Operation; 4] {
    // A wall clock of 9, and no events.
    let value = query::encoding::encode_record(&[0x82, 9, 0x80]);
    let records = vec![ArchivedRecord { position: POSITION, value }];
    let batch = ArchiveBatch { shard: ShardId(2), after: Some(POSITION), records, is_last: false };
    let empty = ArchiveBatch { after: None, records: Vec::new(), is_last: true, ..batch.clone() };
    [
        Operation::ReadStored { after: b"d1".to_vec(), settled: true },
        Operation::TrimLogs(TrimLimits {
            until: TIME,
            bytes_max: u64::MAX,
            held: Some(TIME),
            only: Some(ShardId(4)),
            forgets_replies: None,
        }),
        Operation::Archive(Box::new(batch)),
        Operation::Archive(Box::new(empty)),
    ]
}

pub(super) fn requests() -> impl Iterator<Item = PeerRequest> {
    let (collection, shard) = (CollectionId(3), ShardId(2));
    let name = |collection| Namespace::new("shop", collection).expect("a valid name");

    let collections = vec![(collection, Some(name("a"))), (CollectionId(4), None)];
    let wanted = catalog::Rearrangement { collections, ..Default::default() };
    let commands = [
        Command::DropDatabase { database: "shop".to_owned(), drops_seen: 7 },
        Command::SwitchLog { collection },
        Command::LogStarted { collection, switch: LogSwitch(3) },
        Command::ShardClosed { shard },
        Command::OpenArchive { database: "shop".to_owned() },
        Command::LogMoved { collection, shard, newest: TIME, archive: "#4".to_owned() },
        Command::LogArchived { shard, newest: Some(TIME), area: Some("eu".to_owned()) },
        Command::TrimLog { until: TIME },
        Command::DropDatabase { database: "shop".to_owned(), drops_seen: 7 }.stamped(Some(&stamp())),
        Command::ReleaseCollection { collection, dropped: TIME },
        Command::FenceCollections { collections: vec![(collection, base::Epoch(2))], token: 8 },
        Command::LiftFence { token: 8 },
        Command::Rearrange { wanted, drops_seen: 7, token: 8 },
    ];
    let from = EventPosition::first_at(TIME);
    let own = LogRead {
        log: LogId::Own,
        from,
        until: POSITION,
        bytes_max: u32::MAX,
        takes_first: true,
        history: None,
    };
    let archived = LogRead { log: LogId::Archived(ShardId(4)), takes_first: false, ..own.clone() };
    let id = stamp().statement;
    let (user, application) = (Some("app".to_owned()), Some("shop".to_owned()));
    let selection = Selection { ids: vec![(id, id)], user, application, since: TIME, until: TIME };
    let of_history =
        [HistoryRead::Outlines(selection), HistoryRead::Document(key()), HistoryRead::Everything].map(
            |history| ShardRead {
                shard,
                applied: None,
                read: LogRead { history: Some(history), ..own.clone() },
            },
        );
    let reads = vec![
        ShardRead { shard, applied: Some(LogIndex(COUNTER_MAX)), read: own },
        ShardRead { shard, applied: None, read: archived },
    ];
    let since = Some((BootId(u64::MAX), ChangeNumber(4)));
    commands.map(|command| PeerRequest::CatalogWrite(Box::new(command))).into_iter().chain([
        PeerRequest::Report(ReportRequest {
            since,
            hold_ms: 500,
            collections: Some(vec![collection]),
            applied_until: Some(TIME),
        }),
        PeerRequest::Report(ReportRequest {
            since: None,
            hold_ms: 0,
            collections: None,
            applied_until: None,
        }),
        PeerRequest::ReadLogs(ShardReads(reads)),
        PeerRequest::ReadLogs(ShardReads(of_history.into())),
    ])
}

pub(super) fn replies() -> impl Iterator<Item = PeerReply> {
    let (replica, term) = (ReplicaId(3), Term(COUNTER_MAX));
    let offer = Offer {
        voters: vec![replica],
        voters_outgoing: vec![ReplicaId(4)],
        applied: LogIndex(COUNTER_MAX),
        newest: TIME,
        open_from: Some(TIME),
        unapplied_from: Some(TIME),
    };
    let standings = [Some(offer), None].map(|offer| (ShardId(2), Standing { replica, term, offer })).into();
    let report = Report { time: TIME, number: ChangeNumber(5), is_whole: true, standings };
    let logged =
        |event| LoggedEvent { position: POSITION, wall_ms: -1, event, transaction: Some(TRANSACTION) };
    let page =
        LogPage { events: events().map(logged).collect(), next: POSITION.next(), lost: Some(POSITION) };
    let refused = PeerFailure::Refused { error: error(), primary: None };
    [
        PeerReply::Report(Box::new(ReportReply { boot: BootId(u64::MAX), report })),
        PeerReply::LogPages(LogPages(vec![Ok(page), Err(refused)])),
    ]
    .into_iter()
}
