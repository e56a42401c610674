//! Samples of the messages that connect nodes and carry their Raft groups.

use base::versions::SUPPORTED;
use base::{BootId, LogIndex, NodeId, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use replica::snapshot::{Blocks, Chunk, SnapshotHeader};

use super::error;
use crate::messages::frame::{Frame, Numbered, Ping, Pong, RaftMessages};
use crate::messages::hello::{Hello, Identity};
use crate::messages::member::{Greeting, JoinAnswer, JoinReply, JoinRequest};
use crate::messages::raft_message::RaftMessage;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};

fn hello() -> Hello {
    Identity { cluster_id: "blue".to_owned(), node: NodeId(1), boot: BootId(u64::MAX) }.hello(NodeId(2))
}

fn clock() -> Timestamp {
    Timestamp { seconds: u32::MAX, counter: 2 }
}

pub(in crate::tests) fn raft_messages() -> Vec<RaftMessage> {
    let entry = |(entry_type, index)| Entry {
        entry_type,
        term: 3,
        index,
        data: Bytes::from_static(b"data"),
        context: Bytes::from_static(b"context"),
        ..Entry::default()
    };
    let kinds = [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];
    let append = Message {
        msg_type: MessageType::MsgAppend,
        to: 1,
        from: 2,
        term: 3,
        log_term: 3,
        index: 4,
        entries: kinds.into_iter().zip(5..).map(entry).collect::<Vec<_>>().into(),
        commit: 5,
        commit_term: 3,
        ..Message::default()
    };
    let answer = Message {
        msg_type: MessageType::MsgAppendResponse,
        reject: true,
        reject_hint: 3,
        context: Bytes::from_static(b"seen again"),
        request_snapshot: 4,
        priority: -5,
        ..Message::default()
    };
    [append, answer].map(|message| message.try_into().expect("can be sent")).into()
}

pub(in crate::tests) fn frames() -> Vec<Frame> {
    let numbered = |sequence| Numbered { sequence, content: Bytes::from_static(b"content").into() };
    let raft = RaftMessages { shard: ShardId(3), messages: vec![Bytes::from_static(b"message").into(); 2] };
    let clock = clock();
    vec![
        Frame { hello: Some(hello()), clock, ..Frame::default() },
        Frame {
            clock,
            raft: vec![raft],
            requests: vec![numbered(1), numbered(2)],
            cancelled: vec![u64::MAX],
            ..Frame::default()
        },
        Frame { clock, answers: vec![numbered(1)], ..Frame::default() },
        Frame {
            hello: Some(Hello {
                clocks: Some(base::clock_filter::ClockState {
                    wall_ms: i64::MAX,
                    documents_ms: 2,
                    events_ms: -1,
                }),
                ..crate::fence::tests::hello_after_restart()
            }),
            writes: Some(9),
            appended: Some(8),
            ..Frame::default()
        },
        Frame {
            piece: Some(crate::messages::frame::Piece { rest: 5, content: Bytes::from_static(b"piece") }),
            ..Frame::default()
        },
    ]
}

pub(in crate::tests) fn pings() -> Vec<Ping> {
    vec![
        Ping { hello: Some(hello()), number: 0, writes: None, appended: None },
        Ping { hello: None, number: u64::MAX, writes: Some(9), appended: Some(8) },
    ]
}

pub(in crate::tests) fn pongs() -> Vec<Pong> {
    vec![Pong { number: 1, boot: BootId(u64::MAX) }]
}

pub(in crate::tests) fn snapshot_parts() -> Vec<SnapshotPart> {
    let header = SnapshotHeader {
        shard: ShardId(1),
        from: ReplicaId(2),
        to: ReplicaId(3),
        term: Term(4),
        index: LogIndex(5),
        index_term: Term(6),
        membership: Bytes::from_static(b"members"),
    };
    let chunk = Chunk::new(vec![(Bytes::from_static(b"key"), Bytes::from_static(b"value"))]);
    vec![
        SnapshotPart::Start {
            hello: Box::new(hello()),
            clock: clock(),
            header,
            priority: None,
            is_question: None,
        },
        SnapshotPart::Chunk(chunk),
        SnapshotPart::End { chunks: 1 },
        SnapshotPart::Chunk(Chunk::of_blocks(Blocks {
            after: "a".into(),
            through: "b".into(),
            exported: vec!["block".into()],
            priority: replica::pace::Priority::Repair,
        })),
        SnapshotPart::Ask,
    ]
}

pub(in crate::tests) fn snapshot_answers() -> Vec<SnapshotAnswer> {
    let progress = raft_messages().into_iter().map(SnapshotAnswer::Progress);
    progress.chain([SnapshotAnswer::Damaged, SnapshotAnswer::Position("key".into())]).collect()
}

pub(in crate::tests) fn join_requests() -> Vec<JoinRequest> {
    vec![JoinRequest {
        name: "one".to_owned(),
        listen: "a:1".to_owned(),
        peer: "a:2".to_owned(),
        roles: vec!["data".to_owned()],
        labels: [("zone".to_owned(), "x".to_owned())].into(),
        version: "1".to_owned(),
        cluster_name: Some(String::new()),
        token: "t".to_owned(),
        versions: SUPPORTED,
        public_key: Some(vec![1, 2].into()),
        secret: Some(crate::messages::member::InvitationSecret(vec![3].into())),
        protections: Some(catalog::Protections {
            used: [catalog::Protection::Auth].into_iter().collect(),
            waived: [catalog::Protection::Encryption].into_iter().collect(),
        }),
    }]
}

pub(in crate::tests) fn join_answers() -> Vec<JoinAnswer> {
    let peers = [(NodeId(1), "a:2".to_owned())].into();
    let reply =
        JoinReply { cluster_id: "c".to_owned(), node: NodeId(4), peers, certificates: vec![vec![5].into()] };
    vec![JoinAnswer::Joined(reply), JoinAnswer::Refused(error())]
}

pub(in crate::tests) fn greetings() -> Vec<Greeting> {
    let empty = Greeting {
        cluster_id: None,
        node: None,
        name: "one".to_owned(),
        version: "1".to_owned(),
        empty: true,
        versions: None,
    };
    let cluster_id = Some("blue".to_owned());
    vec![
        Greeting {
            cluster_id,
            node: Some(NodeId(0)),
            empty: false,
            versions: Some(base::versions::Versions::FIRST),
            ..empty.clone()
        },
        empty,
    ]
}
