//! Recognises an undo that repeats an earlier one, whose period had no end.
//!
//! Such a period grows, so the same command would take back the good writes since its first run. The first run therefore stores the end of
//! its period in a setting of the catalog. It does so before it writes, because an operator also repeats a run that has changed nothing.
//!
//! Always holds: a period with `until` is taken as it is, and so is a period that begins after the earlier run.

use base::{Result, Stamp, StatementId, Timestamp};
use bson::{Bson, doc};
use catalog::{Catalog, SettingChange};
use cluster::command::Scope;
use cluster::command::history::Choice;
use query::change_log::Selection;

use crate::shown::{time_in, timestamp};
use crate::survey::Survey;

/// The start of the name of a run's setting. The end of its period follows, so the oldest run is first.
const SETTING: &str = "undonePeriod:";
/// Most runs that a cluster remembers.
const RUNS_MAX: usize = 64;

/// The statement that the shape of an undo names. The undo may have taken back further ones.
pub(crate) fn named_by(undo: &Stamp) -> Option<StatementId> {
    let (_, chosen) = undo.author.shape().split_once('(')?;
    Some(StatementId::range(chosen.get(..StatementId::DIGITS)?)?.0)
}

/// A run of an undo whose period had no end.
pub(crate) struct OpenRun {
    /// The hash of its scope, its user and its application.
    filters: i64,
    /// Where its period has begun and ended.
    since: Timestamp,
    until: Timestamp,
    /// When it has begun. After a preview, that is later than `until`.
    began: Timestamp,
    /// One of its statements, which identifies a repetition with other filters.
    statement: Option<StatementId>,
}

impl OpenRun {
    pub(crate) fn new(
        choice: &Choice,
        [since, until, began]: [Timestamp; 3],
        undo: Option<&Stamp>,
    ) -> OpenRun {
        OpenRun { filters: filters_of(choice), since, until, began, statement: undo.and_then(named_by) }
    }

    fn read(stored: &Bson) -> Option<OpenRun> {
        let stored = stored.as_document()?;
        Some(OpenRun {
            filters: stored.get_i64("filters").ok()?,
            since: time_in(stored, "since")?,
            until: time_in(stored, "until")?,
            began: time_in(stored, "began")?,
            statement: stored.get_str("statement").ok().and_then(StatementId::range).map(|(id, _)| id),
        })
    }

    /// The changes that store this run, and remove the oldest runs if there are too many.
    pub(crate) fn changes(&self, catalog: &Catalog) -> Result<Vec<SettingChange>> {
        let name = format!("{SETTING}{:016x}{:016x}", self.until.to_u64(), self.filters);
        let stored = doc! {
            "filters": self.filters,
            "since": timestamp(self.since),
            "until": timestamp(self.until),
            "began": timestamp(self.began),
            "statement": self.statement.map(|id| id.to_string()),
        };
        let names = catalog.settings().with_prefix(SETTING).map(|(rest, _)| format!("{SETTING}{rest}"));
        let others = Vec::from_iter(names.filter(|other| *other != name));
        let removals = others.into_iter().rev().skip(RUNS_MAX - 1).map(SettingChange::reset);
        Ok(removals.chain([SettingChange::set(name, stored)?]).collect())
    }
}

/// Where the period has ended in the first run that an open period repeats. `None` if no later statement is chosen anyway.
pub(crate) fn earlier_end(
    catalog: &Catalog,
    (choice, selection): (&Choice, &Selection),
    survey: &Survey,
) -> Option<Timestamp> {
    let (filters, wider) = (filters_of(choice), wider_filters(choice));
    // A start such as "5 minutes ago" moves, so the two periods need not share a statement.
    let is_repeated = |run: &OpenRun| {
        let is_narrower = wider.contains(&run.filters)
            && survey.first.is_some_and(|first| (run.since..=run.until).contains(&first));
        (run.filters == filters || is_narrower) && selection.since < run.began
            || run.statement.is_some_and(|id| survey.has(id))
    };
    let runs = catalog.settings().with_prefix(SETTING).filter_map(|(_, stored)| OpenRun::read(stored));
    let ends = runs.filter(is_repeated).map(|run| run.until);
    ends.filter(|end| *end <= selection.until).min().filter(|end| *end < survey.last_time())
}

/// The hashes of all filters that include those of a choice.
fn wider_filters(Choice { scope, user, application, .. }: &Choice) -> Vec<i64> {
    let mut scopes = vec![scope.clone(), Scope::Everything];
    if let Scope::Collection(name) = scope {
        scopes.push(Scope::Database(name.database.clone()));
    }
    let authors = [[user, application], [user, &None], [&None, application], [&None, &None]];
    scopes.iter().flat_map(|scope| authors.map(|author| hash(scope, author))).collect()
}

fn filters_of(Choice { scope, user, application, .. }: &Choice) -> i64 {
    hash(scope, [user, application])
}

fn hash(scope: &Scope, author: [&Option<String>; 2]) -> i64 {
    let [user, application] =
        author.map(|name| name.as_ref().map(|name| format!("={name}")).unwrap_or_default());
    document::key::hash(format!("{scope}\0{user}\0{application}").as_bytes()).cast_signed()
}
