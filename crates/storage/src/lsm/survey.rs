//! Estimates how many bytes of some runs are hidden by newer ones: old versions, and what was deleted.
//!
//! Counts of entries cannot tell that. A load only adds keys, and one small tombstone can hide megabytes. So blocks are drawn by
//! their bytes, and a key of each is looked up in the newer runs.

use super::filter::KeyHash;
use super::table::{Run, Table};
use crate::Result;

/// The error is about five percent of the bytes that newer tables overlap.
const SAMPLES: u64 = 96;

/// The runs are given newest first.
pub(super) fn hidden_bytes(runs: &[Run]) -> Result<u64> {
    let mut overlapped: Vec<(&Table, &[Run])> = Vec::new();
    for (position, run) in runs.iter().enumerate() {
        let newer = &runs[..position];
        let tables = run.0.iter().filter(|table| newer.iter().any(|run| table.overlaps_any(&run.0)));
        overlapped.extend(tables.map(|table| (&**table, newer)));
    }
    let step = overlapped.iter().map(|(table, _)| table.facts.bytes()).sum::<u64>().div_ceil(SAMPLES);
    let (mut offset, mut hidden) = (step / 2, 0);
    for (table, newer) in overlapped {
        while offset < table.facts.bytes() {
            hidden += if is_hidden(table, offset, newer)? { step } else { 0 };
            offset += step;
        }
        offset -= table.facts.bytes();
    }
    Ok(hidden)
}

/// Whether a newer run has a key of the block at an offset of the table.
fn is_hidden(table: &Table, offset: u64, newer: &[Run]) -> Result<bool> {
    let index = table.block(table.facts.index, false)?;
    let (mut low, mut high) = (0, index.len());
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        match table.extent(&index, middle)?.offset <= table.facts.start + offset {
            true => low = middle,
            false => high = middle,
        }
    }
    let block = table.block(table.extent(&index, low)?, false)?;
    // Not by a fixed rule: documents of equal size, of which every fourth was deleted, would fool it.
    let drawn = xxhash_rust::xxh3::xxh3_64_with_seed(&offset.to_le_bytes(), table.facts.file.0) as usize;
    let Some((key, _)) = block.entry(drawn % block.len().max(1)) else { return Ok(false) };
    let hash = KeyHash::of(&key);
    newer.iter().find_map(|run| run.get(&key, hash).transpose()).transpose().map(|found| found.is_some())
}
