//! Wildcards, and regular expressions in Lucene's syntax. Both match whole terms.
//!
//! Invariant: matching never backtracks. A pattern whose automaton outgrows its memory is refused.

use std::str::Chars;

use base::{Error, Reservation, Result};
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::{start, syntax};
use regex_automata::{Anchored, MatchKind};

use crate::argument::invalid;
use crate::automaton::Automaton;

const PATTERN_BYTES_MAX: usize = 1000;
/// Parsing takes about a hundred times as much memory.
const TRANSLATED_BYTES_MAX: usize = 64 << 10;
const NESTING_MAX: u32 = 50;
const NFA_BYTES_MAX: usize = 1 << 20;
const DFA_BYTES_MAX: usize = 4 << 20;
const INTERVAL_NUMBERS_MAX: u32 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Wildcard,
    Regex,
}

pub(crate) struct Pattern {
    dfa: DFA,
    /// The option that has it, for errors.
    option: String,
}

/// Spells literal characters as the terms of a field have them.
pub(crate) type Normalize<'a> = &'a dyn Fn(&str) -> String;

/// A pattern in the syntax of `regex_automata`. `option` has it.
pub(crate) fn translate(
    syntax: Syntax,
    text: &str,
    normalize: Normalize<'_>,
    option: &str,
) -> Result<String> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(invalid(option, format_args!("has a pattern of more than {PATTERN_BYTES_MAX} bytes")));
    }
    let translated = match syntax {
        Syntax::Wildcard => translate_wildcard(text, normalize),
        Syntax::Regex => {
            translate_regex(text, normalize).map_err(|problem| malformed(text, problem, option))?
        }
    };
    if translated.len() > TRANSLATED_BYTES_MAX { Err(too_complex(option)) } else { Ok(translated) }
}

impl Pattern {
    /// Compiles the translation of `text`.
    pub(crate) fn new(translated: &str, text: &str, option: &str) -> Result<Pattern> {
        let syntax = syntax::Config::new().dot_matches_new_line(true).nest_limit(NESTING_MAX);
        let tree = syntax::parse_with(translated, &syntax)
            .map_err(|_| malformed(text, "is malformed or too deeply nested", option))?;
        let limits = thompson::Config::new()
            .nfa_size_limit(Some(NFA_BYTES_MAX))
            .which_captures(thompson::WhichCaptures::None);
        let nfa = thompson::Compiler::new()
            .configure(limits)
            .build_from_hir(&tree)
            .map_err(|_| too_complex(option))?;
        // Clearing the cache would invalidate the states that an intersection keeps.
        let config = DFA::config()
            .match_kind(MatchKind::All)
            .cache_capacity(DFA_BYTES_MAX)
            .minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|_| too_complex(option))?;
        Ok(Pattern { dfa, option: option.to_owned() })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.dfa.get_nfa().memory_usage()
    }

    /// Charges `memory` for what it needs to begin.
    pub(crate) fn automaton(&self, memory: &Reservation) -> Result<PatternAutomaton<'_>> {
        let cache = self.dfa.create_cache();
        memory.grow(cache.memory_usage()).map(|()| PatternAutomaton { pattern: self, cache })
    }
}

fn malformed(text: &str, problem: &str, option: &str) -> Error {
    invalid(option, format_args!("has the regular expression /{text}/, which {problem}"))
}

fn too_complex(option: &str) -> Error {
    invalid(option, "has a pattern that is too complex")
}

pub(crate) struct PatternAutomaton<'a> {
    pattern: &'a Pattern,
    cache: Cache,
}

impl PatternAutomaton<'_> {
    /// Charges `memory` for the states that it adds.
    pub(crate) fn matches(&mut self, term: &str, memory: &Reservation) -> Result<bool> {
        let before = self.cache.memory_usage();
        let is_match = self.run(term)?;
        memory.grow(self.cache.memory_usage().saturating_sub(before)).map(|()| is_match)
    }

    fn run(&mut self, term: &str) -> Result<bool> {
        let mut state = self.start()?;
        for byte in term.bytes() {
            let Some(next) = self.step(state, byte)? else { return Ok(false) };
            state = next;
        }
        self.accepts(state)
    }
}

impl Automaton for PatternAutomaton<'_> {
    type State = LazyStateID;

    fn start(&mut self) -> Result<LazyStateID> {
        let Pattern { dfa, option } = self.pattern;
        dfa.start_state(&mut self.cache, &start::Config::new().anchored(Anchored::Yes))
            .map_err(|_| too_complex(option))
    }

    #[inline]
    fn step(&mut self, state: LazyStateID, byte: u8) -> Result<Option<LazyStateID>> {
        let Pattern { dfa, option } = self.pattern;
        let next = dfa.next_state(&mut self.cache, state, byte).map_err(|_| too_complex(option))?;
        Ok((!next.is_dead()).then_some(next))
    }

    fn accepts(&mut self, state: LazyStateID) -> Result<bool> {
        let Pattern { dfa, option } = self.pattern;
        Ok(dfa.next_eoi_state(&mut self.cache, state).map_err(|_| too_complex(option))?.is_match())
    }

    fn next_byte(&mut self, state: LazyStateID, rejected: u8) -> Result<Option<u8>> {
        for byte in rejected..u8::MAX {
            if self.step(state, byte)?.is_some() {
                return Ok(Some(byte));
            }
        }
        Ok(None)
    }
}

fn literal(character: char) -> String {
    character.escape_unicode().to_string()
}

fn literals(text: &str, normalize: Normalize<'_>) -> String {
    normalize(text).chars().map(literal).collect()
}

/// One item, also if the character becomes several or none.
fn item(character: char, normalize: Normalize<'_>) -> String {
    format!("(?:{})", literals(&character.to_string(), normalize))
}

/// A member of a class, which can only be one character.
fn member(character: char, normalize: Normalize<'_>) -> String {
    literal(normalize(&character.to_string()).parse().unwrap_or(character))
}

fn translate_wildcard(text: &str, normalize: Normalize<'_>) -> String {
    let (mut out, mut plain, mut rest) = (String::new(), String::new(), text.chars());
    while let Some(character) = rest.next() {
        match character {
            '*' | '?' => {
                out += &literals(&std::mem::take(&mut plain), normalize);
                out += if character == '*' { ".*" } else { "." };
            }
            '\\' => plain.push(rest.next().unwrap_or('\\')),
            _ => plain.push(character),
        }
    }
    out + &literals(&plain, normalize)
}

/// The error completes a sentence about the expression.
type Translation = Result<String, &'static str>;

fn translate_regex(text: &str, normalize: Normalize<'_>) -> Translation {
    let (mut out, mut rest) = (String::new(), text.chars());
    while let Some(character) = rest.next() {
        match character {
            // After a repetition, `?` would mean "lazy" instead of "optional".
            '?' => out += "{0,1}",
            '.' | '*' | '+' | '|' | ')' => out.push(character),
            '(' => out += "(?:",
            '@' => out += "(?:.*)",
            '#' => out += "[a&&b]",
            '{' => out.extend(["{", until(&mut rest, '}')?, "}"]),
            '"' => out.extend(["(?:", &literals(until(&mut rest, '"')?, normalize), ")"]),
            '<' => {
                out += &interval(until(&mut rest, '>')?)
                    .ok_or("needs an interval such as <1-20>, of at most 1000 numbers")?
            }
            '[' => out += &class(&mut rest, normalize)?,
            '\\' => out += &escape(&mut rest, &|escaped| item(escaped, normalize))?,
            '&' | '~' => return Err("has an intersection (&) or a complement (~); PSDB supports neither"),
            _ => out += &item(character, normalize),
        }
    }
    Ok(out)
}

fn until<'a>(rest: &mut Chars<'a>, end: char) -> Result<&'a str, &'static str> {
    let (inside, after) = rest.as_str().split_once(end).ok_or("lacks a closing bracket or quote")?;
    *rest = after.chars();
    Ok(inside)
}

fn escape(rest: &mut Chars<'_>, plain: &dyn Fn(char) -> String) -> Translation {
    let character = rest.next().ok_or("ends with a backslash")?;
    let name = match character.to_ascii_lowercase() {
        'd' => "digit",
        's' => "space",
        'w' => "word",
        _ => return Ok(plain(character)),
    };
    Ok(format!("[[:{}{name}:]]", if character.is_ascii_uppercase() { "^" } else { "" }))
}

fn class(rest: &mut Chars<'_>, normalize: Normalize<'_>) -> Translation {
    let mut out = "[".to_owned();
    loop {
        let is_first = out == "[" || out == "[^";
        match rest.next().ok_or("lacks a closing bracket")? {
            '^' if out == "[" => out.push('^'),
            ']' if !is_first => return Ok(out + "]"),
            '-' if out.ends_with('}') => out.push('-'),
            '\\' => out += &escape(rest, &|escaped| member(escaped, normalize))?,
            other => out += &member(other, normalize),
        }
    }
}

/// Bounds of equal length fix the number of digits. Otherwise any leading zeros are allowed.
fn interval(bounds: &str) -> Option<String> {
    let (first, last) = bounds.split_once('-').filter(|(first, _)| first.len() <= 10)?;
    let (zeros, width) = if first.len() == last.len() { ("", first.len()) } else { ("0*", 0) };
    let (first, last) = (first.parse::<u32>().ok()?, last.parse::<u32>().ok()?);
    let numbers = (first.min(last)..=first.max(last)).map(|number| format!("{number:0width$}"));
    (first.abs_diff(last) < INTERVAL_NUMBERS_MAX)
        .then(|| format!("(?:{zeros}(?:{}))", Vec::from_iter(numbers).join("|")))
}
