//! A time series in buckets answers like one of plain documents, while it is written, packed, converted, expired and copied.

use std::sync::Arc;

use base::{Code, CollectionId, Epoch, SessionId, ShardId, StepCounter, Timestamp};
use bson::{Bson, DateTime, Document, bson, doc};
use bytes::Bytes;
use catalog::{CollectionOptions, IndexSpec, IndexState, TimeSeries, TimeSpacing};
use document::filter::Filter;
use document::{DocBuf, DocRef, HashRange, Random, ShardKey};
use proptest::prelude::*;
use query::encoding::{TAG_BUCKET, TAG_COLUMNS, TAG_DOCUMENT, TAG_INDEX, TAG_LOOSE, TAG_SOURCE};
use query::evaluate::{
    Candidates, ConfigChange, Outcome, ReturnDocument, SeriesCommand, ShardCommand, ShardReply, WriteOp,
    WriteRequest,
};
use query::execute::{Progress, Slice};
use query::series::{
    BucketSize, Expiry, Packer, Repack, Span, source_index, unusable_keys, with_sorted_source,
};
use query::state::{Layout, ShardState};
use storage::{KeyRange, KvBatch};

use crate::copying::{Driver, target};
use crate::shard::{
    Options, Ranked, Shard, index_options, index_spec, insert_op, namespace, pull, ranked, request,
};

const SMALL: BucketSize = BucketSize { rows_min: 2, rows_max: 8, bytes_max: 4_000 };
const ALWAYS: Timestamp = Timestamp { seconds: u32::MAX, counter: 0 };

fn fields() -> TimeSeries {
    TimeSeries { time_field: "t".to_owned(), meta_field: Some("m".to_owned()), spacing: TimeSpacing::Seconds }
}

pub(crate) fn series(layout: Layout) -> Shard {
    let options =
        CollectionOptions { time_series: Some(fields()), sorts_sources: Some(true), ..Default::default() };
    Shard::with_state(ShardState { options, layout, ..ShardState::new(CollectionId(1), Epoch(1)) })
}

pub(crate) fn at(millis: i32) -> DateTime {
    DateTime::from_millis(millis.into())
}

fn parsed(filter: &Document) -> Arc<Filter> {
    Arc::new(Filter::parse(DocRef::Tree(filter), &Default::default()).expect("a filter"))
}

fn bytes_of(rows: Vec<Ranked>) -> Vec<Bytes> {
    rows.into_iter().map(|row| row.document.into_bytes()).collect()
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items
}

impl Shard {
    fn rearrange(&mut self, command: SeriesCommand) -> base::Result<ShardReply> {
        self.run(&ShardCommand::Series(Box::new(command))).reply
    }

    pub(crate) fn pack(&mut self, size: BucketSize) {
        let mut packer = Packer::new(&self.state().options, size, ALWAYS).expect("a series");
        while !packer.is_done() {
            if let Some(repack) = packer.step(self.view().as_ref()).expect("readable") {
                self.rearrange(SeriesCommand::Repack(repack)).expect("is current");
            }
        }
    }

    fn pairs(&self, tag: u8) -> usize {
        self.keys(KeyRange::prefix(vec![tag])).len()
    }

    fn rows(&self, filter: &Document, options: &Options) -> Vec<Ranked> {
        let (filter, mut rows) = (parsed(filter), Vec::new());
        let mut read = self.start(self.plan(&filter, options).expect("plans"), filter, options, ranked());
        while pull(&mut read, &Slice::DEFAULT, &mut rows).expect("runs") != Progress::Done {}
        rows
    }

    fn content(&self) -> Vec<Bytes> {
        sorted(bytes_of(self.rows(&doc! {}, &Options::default())))
    }

    /// An update, or without one a delete, with the candidates that a search finds.
    pub(crate) fn searched(&self, filter: &Document, update: Option<&Document>) -> WriteOp {
        let mut op = match update {
            Some(update) => self.update_op(filter, update, true, None, ReturnDocument::None),
            None => self.delete_op(filter, true, ReturnDocument::None),
        }
        .expect("valid");
        let mut keys =
            Vec::from_iter(self.rows(filter, &Options::default()).into_iter().map(|row| row.document_key));
        op.sort(&mut keys);
        *candidates(&mut op) = Candidates { keys, exact: true, more: false };
        op
    }

    fn outcomes(&mut self, request: WriteRequest) -> Vec<Result<Outcome, Code>> {
        self.write(request).into_iter().map(|result| result.outcome.map_err(|error| error.code)).collect()
    }

    fn index(&mut self, spec: &IndexSpec) -> Result<(), Code> {
        let configure =
            |shard: &mut Shard, change| shard.run(&ShardCommand::Configure(change)).reply.expect("done");
        configure(self, ConfigChange::AddIndex(spec.clone()));
        let mut document_keys = self.keys(KeyRange::prefix(vec![TAG_DOCUMENT]));
        let mut rest = self.state().has_buckets().then_some(Span::ALL);
        while let Some(span) = rest {
            let index = self.state().index(spec.id).expect("added");
            let (more, later) =
                source_index::to_backfill(&fields(), index, self.view().as_ref(), span).expect("read");
            document_keys.extend(more);
            rest = later;
        }
        match self
            .run(&ShardCommand::Backfill { namespace: namespace(), index: spec.id, document_keys })
            .reply
        {
            Ok(_) => {
                configure(self, ConfigChange::MarkReady(spec.id));
                Ok(())
            }
            Err(error) => {
                self.drop_index_by_name(&spec.name);
                Err(error.code)
            }
        }
    }
}

fn candidates(op: &mut WriteOp) -> &mut Candidates {
    match op {
        WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => candidates,
        WriteOp::Insert { .. } => unreachable!("an insert has none"),
    }
}

fn index(id: u32, key: &Document, options: &Document) -> IndexSpec {
    index_spec(base::IndexId(id), key, index_options(options).expect("valid"))
}

/// The same writes go to a shard that never gets buckets, and to one that does.
struct Model {
    random: Random,
    plain: Shard,
    packed: Shard,
    /// Made on an earlier view.
    delayed: Option<Repack>,
    /// The keys of a search on an earlier view.
    found: Vec<Bytes>,
    has_arrays: bool,
    counter: i32,
}

impl Model {
    fn below(&self, bound: i32) -> i32 {
        (self.random.next_u64() % bound as u64) as i32
    }

    fn pick<T, const N: usize>(&self, choices: [T; N]) -> T {
        choices.into_iter().nth(self.below(N as i32) as usize).expect("is below")
    }

    fn source(&self) -> Bson {
        let (number, long) = (self.below(2), "a source with a long name, and the number ");
        match self.below(10) {
            0..4 => bson!({ "a": number, "b": "x" }),
            4 if self.has_arrays => self.pick([bson!([1, "x"]), bson!({ "a": [0, 1] })]),
            5 => format!("{long}{number}").into(),
            _ => self.pick([bson!(1), bson!(1.0), bson!("x"), Bson::Null, bson!({ "a": 1.0, "b": "X" })]),
        }
    }

    fn time(&self) -> DateTime {
        at(self.below(self.counter / 2 + 5) - 3)
    }

    fn measurement(&mut self) -> Document {
        self.counter += 1;
        let id =
            self.pick([self.counter.into(), self.counter.into(), bson!(1), bson!(1.0), bson!({ "k": "v" })]);
        let time = if self.below(4) == 0 { self.time() } else { at(self.counter / 2) };
        let mut measurement = doc! { "_id": id, "t": time, "n": self.counter };
        measurement.extend((self.below(12) > 0).then(|| ("m".to_owned(), self.source())));
        let value = match self.below(16) {
            0 => "large ".repeat(200).into(),
            1 if self.has_arrays => bson!([1, 4]),
            2 => self.pick([Bson::Null, bson!(-0.0), bson!(f64::NAN), bson!({ "w": 1 })]),
            _ => self.below(6).into(),
        };
        measurement.insert(self.pick(["v", "v", "v", "other"]), value);
        measurement
    }

    fn condition(&self) -> Document {
        let comparison = self.pick(["$eq", "$gt", "$gte", "$lt", "$lte", "$ne"]);
        self.pick([
            doc! { "m": self.source() },
            doc! { "m": { comparison: self.source() } },
            doc! { "m": { "$in": [self.source(), self.source()] } },
            doc! { "m": { "$type": "double" } },
            doc! { "m": { "$exists": false } },
            doc! { "m.a": { comparison: self.below(2) } },
            doc! { "m.a": self.below(3), "m.b": "x" },
            doc! { "t": { comparison: self.time() } },
            doc! { "t": { "$gt": self.time(), "$lte": self.time() } },
            doc! { "$expr": { comparison: [self.pick(["$t", "$_id"]), self.pick([self.time().into(), bson!(20)])] } },
            doc! { "_id": { comparison: self.pick([1, self.below(self.counter + 1)]) } },
            doc! { "v": { comparison: self.below(6) } },
        ])
    }

    fn filter(&self) -> Document {
        match self.below(6) {
            0 => doc! {},
            1 | 2 => {
                doc! { self.pick(["$and", "$and", "$or", "$nor"]): [self.condition(), self.condition()] }
            }
            _ => self.condition(),
        }
    }

    fn write(&mut self) {
        if self.below(3) > 0 {
            let inserts = (0..self.below(25)).map(|_| insert_op(&self.measurement())).collect();
            let request = WriteRequest { ordered: false, ..request(inserts) };
            return assert_eq!(self.packed.outcomes(request.clone()), self.plain.outcomes(request));
        }
        let (filter, update) = self.pick([
            (doc! { "$and": [self.condition(), self.condition()] }, None),
            (self.condition(), Some(doc! { "$set": { "m": { "b": "x", "a": self.below(2) } } })),
            (
                doc! { "m.a": { "$type": "int", "$not": { "$type": "array" } } },
                Some(doc! { "$bit": { "m.a": { "xor": 1 } } }),
            ),
        ]);
        let expected = self.plain.outcomes(request(vec![self.plain.searched(&filter, update.as_ref())]));
        // The first attempt is interrupted, and the second one searches again.
        self.counter += 1;
        let session = Some((SessionId([1; 16]), self.counter.into()));
        let mut first = self.packed.searched(&filter, update.as_ref());
        candidates(&mut first).keys.truncate(self.below(10) as usize);
        candidates(&mut first).more = true;
        self.packed.write(WriteRequest { session, ..request(vec![first]) });
        loop {
            self.rearrange();
            let rest =
                WriteRequest { session, ..request(vec![self.packed.searched(&filter, update.as_ref())]) };
            self.rearrange();
            match self.packed.run(&ShardCommand::Write(rest)).reply {
                Err(error) => assert_eq!(error.code, Code::STALE_CONFIG),
                Ok(ShardReply::Write(results)) => {
                    return assert_eq!(
                        [results[0].outcome.clone().map_err(|error| error.code)],
                        expected[..],
                        "{filter}"
                    );
                }
                Ok(other) => panic!("{other:?}"),
            }
        }
    }

    /// Does something that changes no measurement.
    fn rearrange(&mut self) {
        match self.below(12) {
            0 | 1 => self.packed.pack(SMALL),
            2..5 => {
                if let Some(Err(error)) =
                    self.delayed.take().map(|old| self.packed.rearrange(SeriesCommand::Repack(old)))
                {
                    assert_eq!(error.code, Code::WRITE_CONFLICT);
                }
                let packer = Packer::new(
                    &self.packed.state().options,
                    SMALL,
                    self.pick([ALWAYS, Timestamp::default()]),
                );
                self.delayed = packer.expect("a series").step(self.packed.view().as_ref()).expect("readable");
            }
            5..8 if self.counter > 50 => {
                self.packed.rearrange(SeriesCommand::Convert(self.below(20) as usize)).expect("converts");
            }
            8 => self.packed.forget(),
            9 => {
                let entries = self.packed.keys(KeyRange::prefix(vec![TAG_SOURCE]));
                self.packed.rearrange(SeriesCommand::ForgetSources(entries)).expect("keeps those in use");
            }
            10 => {
                let found = self.packed.rows(&self.condition(), &Options::default());
                let earlier = std::mem::replace(
                    &mut self.found,
                    found.into_iter().map(|row| row.document_key).collect(),
                );
                self.packed.rearrange(SeriesCommand::Unpack(earlier)).expect("revives nothing");
            }
            _ => {}
        }
    }

    fn change_indexes(&mut self) {
        let (key, options) = self.pick([
            (doc! { "m": 1, "t": 1 }, doc! {}),
            (doc! { "t": -1 }, doc! {}),
            (doc! { "m.a": 1, "m.b": -1, "t": 1 }, doc! {}),
            (doc! { "m.a": -1 }, doc! { "sparse": true }),
            (doc! { "m.a": "hashed" }, doc! {}),
            (doc! { "m.b": 1 }, doc! { "collation": { "locale": "en", "strength": 2 } }),
            (doc! { "m.$**": 1 }, doc! {}),
            (doc! { "v": 1, "m": 1 }, doc! {}),
            (doc! { "m.a": 1, "n": 1 }, doc! { "partialFilterExpression": { "v": { "$gt": 2 } } }),
        ]);
        self.counter += 1;
        let spec = index(self.counter.unsigned_abs(), &key, &options);
        if self.plain.state().indexes.iter().any(|index| index.spec.name == spec.name) {
            [&mut self.plain, &mut self.packed]
                .into_iter()
                .for_each(|shard| shard.drop_index_by_name(&spec.name));
        } else {
            assert_eq!(self.packed.index(&spec), self.plain.index(&spec));
        }
    }

    fn compare_read(&mut self) {
        let (filter, sign) = (self.filter(), self.pick([1, -1]));
        let sort = doc! { self.pick(["t", "t", "_id", "v"]): sign, "n": 1 };
        let sort = self.pick([None, None, Some(sort.clone()), Some(sort), Some(doc! { "t": sign })]);
        let indexes = self.plain.state().indexes.iter().filter(|index| index.spec.is_plain());
        let named = indexes.map(|index| Bson::from(&index.spec.name)).nth(self.below(8) as usize);
        let is_ordered = sort.as_ref().map_or(named.is_some(), |sort| sort.len() == 2);
        let hint = named.or_else(|| (self.below(6) == 0).then(|| bson!({ "$natural": sign })));
        let limit = (is_ordered && self.below(2) == 0).then(|| 1 + self.below(12) as u64);
        let what = format!("{filter}, sort {sort:?}, hint {hint:?}, limit {limit:?}");
        let options = Options { sort, hint, limit, ..Options::default() };
        let expected = self.plain.rows(&filter, &options);
        let found = self.read_in_parts(&parsed(&filter), options);
        let sort_keys = |rows: &[Ranked]| Vec::from_iter(rows.iter().map(|row| row.sort_key.clone()));
        assert_eq!(sort_keys(&found), sort_keys(&expected), "{what}");
        let [found, expected] =
            [found, expected].map(|rows| if is_ordered { bytes_of(rows) } else { sorted(bytes_of(rows)) });
        assert!(found == expected, "{what}");
    }

    /// A cursor that changes its view or continues from its position, while the shard is rearranged.
    fn read_in_parts(&mut self, filter: &Arc<Filter>, mut options: Options) -> Vec<Ranked> {
        let (mut rows, limit) = (Vec::new(), options.limit);
        loop {
            let mut plan = self.packed.plan(filter, &options).expect("plans");
            plan.series.iter_mut().for_each(|series| Arc::make_mut(series).window_bytes = 500);
            let (had_buckets, before) = (self.packed.state().has_buckets(), rows.len());
            let mut read = self.packed.start(plan, Arc::clone(filter), &options, ranked());
            while had_buckets == self.packed.state().has_buckets()
                && (rows.len() == before || self.below(3) > 0)
            {
                read.resume(self.packed.view());
                let slice = Slice { documents_max: 1 + self.below(25) as usize, ..Slice::examining(40) };
                if pull(&mut read, &slice, &mut rows).expect("runs") == Progress::Done {
                    return rows;
                }
                self.rearrange();
            }
            options.after = read.position().expect("has no stages");
            options.limit = limit.map(|limit| limit - rows.len() as u64);
        }
    }

    /// Copies the shard to two others during writes.
    fn reshard(&mut self) {
        let (key, source) = (ShardKey::new(["n"]), ShardId(2));
        let like_source = |range| {
            let ShardState { options, indexes, .. } = self.packed.state().clone();
            assert!(indexes.iter().all(|index| index.state == IndexState::Ready));
            let empty = target(range, &key, &[source]).state().clone();
            Shard::with_state(ShardState { options, indexes, layout: Layout::Buckets, ..empty })
        };
        let mut targets = Vec::from_iter(HashRange::WHOLE.split(2).into_iter().map(like_source));
        let mut driver = Driver::begin(source, &mut self.packed, &key, &mut targets);
        while !driver.step(&self.packed, &mut targets) {
            match self.below(20) {
                0 => self.write(),
                1 => targets.iter_mut().for_each(|target| target.pack(SMALL)),
                _ => {}
            }
        }
        driver.finish(&mut self.packed, &mut targets);
        assert!(sorted(targets.iter().flat_map(Shard::content).collect()) == self.plain.content());
        targets.iter().for_each(|target| assert_eq!(target.validate().errors, [""; 0]));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 16, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn buckets_answer_like_documents(seed: u64) {
        let (plain, packed) = (series(Layout::Documents), series(if seed.is_multiple_of(3) { Layout::Buckets } else { Layout::Documents }));
        let mut model = Model { random: Random::new(seed), plain, packed, delayed: None, found: Vec::new(), has_arrays: seed % 5 < 2, counter: 0 };
        for _ in 0..60 {
            match model.below(10) {
                0..4 => model.write(),
                4 => model.change_indexes(),
                _ => model.compare_read(),
            }
        }
        model.packed.rearrange(SeriesCommand::Convert(usize::MAX)).expect("converts");
        assert_eq!((model.packed.pairs(TAG_DOCUMENT), model.packed.pairs(TAG_INDEX)), (0, 0));
        assert_eq!(model.packed.validate(), model.plain.validate());
        model.reshard();
    }
}

/// Each of ten sources has a measurement in each of 32 milliseconds, in four buckets.
fn regular() -> Shard {
    let mut shard = series(Layout::Buckets);
    let measurement = |n: i32| insert_op(&doc! { "_id": n, "t": at(n / 10), "m": { "a": n % 10 } });
    shard.write(request((0..320).map(measurement).collect()));
    shard.pack(SMALL);
    assert_eq!((shard.pairs(TAG_BUCKET), shard.pairs(TAG_LOOSE)), (40, 0));
    shard
}

#[test]
fn a_read_passes_over_other_sources_times_and_ids() {
    let mut shard = regular();
    let work = |shard: &Shard, filter: Document| {
        let (filter, options) = (parsed(&filter), Options::default());
        shard.execute(shard.plan(&filter, &options).expect("plans"), filter, &options).1
    };
    assert_eq!(work(&shard, doc! { "m.a": 3 }).docs_examined, 32);
    assert_eq!(work(&shard, doc! { "t": { "$gte": at(8), "$lt": at(16) } }).docs_examined, 80);
    assert_eq!(work(&shard, doc! { "_id": 319 }).docs_examined, 8);
    shard.index(&index(1, &doc! { "m.a": 1 }, &doc! {})).expect("builds");
    shard.index(&index(2, &doc! { "m": 1, "t": 1 }, &doc! {})).expect("builds");
    assert_eq!(shard.pairs(TAG_SOURCE), 10);
    assert_eq!(work(&shard, doc! { "m.a": 3 }).keys_examined, 4);
    assert_eq!(work(&shard, doc! { "m": { "a": 3 } }).keys_examined, 4);

    shard.write(request(vec![shard.searched(&doc! { "m.a": 3 }, None)]));
    shard.pack(SMALL);
    let (gone, _) = source_index::obsolete(&shard.view(), Bytes::new()).expect("readable");
    shard.rearrange(SeriesCommand::ForgetSources(gone)).expect("removes");
    assert_eq!([TAG_BUCKET, TAG_COLUMNS, TAG_LOOSE, TAG_SOURCE].map(|tag| shard.pairs(tag)), [36, 36, 0, 9]);
}

#[test]
fn a_slow_source_gets_few_buckets_in_either_direction() {
    for sign in [1, -1] {
        let mut shard = series(Layout::Buckets);
        for n in 0..300 {
            shard.write(request(vec![insert_op(&doc! { "_id": n, "t": at(sign * n) })]));
            shard.pack(BucketSize::DEFAULT);
        }
        assert!(shard.pairs(TAG_BUCKET) <= 6 && shard.pairs(TAG_LOOSE) == 0);
    }
}

#[test]
fn expiry_drops_only_buckets_that_nothing_has_touched() {
    let (mut shard, partial) = (regular(), doc! { "partialFilterExpression": { "m.a": { "$lt": 5 } } });
    let index = index(1, &doc! { "t": 1 }, &partial);
    let search = |shard: &Shard, after_ms| {
        let expiry = Expiry { index: &index, until_ms: 18, after_ms };
        expiry.search(shard.state(), shard.view().as_ref(), Span::ALL).expect("readable")
    };
    let (patient, exact) = (search(&shard, 1_000), search(&shard, 0));
    assert_eq!((patient.buckets.len(), patient.addresses.len(), exact.addresses.len()), (10, 0, 15));
    shard.write(request(vec![shard.searched(&doc! { "_id": 0 }, None)]));
    shard.pack(SMALL);
    shard.write(request(vec![shard.searched(&doc! { "_id": 1 }, None)]));
    let mut packer = Packer::new(&shard.state().options, SMALL, ALWAYS).expect("a series");
    let stale = packer.step(shard.view().as_ref()).expect("readable").expect("has a tombstone");
    for dropped in [64, 0] {
        assert_eq!(
            shard.rearrange(SeriesCommand::Expire(patient.buckets.clone())),
            Ok(ShardReply::Dropped(dropped))
        );
    }
    assert!(shard.rearrange(SeriesCommand::Repack(stale)).is_err());
    assert_eq!((shard.validate().documents, shard.validate().errors), (254, Vec::new()));
}

#[test]
fn a_lost_body_and_an_uncovered_bucket_are_found() {
    let mut shard = regular();
    let (old, mut damage) = (shard.view(), KvBatch::default());
    let [heads, bodies] = [TAG_BUCKET, TAG_COLUMNS].map(|tag| shard.keys(KeyRange::prefix(vec![tag])));
    shard.write(request(vec![
        shard.searched(&doc! { "_id": 70 }, None),
        insert_op(&doc! { "_id": 0, "t": at(1), "m": { "a": 0 } }),
    ]));
    shard.pack(SMALL);
    [&heads[0], &bodies[0]]
        .into_iter()
        .for_each(|key| damage.put(key.clone(), old.get(key).expect("read").expect("was there")));
    damage.delete(bodies[9].clone());
    shard.apply(&damage);
    let unusable = unusable_keys(shard.view().as_ref(), &StepCounter::default()).expect("readable");
    assert_eq!(sorted(unusable), [&heads[0], &heads[9], &bodies[0], &bodies[9]].map(Bytes::clone));
    assert!(!shard.validate().is_valid());
}

#[test]
fn only_the_documents_in_a_source_are_sorted() {
    let encode = |document| DocBuf::encode(&document).expect("encodes");
    let given = encode(
        doc! { "z": { "b": 1, "a": 2 }, "m": { "b": [2, { "y": 1, "x": 2 }, 1], "a": 1 }, "t": at(0) },
    );
    let stored = encode(
        doc! { "z": { "b": 1, "a": 2 }, "m": { "a": 1, "b": [2, { "x": 2, "y": 1 }, 1] }, "t": at(0) },
    );
    let options = series(Layout::Buckets).state().options.clone();
    assert_eq!(with_sorted_source(&options, &given).map(DocBuf::into_bytes), Some(stored.bytes().clone()));
    assert_eq!(with_sorted_source(&options, &stored), None);
    assert_eq!(with_sorted_source(&CollectionOptions { sorts_sources: None, ..options }, &given), None);
}
