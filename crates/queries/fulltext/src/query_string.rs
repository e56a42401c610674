//! The language of `queryString`, which is that of Lucene's classic query parser.
//!
//! `AND` binds more tightly than `OR`, and clauses without an operator are joined by `OR`. `NOT` and `-` exclude documents from
//! their group, and `+` makes a clause required in it. A clause without terms, such as a stop word, is left out. Its query is `None` here.

use std::ops::Bound;

use base::{Error, Result};

use crate::argument::Argument;
use crate::definition::Definition;
use crate::field::{Level, check_path, parse_path};
use crate::fuzzy::Fuzzy;
use crate::mapping::StringType;
use crate::pattern::Syntax;
use crate::query::{CLAUSES_MAX, Compound, Condition, DEPTH_MAX, Mode, Query, TextPath, TextQuery};
use crate::score::Score;

const OPERATORS: [&str; 5] = ["AND", "OR", "&&", "||", "NOT"];
const SIGNS: [char; 3] = ['+', '-', '!'];

/// `clauses` counts those of the whole search.
pub(crate) fn parse(
    options: &Argument<'_>,
    definition: &Definition,
    level: Level,
    clauses: &mut usize,
) -> Result<Query> {
    options.allow(&["defaultPath", "query", "score"])?;
    let query = options.require("query")?;
    let mut parser = QueryStringParser {
        operator: &options.name,
        rest: query.string()?,
        option: &query,
        definition,
        level,
        clauses,
    };
    let parsed = parser.group(parse_path(&options.require("defaultPath")?)?, 0)?;
    if parser.rest.is_empty() {
        Ok(parsed.unwrap_or(Query::any(Vec::new())))
    } else {
        Err(parser.expected("no closing parenthesis"))
    }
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
    definition: &'a Definition,
    level: Level,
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

    fn string_type(&self, path: &str) -> Option<&'a StringType> {
        self.definition.types(self.level, path)?.string("")
    }

    fn group(&mut self, path: &str, depth: usize) -> Result<Option<Query>> {
        let is_keyword = self.string_type(path).is_some_and(|string| string.search_analyzer.is_keyword());
        let (mut clauses, mut follows_or, mut after_run) = (Vec::new(), false, usize::MAX);
        loop {
            // In a keyword field, a run of words may be one term.
            if is_keyword && !follows_or && self.rest.len() <= after_run {
                let (words, rest) = plain_words(self.rest);
                if words.len() > 1 {
                    after_run = rest.len();
                    let whole =
                        self.text(path, unescape(&words.join(" ")), Mode::Words { needs_all: false }, None);
                    clauses.push((Occurrence::Optional, whole));
                }
            }
            clauses.push(self.conjunction(path, depth)?);
            follows_or = self.take("OR") || self.take("||");
            if !follows_or && (self.rest.is_empty() || self.rest.starts_with(')')) {
                return Ok(combine(clauses));
            }
        }
    }

    fn conjunction(&mut self, path: &str, depth: usize) -> Result<(Occurrence, Option<Query>)> {
        let mut clauses = vec![self.clause(path, depth)?];
        while self.take("AND") || self.take("&&") {
            clauses.push(self.clause(path, depth)?);
        }
        if clauses.len() == 1 {
            return Ok(clauses.remove(0));
        }
        for (occurrence, _) in
            clauses.iter_mut().filter(|(occurrence, _)| *occurrence == Occurrence::Optional)
        {
            *occurrence = Occurrence::Required;
        }
        Ok((Occurrence::Optional, combine(clauses)))
    }

    fn clause(&mut self, default_path: &str, depth: usize) -> Result<(Occurrence, Option<Query>)> {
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
        self.rest = self.rest.trim_start();
        // A sign before a space is a word, as in "Berlin - Paris".
        let is_word = self.rest.strip_prefix(SIGNS).is_some_and(|rest| rest.starts_with(char::is_whitespace));
        let occurrence = signs
            .into_iter()
            .find(|(sign, _)| !is_word && self.take(sign))
            .map_or(Occurrence::Optional, |(_, occurrence)| occurrence);
        let query = if self.take("*:*") {
            Some(Query::Condition(Condition::All))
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
        Ok((occurrence, query.map(|query| query.scored(Score::boost(factor)))))
    }

    fn operand(&mut self, path: &str, depth: usize) -> Result<Option<Query>> {
        if self.take("(") {
            let group = self.group(path, depth + 1)?;
            return self.close(")").map(|()| group);
        }
        let pattern = |text: &str, syntax| (text.to_owned(), Mode::Pattern { syntax, allows_analyzed: true });
        let mut fuzzy = None;
        let (text, mode) = if self.take("\"") {
            (self.quoted()?, Mode::Phrase { slop: self.distance(0.0)?.unwrap_or(0.0) as u32 })
        } else if self.take("/") {
            let regex = self.until(|character| character == '/');
            self.close("/").map(|()| pattern(regex, Syntax::Regex))?
        } else if self.rest.starts_with(['[', '{']) {
            (String::new(), self.range()?)
        } else {
            let word = self.word()?;
            let distance = self.distance(Fuzzy::DEFAULT.edits as f32)?;
            if has_wildcard(word) {
                pattern(word, Syntax::Wildcard)
            } else if let Some(distance) = distance {
                let word = unescape(word);
                // A fraction is the least similarity.
                let is_fraction = 0.0 < distance && distance < 1.0;
                let edits = if is_fraction {
                    (1.0 - f64::from(distance)) * word.chars().count() as f64
                } else {
                    distance.into()
                };
                let edits = Fuzzy::DEFAULT.edits.min(edits as u32);
                fuzzy = (edits > 0).then_some(Fuzzy { edits, ..Fuzzy::DEFAULT });
                (word, Mode::Term)
            } else {
                (unescape(word), Mode::Words { needs_all: false })
            }
        };
        Ok(self.text(path, text, mode, fuzzy))
    }

    fn text(&self, path: &str, text: String, mode: Mode, fuzzy: Option<Fuzzy>) -> Option<Query> {
        if let (Mode::Words { .. } | Mode::Phrase { .. }, Some(string)) = (&mode, self.string_type(path)) {
            let mut has_terms = false;
            string.search_analyzer.analyze(&text, &mut |_| has_terms = true);
            has_terms.then_some(())?;
        }
        let path =
            if path.contains('*') { TextPath::Wildcard(path.to_owned()) } else { TextPath::exact(path) };
        Some(Query::Text(TextQuery {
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
        if word.is_empty() || OPERATORS.contains(&word) {
            self.rest = start;
            return Err(self.expected("a term"));
        }
        Ok(word)
    }

    fn quoted(&mut self) -> Result<String> {
        let text = self.until(|character| character == '"');
        self.close("\"").map(|()| unescape(text))
    }

    /// The number after a `~`, if there is a `~`.
    fn distance(&mut self, default: f32) -> Result<Option<f32>> {
        let parse = |text: &str| if text.is_empty() { Some(default) } else { text.parse().ok() };
        let given = self.take("~").then(|| parse(self.until(ends_word)).filter(|number| *number >= 0.0));
        given.map(|number| number.ok_or_else(|| self.expected("a number after ~"))).transpose()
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
            return self.quoted().map(Some);
        }
        match self.until(|character| character.is_whitespace() || "]}".contains(character)) {
            "" => Err(self.expected("a term")),
            "*" => Ok(None),
            limit => Ok(Some(unescape(limit))),
        }
    }
}

fn combine(clauses: Vec<(Occurrence, Option<Query>)>) -> Option<Query> {
    let only_excludes = clauses.iter().all(|(occurrence, _)| *occurrence == Occurrence::Excluded);
    let (mut group, mut is_empty) = (Compound::default(), true);
    for (occurrence, clause) in clauses {
        is_empty &= clause.is_none();
        match occurrence {
            Occurrence::Optional => group.optional.extend(clause),
            Occurrence::Required => group.required.extend(clause),
            Occurrence::Excluded => group.excluded.extend(clause),
        }
    }
    (!is_empty).then(|| if only_excludes { Query::compound(group) } else { Query::Compound(group) })
}

/// The first words that have no operator before, in or after them, and the text that follows.
fn plain_words(mut text: &str) -> (Vec<&str>, &str) {
    fn split(text: &str) -> (&str, &str) {
        let text = text.trim_start();
        text.split_at(find_unescaped(text, ends_word).unwrap_or(text.len()))
    }
    let mut words = Vec::new();
    while words.len() < CLAUSES_MAX {
        let (word, rest) = split(text);
        let next = split(rest).0;
        if word.is_empty()
            || OPERATORS.contains(&word)
            || word.starts_with(SIGNS)
            || word.starts_with('/')
            || has_wildcard(word)
            || rest.trim_start().starts_with([':', '^', '~'])
            || next != "NOT" && OPERATORS.contains(&next)
        {
            break;
        }
        words.push(word);
        text = rest;
    }
    (words, text)
}

fn has_wildcard(word: &str) -> bool {
    find_unescaped(word, |character| matches!(character, '*' | '?')).is_some()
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
