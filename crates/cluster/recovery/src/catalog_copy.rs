//! Makes a survivor's copy of the catalog from its replica and its spare, either of which may be damaged or missing.
//!
//! Invariant: a copy without `damage` is the exact state after its position.

use std::collections::BTreeMap;

use base::{CollectionId, LogIndex};
use catalog::Catalog;
use catalog::log::{Definition, DefinitionChange, LogRecord};
use storage::{Direction, View};

use crate::Position;
use crate::replayed::{Replayed, everything};
use crate::report::CatalogCopy;
use crate::spare::{records, to_binary};

/// The best copy. `notes` is told of damage that the spare makes up for.
pub(crate) fn read(
    stored: Option<&Replayed>,
    spare: Option<&Replayed>,
    notes: &mut Vec<String>,
) -> CatalogCopy {
    let damage = match stored.map(whole) {
        Some(Ok(copy)) => return copy,
        Some(Err(damage)) => damage,
        None => "the store and the Raft log have lost it".to_owned(),
    };
    let is_current = |spare: &&Replayed| {
        stored.is_some_and(|stored| {
            spare.position.index >= stored.position.index && stored.position.term.is_some()
        })
    };
    if let Some(Ok(copy)) = spare.filter(is_current).map(whole) {
        notes.push(format!("The catalog is damaged ({damage}). Its spare has all of it."));
        return copy;
    }
    let is_spare_newer =
        spare.map(|spare| spare.position.index) >= stored.map(|stored| stored.position.index);
    let newer_store = stored.filter(|_| !is_spare_newer);
    let readable = |copy: &Replayed| Vec::from_iter(records(copy.view.as_ref()).map_while(Result::ok));
    let is_uncertain = |key: &[u8]| {
        newer_store.is_none_or(|stored| stored.lost_ranges.iter().any(|lost| lost.range.contains(key)))
    };
    let mut pairs = BTreeMap::from_iter(newer_store.into_iter().flat_map(readable));
    pairs.extend(spare.into_iter().flat_map(readable).filter(|(key, _)| is_uncertain(key)));
    let pairs = pairs.into_iter().filter(|pair| Catalog::load(std::iter::once(Ok(pair.clone()))).is_ok());
    CatalogCopy {
        position: newer_store
            .or(spare)
            .map_or(Position { term: None, index: LogIndex(1) }, |copy| copy.position),
        pairs: pairs.map(to_binary).collect(),
        damage: Some(damage),
        logged: stored.map(|stored| logged(stored.view.as_ref())).unwrap_or_default(),
    }
}

/// Fails with the damage.
pub(crate) fn whole(replayed: &Replayed) -> Result<CatalogCopy, String> {
    if let Some(lost) = LogRecord::other_ranges().iter().find_map(|range| replayed.lost_in(range)) {
        return Err(lost.cause.clone());
    }
    let pairs: storage::Result<_> = records(replayed.view.as_ref()).map(|pair| pair.map(to_binary)).collect();
    let pairs = pairs.map_err(|fault| fault.message)?;
    let copy = CatalogCopy { position: replayed.position, pairs, damage: None, logged: Vec::new() };
    let has_nodes = copy.load().map_err(|fault| fault.message)?.nodes().next().is_some();
    has_nodes.then_some(copy).ok_or_else(|| "it has no nodes".to_owned())
}

/// The last definition of each collection in the catalog's change log.
fn logged(view: &dyn View) -> Vec<(CollectionId, Option<Definition>)> {
    let is_logged = |key: &[u8]| !LogRecord::other_ranges().iter().any(|range| range.contains(key));
    let pairs =
        view.scan(everything(), Direction::Forward).map_while(Result::ok).filter(|(key, _)| is_logged(key));
    let mut last: BTreeMap<CollectionId, Option<Definition>> = BTreeMap::new();
    for change in pairs
        .filter_map(|(key, value)| LogRecord::decode(&key, &value).ok())
        .flat_map(|record| record.changes)
    {
        if let DefinitionChange::Collection { before, after, .. } = change {
            last.extend(before.map(|before| (before.id, None)));
            last.extend(after.map(|after| (after.id, Some(*after))));
        }
    }
    last.into_iter().collect()
}
