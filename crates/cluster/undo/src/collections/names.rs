//! Plans which object gets which name. It reads and changes nothing.
//!
//! Every object that the chosen statements have moved wants the name of its origin. An object that cannot move stays, and so may block
//! another one. The planner repeats that until no further object is blocked.
//!
//! Always holds:
//! - No two objects end with the same name.
//! - A collection with writes of other statements keeps its name, unless `force` covers these writes. That is listed.
//! - So does the successor of such a collection under an interim name, because it may be a copy with these writes.
//! - If an object cannot come back, no collection with documents is removed, and no object leaves the name that it would have got.

use std::collections::{BTreeMap, BTreeSet};

use base::{Namespace, Timestamp};

use super::journal::Object;
use super::trace::{Cause, Origin, Trace};
use super::usage::Usage;

/// What the planner knows of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct Subject {
    pub(super) trace: Trace,
    pub(super) usage: Usage,
    /// Whether it is in use, or kept.
    pub(super) exists: bool,
    /// Whether it would be kept if the undo removed it.
    pub(super) can_be_kept: bool,
    /// Whether a merge can read and write its documents.
    pub(super) can_merge: bool,
    /// Whether a merge has begun to copy it, and has left it under a name of its own.
    pub(super) is_aside: bool,
}

impl Subject {
    fn is_merged_into(&self, other: &Subject) -> bool {
        self.trace.removed_by().is_some_and(|undo| other.usage.merges.contains(&undo))
    }

    pub(super) fn is_empty(&self) -> bool {
        let is_watched_from_creation =
            self.trace.creation.as_ref().is_some_and(|(time, _)| *time == self.trace.watched_since());
        is_watched_from_creation && !self.usage.is_changed
    }
}

/// What the client allows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// With `force`: the time up to which the work of other statements gives way.
    pub(super) forced_until: Option<Timestamp>,
    /// With `removeAnyway`: the time up to which an obstacle withholds no removal.
    pub(super) waived_until: Option<Timestamp>,
    pub(super) merges: bool,
    /// Whether something cannot come back, so that nothing may be removed.
    pub(super) withholds: bool,
}

/// Why an object does not move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// It is not kept.
    Lost,
    /// Another statement has dropped it.
    Dropped,
    /// Another statement has written to it, or renamed it.
    LaterWrite,
    /// The chosen statements have made it and dropped it, and another statement has written to it in between.
    InterimWrite,
    NameTaken,
    Withheld,
}

/// A reason, with the name that it concerns.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Obstacle {
    pub(super) name: Namespace,
    pub(super) reason: Reason,
    pub(super) cause: Cause,
}

/// What an undo does to the names.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// The objects that get another name, or are removed.
    pub(super) moves: BTreeMap<Object, Option<Namespace>>,
    /// The collections whose documents go into another one, with that one and its name.
    pub(super) merges: BTreeMap<Object, (Object, Namespace)>,
    /// The dropped collections that are meant to stay so.
    pub(super) gone: BTreeSet<Object>,
    /// The collections that an earlier merge has copied completely, each with its target.
    pub(super) merged: BTreeMap<Object, Object>,
    pub(super) blocked: BTreeMap<Object, Obstacle>,
    /// The obstacles that `force` overrides, by the object that gives way.
    pub(super) overridden: BTreeMap<Object, Obstacle>,
    /// Whether an object cannot come back.
    pub(super) is_incomplete: bool,
    /// Whether something cannot come back, and the client has not accepted that.
    pub(super) withholds: bool,
}

/// The write of another statement, and whether `force` covers it.
type Write = (Cause, bool);
/// An interim name, the time at which the collection has lost it, and a write under that name.
type InterimWrite<'s> = (&'s Namespace, Timestamp, Write);

impl Rules {
    fn interim_writes(self, subject: &Subject) -> impl Iterator<Item = InterimWrite<'_>> {
        subject.trace.interims.iter().filter_map(move |(name, period)| {
            // Without a stamp, it may stand for lost events of any earlier time.
            subject
                .usage
                .foreign
                .as_ref()
                .filter(|(first, _)| first.time <= period.end || first.stamp.is_none())?;
            Some((name, period.end, self.foreign_write(&subject.usage, period.start)?))
        })
    }

    /// The write of another statement after a time, and whether `force` covers all such writes. It covers no transaction.
    pub(super) fn foreign_write(self, usage: &Usage, after: Timestamp) -> Option<Write> {
        let (first, last) = usage.foreign.as_ref().filter(|(_, last)| *last >= after)?;
        Some(match self.forced_until {
            Some(until) if first.time <= until && *last > until => {
                (Cause { time: *last, stamp: None }, false)
            }
            until => (first.clone(), !usage.has_transaction && until.is_some_and(|until| *last <= until)),
        })
    }
}

/// `subjects` has the objects with an origin, and all objects that have a name which one of them may get.
pub(super) fn plan(subjects: &BTreeMap<Object, Subject>, rules: Rules) -> Plan {
    let holders = subjects
        .iter()
        .filter_map(|(object, subject)| Some((subject.trace.now.as_ref()?, (*object, subject))));
    let movers = subjects
        .iter()
        .filter_map(|(object, subject)| Some((*object, subject, subject.trace.origin.as_ref()?)));
    let interim_writes = subjects
        .iter()
        .flat_map(|(object, subject)| rules.interim_writes(subject).map(|write| (*object, write)))
        .collect();
    let mut planner =
        Planner { subjects, interim_writes, holders: holders.collect(), movers: movers.collect(), rules };
    // Of several collections that have had a name, the oldest gets it.
    planner.movers.sort_by_key(|(_, _, origin)| origin.time);
    let plan = planner.settle();
    if plan.withholds == rules.withholds {
        return plan;
    }
    planner.rules.withholds = true;
    planner.settle()
}

struct Planner<'s> {
    subjects: &'s BTreeMap<Object, Subject>,
    holders: BTreeMap<&'s Namespace, (Object, &'s Subject)>,
    movers: Vec<(Object, &'s Subject, &'s Origin)>,
    interim_writes: Vec<(Object, InterimWrite<'s>)>,
    rules: Rules,
}

impl<'s> Planner<'s> {
    fn settle(&self) -> Plan {
        let mut blocked = self.merged_pairs();
        loop {
            let (known, mut plan) = (blocked.len(), Plan { blocked, ..Plan::default() });
            self.leave_names(&mut plan);
            self.take_names(&mut plan);
            self.keep_names_in_use(&mut plan);
            if plan.blocked.len() == known {
                return self.finish(plan);
            }
            blocked = plan.blocked;
        }
    }

    /// Both collections of an earlier merge stay where they are, even with `force`. So does a collection that is to get a merge because it
    /// was written under its present name, if only by chosen statements: a period also has the writes of the application.
    fn merged_pairs(&self) -> BTreeMap<Object, Obstacle> {
        let pair = |&(source, subject, origin): &(Object, &Subject, &'s Origin)| {
            let name = self.goal(subject, origin)?;
            let (target, holder) = self.holders.get(name).filter(|(target, _)| *target != source)?;
            let (arrival, _) = &holder.trace.last;
            let is_restored = arrival.time == origin.time
                && arrival.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo());
            // One that existed before the statements goes back to its own name.
            let is_older = holder.trace.origin.as_ref().is_some_and(|own| !own.is_own && own.name.is_some());
            let is_in_use = is_restored
                || !is_older && holder.usage.is_changed && holder.usage.last_chosen > Some(arrival.time);
            // The chosen undo may have brought the holder back, and have merged a third collection into it.
            let chosen_undo = arrival.stamp.as_ref().filter(|_| is_restored).map(|stamp| stamp.statement);
            let has_merges = holder.usage.merges.iter().any(|undo| Some(*undo) != chosen_undo);
            let is_pair = subject.is_aside || has_merges || self.rules.merges && is_in_use;
            if !(is_pair && subject.exists && subject.trace.diverted.is_none()
                || has_merges && subject.is_merged_into(holder))
            {
                return None;
            }
            let obstacle =
                Obstacle { name: name.clone(), reason: Reason::NameTaken, cause: Cause::default() };
            Some([(source, obstacle.clone()), (*target, obstacle)])
        };
        self.movers.iter().filter_map(pair).flatten().collect()
    }

    /// The name that an object should have. One that the chosen statements have made from nothing should have none.
    fn goal(&self, subject: &Subject, origin: &'s Origin) -> Option<&'s Namespace> {
        let must_stay = subject.trace.now.is_some()
            && (self.rules.withholds && !subject.is_empty() || !subject.can_be_kept);
        let is_renamed_back = subject.trace.diverted.is_some() && subject.trace.now == origin.name;
        let is_used_by_others = subject.usage.foreign.is_some() || is_renamed_back;
        origin.name.as_ref().filter(|_| !origin.is_own || is_used_by_others || must_stay)
    }

    /// Finds the objects that can leave their places.
    fn leave_names(&self, plan: &mut Plan) {
        for &(object, subject, origin) in &self.movers {
            let (now, mut goal) = (subject.trace.now.as_ref(), self.goal(subject, origin));
            if now.is_none()
                && origin.was_dropped
                && (goal.is_none() || origin.is_own && subject.exists)
                && !plan.blocked.contains_key(&object)
                && let Some((name, _, (cause, is_forced))) = self.rules.interim_writes(subject).next()
            {
                let list =
                    if is_forced && !self.rules.merges { &mut plan.overridden } else { &mut plan.blocked };
                list.insert(object, Obstacle { name: name.clone(), reason: Reason::InterimWrite, cause });
                goal.take_if(|_| plan.overridden.contains_key(&object));
            }
            let Some(name) = now.or(goal) else {
                plan.gone.insert(object);
                continue;
            };
            if now == goal || plan.blocked.contains_key(&object) {
                continue;
            }
            let obstacle =
                |reason, cause: &Cause| Obstacle { name: name.clone(), reason, cause: cause.clone() };
            let write = now.and_then(|_| self.write_in(object, subject, origin.time));
            let (last, _) = &subject.trace.last;
            let blocked = match (&subject.trace.diverted, &write) {
                (Some((cause, _)), _) => {
                    obstacle(if now.is_some() { Reason::LaterWrite } else { Reason::Dropped }, cause)
                }
                _ if !subject.exists => obstacle(Reason::Lost, last),
                (_, Some((cause, is_forced))) if !is_forced || self.rules.merges => {
                    obstacle(Reason::LaterWrite, cause)
                }
                _ if goal.is_none() && !self.may_remove(object, subject) => {
                    obstacle(Reason::Withheld, &Cause::default())
                }
                _ => {
                    plan.overridden
                        .extend(write.map(|(cause, _)| (object, obstacle(Reason::LaterWrite, &cause))));
                    plan.moves.insert(object, goal.cloned());
                    continue;
                }
            };
            plan.blocked.insert(object, blocked);
        }
    }

    /// Like [`Rules::foreign_write`], and includes the writes to the collections that had one of its names before it.
    fn write_in(&self, object: Object, subject: &Subject, after: Timestamp) -> Option<Write> {
        let Trace { now, interims, .. } = &subject.trace;
        let inherited = self.interim_writes.iter().filter(|(other, (name, end, _))| {
            *other != object
                && object.collection().is_some()
                && (!subject.is_empty() || subject.usage.last_chosen.is_some())
                && (now.as_ref() == Some(name)
                    || interims.iter().any(|(own, period)| own == *name && period.start >= *end))
        });
        let own = self.rules.foreign_write(&subject.usage, after);
        own.into_iter()
            .chain(inherited.map(|(_, (.., write))| write.clone()))
            .min_by_key(|(_, is_forced)| *is_forced)
    }

    fn may_remove(&self, object: Object, subject: &Subject) -> bool {
        subject.can_be_kept && (!self.rules.withholds || subject.is_empty() || object.collection().is_none())
    }

    /// Finds out which of these objects can have their names.
    fn take_names(&self, plan: &mut Plan) {
        let mut claimed = BTreeSet::new();
        for &(object, _, origin) in &self.movers {
            let Some(Some(name)) = plan.moves.get(&object).cloned() else { continue };
            let made_room = match self.holders.get(&name) {
                _ if claimed.contains(&name) => Err((Reason::NameTaken, Cause::default())),
                Some((holder, _)) if plan.moves.contains_key(holder) => {
                    plan.overridden.entry(*holder).and_modify(|obstacle| obstacle.reason = Reason::NameTaken);
                    Ok(())
                }
                Some(holder) => self.displace(plan, *holder, (&name, origin.time)),
                None => Ok(()),
            };
            match made_room {
                Ok(()) => _ = claimed.insert(name),
                Err((reason, cause)) => _ = plan.blocked.insert(object, Obstacle { name, reason, cause }),
            }
        }
    }

    /// Takes a name, which has been free since a time, from the object that has it.
    fn displace(
        &self,
        plan: &mut Plan,
        (holder, subject): (Object, &Subject),
        (name, since): (&Namespace, Timestamp),
    ) -> Result<(), (Reason, Cause)> {
        let Trace { origin, creation, is_created_by_chosen, last: (arrival, former), .. } = &subject.trace;
        match plan.blocked.get(&holder) {
            Some(Obstacle { reason: Reason::Withheld, .. }) => {
                return Err((Reason::Withheld, Cause::default()));
            }
            Some(obstacle) => return Err((Reason::NameTaken, obstacle.cause.clone())),
            None if origin.is_some() => return Err((Reason::NameTaken, Cause::default())),
            None => {}
        }
        let is_new = creation.as_ref().is_some_and(|(time, first)| *time >= since && first == name)
            && (holder.collection().is_some() || *is_created_by_chosen);
        let is_shown = self.rules.forced_until.is_some_and(|until| arrival.time <= until);
        let write = self.write_in(holder, subject, Timestamp::default());
        let conflict = write.or_else(|| (!is_new).then(|| (arrival.clone(), true)));
        let is_free = |former: &&Namespace| {
            self.holders.get(former).is_none_or(|(other, _)| plan.moves.contains_key(other))
                && plan.moves.values().flatten().all(|taken| taken != *former)
        };
        let former = former.as_ref().filter(|_| !is_new);
        let to = former.filter(is_free).cloned();
        // `force` takes back the rename that has brought it here. Its documents are older than that.
        let has_no_place = to.is_none() && (former.is_some() || !subject.can_be_kept);
        match conflict {
            Some((cause, is_forced)) if !is_forced || !is_shown || self.rules.merges => {
                return Err((Reason::NameTaken, cause));
            }
            _ if has_no_place => return Err((Reason::NameTaken, arrival.clone())),
            _ if to.is_none() && !self.may_remove(holder, subject) => {
                return Err((Reason::Withheld, Cause::default()));
            }
            Some((cause, _)) => {
                _ = plan
                    .overridden
                    .insert(holder, Obstacle { name: name.clone(), reason: Reason::NameTaken, cause })
            }
            None => {}
        }
        plan.moves.insert(holder, to);
        Ok(())
    }

    /// The application would find nothing under a name whose former collection does not come back. So the successor stays.
    fn keep_names_in_use(&self, plan: &mut Plan) {
        let claimed = BTreeSet::from_iter(plan.moves.values().flatten());
        for &(object, subject, origin) in self.movers.iter().filter(|_| self.rules.withholds) {
            if let Some(name) = self
                .goal(subject, origin)
                .filter(|name| plan.blocked.contains_key(&object) && !claimed.contains(name))
                && let Some((holder, _)) =
                    self.holders.get(name).filter(|(holder, _)| plan.moves.contains_key(holder))
            {
                plan.blocked.entry(*holder).or_insert_with(|| Obstacle {
                    name: name.clone(),
                    reason: Reason::Withheld,
                    cause: Cause::default(),
                });
            }
        }
    }

    /// Turns taken names into merges, and lists each contested name once.
    fn finish(&self, mut plan: Plan) -> Plan {
        let mut owners = BTreeMap::from_iter(self.holders.iter().map(|(name, (holder, _))| (*name, *holder)));
        owners.retain(|_, holder| !plan.moves.contains_key(holder));
        owners.extend(plan.moves.iter().filter_map(|(object, name)| Some((name.as_ref()?, *object))));
        let mut explained = Vec::new();
        for &(object, subject, _) in &self.movers {
            let Some(Obstacle { name, reason, .. }) = plan.blocked.get(&object).cloned() else { continue };
            let Some((&owner, other)) =
                owners.get(&name).and_then(|owner| self.subjects.get_key_value(owner))
            else {
                continue;
            };
            if subject.is_merged_into(other) {
                plan.merged.insert(object, owner);
                plan.blocked.remove(&object);
            } else if owner == object || !matches!(reason, Reason::NameTaken | Reason::Withheld) {
                continue;
            } else if reason == Reason::NameTaken && self.rules.merges && subject.can_merge && other.can_merge
            {
                // The successor of another collection is in use, and gets that one's documents.
                let predecessor = self.movers.iter().find(|(_, own, origin)| {
                    self.goal(own, origin).is_some_and(|name| subject.trace.now.as_ref() == Some(name))
                });
                if predecessor.is_some_and(|(_, own, _)| own.trace.now.is_some() && !own.is_aside) {
                    // Collections that have exchanged their names are not mixed.
                    continue;
                }
                plan.merges.extend(predecessor.is_none().then(|| (object, (owner, name.clone()))));
                plan.blocked.remove(&object);
            }
            explained.extend(plan.blocked.get(&owner).filter(|own| own.name == name).map(|_| owner));
        }
        explained.iter().for_each(|owner| _ = plan.blocked.remove(owner));
        let wanted = self.movers.iter().filter(|(_, subject, origin)| {
            subject.trace.now.is_none() || self.goal(subject, origin).is_some()
        });
        let newest = wanted.filter_map(|(object, ..)| Some(plan.blocked.get(object)?.cause.time)).max();
        Plan {
            is_incomplete: newest.is_some(),
            withholds: self.rules.withholds || newest > self.rules.waived_until,
            ..plan
        }
    }
}
