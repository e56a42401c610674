//! Stages that exceed their memory limit, or the budget of the node, write rows to temporary files, and return the same results.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{MemoryBudget, SpillArea, SpillFile, limits};
use bson::{Document, doc};
use document::DocBuf;
use document::pipeline::Row;

use crate::pipeline::parsed;
use crate::support::{context, operators, results};

/// Files in memory. Counts all that were created and those that exist.
#[derive(Clone, Debug, Default)]
struct Area {
    created: Arc<AtomicUsize>,
    existing: Arc<AtomicUsize>,
}

struct MemoryFile {
    records: VecDeque<Vec<u8>>,
    existing: Arc<AtomicUsize>,
}

impl SpillArea for Area {
    fn create(&self) -> base::Result<Box<dyn SpillFile>> {
        self.created.fetch_add(1, Ordering::Relaxed);
        self.existing.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(MemoryFile { records: VecDeque::new(), existing: self.existing.clone() }))
    }
}

impl SpillFile for MemoryFile {
    fn append(&mut self, record: &[u8]) -> base::Result<()> {
        self.records.push_back(record.to_vec());
        Ok(())
    }

    fn finish(&mut self) -> base::Result<()> {
        Ok(())
    }

    fn next_record(&mut self) -> base::Result<Option<Vec<u8>>> {
        Ok(self.records.pop_front())
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        self.existing.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Rows of a megabyte, in total more than twice the memory limit.
const ROWS: i32 = 220;

/// Runs a stage, followed by others that make the rows small, on large rows. Returns the results.
fn run(stages: Vec<Document>) -> Vec<Document> {
    let area = Area::default();
    let spill: &'static Area = Box::leak(Box::new(area.clone()));
    let cx = context().with_spill(Some(spill));
    let pipeline = parsed(stages);
    let text = "x".repeat(1024 * 1024);
    assert!(ROWS as usize * text.len() > 2 * limits::SORT_MEMORY_BYTES_MAX);
    // Every value of `n` occurs once, in no simple order.
    let rows = (0..ROWS)
        .map(move |number| Row::Tree(doc! { "_id": number, "n": number * 7 % ROWS, "text": text.as_str() }));
    let out = results(operators(&pipeline.stages, rows), cx).expect("spills");
    assert!(area.created.load(Ordering::Relaxed) > 0, "the rows fit into memory");
    assert_eq!(area.existing.load(Ordering::Relaxed), 0, "files disappear with the stage");
    out
}

fn numbers(rows: &[Document], field: &str) -> Vec<i32> {
    rows.iter().map(|row| row.get_i32(field).expect("an int")).collect()
}

#[test]
fn a_sort_merges_its_files() {
    let rows = run(vec![doc! { "$sort": { "n": 1 } }, doc! { "$project": { "n": 1 } }]);
    assert_eq!(numbers(&rows, "n"), (0..ROWS).collect::<Vec<_>>());
    let rows =
        run(vec![doc! { "$sort": { "n": -1 } }, doc! { "$limit": 150 }, doc! { "$project": { "n": 1 } }]);
    assert_eq!(numbers(&rows, "n"), (ROWS - 150..ROWS).rev().collect::<Vec<_>>());
}

#[test]
fn a_group_merges_the_parts_of_each_key() {
    let group = doc! {
        "_id": { "$mod": ["$n", 110] },
        "ids": { "$push": "$_id" },
        "sum": { "$sum": "$n" },
        "text": { "$addToSet": { "$concat": ["$text", { "$toString": "$_id" }] } },
    };
    let rows = run(vec![doc! { "$group": group }, doc! { "$unset": "text" }]);
    assert_eq!(numbers(&rows, "_id"), (0..110).collect::<Vec<_>>());
    for row in rows {
        let key = row.get_i32("_id").expect("an int");
        let ids: Vec<i32> = (0..ROWS).filter(|number| number * 7 % ROWS % 110 == key).collect();
        assert_eq!(row.get("ids"), Some(&ids.into()));
        assert_eq!(row.get("sum"), Some(&(key + key + 110).into()));
    }
}

#[test]
fn buckets_and_windows_read_their_rows_from_files() {
    let rows = run(vec![doc! { "$bucketAuto": { "groupBy": "$n", "buckets": 2 } }]);
    assert_eq!(
        rows,
        [
            doc! { "_id": { "min": 0, "max": 110 }, "count": 110 },
            doc! { "_id": { "min": 110, "max": 219 }, "count": 110 },
        ]
    );
    let window = doc! { "sortBy": { "n": 1 }, "output": { "number": { "$documentNumber": {} } } };
    let rows = run(vec![doc! { "$setWindowFields": window }, doc! { "$unset": "text" }]);
    assert_eq!(numbers(&rows, "number"), (1..=ROWS).collect::<Vec<_>>());
}

/// Requires that stages return the same with 6 MiB as without a budget, and that they need files for it.
fn compare_with_memory(stages: Vec<Document>, rows: i64, text_bytes: usize) {
    let seed = i64::from(std::process::id());
    let input = || {
        (0..rows).map(move |id| {
            let mixed = (id * 7_919 + seed) % 10_007;
            let mut row =
                doc! { "_id": id, "n": mixed, "text": format!("{mixed:0>8}").repeat(text_bytes / 8) };
            row.extend((mixed % 3 > 0).then(|| ("sparse".to_owned(), mixed.into())));
            Row::Raw(DocBuf::encode(&row).expect("encodes"))
        })
    };
    let (area, budget, pipeline) = (Area::default(), MemoryBudget::new(6 << 20), parsed(stages.clone()));
    let small = context().with_budget(budget).with_spill(Some(Box::leak(Box::new(area.clone()))));
    let [spilled, expected] = [small, context()].map(|cx| results(operators(&pipeline.stages, input()), cx));
    let (spilled, expected) = (spilled.expect("spills"), expected.expect("fits"));
    assert!(!expected.is_empty() && spilled == expected, "seed {seed}: {stages:?}");
    assert!(area.created.load(Ordering::Relaxed) > 1, "{stages:?}");
    assert_eq!((area.existing.load(Ordering::Relaxed), budget.reserved()), (0, 0));
}

#[test]
fn stages_spill_when_the_budget_ends() {
    let by_id = doc! { "$sort": { "_id": 1 } };
    for stages in [
        vec![doc! { "$sort": { "text": -1 } }, doc! { "$project": { "n": 1 } }],
        vec![doc! { "$sort": { "n": 1 } }, doc! { "$limit": 3_000 }, doc! { "$project": { "n": 1 } }],
        vec![doc! { "$group": { "_id": "$text", "ids": { "$push": "$_id" } } }, by_id],
        vec![doc! { "$bucketAuto": { "groupBy": "$n", "buckets": 7 } }],
    ] {
        compare_with_memory(stages, 12_000, 1_000);
    }
}

#[test]
fn a_sort_merges_in_several_passes_if_its_runs_are_too_many() {
    compare_with_memory(vec![doc! { "$sort": { "n": 1 } }, doc! { "$project": { "n": 1 } }], 400, 100_000);
}

#[test]
fn a_partition_of_a_window_need_not_fit_into_memory() {
    let within = |function: Document, window: Document| {
        Document::from_iter(function.into_iter().chain(doc! { "window": window }))
    };
    let (so_far, around) = (doc! { "documents": ["unbounded", "current"] }, doc! { "documents": [-3, 2] });
    for function in [
        doc! { "$rank": {} },
        doc! { "$sum": "$n" },
        doc! { "$last": "$n" },
        doc! { "$locf": "$sparse" },
        doc! { "$linearFill": "$sparse" },
        doc! { "$shift": { "output": "$n", "by": -40 } },
        doc! { "$shift": { "output": "$n", "by": 40 } },
        within(doc! { "$firstN": { "input": "$n", "n": 3 } }, so_far.clone()),
        within(doc! { "$lastN": { "input": "$n", "n": 3 } }, so_far.clone()),
        within(doc! { "$derivative": { "input": "$n" } }, so_far),
        within(doc! { "$addToSet": "$sparse" }, around.clone()),
        within(doc! { "$topN": { "output": "$_id", "sortBy": { "n": 1 }, "n": 2 } }, around.clone()),
        within(doc! { "$integral": { "input": "$n" } }, around),
        within(doc! { "$max": "$n" }, doc! { "range": [-20, -5] }),
        within(doc! { "$sum": "$n" }, doc! { "range": ["unbounded", 7] }),
        within(doc! { "$push": "$n" }, doc! { "documents": [11_000, 11_001] }),
    ] {
        let window = doc! { "sortBy": { "_id": 1 }, "output": { "result": function } };
        compare_with_memory(vec![doc! { "$setWindowFields": window }], 12_000, 0);
    }
}
