//! Which reads and writes the audit log records: rules on users, collections and operations.
//!
//! Always holds: a filter only adds lines. Administration and definitions are recorded without one.

use base::Namespace;
use base::namespace::{BUCKETS_PREFIX, check_database};
use catalog::access::EXTERNAL_DATABASE;
use serde::{Deserialize, Serialize};

use crate::oidc::{Provider, Providers};
use crate::privileges::Securable;

/// An access is recorded if one of the rules matches it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AuditFilter(Vec<Rule>);

/// A list that is missing matches everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    users: Option<Vec<String>>,
    collections: Option<Vec<String>>,
    operations: Option<Vec<Operation>>,
}

/// What a command does with documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Returns them, or something that is computed from them.
    Read,
    /// Inserts, changes or deletes them.
    Write,
}

/// A read or a write of a collection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataAccess {
    /// Which of both.
    pub operation: Operation,
    /// Empty for all databases.
    pub database: String,
    /// Empty for all collections.
    pub collection: String,
}

impl DataAccess {
    /// An access of all documents of a target.
    pub fn new(operation: Operation, target: Securable<'_>) -> DataAccess {
        let (database, collection) = match target {
            Securable::Cluster => ("", ""),
            Securable::Database(database) => (database, ""),
            Securable::Collection(database, collection) => (database, collection),
        };
        // The buckets of a time series have its documents.
        let collection = collection.strip_prefix(BUCKETS_PREFIX).unwrap_or(collection);
        DataAccess { operation, database: database.to_owned(), collection: collection.to_owned() }
    }
}

impl AuditFilter {
    /// Reads a JSON array of rules. Fails with a sentence, also for a rule that cannot match.
    pub fn parse(json: &str) -> Result<AuditFilter, String> {
        let rules: Vec<Rule> = serde_json::from_str(json)
            .map_err(|error| format!("it must be a JSON array of rules: {error}"))?;
        for Rule { users, collections, operations } in &rules {
            if users.iter().chain(collections).any(Vec::is_empty) || operations.iter().any(Vec::is_empty) {
                return Err("an empty list matches nothing: leave it out to match everything".to_owned());
            }
            for (patterns, separator, form) in
                [(users, '@', "NAME@DATABASE"), (collections, '.', "DATABASE.COLLECTION")]
            {
                let is_valid = |pattern: &str| {
                    pattern.split_once(separator).is_some_and(|(a, b)| !a.is_empty() && !b.is_empty())
                };
                if let Some(wrong) = patterns.iter().flatten().find(|pattern| !is_valid(pattern)) {
                    return Err(format!("write {wrong:?} as {form}, where * stands for any characters"));
                }
            }
            users.iter().flatten().try_for_each(|pattern| check_user(pattern))?;
            collections.iter().flatten().try_for_each(|pattern| check_collection(pattern))?;
        }
        Ok(AuditFilter(rules))
    }

    /// Fails with a sentence for a rule that is meant for the users of these providers, and misses all of them.
    pub fn check_against(&self, providers: &Providers) -> Result<(), String> {
        let prefixes = Vec::from_iter(providers.all().iter().map(Provider::prefix));
        let Some(example) = prefixes.first() else { return Ok(()) };
        for pattern in self.0.iter().flat_map(|rule| rule.users.iter().flatten()) {
            let has_prefix = prefixes.iter().any(|prefix| pattern.starts_with(prefix));
            // The subject of a certificate begins with an attribute and `=`.
            let is_open = matches!(pattern.matches(['*', '=', '/', '@']).next(), Some("*" | "="));
            let is_only_external = pattern.rsplit('@').next() == Some(EXTERNAL_DATABASE);
            let misses = if has_prefix { !may_be_external(pattern) } else { is_only_external && !is_open };
            if misses {
                return Err(format!(
                    "{pattern:?} matches no user of a token: write such a user as {example}NAME@{EXTERNAL_DATABASE}"
                ));
            }
        }
        Ok(())
    }

    /// Whether it matches nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it matches an access of a connection with these users, each as `NAME@DATABASE`.
    pub fn matches(&self, users: &[String], access: &DataAccess) -> bool {
        let covers = |pattern: &str, name: &str| name.is_empty() || is_like(pattern, name);
        self.0.iter().any(|rule| {
            has(&rule.operations, |operation| *operation == access.operation)
                && has(&rule.users, |pattern| users.iter().any(|user| is_like(pattern, user)))
                && has(&rule.collections, |pattern| {
                    pattern.split_once('.').is_some_and(|(database, collection)| {
                        covers(database, &access.database) && covers(collection, &access.collection)
                    })
                })
        })
    }
}

/// A name may have an `@` too, so only the end of a pattern is known to be in the name of the database.
fn check_user(pattern: &str) -> Result<(), String> {
    let end = pattern.rsplit(['@', '*']).next().unwrap_or_default();
    if may_be_external(pattern) || check_database(end).is_ok() {
        return Ok(());
    }
    Err(format!(
        "{pattern:?} matches no user, because it does not end with a database: write NAME@DATABASE, as in \
         \"corp/*@example.com@{EXTERNAL_DATABASE}\""
    ))
}

/// Whether the end of a pattern fits the users of tokens and certificates.
fn may_be_external(pattern: &str) -> bool {
    let (end, external) = (pattern.rsplit('*').next().unwrap_or_default(), format!("@{EXTERNAL_DATABASE}"));
    end.ends_with(&external) || external.ends_with(end)
}

fn check_collection(pattern: &str) -> Result<(), String> {
    match Namespace::parse(&pattern.replace('*', "x")) {
        Err(_) => Err(format!(
            "{pattern:?} matches nothing, because no database or collection can have such a name"
        )),
        Ok(name) if name.collection.starts_with(BUCKETS_PREFIX) => {
            Err(format!("{pattern:?} matches nothing: name the time series, which includes its buckets"))
        }
        Ok(_) => Ok(()),
    }
}

fn has<T>(list: &Option<Vec<T>>, is_wanted: impl Fn(&T) -> bool) -> bool {
    list.as_ref().is_none_or(|list| list.iter().any(is_wanted))
}

/// In the pattern, `*` stands for any characters.
fn is_like(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else { return pattern == name };
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle.and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

#[cfg(test)]
mod tests {
    use super::Operation::{Read, Write};
    use super::*;

    #[test]
    fn all_lists_of_one_rule_must_match() {
        let rules = r#"[{"collections": ["hr.pay*"]}, {"users": ["staff/*@*"], "operations": ["write"]}]"#;
        let filter = AuditFilter::parse(rules).expect("valid");
        for (user, operation, database, collection, expected) in [
            ("app@admin", Read, "hr", "pay.2025", true),
            ("app@admin", Read, "hr", "", true),
            ("app@admin", Read, "", "", true),
            ("app@admin", Read, "hr2", "", false),
            ("app@admin", Write, "hr", "repay", false),
            ("staff/ada@$external", Write, "shop", "items", true),
            ("staff/ada@$external", Read, "shop", "items", false),
        ] {
            let access = DataAccess { operation, database: database.into(), collection: collection.into() };
            assert_eq!(filter.matches(&[user.to_owned()], &access), expected, "{user} {access:?}");
        }
    }

    #[test]
    fn a_rule_that_cannot_match_is_refused() {
        for rule in [
            r#""users": []"#,
            r#""users": ["ada"]"#,
            r#""collections": ["hr."]"#,
            r#""operations": ["find"]"#,
            r#""user": ["a@b"]"#,
        ] {
            assert!(AuditFilter::parse(&format!("[{{{rule}}}]")).is_err(), "{rule}");
        }
    }
}
