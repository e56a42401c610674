//! Tests of the course of one document against a plain model, which keeps all its versions.

use std::collections::{BTreeMap, BTreeSet};

use base::{Author, Stamp, StatementId, Timestamp};
use bson::{Bson, Document, doc};
use document::update::Reach;
use document::{DocBuf, EvalContext, diff, edit};
use proptest::prelude::*;
use query::change_log::{Change, Event, Past};

use super::course::{Course, Outcome};
use super::rulings::{Findings, Rulings};
use crate::report::Conflict;
use crate::steps::entry::{Entry, Origin, Reads, Role, Source};
use crate::steps::step::Remedy;

const FIELDS: [&str; 3] = ["a", "b", "c"];

/// What a statement does to the document.
#[derive(Clone, Debug)]
enum Write {
    Set(usize),
    SetInside(usize, usize),
    Push(usize),
    Unset(usize),
    Rename(usize, usize),
    Copy(usize, usize),
    /// Replaces it by one whose first field is last.
    Rotate,
    /// Deletes it, or inserts it if it does not exist.
    Toggle,
}

fn writes() -> impl Strategy<Value = Write> {
    let field = || 0..FIELDS.len();
    prop_oneof![
            3 => field().prop_map(Write::Set),
            3 => (field(), field()).prop_map(|(outer, inner)| Write::SetInside(outer, inner)),
            3 => field().prop_map(Write::Push),
            2 => field().prop_map(Write::Unset),
    1 => (field(), field()).prop_map(|(from, to)| Write::Rename(from, to)),
            1 => Just(Write::Rotate),
            1 => Just(Write::Toggle),
        ]
}

/// The next version. The write's `number` is in each value, so the value tells who has written it.
fn written(old: Option<&Document>, write: &Write, number: usize) -> Option<Document> {
    let value = Bson::String(format!("<{number}>{}", "x".repeat(30)));
    let Some(mut new) = old.cloned() else { return Some(doc! { "_id": 1, "b": value }) };
    match *write {
        Write::Set(at) => _ = new.insert(FIELDS[at], value),
        Write::SetInside(at, inner) => match new.get_document_mut(FIELDS[at]) {
            Ok(nested) => _ = nested.insert(FIELDS[inner], value),
            Err(_) => _ = new.insert(FIELDS[at], doc! { FIELDS[inner]: value }),
        },
        Write::Push(at) => match new.get_array_mut(FIELDS[at]) {
            Ok(elements) => elements.push(value),
            Err(_) => _ = new.insert(FIELDS[at], vec![value]),
        },
        Write::Unset(at) => _ = new.remove(FIELDS[at]),
        Write::Rename(from, to) => _ = new.remove(FIELDS[from]).map(|value| new.insert(FIELDS[to], value)),
        Write::Copy(from, to) => {
            _ = new.get(FIELDS[from]).cloned().map(|value| new.insert(FIELDS[to], value))
        }
        Write::Rotate => {
            let first = new.keys().nth(1).cloned().and_then(|name| Some((new.remove(&name)?, name)));
            new.extend(first.map(|(value, name)| (name, value)));
        }
        Write::Toggle => return None,
    }
    Some(new)
}

fn encoded(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("encodes")
}

fn context() -> EvalContext {
    EvalContext::new(bson::DateTime::from_millis(0), Timestamp::default())
}

/// The versions of a document, and the events between them.
struct Model {
    versions: Vec<Option<Document>>,
    roles: Vec<Role>,
    origins: Vec<Origin>,
    /// The first statement that each undo has chosen.
    named: BTreeMap<usize, usize>,
}

impl Model {
    fn new(writes: impl IntoIterator<Item = (Write, Role)>) -> Model {
        let first = doc! { "_id": 1, "a": { "b": "first a" }, "b": ["first b"], "c": "first c" };
        let mut model = Model {
            versions: vec![Some(first)],
            roles: Vec::new(),
            origins: Vec::new(),
            named: BTreeMap::new(),
        };
        for (number, (write, role)) in writes.into_iter().enumerate() {
            model.add(written(model.current().as_ref(), &write, number), role);
        }
        model
    }

    fn current(&self) -> Option<Document> {
        self.versions.last().cloned().flatten()
    }

    fn add(&mut self, version: Option<Document>, role: Role) {
        self.versions.push(version);
        self.roles.push(role);
        self.origins.push(Origin::Client);
    }

    /// Undoes these statements, and records that as a further one.
    fn undo(&mut self, chosen: impl Fn(usize) -> bool) -> Vec<Conflict> {
        self.roles = (0..self.roles.len())
            .map(|number| if chosen(number) { Role::Chosen } else { Role::Other })
            .collect();
        let (after, conflicts) = self.undone(false);
        self.named.extend(
            (0..self.roles.len()).find(|number| chosen(*number)).map(|first| (self.roles.len(), first)),
        );
        self.add_undo(after, Origin::OtherUndo);
        conflicts
    }

    fn add_undo(&mut self, version: Option<Document>, origin: Origin) {
        self.versions.push(version);
        self.roles.push(Role::Other);
        self.origins.push(origin);
    }

    fn event(&self, number: usize) -> Option<Event> {
        let [old, new] = [number, number + 1].map(|at| self.versions[at].as_ref().map(encoded));
        let (change, past) = match (old, new) {
            (old, new) if old == new => return None,
            (None, new) => (Change::Insert(new?), None),
            (Some(old), None) => (Change::Delete, Some(Past::Document(old))),
            (Some(old), Some(new)) if number.is_multiple_of(3) => {
                (Change::Replace(new), Some(Past::Document(old)))
            }
            (Some(old), Some(new)) => {
                let reach =
                    if self.origins[number] == Origin::Client { Reach::Computed } else { Reach::Fields };
                let diff = diff::between(old.as_raw(), new.as_raw(), &reach);
                let past = Past::Diff(diff::reverse(old.as_raw(), diff.as_raw())?, 0);
                (Change::Update { diff, checksum: 0 }, Some(past))
            }
        };
        let statement = StatementId::of_hash(2 * number as u64);
        let author = self
            .named
            .get(&number)
            .map(|first| Author::default().undoing(&format!("{first:016x}")))
            .unwrap_or_default();
        let stamp = Some(Stamp { statement, began: Timestamp::default(), author });
        Some(Event { stamp, past, ..Event::new(change, None) })
    }

    /// The document after an undo, and its conflicts. Panics if the undo's write would be refused.
    fn undone(&self, is_forced: bool) -> (Option<Document>, Vec<Conflict>) {
        let (mut course, cx) = (Course::default(), context());
        for (number, role) in self.roles.iter().enumerate() {
            let role = if is_forced && *role == Role::Other { Role::Overruled } else { *role };
            let origin = if role == Role::Chosen { Origin::Client } else { self.origins[number] };
            let source =
                Source { role, origin, unit: None, time: Timestamp::default(), reads: Reads::Nothing };
            self.event(number).into_iter().for_each(|event| course.add(Entry { source, event }));
        }
        let rulings = Rulings { is_forced, ..Rulings::default() };
        let Outcome { remedy, conflicts, .. } =
            course.finish((&rulings, None), &mut Findings::default(), &cx);
        let after = match (remedy, self.current().as_ref().map(encoded)) {
            (None, current) => current,
            (Some(Remedy::Insert(document)), None) => Some(document),
            (Some(Remedy::Remove(expected)), Some(current)) if expected == current => None,
            (Some(Remedy::Revert(edits)), Some(current)) => {
                Some(edit::revert(current.as_raw(), &edits, &cx).expect("fits"))
            }
            other => panic!("the remedy does not fit the document: {other:?}"),
        };
        (after.map(|after| after.to_document()), conflicts)
    }
}

/// The numbers of the writes whose values a document has.
fn writers(document: Option<&Document>) -> BTreeSet<usize> {
    let text = document.map(Document::to_string).unwrap_or_default();
    text.split('<').skip(1).filter_map(|rest| rest.split('>').next()?.parse().ok()).collect()
}

fn mixed() -> impl Strategy<Value = Vec<(Write, Role)>> {
    prop::collection::vec((writes(), prop_oneof![Just(Role::Chosen), Just(Role::Other)]), 1..10)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn an_undo_of_the_last_statements_gives_the_earlier_bytes(all in prop::collection::vec(writes(), 1..10), kept in 0..5usize) {
        let role = |number| if number < kept { Role::Other } else { Role::Chosen };
        let model = Model::new(all.into_iter().enumerate().map(|(number, write)| (write, role(number))));
        let (after, conflicts) = model.undone(false);
        let earlier = &model.versions[kept.min(model.roles.len())];
        prop_assert_eq!(after.as_ref().map(encoded), earlier.as_ref().map(encoded));
        prop_assert!(conflicts.is_empty());
    }

    #[test]
    fn no_other_write_is_lost_unless_it_is_listed(all in mixed(), is_forced: bool) {
        // A rename hands a value on to a statement with another role.
        let model = Model::new(all.into_iter().filter(|(write, _)| !matches!(write, Write::Rename(..))));
        let (after, conflicts) = model.undone(is_forced);
        let listed = conflicts.iter().filter(|conflict| conflict.is_overwritten);
        let listed = BTreeSet::from_iter(listed.filter_map(|conflict| Some(conflict.by.as_ref()?.0.statement.get() as usize)));
        prop_assert!(is_forced || listed.is_empty());
        let left = writers(after.as_ref());
        for number in writers(model.current().as_ref()).into_iter().filter(|number| model.roles[*number] == Role::Other) {
            prop_assert!(left.contains(&number) || listed.contains(&number), "write {} is lost: {:?}", number, after);
        }
        if conflicts.iter().all(|conflict| conflict.is_overwritten) {
            prop_assert!(left.iter().all(|number| model.roles[*number] == Role::Other), "{:?}", after);
        }
    }

    #[test]
    fn statements_are_undone_one_by_one_and_so_are_these_undos(all in prop::collection::vec(writes(), 1..8)) {
        let count = all.len();
        let mut model = Model::new(all.into_iter().map(|write| (write, Role::Other)));
        for number in (0..count).rev().chain((count..2 * count).rev()) {
            let conflicts = model.undo(|own| own == number);
            prop_assert!(conflicts.is_empty(), "{:?}", conflicts);
            prop_assert_eq!(model.current().as_ref().map(encoded), model.versions[number].as_ref().map(encoded));
        }
    }

    #[test]
    fn a_longer_period_takes_back_what_a_shorter_one_has_left(all in prop::collection::vec(writes(), 1..9), from in 0..8usize) {
        let count = all.len();
        let mut model = Model::new(all.into_iter().map(|write| (write, Role::Other)));
        model.undo(|own| own >= from);
        let conflicts = model.undo(|own| own < count);
        prop_assert!(conflicts.is_empty(), "{:?}", conflicts);
        prop_assert_eq!(&model.current(), &model.versions[0]);
    }

    #[test]
    fn a_value_that_has_survived_the_mistake_survives_the_undo(
        mistake in prop::collection::vec(prop_oneof![writes(), (0..3usize, 0..3usize).prop_map(|(from, to)| Write::Copy(from, to))], 1..5),
        later in prop::collection::vec(writes(), 1..4),
    ) {
        let count = mistake.len();
        let model = Model::new(mistake.into_iter().map(|write| (write, Role::Chosen)).chain(later.into_iter().map(|write| (write, Role::Other))));
        let after = model.undone(false).0;
        for (field, value) in FIELDS.map(|field| (field, format!("first {field}"))) {
            let has = |version: &dyn std::fmt::Debug| format!("{version:?}").contains(&value);
            // Otherwise the later statements have removed the original.
            let has_moved = !has(&model.versions[count].as_ref().map(|version| version.get(field)));
            prop_assert!(!has_moved || !has(&model.current()) || has(&after), "{} is lost: {:?}", value, after);
        }
    }

    #[test]
    fn a_second_run_does_nothing_unless_the_first_was_undone(all in mixed()) {
        let mut model = Model::new(all);
        let (before, (after, _)) = (model.current(), model.undone(false));
        model.add_undo(after.clone(), Origin::EarlierRun);
        prop_assert_eq!(&model.undone(false).0, &after);
        model.named.insert(model.roles.len(), model.roles.len() - 1);
        model.add_undo(before, Origin::OtherUndo);
        prop_assert_eq!(&model.undone(false).0, &after);
    }
}

#[test]
fn a_later_write_is_a_conflict_only_in_its_own_field() {
    let chosen = [Write::SetInside(0, 0), Write::SetInside(0, 1), Write::Push(1), Write::Unset(2)];
    let later = [Write::SetInside(0, 1), Write::SetInside(0, 2)];
    let model = Model::new(
        chosen.map(|write| (write, Role::Chosen)).into_iter().chain(later.map(|write| (write, Role::Other))),
    );
    let (after, conflicts) = model.undone(false);
    assert_eq!(Vec::from_iter(conflicts.iter().map(|conflict| conflict.field.as_deref())), [Some("a.b")]);
    assert_eq!(writers(after.as_ref()), [4, 5].into());
    assert_eq!(after.and_then(|after| after.get("c").cloned()), Some("first c".into()));
}

#[test]
fn an_amount_that_has_passed_between_fields_is_not_undone_by_half() {
    let undone = |mistake: Document| {
        let mut model = Model::new([]);
        let mut later = mistake.clone();
        later.insert("b", 7);
        model.add(Some(doc! { "_id": 1, "a": 100.1, "b": 200, "c": 300, "version": 4 }), Role::Other);
        model.add(Some(mistake), Role::Chosen);
        model.add(Some(later), Role::Other);
        model.undone(false).0.and_then(|after| after.get_f64("a").ok())
    };
    assert_eq!(undone(doc! { "_id": 1, "a": 50.1, "b": 230, "c": 320, "version": 5 }), Some(50.1));
    assert_eq!(undone(doc! { "_id": 1, "a": 0.0, "b": 999, "c": 0, "version": 5 }), Some(100.1));
}

#[test]
fn a_repeated_forced_undo_withholds_no_field_that_is_gone() {
    let mut model = Model::new([]);
    model.add(Some(doc! { "_id": 1, "a": "old" }), Role::Other);
    model.add(Some(doc! { "_id": 1, "b": "old" }), Role::Chosen);
    model.add(Some(doc! { "_id": 1, "c": "old" }), Role::Other);
    model.add(Some(doc! { "_id": 1, "a": "new" }), Role::Other);
    for _ in 0..2 {
        let (after, conflicts) = model.undone(true);
        assert_eq!(after, Some(doc! { "_id": 1, "a": "old" }));
        assert!(conflicts.iter().all(|conflict| conflict.is_overwritten), "{conflicts:?}");
        model.add_undo(after, Origin::EarlierRun);
    }
}
