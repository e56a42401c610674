//! The workloads: their operations with their shares, and the distribution of their documents.

use super::distribution::Distribution;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(crate) enum Workload {
    /// YCSB A: half reads, half updates, zipfian.
    A,
    /// YCSB B: 95% reads, 5% updates, zipfian.
    B,
    /// YCSB C: reads, zipfian.
    C,
    /// YCSB D: 95% reads of the latest documents, 5% inserts.
    D,
    /// YCSB E: 95% short range scans, 5% inserts, zipfian.
    E,
    /// YCSB F: half reads, half read-modify-writes, zipfian.
    F,
    /// Insert the documents of the collection in batches.
    #[value(name = "load")]
    Load,
    /// Point reads by _id, uniform.
    #[value(name = "read")]
    Read,
    /// Updates of one field by _id, uniform.
    #[value(name = "update")]
    Update,
    /// Inserts of single documents.
    #[value(name = "insert")]
    Insert,
    /// Filters without an index that match nothing: each reads the whole collection.
    #[value(name = "scan")]
    Scan,
    /// Create and drop collections, as test suites do. Each client has its own.
    #[value(name = "collections")]
    Collections,
    /// Transactions that move money between two accounts in different shards. Fewer --documents cause more conflicts.
    #[value(name = "transfer")]
    Transfer,
}

/// An operation, with its own row in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    /// Reads a document by `_id`.
    Read,
    /// Updates one field of a document by `_id`.
    Update,
    /// Inserts a document.
    Insert,
    /// Reads up to 100 documents in the order of `_id`.
    RangeScan,
    /// Reads a document, then updates it.
    ReadModifyWrite,
    /// Filters the whole collection.
    FilterScan,
    /// Inserts a batch of documents.
    InsertBatch,
    /// Creates a collection.
    Create,
    /// Inserts a document into a collection that does not exist.
    FirstInsert,
    /// Drops a collection.
    Drop,
    /// Updates two accounts in a transaction, which is repeated after conflicts.
    Transfer,
}

/// What each client of [`Workload::Collections`] repeats.
const COLLECTION_CYCLE: [Operation; 4] =
    [Operation::Create, Operation::Drop, Operation::FirstInsert, Operation::Drop];

impl Operation {
    /// The name in reports.
    pub(super) fn name(self) -> &'static str {
        match self {
            Operation::Read => "read",
            Operation::Update => "update",
            Operation::Insert => "insert",
            Operation::RangeScan => "range scan",
            Operation::ReadModifyWrite => "read-modify-write",
            Operation::FilterScan => "filter scan",
            Operation::InsertBatch => "insert batch",
            Operation::Create => "create collection",
            Operation::FirstInsert => "first insert",
            Operation::Drop => "drop collection",
            Operation::Transfer => "transfer",
        }
    }

    /// Whether the operation waits for an fsync.
    pub(super) fn is_write(self) -> bool {
        !matches!(self, Operation::Read | Operation::RangeScan | Operation::FilterScan)
    }
}

impl Workload {
    /// Whether the collection must have its documents before the workload.
    pub(super) fn needs_documents(self) -> bool {
        !matches!(self, Workload::Load | Workload::Insert | Workload::Collections | Workload::Transfer)
    }

    /// The next operation of a client that has sent `sent` others. `percent` is drawn uniformly from 0 to 99.
    pub(super) fn operation(self, sent: usize, percent: u32) -> Operation {
        let (common, share, rare) = match self {
            Workload::A => (Operation::Read, 50, Operation::Update),
            Workload::B => (Operation::Read, 95, Operation::Update),
            Workload::C | Workload::Read => (Operation::Read, 100, Operation::Read),
            Workload::D => (Operation::Read, 95, Operation::Insert),
            Workload::E => (Operation::RangeScan, 95, Operation::Insert),
            Workload::F => (Operation::Read, 50, Operation::ReadModifyWrite),
            Workload::Load => (Operation::InsertBatch, 100, Operation::InsertBatch),
            Workload::Update => (Operation::Update, 100, Operation::Update),
            Workload::Insert => (Operation::Insert, 100, Operation::Insert),
            Workload::Scan => (Operation::FilterScan, 100, Operation::FilterScan),
            Workload::Transfer => (Operation::Transfer, 100, Operation::Transfer),
            Workload::Collections => {
                let next = COLLECTION_CYCLE.get(sent % COLLECTION_CYCLE.len());
                return next.copied().unwrap_or(Operation::Drop);
            }
        };
        if percent < share { common } else { rare }
    }

    /// The distribution of the documents that the operations use.
    pub(super) fn distribution(self, documents: u64) -> Distribution {
        match self {
            Workload::A | Workload::B | Workload::C | Workload::E | Workload::F => Distribution::zipfian(),
            Workload::D => Distribution::latest(documents),
            _ => Distribution::Uniform,
        }
    }
}
