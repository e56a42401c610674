//! Random scripts of creations, drops, renames and `$out`s, and what their undos must leave.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::{Author, CollectionId, Namespace, Stamp, StatementId, Timestamp};
use proptest::prelude::*;

use super::journal::{Entry, Move, Object};
use super::names::{self, Plan, Rules, Subject};
use super::trace::{Cause, traces};
use super::usage::Usage;

const NAMES: u8 = 4;

#[derive(Clone, Copy, Debug)]
enum Statement {
    Create(u8),
    Drop(u8),
    Rename(u8, u8),
    Out(u8),
}

fn script() -> impl Strategy<Value = Vec<Statement>> {
    let statement = prop_oneof![
        (0..NAMES).prop_map(Statement::Create),
        (0..NAMES).prop_map(Statement::Drop),
        (0..NAMES, 0..NAMES).prop_map(|(from, to)| Statement::Rename(from, to)),
        (0..NAMES).prop_map(Statement::Out),
    ];
    prop::collection::vec(statement, 1..10)
}

fn name(number: u8) -> Namespace {
    Namespace::new("shop", &format!("c{number}")).expect("a valid name")
}

fn object(number: u64) -> Object {
    Object::Collection(CollectionId(number))
}

/// A catalog with one entry for each statement and each undo.
#[derive(Default)]
struct World {
    names: BTreeMap<Namespace, Object>,
    entries: Vec<Entry>,
    /// Those that are not kept when they are dropped.
    young: BTreeSet<Object>,
    /// Those to which another client has written after the script.
    written: BTreeSet<Object>,
}

impl World {
    fn new() -> World {
        World {
            names: (0..NAMES - 1).map(|number| (name(number), object(number.into()))).collect(),
            ..World::default()
        }
    }

    fn time(&self) -> Timestamp {
        Timestamp::from_u64(self.entries.len() as u64 + 1)
    }

    fn name_of(&self, object: Object) -> Option<&Namespace> {
        self.names.iter().find(|(_, own)| **own == object).map(|(name, _)| name)
    }

    fn commit(&mut self, moves: Vec<Move>, author: Author) {
        self.names.retain(|_, object| moves.iter().all(|moved| moved.object != *object));
        for (to, object) in moves.iter().filter_map(|moved| Some((moved.to.clone()?, moved.object))) {
            assert_eq!(self.names.insert(to, object), None, "two collections have one name");
        }
        let time = self.time();
        let stamp = Some(Stamp { statement: StatementId::of_hash(2 * time.to_u64()), began: time, author });
        self.entries.push(Entry { time, stamp, moves, ..Entry::default() });
    }

    fn run(&mut self, statement: Statement) {
        let held = |at: u8| self.names.get(&name(at)).copied();
        let drop = |at: u8| held(at).map(|object| Move::new(object, Some(&name(at)), None));
        let new =
            |at: u8| Move::new(object(u64::from(NAMES) + self.entries.len() as u64), None, Some(&name(at)));
        let moves = match statement {
            Statement::Create(at) => {
                [held(at).is_none().then(|| Move { is_creation: true, ..new(at) }), None]
            }
            Statement::Drop(at) => [drop(at), None],
            Statement::Out(at) => [drop(at), Some(new(at))],
            Statement::Rename(from, to) if from == to || held(from).is_none() => [None, None],
            Statement::Rename(from, to) => {
                [drop(to), drop(from).map(|moved| Move { to: Some(name(to)), ..moved })]
            }
        };
        self.commit(moves.into_iter().flatten().collect(), Author::default());
    }

    fn undo(&mut self, chosen: Range<usize>, rules: Rules) -> Plan {
        for (at, entry) in self.entries.iter_mut().enumerate() {
            entry.moves.iter_mut().for_each(|moved| moved.is_chosen = chosen.contains(&at));
        }
        let mut traces = traces(&self.entries);
        self.names
            .iter()
            .for_each(|(name, object)| traces.entry(*object).or_default().now = Some(name.clone()));
        let subjects = traces.into_iter().map(|(object, trace)| {
            let mut usage = Usage::default();
            usage.is_changed = true;
            if self.written.contains(&object) {
                usage.add_foreign(Cause { time: self.time(), stamp: None });
            }
            let exists = trace.now.is_some() || trace.removed_by().is_some() || !self.young.contains(&object);
            (object, Subject { trace, usage, exists, can_be_kept: true, can_merge: true, is_aside: false })
        });
        let plan = names::plan(&subjects.collect(), rules);
        let moves =
            plan.moves.iter().map(|(object, to)| Move::new(*object, self.name_of(*object), to.as_ref()));
        self.commit(moves.collect(), Author::default().undoing("some"));
        plan
    }

    /// A collection that was only created stays, unless its name is needed.
    fn has_all_of(&self, earlier: &BTreeMap<Namespace, Object>) -> bool {
        earlier.iter().all(|(name, object)| self.names.get(name) == Some(object))
    }
}

#[test]
fn a_collection_that_the_chosen_renames_have_returned_has_not_come_back() {
    let mut world = World::new();
    [(0, 3), (3, 0), (0, 3)].into_iter().for_each(|(from, to)| world.run(Statement::Rename(from, to)));
    world.undo(2..3, Rules::default());
    assert!(traces(&world.entries)[&object(0)].is_back());
    world.undo(0..2, Rules::default());
    assert!(!traces(&world.entries)[&object(0)].is_back());
}

proptest! {
    #[test]
    fn an_undo_can_be_repeated_undone_and_redone(script in script()) {
        let (mut world, all, rules) = (World::new(), 0..script.len(), Rules::default());
        script.iter().for_each(|statement| world.run(*statement));
        let wrong = world.names.clone();
        prop_assert!(world.undo(all.clone(), rules).blocked.is_empty() && world.has_all_of(&World::new().names));
        let (right, again) = (world.names.clone(), world.undo(all.clone(), rules));
        prop_assert!(again.moves.is_empty() && again.blocked.is_empty());
        world.undo(all.end..all.end + 2, rules);
        prop_assert_eq!(&world.names, &wrong);
        world.undo(all, rules);
        prop_assert_eq!(world.names, right);
    }

    #[test]
    fn statements_can_be_undone_one_by_one(script in script()) {
        let (mut world, mut states) = (World::new(), Vec::new());
        for statement in script {
            states.push(world.names.clone());
            world.run(statement);
        }
        for (at, state) in states.iter().enumerate().rev() {
            let plan = world.undo(at..at + 1, Rules::default());
            prop_assert!(plan.blocked.is_empty() && world.has_all_of(state), "statement {at}: {plan:?}");
        }
    }

    #[test]
    fn an_undo_does_no_harm(
        script in script(),
        (first, count) in (0..4_usize, 1..10_usize),
        young in prop::collection::btree_set((0..12_u64).prop_map(object), 0..4),
        written in prop::collection::btree_set((0..12_u64).prop_map(object), 0..4),
        is_forced: bool,
    ) {
        let (mut world, chosen) = (World { young, ..World::new() }, first..script.len().min(first + count));
        script.iter().for_each(|statement| world.run(*statement));
        world.written = written.into_iter().filter(|object| world.name_of(*object).is_some()).collect();
        let rules = Rules { forced_until: is_forced.then(|| Timestamp::from_u64(u64::MAX)), ..Rules::default() };
        let (before, plan) = (world.names.clone(), world.undo(chosen.clone(), rules));
        for (name, object) in &before {
            let is_listed = is_forced && plan.overridden.contains_key(object);
            prop_assert!(!world.written.contains(object) || world.name_of(*object) == Some(name) || is_listed);
            prop_assert!(!plan.is_incomplete || world.name_of(*object).is_some(), "{name} is removed: {plan:?}");
        }
        prop_assert_eq!(world.undo(chosen, rules).moves, BTreeMap::new());
    }
}
