//! Samples of the writes that travel with the operations of a transaction.

use base::cbor::COUNTER_MAX;
use base::{LogIndex, SessionId, ShardId, Timestamp};
use bson::doc;
use document::DocBuf;
use query::evaluate::{Ballot, Fence};
use query::staged::{Size, Staging};
use query::transaction::{Retried, RetriedOutcome};
use router::command::WriteStatement;
use router::transaction::{Counter, Counting, Lane, Large, UniqueEntries, Written};

use super::{changes, index_keys, key, layer, owner, shard_address, updates};

/// What a transaction has written: a document, and the deletion of another one.
pub(super) fn written(outcome: fn(DocBuf) -> RetriedOutcome) -> Written {
    let time = Timestamp { seconds: 5, counter: 6 };
    let document = DocBuf::encode(&doc! { "_id": 1 }).expect("encodes");
    let value = query::encoding::encode_document(document.bytes(), time);
    let deleted = query::encoding::document_key(&document::Value::Int32(2)).into();
    let pairs = vec![(key(), Some(value)), (deleted, None)];
    let retried = Retried {
        session: SessionId([5; 16]),
        number: 7,
        statements: vec![0, i32::MAX],
        outcome: outcome(document.clone()),
        fences: Some(vec![(ShardId(9), Fence { ballot: Ballot::FIRST, since: time })]),
    };
    let size = Size { documents: 1, document_bytes: 2, bytes: u64::MAX };
    let staging = Some(Staging { layer: layer(), size, has_events: true });
    let lane = Lane { first: 1, step: 2 };
    let counters = updates().into_iter().take(1).filter_map(|statement| match statement {
        WriteStatement::Update(statement) => Some(Counter {
            key: key(),
            statement: *statement,
            bypasses_validator: true,
            written: time,
            uses: u32::MAX,
        }),
        _ => None,
    });
    let large = Large { owner: owner(), staging, is_partial: true, has_events: true, slot: 3, lane };
    Written {
        shard: Some(shard_address()),
        pairs,
        is_new: true,
        moved: vec![document],
        retried: Some(retried),
        unique: vec![UniqueEntries {
            shard: ShardId(9),
            added: index_keys(),
            removed: index_keys(),
            staged: Some(layer()),
        }],
        large: Some(Box::new(large)),
        events: Some(changes::transaction_events()),
        locking: Some(router::transaction::Locking::Wait),
        caching: Some(router::transaction::Caching { since: Some(1), version: u64::MAX }),
        closed: Some(LogIndex(COUNTER_MAX)),
        settled: Some(vec![owner().id]),
        counting: Some(Box::new(Counting {
            counters: counters.collect(),
            reads: vec![key()],
            names_until: time,
        })),
    }
}
