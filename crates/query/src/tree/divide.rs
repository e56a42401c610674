//! Divides the stages of a plan between the shards and the router.
//!
//! A leading `$match`, `$sort`, `$skip` and `$limit` become the read. After an unordered read, the shards run everything up to a
//! stage whose work can be shared: a group, a sample, a search for vectors, or a sort with a small limit. Otherwise they run the stages
//! that make at most one row of each document, and drop the fields that the router does not need.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Result;
use bson::{Bson, Document, doc};
use document::filter::Filter;
use document::pipeline::accumulator::Accumulator;
use document::pipeline::{NeededFields, Stage, needed_fields};
use document::{DocBuf, Variables};

use super::operator::{Operator, Text};
use super::part::{Role, StageSpec};
use super::{Merge, PlanTree};
use crate::demand::Demand;
use crate::read::ReadSpec;

/// The most rows that each shard returns of a sort that is not that of its read. The router holds those of all shards.
const TOP_ROWS_MAX: u64 = 2_000;
/// Up to this many rows, dropping fields on the shards is not worth another stage.
const UNPRUNED_ROWS_MAX: u64 = 200;

type Operators<'t> = VecDeque<Operator<'t>>;

pub(super) fn divide(
    operators: Vec<Operator<'_>>,
    read: ReadSpec,
    variables: &Variables,
) -> Result<PlanTree> {
    let mut rest: Operators<'_> = operators.into();
    let filter = Arc::new(Filter::everything());
    let mut tree = PlanTree {
        read,
        filter,
        shard: Vec::new(),
        merge: Merge::Any,
        is_annotated: false,
        router: Vec::new(),
    };
    tree.take_filter(&mut rest)?;
    tree.take_order(&mut rest)?;
    let is_cut = tree.take_skip_and_limit(&mut rest);
    let is_sorted = tree.read.sort.is_some();
    let local = rest
        .iter()
        .take_while(|operator| operator.stage.is_local() && !matches!(operator.text, Text::None))
        .count();
    if !is_cut && local == 0 && tree.shard.is_empty() && !tree.filter.is_search() {
        tree.read.demand = demand(&rest, is_sorted, variables);
    }
    if is_cut || is_sorted || !tree.share(&mut rest, local, variables)? {
        // `$unwind` may make more rows of a document than fit into a message.
        let single =
            rest.iter().take(local).take_while(|operator| !matches!(operator.stage, Stage::Unwind(_)));
        let on_shards = if is_cut { 0 } else { single.count() };
        let is_narrow = on_shards.checked_sub(1).and_then(|last| rest.get(last)).is_some_and(is_inclusion);
        for operator in rest.drain(..on_shards) {
            tree.shard.extend(operator.spec(Role::Whole)?);
        }
        if !is_narrow && tree.read.limit.is_none_or(|limit| limit > UNPRUNED_ROWS_MAX) {
            tree.shard.extend(prune(needed_fields(rest.iter().map(|operator| &operator.stage), variables))?);
        }
        tree.is_annotated = tree.filter.is_search() && rest.iter().any(Operator::may_read_metadata);
    }
    tree.router.extend(rest.into_iter().map(|operator| operator.stage));
    Ok(tree)
}

impl PlanTree {
    fn take_filter(&mut self, rest: &mut Operators<'_>) -> Result<()> {
        let Some(first) = rest.front() else { return Ok(()) };
        self.read.filter = first.filter_text()?;
        let filter = match &first.stage {
            Stage::GeoNear(stage) => stage.filter(),
            Stage::VectorSearch(search) => search.filter().clone(),
            _ => match rest.pop_front_if(|_| self.read.filter.is_some()) {
                Some(Operator { stage: Stage::Match(filter), .. }) => filter,
                _ => return Ok(()),
            },
        };
        self.filter = Arc::new(filter);
        Ok(())
    }

    fn take_order(&mut self, rest: &mut Operators<'_>) -> Result<()> {
        let Some(first @ Operator { stage, text: Text::Stage { given, .. } }) = rest.front() else {
            return Ok(());
        };
        match (stage, given.get_document("$sort")) {
            (Stage::GeoNear(_), _) => self.shard.extend(first.spec(Role::Whole)?),
            (Stage::Sort { spec, .. }, _) if spec.metadata().next().is_none() => {
                self.read.sort = Some(DocBuf::encode(&spec.to_document())?);
            }
            (Stage::Sort { .. }, Ok(text)) => self.read.sort = Some(DocBuf::encode(text)?),
            _ => return Ok(()),
        }
        rest.pop_front();
        self.merge = Merge::Sorted;
        Ok(())
    }

    /// Returns whether there was one. The router applies them if it asks several shards, so these run no further stage.
    fn take_skip_and_limit(&mut self, rest: &mut Operators<'_>) -> bool {
        let (before, read) = (rest.len(), &mut self.read);
        while let Some(operator) = rest.front() {
            match operator.stage {
                Stage::Skip(count) if read.limit.is_none() => read.skip = read.skip.saturating_add(count),
                Stage::Limit(count) => read.limit = Some(read.limit.map_or(count, |limit| limit.min(count))),
                _ => break,
            }
            rest.pop_front();
        }
        rest.len() < before
    }

    /// Gives the shards the first `local` stages and their share of the next one. Returns false if it cannot be shared.
    fn share(&mut self, rest: &mut Operators<'_>, local: usize, variables: &Variables) -> Result<bool> {
        let Some(shared) = rest.get(local) else { return Ok(false) };
        let (role, merging) = match (&shared.stage, shared.stage.halves()) {
            (_, Some((_, merging))) => (Role::Partial, merging),
            (sort @ Stage::Sort { limit: Some(limit @ ..=TOP_ROWS_MAX), .. }, _)
                // The order of a search breaks ties, and its metadata does not reach the router.
                if self.merge == Merge::Any && !(self.filter.is_search() && rest.iter().skip(local).any(Operator::may_read_metadata)) =>
            {
                (Role::Top(*limit), vec![sort.clone()])
            }
            _ => return Ok(false),
        };
        let Some(shared) = shared.spec(role)? else { return Ok(false) };
        for position in 0..local {
            // Each of its rows is a copy of the document.
            if matches!(rest[position].stage, Stage::Unwind(_)) {
                self.shard.extend(prune(needed_fields(
                    rest.range(position..).map(|operator| &operator.stage),
                    variables,
                ))?);
            }
            self.shard.extend(rest[position].spec(Role::Whole)?);
        }
        self.shard.push(shared);
        rest.drain(..=local);
        (self.merge, self.router) = (Merge::Complete, merging);
        Ok(true)
    }
}

/// What the first of these stages does with the documents of the read, if it does not need all of them.
fn demand(rest: &Operators<'_>, is_sorted: bool, variables: &Variables) -> Option<Demand> {
    let first = &rest.front()?.stage;
    let needs_no_field =
        || needed_fields(std::iter::once(first), variables).is_some_and(|fields| fields.is_empty());
    match first {
        Stage::Sample(size) if !is_sorted => Some(Demand::Sample(*size)),
        Stage::Count(_) | Stage::Group(_) if !is_sorted && needs_no_field() => Some(Demand::Number),
        Stage::Group(group) if group.buckets.is_none() => {
            let path = group.id.as_field_path()?.to_string();
            let all_are = |wanted: Accumulator| group.fields.iter().all(|field| field.accumulator == wanted);
            match (all_are(Accumulator::First), is_sorted && all_are(Accumulator::Last)) {
                (true, _) => Some(Demand::FirstOfEach(path)),
                (_, true) => Some(Demand::LastOfEach(path)),
                _ => None,
            }
        }
        _ => None,
    }
}

fn is_inclusion(operator: &Operator<'_>) -> bool {
    matches!(&operator.stage, Stage::Project(projection) if projection.included().is_some())
}

/// A stage that keeps only these fields. `None` if all are needed, or if a projection cannot name one.
fn prune(fields: NeededFields) -> Result<Option<StageSpec>> {
    let can_name = |name: &String| !name.is_empty() && !name.starts_with('$');
    let Some(fields) = fields.filter(|fields| fields.iter().all(can_name)) else { return Ok(None) };
    let mut kept: Document = fields.into_iter().map(|name| (name, Bson::Int32(1))).collect();
    // Alone, `_id: 0` would keep all others.
    let id = Bson::Int32(i32::from(kept.is_empty()));
    kept.entry("_id".to_owned()).or_insert(id);
    Ok(Some(StageSpec { text: DocBuf::encode(&doc! { "$project": kept })?, nth: 0, role: Role::Whole }))
}
