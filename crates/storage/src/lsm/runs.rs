//! The runs of a keyspace, as compactions and reads see them.
//!
//! The first byte of a key says what kind it is: a document, an index entry, an event. Kinds grow and die at different rates, so
//! a large keyspace keeps them in separate tables, and compacts each as a part of its own ([`parts`]). A run is what is left of the
//! result of a job. Reads use [`layers`], which are fewer.
//!
//! Invariant: of two tables that overlap, the newer one is in the earlier run, and in the earlier layer.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::filter::KeyHash;
use super::table::{Run, Table};
use crate::{KeyRange, Result};

/// The runs of each group of kinds that no table connects with another one.
pub(super) fn parts(runs: &[Run]) -> Vec<Vec<Run>> {
    let mut spans: Vec<_> = runs.iter().flat_map(|run| run.0.iter()).map(|table| table.kinds()).collect();
    spans.sort_unstable_by_key(|span| *span.start());
    spans.dedup_by(|next, span| {
        let is_connected = next.start() <= span.end();
        if is_connected {
            *span = *span.start()..=*span.end().max(next.end());
        }
        is_connected
    });
    if spans.len() == 1 {
        return vec![runs.to_vec()];
    }
    let within = |run: &Run, span: &RangeInclusive<u8>| {
        let tables = run.0.iter().filter(|table| span.contains(table.kinds().start()));
        Some(Run(tables.cloned().collect())).filter(|run| !run.0.is_empty())
    };
    spans.iter().map(|span| runs.iter().filter_map(|run| within(run, span)).collect()).collect()
}

/// The same tables in as few runs as their overlaps allow.
pub(super) fn layers(runs: &[Run]) -> Vec<Run> {
    if runs.len() < 2 {
        return runs.to_vec();
    }
    let mut layers: Vec<Vec<Arc<Table>>> = Vec::new();
    for table in runs.iter().rev().flat_map(|run| run.0.iter()) {
        let depth = layers.iter().rposition(|layer| table.overlaps_any(layer)).map_or(0, |below| below + 1);
        match layers.get_mut(depth) {
            Some(layer) => {
                layer.insert(
                    layer.partition_point(|other| other.facts.last < table.facts.first),
                    table.clone(),
                );
            }
            None => layers.push(vec![table.clone()]),
        }
    }
    layers.into_iter().rev().map(|layer| Run(layer.into())).collect()
}

/// What is left of runs after some ranges are deleted.
pub(super) fn without(runs: &[Run], ranges: &[KeyRange]) -> Vec<Run> {
    if ranges.is_empty() {
        return runs.to_vec();
    }
    let rest = |table: &Arc<Table>| ranges.iter().try_fold(table.clone(), Table::without);
    runs.iter()
        .map(|run| Run(run.0.iter().filter_map(rest).collect()))
        .filter(|run| !run.0.is_empty())
        .collect()
}

/// The newest entry of a key in some runs, which is `None` for a tombstone.
pub(super) fn get(runs: &[Run], key: &[u8]) -> Result<Option<Option<Bytes>>> {
    let hash = KeyHash::of(key);
    runs.iter().find_map(|run| run.get(key, hash).transpose()).transpose()
}

/// The runs with the result of a job in place of its inputs, which are neighbours within their part. Without inputs, the result
/// is the newest run.
pub(super) fn replace(runs: &[Run], inputs: &[Run], result: &Run) -> Vec<Run> {
    let taken: BTreeSet<_> = inputs.iter().flat_map(|run| run.0.iter().map(Arc::as_ptr)).collect();
    let is_taken = |table: &Arc<Table>| taken.contains(&Arc::as_ptr(table));
    let oldest = runs.iter().rposition(|run| run.0.iter().any(is_taken));
    let rest = runs.iter().enumerate().map(|(position, run)| {
        let mut tables: Vec<_> = run.0.iter().filter(|table| !is_taken(table)).cloned().collect();
        if Some(position) == oldest {
            tables.extend(result.0.iter().cloned());
            tables.sort_by(|one, two| one.facts.first.cmp(&two.facts.first));
        }
        Run(tables.into())
    });
    oldest.is_none().then(|| result.clone()).into_iter().chain(rest).filter(|run| !run.0.is_empty()).collect()
}
