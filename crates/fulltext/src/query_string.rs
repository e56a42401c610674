//! The language of `queryString`, which is that of Lucene's classic query parser.
//!
//! `AND` binds more tightly than `OR`, and clauses without an operator are joined by `OR`. `NOT` and `-` exclude documents from
//! their group, and `+` makes a clause required in it.

use std::ops::Bound;

use base::{Error, Result};

use crate::argument::Argument;
use crate::field::{check_path, parse_path};
use crate::fuzzy::Fuzzy;
use crate::pattern::Syntax;
use crate::query::{CLAUSES_MAX, Compound, Condition, DEPTH_MAX, Mode, Query, TextPath, TextQuery};
use crate::score::Score;

/// `clauses` counts those of the whole search.
pub(crate) fn parse(options: &Argument<'_>, clauses: &mut usize) -> Result<Query> {
    options.allow(&["defaultPath", "query", "score"])?;
    let query = options.require("query")?;
    let mut parser =
        QueryStringParser { operator: &options.name, rest: query.string()?, option: &query, clauses };
    let parsed = parser.group(parse_path(&options.require("defaultPath")?)?, 0)?;
    if parser.rest.is_empty() { Ok(parsed) } else { Err(parser.expected("no closing parenthesis")) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occurrence {
    Optional,
    Required,
    Excluded,
}

struct QueryStringParser<'a> {
    operator: &'a str,
    option: &'a Argument<'a>,
    rest: &'a str,
    clauses: &'a mut usize,
}

impl<'a> QueryStringParser<'a> {
    fn expected(&self, what: &str) -> Error {
        let place = if self.rest.is_empty() { "its end".to_owned() } else { format!("'{:.20}'", self.rest) };
        self.option.invalid(format_args!("cannot be parsed: expected {what} at {place}"))
    }

    fn take(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        let is_word = symbol.starts_with(char::is_alphabetic);
        let after = self
            .rest
            .strip_prefix(symbol)
            .filter(|after| !is_word || after.chars().next().is_none_or(ends_word));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// The text before the first such character that has no backslash before it.
    fn until(&mut self, is_end: fn(char) -> bool) -> &'a str {
        let (text, rest) = self.rest.split_at(find_unescaped(self.rest, is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        text
    }

    fn close(&mut self, symbol: &str) -> Result<()> {
        if self.take(symbol) { Ok(()) } else { Err(self.expected(symbol)) }
    }

    fn group(&mut self, path: &str, depth: usize) -> Result<Query> {
        let mut group = Compound::default();
        loop {
            let (occurrence, clause) = self.conjunction(path, depth)?;
            match occurrence {
                Occurrence::Optional => group.optional.push(clause),
                Occurrence::Required => group.required.push(clause),
                Occurrence::Excluded => group.excluded.push(clause),
            }
            if !self.take("OR") && !self.take("||") && (self.rest.is_empty() || self.rest.starts_with(')')) {
                return Ok(Query::compound(group));
            }
        }
    }

    fn conjunction(&mut self, path: &str, depth: usize) -> Result<(Occurrence, Query)> {
        let mut clauses = vec![self.clause(path, depth)?];
        while self.take("AND") || self.take("&&") {
            clauses.push(self.clause(path, depth)?);
        }
        if clauses.len() == 1 {
            return Ok(clauses.remove(0));
        }
        let mut all = Compound::default();
        for (occurrence, clause) in clauses {
            if occurrence == Occurrence::Excluded {
                all.excluded.push(clause)
            } else {
                all.required.push(clause)
            }
        }
        Ok((Occurrence::Optional, Query::compound(all)))
    }

    fn clause(&mut self, default_path: &str, depth: usize) -> Result<(Occurrence, Query)> {
        *self.clauses += 1;
        if *self.clauses > CLAUSES_MAX || depth > DEPTH_MAX {
            return Err(self.option.invalid(format_args!(
                "exceeds the limit of {CLAUSES_MAX} clauses, or that of {DEPTH_MAX} levels"
            )));
        }
        let signs = [
            ("NOT", Occurrence::Excluded),
            ("-", Occurrence::Excluded),
            ("!", Occurrence::Excluded),
            ("+", Occurrence::Required),
        ];
        let occurrence = signs
            .into_iter()
            .find(|(sign, _)| self.take(sign))
            .map_or(Occurrence::Optional, |(_, occurrence)| occurrence);
        let query = if self.take("*:*") {
            Query::Condition(Condition::All)
        } else {
            let start = self.rest;
            let mut path = unescape(self.until(ends_word));
            if start.starts_with('/') || !self.take(":") {
                (path, self.rest) = (default_path.to_owned(), start);
            }
            self.operand(check_path(&path, self.option)?, depth)?
        };
        if !self.take("^") {
            return Ok((occurrence, query));
        }
        let factor = self
            .until(ends_word)
            .parse()
            .ok()
            .filter(|factor| *factor >= 0.0)
            .ok_or_else(|| self.expected("a boost"))?;
        Ok((occurrence, query.scored(Score::boost(factor))))
    }

    fn operand(&mut self, path: &str, depth: usize) -> Result<Query> {
        if self.take("(") {
            let group = self.group(path, depth + 1)?;
            return self.close(")").map(|()| group);
        }
        let pattern = |text: &str, syntax| (text.to_owned(), Mode::Pattern { syntax, allows_analyzed: true });
        let mut fuzzy = None;
        let (text, mode) = if self.take("\"") {
            (self.quoted()?, Mode::Phrase { slop: self.distance(0)? })
        } else if self.take("/") {
            let regex = self.until(|character| character == '/');
            self.close("/").map(|()| pattern(regex, Syntax::Regex))?
        } else if self.rest.starts_with(['[', '{']) {
            (String::new(), self.range()?)
        } else {
            let word = self.word()?;
            if find_unescaped(word, |character| matches!(character, '*' | '?')).is_some() {
                pattern(word, Syntax::Wildcard)
            } else {
                let edits = self.distance(Fuzzy::DEFAULT.edits)?.min(Fuzzy::DEFAULT.edits);
                fuzzy = (edits > 0).then_some(Fuzzy { edits, ..Fuzzy::DEFAULT });
                (unescape(word), Mode::Words { needs_all: false })
            }
        };
        let path =
            if path.contains('*') { TextPath::Wildcard(path.to_owned()) } else { TextPath::exact(path) };
        Ok(Query::Text(TextQuery {
            operator: self.operator.to_owned(),
            paths: vec![path],
            texts: vec![text],
            mode,
            fuzzy,
            synonyms: None,
        }))
    }

    fn word(&mut self) -> Result<&'a str> {
        let start = self.rest;
        let word = self.until(ends_word);
        if ["", "AND", "OR", "NOT", "&&", "||"].contains(&word) {
            self.rest = start;
            return Err(self.expected("a term"));
        }
        Ok(word)
    }

    fn quoted(&mut self) -> Result<String> {
        let text = self.until(|character| character == '"');
        self.close("\"").map(|()| unescape(text))
    }

    /// The number after a `~`, and zero without one.
    fn distance(&mut self, default: u32) -> Result<u32> {
        match self.take("~").then(|| self.until(ends_word)) {
            None => Ok(0),
            Some("") => Ok(default),
            Some(number) => number.parse().map_err(|_| self.expected("an integer after ~")),
        }
    }

    fn range(&mut self) -> Result<Mode> {
        let includes_low = self.bracket("[", "{")?;
        let low = self.limit()?;
        self.close("TO")?;
        let high = self.limit()?;
        let bound = |limit: Option<String>, includes| {
            limit.map_or(Bound::Unbounded, if includes { Bound::Included } else { Bound::Excluded })
        };
        Ok(Mode::Between(bound(low, includes_low), bound(high, self.bracket("]", "}")?)))
    }

    fn bracket(&mut self, inclusive: &str, exclusive: &str) -> Result<bool> {
        if self.take(exclusive) { Ok(false) } else { self.close(inclusive).map(|()| true) }
    }

    fn limit(&mut self) -> Result<Option<String>> {
        if self.take("\"") {
            self.quoted().map(Some)
        } else {
            Ok(Some(self.word()?).filter(|word| *word != "*").map(unescape))
        }
    }
}

fn ends_word(character: char) -> bool {
    character.is_whitespace() || "()[]{}\":^~".contains(character)
}

fn find_unescaped(text: &str, is_wanted: fn(char) -> bool) -> Option<usize> {
    let mut is_escaped = false;
    text.find(|character| {
        let is_found = !is_escaped && is_wanted(character);
        is_escaped = !is_escaped && character == '\\';
        is_found
    })
}

fn unescape(text: &str) -> String {
    let mut rest = text.chars();
    std::iter::from_fn(|| {
        rest.next().map(|character| if character == '\\' { rest.next().unwrap_or('\\') } else { character })
    })
    .collect()
}
