//! The retry record of a session, and its encoding.
//!
//! The record is stored in pages of consecutive statements, each under a key of its own. A write therefore stores only
//! the pages of its statements, not the record of a whole large batch. The first page always exists. It has the latest
//! transaction number, and says whether there are other pages. Pages of an older transaction are invalid, and are
//! overwritten or expire. Always holds: if a page of the latest transaction is stored, so is the first page, which says
//! that there are others.

mod legacy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, Error, SessionId, Timestamp};
use bson::Bson;
use bytes::Bytes;
use document::{DocBuf, DocRef, RawDoc};
use storage::{Direction, Result};

use super::refusal::REPLY_FORGOTTEN;
use super::{Outcome, Reader};
use crate::encoding::{self, RetryKey};

/// The number of statements in a page. A power of two.
const PAGE_STATEMENTS: i32 = 1_024;

/// The latest transaction number of a session, and the outcomes of its statements.
#[derive(Clone, Debug)]
pub(super) struct RetryRecord {
    /// The transaction number.
    txn: i64,
    pages: BTreeMap<i32, Arc<Runs>>,
    /// Pages that have changed since they were stored.
    changed: BTreeSet<i32>,
    /// Whether the stored first page says that there are other pages. `None` if it is not stored.
    says_more: Option<bool>,
    /// The time of the last entry that wrote a page.
    pub(super) time: Timestamp,
}

/// The outcomes of the statements in a page.
type Runs = Vec<OutcomeRun>;

/// Consecutive statements with the same outcome. An outcome with more than counts has a run of its own.
#[derive(Clone, Debug, PartialEq)]
struct OutcomeRun {
    first: i32,
    count: u32,
    outcome: Outcome,
    /// If the statement is for many documents and incomplete: the key of the last document that was processed.
    position: Option<Bytes>,
}

impl OutcomeRun {
    fn last(&self) -> i32 {
        let count = i32::try_from(self.count).unwrap_or(i32::MAX);
        self.first.saturating_add(count.saturating_sub(1))
    }
}

/// A page of a retry record.
pub(super) struct RetryPage {
    /// The transaction number.
    pub(super) txn: i64,
    /// The time of the entry that wrote the page.
    pub(super) time: Timestamp,
    /// In the first page: whether the transaction has others.
    has_more: bool,
    runs: Arc<Runs>,
}

fn page_of(stmt_id: i32) -> i32 {
    stmt_id.div_euclid(PAGE_STATEMENTS)
}

impl RetryRecord {
    pub(super) fn new(txn: i64) -> RetryRecord {
        RetryRecord {
            txn,
            pages: BTreeMap::new(),
            changed: BTreeSet::new(),
            says_more: None,
            time: Timestamp::default(),
        }
    }

    /// The record with only this page.
    pub(super) fn of_page(number: i32, page: RetryPage) -> RetryRecord {
        let says_more = (number == 0).then_some(page.has_more);
        let pages = BTreeMap::from([(number, page.runs)]);
        let mut record =
            RetryRecord { txn: page.txn, pages, changed: BTreeSet::new(), says_more, time: page.time };
        record.split_first_page();
        record
    }

    /// Reads the retry record of a session.
    pub(super) fn read(reader: &dyn Reader, session: SessionId) -> Result<Option<RetryRecord>> {
        let key = encoding::retry_key(session, 0);
        let Some(value) = reader.get(&key)? else { return Ok(None) };
        let mut record = RetryRecord::of_page(0, RetryPage::decode(&key, &value)?);
        if record.says_more != Some(true) {
            return Ok(Some(record));
        }
        for pair in reader.scan(encoding::retry_range_of(session), Direction::Forward) {
            let (key, value) = pair?;
            if let RetryKey { page: number, origin: None, .. } = encoding::parse_retry_key(&key)? {
                record.add_page(number, RetryPage::decode(&key, &value)?);
            }
        }
        Ok(Some(record))
    }

    fn add_page(&mut self, number: i32, page: RetryPage) {
        if page.txn == self.txn {
            self.pages.insert(number, page.runs);
            self.time = self.time.max(page.time);
        }
    }

    /// The record if it has this transaction number, and `None` if its transaction is older. Fails if its transaction
    /// is newer.
    pub(super) fn of_transaction(self, session: SessionId, txn: i64) -> base::Result<Option<RetryRecord>> {
        match self.txn.cmp(&txn) {
            std::cmp::Ordering::Less => Ok(None),
            std::cmp::Ordering::Equal => Ok(Some(self)),
            std::cmp::Ordering::Greater => Err(too_old(session, txn, self.txn)),
        }
    }

    /// The memory that it takes beyond that of a record with one outcome that has only counts.
    pub(super) fn extra_bytes(&self) -> usize {
        let bytes = |run: &OutcomeRun| match &run.outcome {
            Outcome::Updated { document: Some(document), .. }
            | Outcome::Deleted { document: Some(document), .. } => {
                size_of::<OutcomeRun>() + document.bytes().len()
            }
            _ => size_of::<OutcomeRun>(),
        };
        self.pages
            .values()
            .flat_map(|runs| runs.iter())
            .map(bytes)
            .sum::<usize>()
            .saturating_sub(size_of::<OutcomeRun>())
    }

    /// The outcome of the statement, if it was executed.
    pub(super) fn outcome(&self, stmt_id: i32) -> Option<&Outcome> {
        let run = self.pages.get(&page_of(stmt_id))?.iter().find(|run| {
            let offset = i64::from(stmt_id) - i64::from(run.first);
            (0..i64::from(run.count)).contains(&offset)
        })?;
        Some(&run.outcome)
    }

    /// If the statement is incomplete: the key of the last document that was processed.
    pub(super) fn position(&self, stmt_id: i32) -> Option<&Bytes> {
        let page = self.pages.get(&page_of(stmt_id))?;
        page.iter().find(|run| run.first == stmt_id)?.position.as_ref()
    }

    /// Sets the outcome of an incomplete statement, which continues after `position`.
    pub(super) fn add_partial(&mut self, stmt_id: i32, outcome: &Outcome, position: Bytes) {
        let runs = self.runs_without_partial(stmt_id);
        runs.push(OutcomeRun {
            first: stmt_id,
            count: 1,
            outcome: outcome.clone(),
            position: Some(position),
        });
    }

    /// The runs of the statement's page, without an outcome of this statement from when it was incomplete.
    fn runs_without_partial(&mut self, stmt_id: i32) -> &mut Runs {
        let number = page_of(stmt_id);
        self.changed.insert(number);
        let runs = Arc::make_mut(self.pages.entry(number).or_default());
        runs.retain(|run| run.first != stmt_id || run.position.is_none());
        runs
    }

    /// Adds the outcome of a complete statement.
    pub(super) fn add(&mut self, stmt_id: i32, outcome: &Outcome) {
        let runs = self.runs_without_partial(stmt_id);
        if let Some(last) = runs.last_mut()
            && i64::from(last.first) + i64::from(last.count) == i64::from(stmt_id)
            && is_counts_only(outcome)
            && last.outcome == *outcome
            && last.position.is_none()
        {
            last.count += 1;
            return;
        }
        if runs.is_empty() {
            // Most commands have one statement.
            runs.reserve_exact(1);
        }
        runs.push(OutcomeRun { first: stmt_id, count: 1, outcome: outcome.clone(), position: None });
    }

    /// The keys and values of the changed pages, for an entry of this time. Marks them as stored.
    pub(super) fn store(&mut self, session: SessionId, time: Timestamp) -> Vec<(Vec<u8>, Bytes)> {
        self.time = time;
        let has_more = self.pages.keys().any(|number| *number != 0);
        if self.says_more.replace(has_more) != Some(has_more) {
            self.changed.insert(0);
        }
        let stored = |number: i32| {
            let runs = self.pages.get(&number).cloned().unwrap_or_default();
            let page = RetryPage { txn: self.txn, time, has_more: number == 0 && has_more, runs };
            (encoding::retry_key(session, number), page.encode())
        };
        std::mem::take(&mut self.changed).into_iter().map(stored).collect()
    }
}

impl RetryPage {
    /// The stored form in which complete statements have no values of documents. `None` if they have none anyway.
    pub(super) fn without_values(mut self) -> Option<Bytes> {
        let has_values = |run: &OutcomeRun| run.position.is_none() && !is_counts_only(&run.outcome);
        self.runs.iter().any(has_values).then(|| {
            for run in Arc::make_mut(&mut self.runs).iter_mut().filter(|run| has_values(run)) {
                run.outcome = Outcome::Refused(REPLY_FORGOTTEN);
            }
            self.encode()
        })
    }

    /// The stored form.
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(16 + 32 * self.runs.len());
        out.extend_from_slice(&self.txn.to_le_bytes());
        out.extend_from_slice(&self.time.to_u64().to_le_bytes());
        if self.has_more {
            encode_run_head(0, 0, &mut out);
            out.push(KIND_MORE_PAGES);
        }
        for run in self.runs.iter() {
            encode_run_head(run.first, run.count, &mut out);
            if let Some(position) = &run.position {
                out.push(KIND_PARTIAL);
                let length = u32::try_from(position.len()).expect("a document's key is short");
                out.extend_from_slice(&length.to_le_bytes());
                out.extend_from_slice(position);
            }
            encode_outcome(&run.outcome, &mut out);
        }
        encoding::encode_record(&out)
    }

    /// Decodes the stored form.
    pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<RetryPage> {
        let body = encoding::decode_record(key, value)?;
        parse(&mut Cursor(body)).ok_or_else(|| encoding::damaged(key, "is not a retry record"))
    }
}

fn encode_run_head(first: i32, count: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&first.to_le_bytes());
    out.extend_from_slice(&count.to_le_bytes());
}

fn too_old(session: SessionId, txn: i64, newest: i64) -> Error {
    let message = format!(
        "Retryable write with txnNumber {txn} is prohibited on session {session:?} because a newer retryable write \
         with txnNumber {newest} has already started on this session."
    );
    Error::new(Code::TRANSACTION_TOO_OLD, message)
}

fn is_counts_only(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Inserted | Outcome::Refused(_) => true,
        Outcome::Updated { upserted, document, .. } => upserted.is_none() && document.is_none(),
        Outcome::Deleted { document, .. } => document.is_none(),
        Outcome::LostCandidate => false,
    }
}

const KIND_INSERTED: u8 = 0;
const KIND_UPDATED: u8 = 1;
const KIND_DELETED: u8 = 2;
/// Precedes the kind of an incomplete outcome, together with the position after which the statement continues.
const KIND_PARTIAL: u8 = 3;
/// Instead of an outcome: the transaction has other pages.
const KIND_MORE_PAGES: u8 = 4;
/// The statement has failed for good.
const KIND_REFUSED: u8 = 5;

fn encode_outcome(outcome: &Outcome, out: &mut Vec<u8>) {
    match outcome {
        Outcome::Inserted => out.push(KIND_INSERTED),
        Outcome::Updated { matched, modified, upserted, document } => {
            out.push(KIND_UPDATED);
            out.extend_from_slice(&matched.to_le_bytes());
            out.extend_from_slice(&modified.to_le_bytes());
            let upserted = upserted.as_ref().map(|id| {
                let document = bson::doc! { "_id": id.clone() };
                DocBuf::encode(&document).expect("an _id that was stored encodes")
            });
            encode_document(upserted.as_ref(), out);
            encode_document(document.as_ref(), out);
        }
        Outcome::Deleted { deleted, document } => {
            out.push(KIND_DELETED);
            out.extend_from_slice(&deleted.to_le_bytes());
            encode_document(document.as_ref(), out);
        }
        Outcome::Refused(code) => {
            out.push(KIND_REFUSED);
            out.extend_from_slice(&code.0.to_le_bytes());
        }
        Outcome::LostCandidate => unreachable!("a lost candidate is not recorded"),
    }
}

fn encode_document(document: Option<&DocBuf>, out: &mut Vec<u8>) {
    out.push(u8::from(document.is_some()));
    if let Some(document) = document {
        out.extend_from_slice(document.bytes());
    }
}

/// Decodes the body of a record. Methods return `None` if there are too few bytes.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (chunk, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*chunk)
    }

    fn document(&mut self) -> Option<Option<DocBuf>> {
        if self.fixed::<1>()? == [0] {
            return Some(None);
        }
        let length = usize::try_from(i32::from_le_bytes(*self.0.first_chunk()?)).ok()?;
        let (document, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(Some(DocBuf::from_validated(Bytes::copy_from_slice(document))))
    }
}

fn parse(cursor: &mut Cursor<'_>) -> Option<RetryPage> {
    let (txn, time) =
        (i64::from_le_bytes(cursor.fixed()?), legacy::parse_time(u64::from_le_bytes(cursor.fixed()?)));
    let (mut runs, mut has_more) = (Runs::new(), false);
    while !cursor.0.is_empty() {
        let first = i32::from_le_bytes(cursor.fixed()?);
        let count = u32::from_le_bytes(cursor.fixed()?);
        if *cursor.0.first()? == KIND_MORE_PAGES {
            cursor.fixed::<1>()?;
            has_more = true;
            continue;
        }
        let position = parse_position(cursor)?;
        runs.push(OutcomeRun { first, count, outcome: parse_outcome(cursor)?, position });
    }
    Some(RetryPage { txn, time, has_more, runs: Arc::new(runs) })
}

/// Decodes the position of an incomplete outcome. The inner option is `None` if the outcome is complete.
fn parse_position(cursor: &mut Cursor<'_>) -> Option<Option<Bytes>> {
    if *cursor.0.first()? != KIND_PARTIAL {
        return Some(None);
    }
    cursor.fixed::<1>()?;
    let length = usize::try_from(u32::from_le_bytes(cursor.fixed()?)).ok()?;
    let (position, rest) = cursor.0.split_at_checked(length)?;
    cursor.0 = rest;
    Some(Some(Bytes::copy_from_slice(position)))
}

fn parse_outcome(cursor: &mut Cursor<'_>) -> Option<Outcome> {
    let [kind] = cursor.fixed()?;
    Some(match kind {
        KIND_INSERTED => Outcome::Inserted,
        KIND_REFUSED => Outcome::Refused(Code(i32::from_le_bytes(cursor.fixed()?))),
        KIND_UPDATED => {
            let matched = u64::from_le_bytes(cursor.fixed()?);
            let modified = u64::from_le_bytes(cursor.fixed()?);
            let upserted = cursor.document()?.and_then(|document| id_of(document.as_raw()));
            Outcome::Updated { matched, modified, upserted, document: cursor.document()? }
        }
        KIND_DELETED => {
            let deleted = u64::from_le_bytes(cursor.fixed()?);
            Outcome::Deleted { deleted, document: cursor.document()? }
        }
        _ => return None,
    })
}

fn id_of(document: RawDoc<'_>) -> Option<Bson> {
    DocRef::Raw(document).get("_id").map(|id| id.to_bson())
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use storage::KeyRange;

    use super::*;

    const SESSION: SessionId = SessionId([7; 16]);

    /// A store for retry records.
    #[derive(Default)]
    struct Stored {
        pairs: BTreeMap<Bytes, Bytes>,
        written_bytes: usize,
    }

    impl Reader for Stored {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
            Ok(self.pairs.get(key).cloned())
        }

        fn scan<'a>(
            &'a self,
            range: KeyRange,
            _: Direction,
        ) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes)>> + 'a> {
            let inside = self.pairs.iter().filter(move |(key, _)| range.contains(key));
            Box::new(inside.map(|(key, value)| Ok((key.clone(), value.clone()))))
        }
    }

    impl Stored {
        /// Stores the changed pages, and returns their numbers.
        fn store(&mut self, record: &mut RetryRecord, ms: i64) -> Vec<i32> {
            let note = |(key, value): (Vec<u8>, Bytes)| {
                self.written_bytes += value.len();
                let page = encoding::parse_retry_key(&key).expect("a retry record's key").page;
                self.pairs.insert(key.into(), value);
                page
            };
            record.store(SESSION, Timestamp::from_millis(ms)).into_iter().map(note).collect()
        }

        fn read(&self) -> RetryRecord {
            RetryRecord::read(self, SESSION).expect("intact").expect("stored")
        }
    }

    fn stored_and_read(record: &mut RetryRecord) -> RetryRecord {
        let mut stored = Stored::default();
        stored.store(record, 0);
        stored.read()
    }

    #[test]
    fn every_kind_of_outcome_can_be_stored_and_read() {
        let document = DocBuf::encode(&doc! { "_id": 1, "n": 2 }).expect("encodes");
        let outcomes = [
            Outcome::Inserted,
            Outcome::Updated { matched: 1, modified: 0, upserted: None, document: Some(document.clone()) },
            Outcome::Updated { matched: 0, modified: 0, upserted: Some(Bson::Int64(7)), document: None },
            Outcome::Deleted { deleted: 1, document: Some(document) },
            Outcome::Deleted { deleted: 0, document: None },
        ];
        for start in [0, PAGE_STATEMENTS - 2, i32::MAX - 6, -2] {
            let mut record = RetryRecord::new(5);
            for (stmt_id, outcome) in (start..).zip(&outcomes) {
                record.add(stmt_id, outcome);
            }
            let back = stored_and_read(&mut record);
            for (stmt_id, outcome) in (start..).zip(&outcomes) {
                assert_eq!(back.outcome(stmt_id), Some(outcome), "statement {stmt_id}");
            }
            assert_eq!(back.outcome(start + 5), None);
        }
    }

    #[test]
    fn a_multi_document_statement_has_a_position_until_it_is_complete() {
        let done = |deleted| Outcome::Deleted { deleted, document: None };
        for first in [0, 2 * PAGE_STATEMENTS] {
            let (one, two) = (first, first + 1);
            let mut record = RetryRecord::new(1);
            record.add(one, &done(1));
            record.add_partial(two, &done(500), Bytes::from_static(b"k500"));
            record.add_partial(two, &done(900), Bytes::from_static(b"k900"));
            let back = stored_and_read(&mut record);
            let position = Bytes::from_static(b"k900");
            assert_eq!((back.outcome(two), back.position(two)), (Some(&done(900)), Some(&position)));
            record.add(two, &done(901));
            record.changed.extend(record.pages.keys());
            record.changed.insert(0);
            let back = stored_and_read(&mut record);
            assert_eq!((back.outcome(two), back.position(two)), (Some(&done(901)), None));
            assert_eq!(back.outcome(one), Some(&done(1)));
        }
    }

    #[test]
    fn consecutive_statements_with_equal_counts_share_a_run() {
        let (mut record, mut stored) = (RetryRecord::new(1), Stored::default());
        for stmt_id in 0..100_000 {
            record.add(stmt_id, &Outcome::Inserted);
        }
        assert_eq!(stored.store(&mut record, 0).len(), 98);
        assert!(stored.written_bytes < 98 * 64, "{} bytes", stored.written_bytes);
        let back = stored.read();
        assert_eq!(back.outcome(99_999), Some(&Outcome::Inserted));
        assert_eq!(back.outcome(100_000), None);
    }

    /// The statements of a large ordered batch for one of twelve shards, each in a write of its own.
    #[test]
    fn the_size_of_a_stored_record_does_not_depend_on_the_size_of_the_batch() {
        let (mut record, mut stored) = (RetryRecord::new(1), Stored::default());
        let statements: Vec<i32> = (0..100_000).step_by(12).collect();
        for stmt_id in &statements {
            record.add(*stmt_id, &Outcome::Inserted);
            assert!(stored.store(&mut record, 0).len() <= 2, "only its page, and the first one if necessary");
        }
        let mean = stored.written_bytes / statements.len();
        assert!(mean < 512, "a write stored {mean} bytes on average");
        let back = stored.read();
        assert!((0..100_000).all(|stmt_id| back.outcome(stmt_id).is_some() == (stmt_id % 12 == 0)));
    }

    #[test]
    fn a_record_of_an_older_program_without_pages_is_split_into_pages() {
        let (page, outcome) = (PAGE_STATEMENTS, Outcome::Deleted { deleted: 7, document: None });
        let run = |first, count, position| OutcomeRun { first, count, outcome: outcome.clone(), position };
        let position = Bytes::from_static(b"k7");
        let count = u32::try_from(3 * page).expect("small");
        let runs = Arc::new(vec![run(5, count, None), run(4 * page, 1, Some(position.clone()))]);
        let old = RetryPage { txn: 1, time: Timestamp::default(), has_more: false, runs };
        let mut stored = Stored::default();
        stored.pairs.insert(encoding::retry_key(SESSION, 0).into(), old.encode());
        let check = |record: &RetryRecord| {
            for known in [5, page - 1, page, 2 * page, 3 * page + 4] {
                assert_eq!(
                    (record.outcome(known), record.position(known)),
                    (Some(&outcome), None),
                    "{known}"
                );
            }
            assert_eq!(record.position(4 * page), Some(&position));
            for unknown in [4, 3 * page + 5, 4 * page + 1] {
                assert_eq!(record.outcome(unknown), None, "{unknown}");
            }
        };
        let mut record = stored.read();
        check(&record);
        assert_eq!(stored.store(&mut record, 1), [0, 1, 2, 3, 4]);
        check(&stored.read());
    }

    #[test]
    fn times_in_milliseconds_of_older_programs_are_converted() {
        let now = Timestamp { seconds: 1_700_000_000, counter: 7 };
        assert_eq!(legacy::parse_time(now.to_u64()), now);
        assert_eq!(legacy::parse_time(1_700_000_000_123), Timestamp::from_millis(1_700_000_000_123));
    }

    #[test]
    fn pages_of_an_older_transaction_are_ignored() {
        let mut stored = Stored::default();
        let mut old = RetryRecord::new(1);
        for page in 0..4 {
            old.add(page * PAGE_STATEMENTS + 7, &Outcome::Inserted);
        }
        stored.store(&mut old, 0);
        let mut new = RetryRecord::new(2);
        new.add(PAGE_STATEMENTS + 8, &Outcome::Inserted);
        assert_eq!(stored.store(&mut new, 1), [0, 1]);
        let back = stored.read();
        assert_eq!(back.txn, 2);
        let known: Vec<i32> = (0..4 * PAGE_STATEMENTS).filter(|at| back.outcome(*at).is_some()).collect();
        assert_eq!(known, [PAGE_STATEMENTS + 8]);
    }
}
