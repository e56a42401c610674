//! Finds the live rows of several segments by their keys: all in order, or those of some ascending keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use bytes::Bytes;

use crate::keys::{Fingerprint, KeyReader};
use crate::{Bitmap, Result, Segment};

/// A live row.
pub(crate) struct Row {
    pub(crate) key: Bytes,
    /// The position of its segment.
    pub(crate) segment: usize,
    pub(crate) number: u32,
    pub(crate) fingerprint: Fingerprint,
}

struct Cursor {
    keys: KeyReader,
    live: Arc<Bitmap>,
    /// The rows that it has not passed.
    rest: std::ops::Range<u32>,
}

fn cursors(segments: &[Segment]) -> Result<Vec<Cursor>> {
    segments
        .iter()
        .map(|segment| {
            Ok(Cursor { keys: segment.keys()?, live: Arc::clone(&segment.live), rest: 0..segment.rows() })
        })
        .collect()
}

/// Looks up ascending keys.
pub(crate) struct Finder(Vec<Cursor>);

impl Finder {
    pub(crate) fn new(segments: &[Segment]) -> Result<Finder> {
        cursors(segments).map(Finder)
    }

    pub(crate) fn find(&mut self, wanted: &[u8]) -> Result<Option<Row>> {
        for (segment, cursor) in self.0.iter_mut().enumerate() {
            let number = cursor.keys.seek(wanted, cursor.rest.start)?;
            cursor.rest.start = number;
            if cursor.live.contains(number)
                && let (key, fingerprint) = cursor.keys.get(number)?
                && key == wanted
            {
                return Ok(Some(Row { key, segment, number, fingerprint }));
            }
        }
        Ok(None)
    }
}

/// All live rows in the order of their keys.
pub(crate) struct SortedRows {
    cursors: Vec<Cursor>,
    /// The next row of each segment, as the fields of a [`Row`].
    heads: BinaryHeap<Reverse<(Bytes, usize, u32, u64)>>,
}

impl SortedRows {
    pub(crate) fn new(segments: &[Segment]) -> Result<SortedRows> {
        let mut rows = SortedRows { cursors: cursors(segments)?, heads: BinaryHeap::new() };
        rows.cursors.iter_mut().for_each(|cursor| cursor.keys.is_scan = true);
        (0..segments.len()).try_for_each(|segment| rows.advance(segment))?;
        Ok(rows)
    }

    /// The next row, unless its key is above `last`.
    pub(crate) fn next_until(&mut self, last: Option<&[u8]>) -> Result<Option<Row>> {
        if self.heads.peek().zip(last).is_some_and(|(Reverse((key, ..)), last)| &key[..] > last) {
            return Ok(None);
        }
        let Some(Reverse((key, segment, number, fingerprint))) = self.heads.pop() else { return Ok(None) };
        self.advance(segment)?;
        Ok(Some(Row { key, segment, number, fingerprint: Fingerprint(fingerprint) }))
    }

    fn advance(&mut self, segment: usize) -> Result<()> {
        let Cursor { keys, live, rest } = &mut self.cursors[segment];
        if let Some(number) = rest.find(|row| live.contains(*row)) {
            let (key, fingerprint) = keys.get(number)?;
            self.heads.push(Reverse((key, segment, number, fingerprint.0)));
        }
        Ok(())
    }
}
