//! A scan of columns returns what one of the documents does: after damage, in a newer view, from a position, and in parts.

use std::sync::Arc;

use base::{Interrupt, MemoryBudget};
use bson::{Document, doc};
use columns::derived::Definition;
use document::filter::Filter;
use document::path::{Need, NeededPaths, Path};
use document::pipeline::Pipeline;
use document::{DocRef, Variables};
use futures::executor::block_on;
use query::encoding::{decode_document, document_range};
use query::evaluate::ReturnDocument;
use query::execute::{Output, Progress, ShardRead, Slice};
use query::position::Position;
use segments::{Documents, Index, Segments, Snapshot};
use storage::derived::DerivedFolder;
use storage::file_system::FileSystem;
use storage::memory::MemoryFileSystem;
use storage::{MemoryDisk, RaftLog, Store};

use crate::shard::{NAME, Options, Shard, insert_op, request};

const DOCUMENTS: i32 = 3_000;

/// A shard with two overlapping segments in files, and without a cache.
struct Fixture {
    shard: Shard,
    files: MemoryFileSystem,
    index: Arc<Index>,
    kind: Arc<Definition>,
    snapshot: Arc<Snapshot>,
}

/// A filter, the sort and the limit of a top-k, and a stage.
type Query = (Document, Option<(Document, u64)>, Option<Document>);

fn queries() -> [Query; 5] {
    [
        (doc! { "a": 7 }, None, None),
        (doc! {}, Some((doc! { "a": -1 }, 50)), None),
        (doc! { "a": { "$lt": 5 } }, None, Some(doc! { "$project": { "_id": 0, "b": 1 } })),
        (doc! {}, None, Some(doc! { "$group": { "_id": 0, "sum": { "$sum": "$b" } } })),
        (doc! { "a": 3 }, None, Some(doc! { "$group": { "_id": 0, "all": { "$push": "$b" } } })),
    ]
}

impl Fixture {
    fn new() -> Fixture {
        let (mut shard, files, mut paths) =
            (Shard::new(), MemoryFileSystem::default(), NeededPaths::default());
        ["a", "b"].into_iter().for_each(|name| paths.add(Path::parse(name).parts(), Need::Whole));
        let budget = MemoryDisk::new().open().expect("opens").1.budget();
        let options = segments::Options {
            documents: Documents {
                range: document_range(),
                decode: |key, value| Ok(decode_document(key, value)?.document),
            },
            folder: Some(DerivedFolder {
                system: Arc::new(files.clone()),
                path: "/s".into(),
                budget,
                open_files_max: 8,
                keyring: Default::default(),
            }),
            cache_bytes: 0,
            memory: MemoryBudget::default(),
        };
        let (store, kind): (Arc<dyn Store>, _) = (shard.store.clone(), Arc::new(Definition::new(paths)));
        let index = Segments::open(&store, options).optional_index(NAME, Vec::new());
        for half in 0..2 {
            let document = |id: i32| doc! { "_id": id, "a": id % 97, "b": id.wrapping_pow(7) };
            shard.write(request((half..DOCUMENTS).step_by(2).map(|id| insert_op(&document(id))).collect()));
            block_on(index.refresh(kind.clone()).expect("is idle")).expect("is built");
        }
        let snapshot = index.snapshot_at_once(&*kind, &shard.view(), &Interrupt::default(), 0);
        let snapshot = Arc::new(snapshot.expect("is sound").expect("is current"));
        assert_eq!(snapshot.segments().len(), 2);
        Fixture { shard, files, index, kind, snapshot }
    }

    /// Changes most documents, so that the largest segment is a new one, and the others have dead rows with its keys.
    fn change_most(&mut self) {
        let (filter, update) = (doc! { "a": { "$lt": 80 } }, doc! { "$inc": { "b": 1_i64 } });
        let update = self.shard.update_op(&filter, &update, true, None, ReturnDocument::None);
        self.shard.write(request(vec![update.expect("is valid")]));
        let snapshot = block_on(self.index.snapshot(&*self.kind, &self.shard.view(), &Interrupt::default()));
        self.snapshot = Arc::new(snapshot.expect("is sound"));
        assert_eq!(self.snapshot.segments().len(), 3);
    }

    fn start(
        &self,
        (filter, top, stage): &Query,
        after: Position,
        has_columns: bool,
    ) -> (Box<ShardRead>, Output) {
        let ((sort, limit), variables) = (top.clone().unzip(), Variables::default());
        let options = Options { sort, limit, after, ..Options::default() };
        let filter = Arc::new(Filter::parse(DocRef::Tree(filter), &variables).expect("is valid"));
        let (plan, mut output) = (self.shard.plan(&filter, &options).expect("is planned"), Output::default());
        if let Some(stage) = stage {
            output.part.stages = Pipeline::parse_stage(DocRef::Tree(stage), &variables).expect("is valid");
        }
        let request = Shard::request(Arc::clone(&filter), &options).expect("is valid");
        output.columns =
            output.column_plan(&plan, &request, DOCUMENTS as u64).filter(|_| has_columns).map(Arc::new);
        (self.shard.start(plan, filter, &options, output.clone()), output)
    }

    /// Up to so many further rows.
    fn pull(&self, read: &mut ShardRead, count: usize) -> Vec<Document> {
        let mut rows = Vec::new();
        loop {
            if read.wanted_columns().is_some() {
                read.offer_columns(Some(Arc::clone(&self.snapshot)));
            }
            let slice = Slice { documents_max: count - rows.len(), ..Slice::DEFAULT };
            let progress = read.pull(&slice, &mut |found| {
                rows.push(found.document.to_document());
                Ok(())
            });
            if progress.expect("reads") != Progress::Paused {
                return rows;
            }
        }
    }

    fn all(&self, query: &Query, after: Position, has_columns: bool) -> Vec<Document> {
        self.pull(&mut self.start(query, after, has_columns).0, usize::MAX)
    }
}

#[test]
fn damage_of_any_page_changes_no_answer() {
    let fixture = Fixture::new();
    let expected = queries().map(|query| fixture.all(&query, Position::start(), false));
    for path in fixture.files.list("/s".as_ref()).expect("exists") {
        let file = fixture.files.open_writable(&path).expect("opens");
        let flip = |position| {
            let mut byte = [0];
            file.read_at(&mut byte, position)
                .and_then(|()| file.write_at(&[!byte[0]], position))
                .expect("is written");
        };
        for position in (0..file.bytes().expect("has a length")).step_by(4_096) {
            flip(position);
            assert!(
                queries().map(|query| fixture.all(&query, Position::start(), true)) == expected,
                "{path:?} at {position}"
            );
            flip(position);
        }
    }
}

#[test]
fn a_read_continues_from_its_position_and_in_another_view() {
    let fixture = Fixture::new();
    for (query, keeps_columns) in queries()[..3].iter().flat_map(|query| [(query, false), (query, true)]) {
        let expected = fixture.all(query, Position::start(), false);
        let mut read = fixture.start(query, Position::start(), true).0;
        assert_eq!(fixture.pull(&mut read, 15), expected[..15]);
        assert!(read.counters().columns.rows > 0, "{query:?}");
        let continued = fixture.all(query, read.position().expect("has one"), keeps_columns);
        assert!(continued.starts_with(&expected[15..]), "{query:?}");
        read.resume(fixture.shard.view());
        if !keeps_columns {
            read.offer_columns(None);
        }
        assert_eq!(fixture.pull(&mut read, usize::MAX), expected[15..]);
    }
}

#[test]
fn a_row_is_not_repeated_in_another_view_for_a_dead_row_with_its_key() {
    let mut fixture = Fixture::new();
    fixture.change_most();
    let query = &queries()[2];
    let mut read = fixture.start(query, Position::start(), true).0;
    for (number, expected) in fixture.all(query, Position::start(), false).into_iter().enumerate() {
        assert_eq!(fixture.pull(&mut read, 1), [expected], "row {number}");
        read.resume(fixture.shard.view());
    }
    assert!(read.counters().columns.rows > 0);
}

#[test]
fn the_parts_of_a_divided_read_have_each_row_once_and_in_order() {
    let (fixture, [.., query]) = (Fixture::new(), queries());
    let pushed = |rows: Vec<Document>| rows[0].get_array("all").expect("is pushed").clone();
    let (mut read, output) = fixture.start(&query, Position::start(), true);
    read.offer_columns(Some(Arc::clone(&fixture.snapshot)));
    let parts = read.divided(&output, 8, (0, 1_000)).expect("is divided");
    let parts = Vec::from_iter(parts.into_iter().map(|mut part| pushed(fixture.pull(&mut part, 1))));
    assert!(parts.len() == 3 && parts.iter().all(|part| part.len() >= 8), "{parts:?}");
    assert_eq!(parts.concat(), pushed(fixture.all(&query, Position::start(), false)));
}
