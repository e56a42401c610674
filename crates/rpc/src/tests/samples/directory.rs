//! Samples of the messages of the key directory.

use base::cbor::COUNTER_MAX;
use base::{BootId, Epoch, IndexId, RequestId, SessionId};
use router::peer::{
    Attempt, DirectoryCommand, DirectoryPage, DirectoryReply, Intent, KeyLookup, Layout, Listing, Operation,
    OperationReply,
};

use super::key;

const SESSION: SessionId = SessionId([9; 16]);

pub(super) fn operations() -> [Operation; 7] {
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
        DirectoryCommand::Keys { index, ranges: vec![(5, u64::MAX)], from: key() },
        DirectoryCommand::Sessions(key()),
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
