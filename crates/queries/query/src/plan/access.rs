//! How an index can be used for a filter and a sort.
//!
//! Always holds: the key ranges of an access path contain an entry of every matching document. In an array, different
//! elements may meet different conditions. Therefore, only bounds from conditions of the same group are combined there.

use std::cmp::Ordering;

use base::IndexId;
use bson::{Bson, Document};
use document::DocRef;
use document::filter::Predicate;
use document::sort::{SortDirection, SortSpec};
use indexing::bounds::Bounds;
use indexing::collation;
use indexing::conditions::{Choice, Condition, Conditions, Group};
use indexing::search::Search;
use indexing::{IndexSpec, Layout, Resolved};
use storage::{Direction, KeyRange};

use super::coverage::{self, Gap};
use super::entries::{FieldCheck, FieldPattern};
use super::key_ranges::{encoded_ranges, key_ranges};
use super::{branches, scalar};
use crate::state::ShardIndex;
use crate::{encoding, index};

/// The most conditions that are tried in turn for one index.
const VARIANTS_MAX: usize = 32;

/// A scan of one index.
#[derive(Clone, Debug)]
pub struct IndexAccess {
    /// The index. `IndexId(0)` denotes the documents themselves, in the order of `_id`.
    pub index: ShardIndex,
    /// An index with many paths as an index on the path that the scan uses. Its key has the fields of the entries.
    pub(super) on_path: Option<Box<ShardIndex>>,
    /// For each field of its entries, the values that the scan visits.
    pub bounds: Vec<Bounds>,
    /// The keys that the scan visits, in ascending order.
    pub ranges: Vec<KeyRange>,
    /// The direction of the scan.
    pub direction: Direction,
    /// Whether the scan returns documents in the order of the sort.
    pub provides_sort: bool,
    /// Whether it does so only within each of its ranges.
    pub orders_ranges: bool,
    /// The field from whose value the scan jumps to the next one, as soon as it has found a document with it.
    pub distinct_field: Option<usize>,
    /// Whether the bounds of the first field usually leave most documents.
    pub(super) is_wide: bool,
    /// Whether the first field has such a condition, and the bounds of a later field may reject most entries.
    pub(super) may_reject_most: bool,
    /// Whether the entries within the bounds are exactly those of the matching documents.
    pub is_exact: bool,
    /// Whether the scan may reach a document more than once.
    pub(crate) repeats: bool,
    /// Why the scan may miss matching documents. `None` if it misses none.
    pub gap: Option<Gap>,
    /// How it finds the best documents of a search, if it does not visit all.
    pub(crate) search: Option<Search>,
    /// The bounds of the fields that `ranges` does not cover. They are checked for each entry.
    pub(super) checks: Vec<FieldCheck>,
    /// The regular expressions that are checked for each entry.
    pub(super) patterns: Vec<FieldPattern>,
    /// The conditions that its bounds come from.
    pub(super) choice: Option<Choice>,
}

impl IndexAccess {
    /// Adds the scans of an index among which only a count can decide, at least one. The conditions on an array may be about different
    /// elements, and a wildcard stands for different paths, so each of these conditions gives a scan.
    pub(super) fn add_variants(
        index: &ShardIndex,
        conditions: &Conditions<'_>,
        sort: Option<&SortSpec>,
        scans: &mut Vec<IndexAccess>,
    ) {
        let (spec, first) = (&index.spec, scans.len());
        scans.push(IndexAccess::new(index, conditions, sort));
        if conditions.choice.is_none()
            || conditions.all.len() < 2
            || (spec.is_plain() && !index.is_multikey())
        {
            return;
        }
        let has_many_paths = spec.properties().any(|properties| properties.has_many_paths);
        let competes = |path: &str| match spec.key.iter().position(|(name, _)| name == path) {
            Some(field) => !arrays_of(index, field).is_empty(),
            None => has_many_paths && spec.kind().has_path(spec, path),
        };
        let rivals =
            (0..Choice::WHOLE_ARRAYS).zip(&conditions.all).filter(|(_, condition)| competes(&condition.path));
        if rivals.clone().nth(1).is_none() {
            return;
        }
        for (number, _) in rivals.take(VARIANTS_MAX) {
            let scan = IndexAccess::new(index, &conditions.preferring(Some(number)), sort);
            if scan.gap.is_none() && scans[first..].iter().all(|other| other.bounds != scan.bounds) {
                scans.push(scan);
            }
        }
    }

    /// The best use of `index` for these conditions and this sort.
    pub(super) fn new(
        index: &ShardIndex,
        conditions: &Conditions<'_>,
        sort: Option<&SortSpec>,
    ) -> IndexAccess {
        let is_plain = index.spec.is_plain();
        let choose = |index: &ShardIndex| choose_bounds(index, conditions, is_plain);
        let (on_path, bounds, has_other_fields, gap) =
            match index.spec.properties().find(|properties| properties.has_many_paths) {
                None => (None, choose(index), false, None),
                Some(properties) => {
                    let bounds_of = |layout: &Layout| choose(&with_layout(index, layout.clone()));
                    match properties.kind.resolve(&index.spec, &index.multikey, conditions, &bounds_of) {
                        Some(Resolved { layout, bounds, has_other_fields }) => {
                            (Some(Box::new(with_layout(index, layout))), bounds, has_other_fields, None)
                        }
                        None => (None, choose(index), true, Some(Gap::Unanswerable(properties.unanswerable))),
                    }
                }
            };
        let scanned = on_path.as_deref().unwrap_or(index);
        let gap = gap.or_else(|| coverage::gap(scanned, &bounds, conditions));
        let fields: Vec<_> = scanned.spec.key.iter().map(|(_, kind)| kind.direction()).zip(&bounds).collect();
        let (ranges, kept) = key_ranges(key_prefix(index.spec.id), &fields);
        let checks = field_checks(&fields, kept);
        let (read, own) = (&conditions.collation, index.spec.options.collation());
        let sort = sort.filter(|_| collation::has_same_order(&bounds, read, own));
        let sorts_arrays = is_plain && conditions.choice.is_some();
        let sorted = sort.and_then(|sort| sort_direction(scanned, &bounds, 0, sort, sorts_arrays));
        let in_ranges = bounds.iter().take(kept).take_while(|bounds| bounds.are_points()).count();
        let by_range = sort.filter(|_| sorted.is_none() && is_plain && index.spec.id != IndexId(0));
        let by_range = by_range.and_then(|sort| sort_direction(scanned, &bounds, in_ranges, sort, false));
        let patterns = if is_plain { patterns(index, conditions) } else { Vec::new() };
        let begins_with_values = is_plain
            || (on_path.is_some() && index.spec.key.first().is_some_and(|(_, kind)| kind.is_plain()));
        let is_wide = begins_with_values && is_wide(index, conditions, &bounds);
        let has_first_condition = || index.spec.key.first().is_some_and(|(path, _)| conditions.mention(path));
        let is_one_key = ranges.len() == 1 && in_ranges == bounds.len();
        // A field with the name `a.b` has the same path as the field `b` in `a`.
        let is_dotted = on_path.is_some() && scanned.spec.key.iter().any(|(path, _)| path.contains('.'));
        let has_other_fields = has_other_fields || (is_dotted && index.may_have_dotted_names());
        let mut access = IndexAccess {
            index: index.clone(),
            ranges,
            direction: sorted.or(by_range).unwrap_or(Direction::Forward),
            provides_sort: sorted.is_some(),
            orders_ranges: by_range.is_some(),
            distinct_field: None,
            is_wide,
            may_reject_most: is_wide
                && is_plain
                && !index.has_cut_keys
                && !checks.is_empty()
                && has_first_condition(),
            is_exact: !has_other_fields && is_exact(scanned, conditions, is_plain),
            repeats: (index.is_multikey() && !is_one_key) || has_other_fields || is_dotted,
            patterns,
            gap,
            search: None,
            choice: conditions.choice.clone(),
            checks,
            bounds,
            on_path,
        };
        if !conditions.ors.is_empty() && access.is_plain() && (access.provides_sort || access.orders_ranges) {
            branches::narrow(&mut access, conditions, kept);
        }
        if index.has_cut_keys { access.with_cut_keys() } else { access }
    }

    /// The same scan without the keys that no branch of an `$or` allows. An ordered scan is narrowed like this from the start.
    pub(super) fn within_branches(mut self, conditions: &Conditions<'_>) -> IndexAccess {
        if !conditions.ors.is_empty() && self.is_plain() && !(self.provides_sort || self.orders_ranges) {
            let fields: Vec<_> =
                self.index.spec.key.iter().map(|(_, kind)| kind.direction()).zip(&self.bounds).collect();
            let (_, kept) = key_ranges(Vec::new(), &fields);
            branches::narrow(&mut self, conditions, kept);
        }
        self
    }

    /// The same scan with other bounds of one field.
    pub(super) fn with_bounds(&self, field: usize, replaced: Bounds) -> IndexAccess {
        let mut bounds = self.bounds.clone();
        bounds[field] = replaced;
        let fields: Vec<_> =
            self.index.spec.key.iter().map(|(_, kind)| kind.direction()).zip(&bounds).collect();
        let (ranges, kept) = key_ranges(key_prefix(self.index.spec.id), &fields);
        let checks = field_checks(&fields, kept);
        let access = IndexAccess { bounds, ranges, checks, ..self.clone() };
        if self.index.has_cut_keys { access.with_cut_keys() } else { access }
    }

    /// The scan of an index whose entries may have only the first bytes of their fields. It relies on no more than these.
    #[cold]
    fn with_cut_keys(self) -> IndexAccess {
        const BYTES: usize = encoding::INDEX_PREFIX_BYTES + index::CUT_FIELDS_BYTES;
        let mut ranges: Vec<KeyRange> = Vec::with_capacity(self.ranges.len());
        for KeyRange { mut start, end } in self.ranges {
            start.truncate(BYTES);
            let end = end.and_then(|end| {
                if end.len() > BYTES { storage::kv::prefix_end(&end[..BYTES]) } else { Some(end) }
            });
            match ranges.last_mut().filter(|last| last.contains(&start)) {
                Some(last) => last.end = end,
                None => ranges.push(KeyRange { start, end }),
            }
        }
        IndexAccess {
            ranges,
            provides_sort: false,
            orders_ranges: false,
            is_exact: false,
            repeats: self.repeats || self.index.is_multikey(),
            checks: Vec::new(),
            patterns: Vec::new(),
            ..self
        }
    }

    /// The index whose key has the fields of the entries. For an index with many paths, this is an index on one path.
    pub fn scanned(&self) -> &ShardIndex {
        self.on_path.as_deref().unwrap_or(&self.index)
    }

    /// Whether the scan is limited to a part of the index.
    pub fn is_bounded(&self) -> bool {
        self.bounds.first().is_some_and(|bounds| !bounds.is_full())
    }

    /// Whether the index has only some documents, so that it may help even without bounds.
    pub(super) fn leaves_out(&self) -> bool {
        let options = &self.index.spec.options;
        self.index.spec.is_plain() && (options.sparse || options.partial_filter.is_some())
    }

    /// Whether the scan misses no document, and reads only a part of the index or provides the sort.
    pub(super) fn is_useful(&self) -> bool {
        self.gap.is_none() && (self.is_bounded() || self.provides_sort)
    }

    /// Whether the executor gets its ranges one area after the other.
    pub(crate) fn widens(&self) -> bool {
        matches!(self.search, Some(Search::Widening { .. }))
    }

    /// Whether the scan reads the documents themselves.
    pub fn is_on_id(&self) -> bool {
        self.index.spec.id == IndexId(0)
    }

    /// Whether at most one document can lie within the bounds, because they are one key of a unique index.
    pub(crate) fn is_of_one_key(&self) -> bool {
        self.index.spec.options.unique && self.ranges.len() == 1 && self.bounds.iter().all(Bounds::are_points)
    }

    /// Whether the scan can jump over entries, because a later field has bounds.
    pub(super) fn can_jump(&self) -> bool {
        self.is_plain() && !self.checks.is_empty()
    }

    /// Whether the entries have the whole values of fields, and no terms, cells or paths.
    pub(crate) fn is_plain(&self) -> bool {
        self.index.spec.is_plain() && !self.index.has_cut_keys
    }

    /// Whether the scan visits the document, at an entry no farther than `until` if that is given.
    pub(crate) fn visits(&self, document_key: &[u8], document: DocRef<'_>, until: Option<&[u8]>) -> bool {
        self.first_visit(document_key, document).is_some_and(|key| {
            until.is_none_or(|until| match self.direction {
                Direction::Forward => *key <= *until,
                Direction::Reverse => *key >= *until,
            })
        })
    }

    /// The key of the first entry of a document that the scan visits.
    pub(crate) fn first_visit(&self, document_key: &[u8], document: DocRef<'_>) -> Option<Vec<u8>> {
        if self.is_on_id() {
            return self.is_in_ranges(document_key).then(|| document_key.to_vec());
        }
        // A document that cannot be indexed has no entries.
        let keys = index::keys(&self.index.spec, document).unwrap_or_default();
        let mut visited = keys.keys.iter().filter_map(|fields| {
            let entry_key = encoding::index_entry_key(self.index.spec.id, fields, document_key);
            (self.is_in_ranges(&entry_key) && self.accepts(fields)).then_some(entry_key)
        });
        match self.direction {
            Direction::Forward => visited.next(),
            Direction::Reverse => visited.next_back(),
        }
    }

    /// The fields of the entry at which the scan finds a document, for `returnKey`.
    pub(crate) fn index_key(&self, document_key: &[u8], document: DocRef<'_>) -> Document {
        let spec = &self.index.spec;
        let keys = index::keys(spec, document).unwrap_or_default();
        let is_visited = |fields: &&Vec<u8>| {
            self.is_on_id()
                || (self.accepts(fields)
                    && self.is_in_ranges(&encoding::index_entry_key(spec.id, fields, document_key)))
        };
        let visited = match self.direction {
            Direction::Forward => keys.keys.iter().find(is_visited),
            Direction::Reverse => keys.keys.iter().rev().find(is_visited),
        };
        let values =
            visited.and_then(|fields| index::values_of_key(spec, document, fields)).unwrap_or_default();
        self.scanned().spec.key.iter().map(|(path, _)| path.clone()).zip(values).collect()
    }

    fn is_in_ranges(&self, key: &[u8]) -> bool {
        let after = self.ranges.partition_point(|range| &range.start[..] <= key);
        after.checked_sub(1).and_then(|last| self.ranges.get(last)).is_some_and(|range| range.contains(key))
    }

    /// Whether both scans fetch the same documents, in an equally useful order. They may pass over different entries on their way.
    pub(super) fn fetches_like(&self, other: &IndexAccess) -> bool {
        let is_comparable = |scan: &IndexAccess| {
            let options = &scan.index.spec.options;
            scan.is_plain()
                && scan.is_bounded()
                && !(scan.index.is_multikey() || options.sparse || options.partial_filter.is_some())
        };
        let order = |scan: &IndexAccess| (scan.provides_sort, scan.orders_ranges);
        order(self) == order(other)
            && is_comparable(self)
            && is_comparable(other)
            && self.index.spec.options.collation() == other.index.spec.options.collation()
            && self.bounded().eq(other.bounded())
    }

    /// The paths that have bounds, whether these are of values, and the bounds.
    pub(super) fn bounded(&self) -> impl Iterator<Item = (&str, bool, &Bounds)> {
        let fields = self.index.spec.key.iter().zip(&self.bounds).filter(|(_, bounds)| !bounds.is_full());
        fields.map(|((path, kind), bounds)| (path.as_str(), kind.is_by_value(), bounds))
    }

    /// The number of leading fields whose bounds are single values.
    pub(super) fn point_fields(&self) -> usize {
        self.bounds.iter().take_while(|bounds| bounds.are_points()).count()
    }

    /// The number of fields with bounds.
    pub(super) fn bounded_fields(&self) -> usize {
        self.bounds.iter().filter(|bounds| !bounds.is_full()).count()
    }
}

/// The keys of an index whose first field lies within the bounds.
pub(crate) fn first_field_ranges(index: &ShardIndex, bounds: &Bounds) -> Vec<KeyRange> {
    let Some((_, kind)) = index.spec.key.first() else { return Vec::new() };
    key_ranges(key_prefix(index.spec.id), &[(kind.direction(), bounds)]).0
}

pub(super) fn key_prefix(id: IndexId) -> Vec<u8> {
    if id == IndexId(0) { vec![encoding::TAG_DOCUMENT] } else { encoding::index_prefix(id) }
}

/// The checks for the fields after the first `kept`, whose bounds the ranges have.
pub(super) fn field_checks(fields: &[(SortDirection, &Bounds)], kept: usize) -> Vec<FieldCheck> {
    let unranged = fields.iter().enumerate().skip(kept).filter(|(_, (_, bounds))| !bounds.is_full());
    let checks = unranged.map(|(field, (direction, bounds))| FieldCheck {
        field,
        allowed: encoded_ranges(bounds, *direction),
    });
    checks.collect()
}

/// A field with bounds, and the group of their conditions.
struct Chosen {
    field: usize,
    group: Group,
}

fn with_layout(index: &ShardIndex, Layout { key, multikey }: Layout) -> ShardIndex {
    ShardIndex { spec: IndexSpec { key, ..index.spec.clone() }, multikey, ..*index }
}

/// Whether a field of a plain index has one value in each document.
pub(super) fn is_scalar(index: &ShardIndex, field: usize) -> bool {
    arrays_of(index, field).is_empty()
        && index.spec.key.get(field).is_some_and(|(_, kind)| kind.is_by_value())
}

/// The conditions, and those around their `$or` if they can narrow a scan of the index. With arrays, these would change the entry
/// at which a scan finds a document, and so the meaning of a position. With a [`Choice`], a branch includes them already.
fn with_outer<'c, 'f>(
    index: &ShardIndex,
    conditions: &'c Conditions<'f>,
) -> impl Iterator<Item = &'c Conditions<'f>> + Clone {
    let narrows = |_: &&Conditions<'_>| {
        conditions.choice.is_none()
            && index.spec.is_plain()
            && !index.is_multikey()
            && index.spec.key.iter().any(|(path, _)| conditions.mention(path))
    };
    std::iter::once(conditions).chain(conditions.outer.filter(narrows))
}

/// The bounds of a field that has one value in each document, to which all conditions on it apply.
pub(super) fn scalar_bounds(index: &ShardIndex, path: &str, conditions: &Conditions<'_>) -> Bounds {
    let (read, own) = (&conditions.collation, index.spec.options.collation());
    // A sparse index that is scanned for missing values would be of no use.
    let is_usable = |bounds: &Bounds| !index.spec.options.sparse || !bounds.include(&Bson::Null);
    // A sparse index on `a.b` has no entry of `{a: []}`, so it does not know of this array. Negations and `$expr` may match it.
    let knows_arrays = !(index.spec.options.sparse && path.contains('.'));
    let known = with_outer(index, conditions);
    let on_path = known.clone().flat_map(|known| &known.all).filter(|condition| condition.path == path);
    let of_predicates = on_path.filter_map(|Condition { predicate, .. }| {
        scalar::bounds(predicate, read, own)
            .filter(|_| knows_arrays || !matches!(predicate, Predicate::Ne(_) | Predicate::Not(_)))
            .filter(is_usable)
            .or_else(|| collation::bounds(predicate, read, own))
    });
    let ranges = known.flat_map(|known| &known.ranges).filter(|(other, _)| knows_arrays && other == path);
    let of_ranges = ranges.filter_map(|(_, range)| scalar::of_range(range, conditions, own));
    let of_ranges = of_ranges.reduce(|a, b| a.intersect(&b)).filter(is_usable);
    of_predicates.chain(of_ranges).reduce(|a, b| a.intersect(&b)).unwrap_or_else(Bounds::full)
}

/// See [`IndexAccess::is_wide`].
fn is_wide(index: &ShardIndex, conditions: &Conditions<'_>, bounds: &[Bounds]) -> bool {
    let (Some((path, _)), Some(first)) = (index.spec.key.first(), bounds.first()) else { return false };
    let is_narrowed = |known: &Conditions<'_>| {
        let narrows = |condition: &Condition<'_>| {
            condition.path == *path
                && !scalar::is_wide(condition.predicate)
                && !matches!(
                    condition.predicate,
                    Predicate::Exists(true) | Predicate::Size(_) | Predicate::Mod(_) | Predicate::Bits { .. }
                )
        };
        known.all.iter().any(narrows) || known.ranges.iter().any(|(other, _)| other == path)
    };
    first.is_full() || !with_outer(index, conditions).any(is_narrowed)
}

/// The regular expressions on those fields of a plain index whose entries have the text.
fn patterns(index: &ShardIndex, conditions: &Conditions<'_>) -> Vec<FieldPattern> {
    let pattern = |condition: &Condition<'_>| {
        let Predicate::Regex(regex) = condition.predicate else { return None };
        let field = index.spec.key.iter().position(|(path, _)| *path == condition.path)?;
        has_text(index, field).then(|| FieldPattern { field, regex: regex.clone() })
    };
    conditions.all.iter().filter_map(pattern).collect()
}

fn has_text(index: &ShardIndex, field: usize) -> bool {
    is_scalar(index, field) && index.spec.id != IndexId(0) && index.spec.options.collation().is_simple()
}

/// `is_plain` is false for an index with many paths, also in the form that it has for one path.
fn choose_bounds(index: &ShardIndex, conditions: &Conditions<'_>, is_plain: bool) -> Vec<Bounds> {
    let mut chosen: Vec<Chosen> = Vec::new();
    let mut all = Vec::with_capacity(index.spec.key.len());
    let has_all_combinations = index.spec.properties().any(|properties| properties.has_parts);
    for (field, definition @ (path, kind)) in index.spec.key.iter().enumerate() {
        let properties = kind.properties();
        if properties.has_parts {
            all.push(properties.kind.part_bounds(&index.spec, definition, conditions));
            continue;
        }
        if is_plain && is_scalar(index, field) {
            all.push(scalar_bounds(index, path, conditions));
            continue;
        }
        if conditions.leaves_arrays_whole() {
            all.push(Bounds::full());
            continue;
        }
        let on_field: Vec<&Condition<'_>> =
            conditions.all.iter().filter(|condition| condition.path == *path).collect();
        let (read, own) = (&conditions.collation, index.spec.options.collation());
        let has_more_bounds =
            conditions.choice.is_some() && !has_all_combinations && !path.split('.').any(index::is_position);
        // A wildcard has no entries for missing values. Without arrays, a negation still narrows the other conditions on its path.
        let allows_nulls = !index.spec.options.sparse && (is_plain || arrays_of(index, field).is_empty());
        let bounds_of = |predicate: &Predicate| {
            let more = has_more_bounds.then(|| scalar::with_arrays(predicate, read, own)).flatten();
            more.filter(|bounds| allows_nulls || !bounds.include(&Bson::Null))
                .or_else(|| collation::bounds(predicate, read, own))
        };
        let best = alternatives(arrays_of(index, field), &on_field, conditions.preferred(), &bounds_of)
            .into_iter()
            .filter(|(group, _)| {
                has_all_combinations
                    || chosen.iter().all(|earlier| may_combine(index, earlier, field, *group))
            })
            .filter(|(_, bounds)| !may_lack_nulls(index, field, path) || !bounds.include(&Bson::Null))
            .filter_map(|(group, bounds)| Some((group, properties.kind.value_bounds(bounds)?)))
            .min_by_key(|(_, bounds)| bounds.looseness());
        match best {
            Some((group, bounds)) => {
                chosen.push(Chosen { field, group });
                all.push(bounds);
            }
            None => all.push(Bounds::full()),
        }
    }
    all
}

/// Whether documents can match `null` at this path without such an entry. `{"a.0": null}` matches `{a: [{b: 1}]}`, whose
/// element has no field `0`. If another field of the index is in the same array, the entries have only the element itself.
fn may_lack_nulls(index: &ShardIndex, field: usize, path: &str) -> bool {
    let has_position =
        |array: &u16| path.split('.').nth(usize::from(*array) + 1).is_some_and(index::is_position);
    index.spec.key.len() > 1 && arrays_of(index, field).iter().any(has_position)
}

/// The possible bounds of a field. Bounds from conditions of one group are intersected where no array prevents it, and
/// otherwise are alternatives. If one of these is from the preferred condition, it is the only one.
fn alternatives<'f>(
    arrays: &[u16],
    conditions: &[&Condition<'f>],
    preferred: Option<&Condition<'f>>,
    bounds_of: &dyn Fn(&Predicate) -> Option<Bounds>,
) -> Vec<(Group, Bounds)> {
    let mut found: Vec<(Group, Bounds)> = Vec::new();
    let mut only = None;
    for condition in conditions {
        let Some(bounds) = bounds_of(condition.predicate) else { continue };
        let group = condition.group;
        let same = |other: &Group| arrays.is_empty() || *other == group;
        let combines = arrays.iter().all(|&component| usize::from(component) < group.fixed_components);
        let position = found.iter().position(|(other, _)| combines && same(other)).unwrap_or(found.len());
        match found.get_mut(position) {
            Some((_, earlier)) => *earlier = earlier.intersect(&bounds),
            None => found.push((group, bounds)),
        }
        if preferred.is_some_and(|preferred| std::ptr::eq(preferred, *condition)) {
            only = Some(position);
        }
    }
    match only {
        Some(position) => vec![found.swap_remove(position)],
        None => found,
    }
}

/// Whether a field can have bounds from `group` in addition to the bounds of an earlier field. If the paths of both
/// fields go through the same array, this requires that their conditions are about the same element.
fn may_combine(index: &ShardIndex, earlier: &Chosen, field: usize, group: Group) -> bool {
    let path = |field: usize| index.spec.key.get(field).map_or("", |(path, _)| path.as_str());
    let common =
        path(earlier.field).split('.').zip(path(field).split('.')).take_while(|(a, b)| a == b).count();
    let shared = arrays_of(index, earlier.field)
        .iter()
        .chain(arrays_of(index, field))
        .filter(|component| usize::from(**component) < common);
    let same_element =
        |component: &u16| earlier.group == group && usize::from(*component) < group.fixed_components;
    shared.into_iter().all(same_element)
}

pub(super) fn arrays_of(index: &ShardIndex, field: usize) -> &[u16] {
    index.multikey.get(field).map_or(&[], Vec::as_slice)
}

/// Whether the bounds are equivalent to the filter. In arrays, the filter may have to check a second predicate.
fn is_exact(index: &ShardIndex, conditions: &Conditions<'_>, is_plain: bool) -> bool {
    let (read, own) = (&conditions.collation, index.spec.options.collation());
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_indexed = |Condition { path, predicate, .. }: &Condition<'_>| {
        // Different values can have the same hash or cell.
        let field = index.spec.key.iter().position(|(name, kind)| name == path && kind.is_by_value());
        field.filter(|_| !path.split('.').any(is_number)).is_some_and(|field| match predicate {
            Predicate::Regex(_) => is_plain && has_text(index, field),
            _ if is_plain && is_scalar(index, field) && !index.spec.options.sparse => {
                scalar::are_exact(predicate, read, own)
            }
            _ => collation::are_exact(predicate, read, own),
        })
    };
    let is_in_array = |condition: &&Condition<'_>| {
        let field = index.spec.key.iter().position(|(name, _)| *name == condition.path);
        !is_plain || field.is_some_and(|field| !arrays_of(index, field).is_empty())
    };
    let mut in_arrays = conditions.all.iter().filter(is_in_array);
    !conditions.opaque
        && !conditions.leaves_arrays_whole()
        && conditions.ors.is_empty()
        && (!index.is_multikey()
            || in_arrays.next().is_none_or(|first| in_arrays.all(|other| other.repeats(first))))
        && conditions
            .all
            .iter()
            .all(|condition| is_indexed(condition) || coverage::guarantees(index, condition, read))
}

/// The direction in which the scan returns documents in the order of the sort. `None` if there is none. The first
/// `constant` fields count as having a single value. With `sorts_arrays`, a whole field with arrays provides its order: the scan meets
/// a document first at its least or greatest element, which is its sort key.
pub(super) fn sort_direction(
    index: &ShardIndex,
    bounds: &[Bounds],
    constant: usize,
    sort: &SortSpec,
    sorts_arrays: bool,
) -> Option<Direction> {
    // Fields of one array have the same element in an entry. So none may have bounds, and only one gives its order.
    let is_whole =
        |field: usize| bounds[field].is_full() && !index.spec.key[field].0.split('.').any(index::is_position);
    let mut sorts_arrays =
        sorts_arrays && (0..bounds.len()).filter(|field| !arrays_of(index, *field).is_empty()).all(is_whole);
    let mut wanted = sort.keys.iter().map(|(path, direction)| (path, *direction)).peekable();
    let mut scan: Option<Direction> = None;
    for (field, ((path, order), bounds)) in index.spec.key.iter().zip(bounds).enumerate() {
        let fixed = field < constant || matches!(&bounds.0[..], [only] if only.is_point());
        let Some((sort_path, sort_order)) = wanted.peek() else { break };
        let is_ordered = order.is_by_value() || (fixed && !order.properties().has_parts);
        // A sparse index on `a.b` has no entry for an element of `a` without `b`, which sorts as null.
        let has_all_elements = !(index.spec.options.sparse && path.contains('.'));
        let has_arrays = !arrays_of(index, field).is_empty();
        if sort_path.is(path) && is_ordered && (!has_arrays || (sorts_arrays && has_all_elements)) {
            sorts_arrays &= !has_arrays;
            if !fixed {
                let needed =
                    if order.direction() == *sort_order { Direction::Forward } else { Direction::Reverse };
                if scan.is_some_and(|scan| scan != needed) {
                    return None;
                }
                scan = Some(needed);
            }
            wanted.next();
        } else if !fixed {
            return None;
        }
    }
    match wanted.peek() {
        None => Some(scan.unwrap_or(Direction::Forward)),
        Some(_) => None,
    }
}

/// The order of preference between access paths with equal estimates.
pub(super) fn by_shape(a: &IndexAccess, b: &IndexAccess) -> Ordering {
    b.point_fields()
        .cmp(&a.point_fields())
        .then(b.bounded_fields().cmp(&a.bounded_fields()))
        .then_with(|| a.index.spec.key.len().cmp(&b.index.spec.key.len()))
        .then(a.index.spec.id.cmp(&b.index.spec.id))
}
