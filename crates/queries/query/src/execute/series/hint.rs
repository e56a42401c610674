//! Gives a read of a time series the result of an index scan, although no measurement has an index entry.
//!
//! [`Visited`] makes the entry at which the scan would find each measurement, and a sort by these follows. Always holds: rows have
//! the order and the positions that they would have in a plain collection. So a cursor outlasts the conversion of its shard.

use document::DocRef;
use document::batch::Batch;
use document::pipeline::operator::{Flow, Input, NextBatch, Operator, Tree};
use storage::Direction;

use crate::execute::context::{KeyedRows, ShardContext};
use crate::execute::keys::RowKeys;
use crate::plan::Access;
use crate::position::Bookmark;
use crate::series::place;

/// What a [`Visited`] adds to the keys of its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Adds {
    Nothing,
    /// A sort key for the order of the access path.
    Rank,
    /// The entry, for the position.
    Entry,
}

/// Keeps the rows that the plan's access path visits after the position of the read.
pub(super) struct Visited {
    input: Input<ShardContext>,
    rows: KeyedRows,
    adds: Adds,
}

impl Visited {
    pub(super) fn tree(input: Tree<ShardContext>, adds: Adds) -> Tree<ShardContext> {
        Box::new(Visited { input: Input::new(input), rows: KeyedRows::default(), adds })
    }
}

impl Operator<ShardContext> for Visited {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            self.rows.refill(&mut self.input, cx, wanted).await?;
            let (mut batch, access) = (Batch::default(), &cx.plan.access);
            let passed = match &cx.request.after.0 {
                Bookmark::Scan(position) => rank(access, position.mark.branch, &position.mark.key),
                Bookmark::Start | Bookmark::Sort(_) => Vec::new(),
            };
            while let Some((row, RowKeys { document, .. })) = self.rows.pop() {
                let visit = first_visit(access, place::document_key(document), row.as_doc());
                let Some((branch, entry)) = visit else { continue };
                let (rank, keys) = (rank(access, branch, &entry), RowKeys { document, ..RowKeys::default() });
                if rank > passed {
                    cx.keys.push(match self.adds {
                        Adds::Nothing => keys,
                        Adds::Rank => RowKeys { sort: &rank, ..keys },
                        Adds::Entry => RowKeys { entry: &entry, branch, ..keys },
                    });
                    batch.push(row);
                }
            }
            Ok((batch, Flow::done_if(self.input.is_done())))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// The branch and the key at which an access path first reaches a document.
fn first_visit(access: &Access, key: &[u8], document: DocRef<'_>) -> Option<(u16, Vec<u8>)> {
    match access {
        Access::Collection { .. } => Some((0, key.to_vec())),
        _ => (0..=u16::MAX)
            .zip(access.scans())
            .find_map(|(branch, scan)| Some((branch, scan.first_visit(key, document)?))),
    }
}

/// Bytes that ascend along an access path.
fn rank(access: &Access, branch: u16, entry: &[u8]) -> Vec<u8> {
    let direction = match access {
        Access::Collection { direction, .. } => Some(*direction),
        _ => access.scans().get(usize::from(branch)).map(|scan| scan.direction),
    };
    let mut rank = branch.to_be_bytes().to_vec();
    match direction {
        // In reverse, a key without a suffix follows the same one with any suffix.
        Some(Direction::Reverse) => {
            rank.extend(entry.iter().map(|byte| !byte).chain([u8::MAX; place::SUFFIX_BYTES]));
        }
        _ => rank.extend_from_slice(entry),
    }
    rank
}
