//! Recognises values that have moved, from what acts have overwritten and written. Events do not say where a value came from.
//!
//! Always holds: a coincidence can only make an undo leave more alone.

use std::collections::{BTreeMap, BTreeSet};

use document::edit::{Edit, EditKind};
use document::number::Numeric;
use document::value::RawElement;
use document::{RawDoc, Value};

use super::entry::Act;

/// Among so many changed numbers, each subset is tried as a transfer. Among more, only pairs and all together are.
const SUBSET_NUMBERS_MAX: usize = 8;
/// The share of the changed numbers by which rounding may miss their sum.
const ROUNDING: f64 = 4.0 * f64::EPSILON;

/// The hash of a value that is no document and no array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scalar {
    hash: u64,
    /// Whether it is so common that two statements have it by chance, as `true` and 0.
    pub(crate) is_common: bool,
    pub(crate) is_number: bool,
    /// Whether it stands for no value, as `null`, 0 and an empty string.
    pub(crate) is_blank: bool,
}

impl Scalar {
    /// Whether two documents hardly have it by chance.
    pub(crate) fn is_telling(&self) -> bool {
        !self.is_common && !self.is_number
    }

    /// Whether it says nothing, unlike 0 and `false`.
    pub(crate) fn is_void(&self) -> bool {
        self.is_blank && !self.is_number
    }

    /// A document or an array must be empty.
    fn of(value: &Value<'_>) -> Scalar {
        let hash = document::key::hash(&query::encoding::document_key(value));
        let number = Numeric::of(value).map(Numeric::to_f64);
        let is_blank = number == Some(0.0)
            || matches!(value, Value::Null | Value::String("") | Value::Document(_) | Value::Array(_));
        let is_common = is_blank || number.map(f64::abs) == Some(1.0) || matches!(value, Value::Boolean(_));
        Scalar { hash, is_common, is_number: number.is_some(), is_blank }
    }
}

/// How often some acts have written each scalar, less how often they have overwritten it.
#[derive(Default)]
pub(crate) struct Balance {
    counts: BTreeMap<Scalar, i64>,
    /// By how much the sum of all numbers has grown, and the sum of their magnitudes.
    pub(crate) growth: f64,
    pub(crate) magnitude: f64,
}

impl Balance {
    pub(crate) fn of<'a>(acts: impl IntoIterator<Item = &'a Act>) -> Balance {
        let mut balance = Balance::default();
        for act in acts {
            match act {
                Act::Insert(new) => balance.add_fields(new.as_raw(), 1),
                Act::Delete(Some(old)) => balance.add_fields(old.as_raw(), -1),
                _ => act.edit().into_iter().for_each(|edit| balance.add_edit(edit)),
            }
        }
        balance
    }

    /// The same without the `_id` of a whole document, which is no amount.
    pub(crate) fn of_amounts(act: &Act) -> Balance {
        let (Act::Insert(whole) | Act::Delete(Some(whole))) = act else { return Balance::of([act]) };
        let (mut balance, sign) = (Balance::default(), if matches!(act, Act::Insert(_)) { 1 } else { -1 });
        fields(whole.as_raw()).filter(|own| own.name != b"_id").for_each(|own| balance.add(&own, sign));
        balance
    }

    pub(crate) fn of_edits<'a>(edits: impl IntoIterator<Item = &'a Edit>) -> Balance {
        let mut balance = Balance::default();
        edits.into_iter().for_each(|edit| balance.add_edit(edit));
        balance
    }

    /// Whether an act is a delete or an unset, or has only emptied a field or taken elements out of it.
    pub(crate) fn is_removal(act: &Act) -> bool {
        if matches!((act, act.kind()), (Act::Delete(_) | Act::Unknown, _) | (_, Some(EditKind::Removed(..))))
        {
            return true;
        }
        if act.edit().is_some_and(unsets_inside) {
            return true;
        }
        let own = Balance::of([act]);
        // A counter that goes from 1 to 0 has lost nothing.
        let is_zeroed = own.gained().any(|scalar| scalar.is_number);
        own.gained().all(|scalar| scalar.is_blank)
            && own.lost().any(|scalar| if is_zeroed { !scalar.is_common } else { !scalar.is_blank })
    }

    /// Whether nothing was overwritten but placeholders, such as `null`.
    pub(crate) fn only_adds(&self) -> bool {
        self.lost().all(|scalar| scalar.is_common)
    }

    pub(crate) fn gained(&self) -> impl Iterator<Item = Scalar> {
        self.counts.iter().filter(|(_, count)| **count > 0).map(|(scalar, _)| *scalar)
    }

    pub(crate) fn lost(&self) -> impl Iterator<Item = Scalar> {
        self.counts.iter().filter(|(_, count)| **count < 0).map(|(scalar, _)| *scalar)
    }

    /// Whether it may have raised a number.
    pub(crate) fn may_raise(&self) -> bool {
        self.growth > 0.0 || self.hides_direction() && self.gained().any(|scalar| scalar.is_number)
    }

    /// Whether it may have lowered or removed a number.
    pub(crate) fn may_lower(&self) -> bool {
        self.growth < 0.0 || self.hides_direction()
    }

    /// Whether the sum does not tell what has become of a number: there are several, or a double cannot show the change.
    fn hides_direction(&self) -> bool {
        self.lost().filter(|scalar| scalar.is_number).count() > usize::from(self.growth != 0.0)
    }

    pub(crate) fn has_gained(&self, scalar: Scalar) -> bool {
        self.counts.get(&scalar).is_some_and(|count| *count > 0)
    }

    pub(crate) fn has_lost(&self, scalar: Scalar) -> bool {
        self.counts.get(&scalar).is_some_and(|count| *count < 0)
    }

    fn add_edit(&mut self, edit: &Edit) {
        for (values, sign) in edit.values().iter().zip([-1, 1]) {
            values.iter().for_each(|value| self.add(value, sign));
        }
        for (order, sign) in orders(edit).into_iter().flatten() {
            *self.counts.entry(order).or_default() += sign;
        }
    }

    fn add_fields(&mut self, document: RawDoc<'_>, sign: i8) {
        fields(document).for_each(|field| self.add(&field, sign));
    }

    fn add(&mut self, value: &RawElement<'_>, sign: i8) {
        if let Some(nested) = filled(value) {
            return self.add_fields(nested, sign);
        }
        let Some(value) = value.decode() else { return };
        let number = Numeric::of(&value).map(Numeric::to_f64).filter(|number| number.is_finite());
        self.growth += f64::from(sign) * number.unwrap_or(0.0);
        self.magnitude += number.map_or(0.0, f64::abs);
        *self.counts.entry(Scalar::of(&value)).or_default() += i64::from(sign);
    }
}

/// The hash of a document, one of its fields, and a scalar there. An array counts as one field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot(u64);

impl Slot {
    fn new(hash: u64, is_in_array: bool) -> Slot {
        Slot(hash << 1 | u64::from(is_in_array))
    }

    pub(crate) fn is_in_array(self) -> bool {
        self.0 & 1 == 1
    }
}

/// By how much an act has changed the number of scalars in each slot. `document` is a hash that stands for its document.
pub(crate) fn by_slot(act: &Act, document: u64) -> BTreeMap<Slot, (Scalar, i64)> {
    fn inner(outer: u64, name: &[u8]) -> u64 {
        document::key::hash(&(outer.rotate_left(1) ^ document::key::hash(name)).to_le_bytes())
    }
    fn add(
        slots: &mut BTreeMap<Slot, (Scalar, i64)>,
        value: &RawElement<'_>,
        (field, is_in_array): (u64, bool),
        sign: i64,
    ) {
        let is_in_array = is_in_array || value.is_array();
        if let Some(nested) = filled(value) {
            let place = |name| (if is_in_array { field } else { inner(field, name) }, is_in_array);
            fields(nested).for_each(|own| add(slots, &own, place(own.name), sign));
        } else if let Some(scalar) = value.decode().map(|value| Scalar::of(&value)) {
            slots
                .entry(Slot::new(inner(field, &scalar.hash.to_le_bytes()), is_in_array))
                .or_insert((scalar, 0))
                .1 += sign;
        }
    }
    let mut slots = BTreeMap::new();
    if let Act::Insert(whole) | Act::Delete(Some(whole)) = act {
        let sign = if matches!(act, Act::Insert(_)) { 1 } else { -1 };
        fields(whole.as_raw())
            .for_each(|own| add(&mut slots, &own, (inner(document, own.name), false), sign));
    } else if let Some(edit) = act.edit() {
        let field =
            edit.path.split_terminator('\0').fold(document, |outer, name| inner(outer, name.as_bytes()));
        let place = (field, matches!(edit.kind, EditKind::Elements(..)));
        for (values, sign) in edit.values().iter().zip([-1, 1]) {
            values.iter().for_each(|value| add(&mut slots, value, place, sign));
        }
        let slot = |own: (Scalar, i64)| (Slot::new(inner(field, &own.0.hash.to_le_bytes()), true), own);
        slots.extend(orders(edit).into_iter().flatten().map(slot));
    }
    slots.retain(|_, (_, difference)| *difference != 0);
    slots
}

/// The old order of an array's scalars as a lost value, and the new order as a gained one, if an edit has kept the scalars but not their order.
fn orders(edit: &Edit) -> Option<[(Scalar, i64); 2]> {
    fn add(all: &mut Vec<u64>, value: &RawElement<'_>) {
        match filled(value) {
            Some(nested) => fields(nested).for_each(|own| add(all, &own)),
            None => all.extend(value.decode().map(|value| Scalar::of(&value).hash)),
        }
    }
    let values = edit.values();
    if !matches!(edit.kind, EditKind::Elements(..))
        && !values.iter().all(|own| own.iter().any(RawElement::is_array))
    {
        return None;
    }
    let [mut old, mut new] = values.map(|values| {
        let mut all = Vec::new();
        values.iter().for_each(|value| add(&mut all, value));
        all
    });
    let is_within = |part: &[u64], whole: &[u64]| {
        let mut rest = whole.iter();
        part.iter().all(|own| rest.any(|other| other == own))
    };
    if is_within(&old, &new) {
        return None;
    }
    let order = |all: &[u64]| {
        let hash = document::key::hash(&Vec::from_iter(all.iter().flat_map(|own| own.to_le_bytes())));
        Scalar { hash, is_common: false, is_number: false, is_blank: false }
    };
    let orders = [(order(&old), -1), (order(&new), 1)];
    old.sort_unstable();
    new.sort_unstable();
    is_within(&old, &new).then_some(orders)
}

/// Whether an edit of an array or of a nested document has taken the values of some name, and has written none of that name.
fn unsets_inside(edit: &Edit) -> bool {
    fn add<'a>(names: &mut BTreeMap<&'a [u8], bool>, value: &RawElement<'a>, outer: &'a [u8]) {
        let name = if value.name.iter().all(u8::is_ascii_digit) { outer } else { value.name };
        let nested = filled(value);
        match (nested, value.decode().filter(|_| nested.is_none()).map(|value| Scalar::of(&value))) {
            (Some(nested), _) => fields(nested).for_each(|own| add(names, &own, name)),
            (None, Some(scalar)) if !name.is_empty() && (!scalar.is_blank || scalar.is_number) => {
                *names.entry(name).or_default() |= !scalar.is_common;
            }
            _ => {}
        }
    }
    // Each name, with whether it has an uncommon value. A counter that goes from 1 to 0 has lost nothing.
    let [lost, gained] = edit.values().map(|values| {
        let mut names = BTreeMap::new();
        values.iter().for_each(|value| add(&mut names, value, b""));
        names
    });
    lost.iter()
        .any(|(name, was_uncommon)| gained.get(name).is_none_or(|is_uncommon| *was_uncommon && !is_uncommon))
}

/// The content of a document or an array that is not empty.
fn filled<'a>(value: &RawElement<'a>) -> Option<RawDoc<'a>> {
    let nested = (value.is_document() || value.is_array()).then(|| RawDoc::new(value.value));
    nested.filter(|nested| fields(*nested).next().is_some())
}

pub(crate) fn fields(document: RawDoc<'_>) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = document.iter();
    std::iter::from_fn(move || fields.next_element())
}

/// Whether one of the edits has written what another one has overwritten, or some of them have passed an amount between numbers.
pub(crate) fn moves_value<'a>(edits: impl Iterator<Item = &'a Edit>) -> bool {
    let (mut gained, mut lost, mut amounts) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    let mut count = 0;
    for edit in edits.filter(|edit| !matches!(edit.kind, EditKind::Moved(_))) {
        count += 1;
        let balance = Balance::of_edits([edit]);
        gained.extend(balance.gained());
        lost.extend(balance.lost());
        amounts.extend(Some((balance.growth, balance.magnitude)).filter(|amount| !cancel_out([amount])));
    }
    amounts.sort_by(|one, other| one.0.abs().total_cmp(&other.0.abs()));
    let subset = |bits: usize| {
        amounts.iter().enumerate().filter(move |(at, _)| bits >> at & 1 == 1).map(|(_, own)| own)
    };
    // Among many fields, two flags agree by chance.
    gained.intersection(&lost).any(|scalar| count <= 2 || !scalar.is_common)
        || match amounts.len() {
            count @ ..=SUBSET_NUMBERS_MAX => (1..1 << count).map(subset).any(cancel_out),
            _ => cancel_out(&amounts) || amounts.windows(2).any(cancel_out),
        }
}

/// Whether some growths add up to zero. Each comes with its magnitude.
pub(crate) fn cancel_out<'a>(amounts: impl IntoIterator<Item = &'a (f64, f64)>) -> bool {
    let (sum, magnitude) = amounts.into_iter().fold((0.0, 0.0), |all, own| (all.0 + own.0, all.1 + own.1));
    f64::abs(sum) <= magnitude * ROUNDING
}
