//! Samples of the messages of searches.

use base::{Epoch, LogIndex, ShardId};
use bson::doc;
use document::DocBuf;
use router::command::ScanSize;
use router::peer::{
    BuildProgress, HitPage, Omission, Omissions, Operation, OperationReply, PageRequest, RankedHit,
    SearchCommand, SearchQuery, SearchReply, SearchWork,
};

use super::key;

pub(super) fn operations() -> [Operation; 3] {
    let stage =
        DocBuf::encode(&doc! { "text": { "path": "title", "query": "island" } }).expect("it is small");
    let query = |statistics| SearchQuery {
        stage: stage.clone(),
        read: Box::default(),
        synonyms: Default::default(),
        statistics,
    };
    let request = PageRequest {
        after: Some(key()),
        size: ScanSize { documents_max: 10, bytes_max: 1 << 20 },
        wants_totals: true,
    };
    let command = |work| SearchCommand {
        index: "65f0".to_owned(),
        version: 2,
        work,
        others: vec![(ShardId(4), Epoch(5))],
    };
    [
        SearchWork::Progress,
        SearchWork::Statistics(query(None)),
        SearchWork::Page(query(Some(Default::default())), request),
    ]
    .map(|work| Operation::Search(Box::new(command(work))))
}

pub(super) fn omissions() -> Omissions {
    let omission = Omission { reason: "is long".to_owned(), place: doc! { "_id": 1, "path": "a" } };
    Omissions { documents: 2, listed: vec![omission] }
}

pub(super) fn replies() -> [OperationReply; 4] {
    let progress = BuildProgress {
        documents: 9,
        passed: Some(3),
        segments: 1,
        bytes: 800,
        failure: Some("no space".to_owned()),
        omissions: Some(omissions()),
        outdated_segments: Some(1),
    };
    let hit = RankedHit {
        rank: key(),
        score: 0.25,
        document: DocBuf::encode(&doc! { "_id": 1 }).expect("it is small"),
    };
    let page = HitPage {
        hits: vec![hit],
        has_more: true,
        others_applied: vec![(ShardId(4), LogIndex(6))],
        ..HitPage::default()
    };
    [
        SearchReply::Progress(vec![progress]),
        SearchReply::Statistics(Default::default()),
        SearchReply::Page(page),
        SearchReply::NeedsScan,
    ]
    .map(|reply| OperationReply::Search(Box::new(reply)))
}
