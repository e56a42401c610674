//! Samples of the messages of the key directory.

use base::cbor::COUNTER_MAX;
use base::{BootId, Epoch, IndexId, NodeId, RequestId, SessionId, ShardId, Term};
use document::HashRange;
use replica::pace::Priority;
use router::peer::{
    Attempt, DirectoryCommand, DirectoryPage, DirectoryReply, Intent, KeyLookup, Layout, Listing, Location,
    Operation, OperationReply, PeerReply, PeerRequest, Predecessor, TablePage, TableRequest,
};

use super::key;

const SESSION: SessionId = SessionId([9; 16]);
const LOCATION: Location = Location { shard: ShardId(4), hashes: HashRange::WHOLE };

pub(super) fn operations() -> [Operation; 8] {
    let index = IndexId(3);
    let layout = || Layout { shards: Epoch(COUNTER_MAX), indexes: vec![index, IndexId(0)] };
    let lookup = |intent| {
        DirectoryCommand::Lookup(KeyLookup { layout: layout(), index, hashes: vec![0, u64::MAX], intent })
    };
    let attempt = Attempt { session: SESSION, txn: i64::MAX, statements: (0, i32::MAX), router: BootId(7) };
    let commands = [
        lookup(Intent::Read),
        lookup(Intent::Register(u16::MAX)),
        lookup(Intent::Claim(attempt)),
        DirectoryCommand::Revoke(layout()),
        DirectoryCommand::Barrier,
        DirectoryCommand::Keys {
            index,
            ranges: vec![(5, u64::MAX)],
            from: key(),
            priority: Some(Priority::Growth),
        },
        DirectoryCommand::Sessions(key()),
        DirectoryCommand::Succeed(Predecessor { location: LOCATION, term: Term(6), node: NodeId(2) }),
    ];
    commands.map(Operation::Directory)
}

pub(super) fn replies() -> [OperationReply; 4] {
    let listing =
        Listing { build: RequestId { boot: BootId(7), sequence: 8 }, locations: vec![(1, u16::MAX)] };
    let page = DirectoryPage { hashes: vec![u64::MAX], sessions: vec![(SESSION, 4)], rest: key() };
    let replies = [
        DirectoryReply::Locations(None),
        DirectoryReply::Locations(Some(listing)),
        DirectoryReply::Done,
        DirectoryReply::Page(page),
    ];
    replies.map(OperationReply::Directory)
}

pub(super) fn table_request() -> PeerRequest {
    PeerRequest::DirectoryTable(Box::new(TableRequest {
        shard: LOCATION.shard,
        term: Term(6),
        index: IndexId(3),
        indexes: vec![IndexId(3)],
        hashes: Some(LOCATION.hashes),
        sessions_after: Some(SESSION),
    }))
}

pub(super) fn table_page() -> PeerReply {
    PeerReply::DirectoryTable(Some(Box::new(TablePage {
        keys: vec![(LOCATION, vec![0, 1 << 40])],
        rest: Some(1 << 41),
        unknown_from: Some(1 << 63),
        sessions: vec![(SESSION, 4)],
        earlier: Some(vec![Predecessor { location: LOCATION, term: Term(2), node: NodeId(3) }]),
    })))
}
