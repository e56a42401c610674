//! Tests a simple pattern on a short text without compiling it, which takes far longer than one search.
//!
//! Expressions use it for patterns that come from documents. Each part of the pattern maps the set of positions at which it may begin to
//! the set of positions at which it may end. So there is no backtracking.
//!
//! Invariants: a result is that of the compiled pattern. A pattern that might not compile has no result. The work is bounded.

use fancy_regex::{Assertion, Expr};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::pcre::{TextKind, translate};

const PATTERN_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1024;
/// The characters and ranges of a pattern whose counted repetitions are written out. A pattern within this size always compiles.
const SIZE_MAX: usize = 1024;
/// The positions that one search may visit.
const VISITS_MAX: usize = 8 * 1024;
/// What a search counts for an evaluation.
pub(crate) const INTERPRET_STEPS: usize = 50;

enum Part {
    Character(char),
    /// An ASCII letter in both cases.
    Letter(char),
    Class(ClassUnicode),
    /// A condition on the bytes before and after a position.
    Boundary(fn(Option<u8>, Option<u8>) -> bool),
    Sequence(Vec<Part>),
    Alternatives(Vec<Part>),
    Repeat {
        part: Box<Part>,
        least: usize,
        most: usize,
    },
}

/// Whether the pattern occurs in the text. `None` if it must be compiled to tell that.
pub(crate) fn interpret(pattern: &str, options: &str, text: &str) -> Option<bool> {
    if pattern.len() + options.len() > PATTERN_BYTES_MAX
        || text.len() > TEXT_BYTES_MAX
        || pattern.contains('\0')
        || !options.chars().all(|option| matches!(option, 'i' | 'm' | 's'))
        || TextKind::distinguished_by(pattern).of(text) != TextKind::default()
    {
        return None;
    }
    let mut translated = translate(pattern, TextKind::default());
    if !options.is_empty() {
        translated = ["(?", options, ")", &*translated].concat().into();
    }
    let tree = Expr::parse_tree(&translated).ok().filter(|tree| tree.named_groups.is_empty())?;
    let part = Part::of(&tree.expr, 1, &mut { SIZE_MAX })?;
    let mut positions = Vec::from_iter(0..=text.len());
    positions.retain(|position| text.is_char_boundary(*position));
    part.advance(text, &mut positions, &mut { VISITS_MAX })?;
    Some(!positions.is_empty())
}

impl Part {
    /// `copies` is the product of the counts of the repetitions around it.
    fn of(expr: &Expr, copies: usize, size_left: &mut usize) -> Option<Part> {
        *size_left = size_left.checked_sub(copies)?;
        let mut all = |exprs: &[Expr]| {
            exprs.iter().map(|expr| Part::of(expr, copies, size_left)).collect::<Option<Vec<_>>>()
        };
        Some(match expr {
            Expr::Empty => Part::Sequence(Vec::new()),
            Expr::Concat(exprs) => Part::Sequence(all(exprs)?),
            Expr::Alt(exprs) => Part::Alternatives(all(exprs)?),
            Expr::Group(inner) => Part::of(inner, copies, size_left)?,
            Expr::Literal { val, casei } => match val.parse::<char>() {
                Ok(character) => Part::of_character(character, *casei)?,
                Err(_) => {
                    *size_left = size_left.checked_sub(copies * val.len())?;
                    Part::Sequence(
                        val.chars()
                            .map(|character| Part::of_character(character, *casei))
                            .collect::<Option<_>>()?,
                    )
                }
            },
            Expr::Any { newline, crlf: false } => {
                let mut class = ClassUnicode::new((!*newline).then(|| ClassUnicodeRange::new('\n', '\n')));
                class.negate();
                Part::Class(class)
            }
            Expr::Delegate { inner, casei } => {
                let parsed =
                    regex_syntax::ParserBuilder::new().case_insensitive(*casei).build().parse(inner).ok()?;
                let HirKind::Class(Class::Unicode(class)) = parsed.into_kind() else { return None };
                *size_left = size_left.checked_sub(copies * class.ranges().len())?;
                Part::Class(class)
            }
            Expr::Assertion(Assertion::StartText) => Part::Boundary(|before, _| before.is_none()),
            Expr::Assertion(Assertion::EndText) => Part::Boundary(|_, after| after.is_none()),
            // The text is ASCII if the pattern has one.
            Expr::Assertion(Assertion::WordBoundary) => {
                Part::Boundary(|before, after| is_word(before) != is_word(after))
            }
            Expr::Repeat { child, lo, hi, .. }
                if lo <= hi && !matches!(**child, Expr::Empty | Expr::Assertion(_)) =>
            {
                let count = if *hi == usize::MAX { *lo } else { *hi };
                let part = Part::of(child, copies.checked_mul(count.max(1))?, size_left)?;
                Part::Repeat { part: Box::new(part), least: *lo, most: *hi }
            }
            _ => return None,
        })
    }

    fn of_character(character: char, ignores_case: bool) -> Option<Part> {
        if !ignores_case {
            return Some(Part::Character(character));
        }
        // These two letters have a third form beyond ASCII.
        if character.is_ascii() && !matches!(character.to_ascii_lowercase(), 'k' | 's') {
            return Some(Part::Letter(character));
        }
        let mut class = ClassUnicode::new([ClassUnicodeRange::new(character, character)]);
        class.try_case_fold_simple().ok()?;
        Some(Part::Class(class))
    }

    /// Replaces the positions at which it may begin by those at which it ends. No position occurs twice.
    fn advance(&self, text: &str, positions: &mut Vec<usize>, visits_left: &mut usize) -> Option<()> {
        if positions.is_empty() {
            return Some(());
        }
        *visits_left = visits_left.checked_sub(positions.len())?;
        match self {
            Part::Character(wanted) => consume(text, positions, |found| found == *wanted),
            Part::Letter(wanted) => consume(text, positions, |found| found.eq_ignore_ascii_case(wanted)),
            Part::Class(class) => consume(text, positions, |found| {
                let next = class.ranges().partition_point(|range| range.end() < found);
                class.ranges().get(next).is_some_and(|range| range.start() <= found)
            }),
            Part::Boundary(holds) => {
                let byte = |position: usize| text.as_bytes().get(position).copied();
                positions.retain(|position| holds(position.checked_sub(1).and_then(byte), byte(*position)));
            }
            Part::Sequence(parts) => {
                parts.iter().try_for_each(|part| part.advance(text, positions, visits_left))?
            }
            Part::Alternatives(parts) => {
                let starts = std::mem::take(positions);
                for part in parts {
                    let mut ends = starts.clone();
                    part.advance(text, &mut ends, visits_left)?;
                    positions.append(&mut ends);
                }
                positions.sort_unstable();
                positions.dedup();
            }
            Part::Repeat { part, least, most } => {
                (0..*least).try_for_each(|_| part.advance(text, positions, visits_left))?;
                // A breadth-first search, which reaches each position with the fewest further repetitions.
                let (mut is_reached, mut newest) = (vec![false; text.len() + 1], std::mem::take(positions));
                for _ in *least..=*most {
                    newest.retain(|position| !std::mem::replace(&mut is_reached[*position], true));
                    if newest.is_empty() {
                        break;
                    }
                    positions.extend_from_slice(&newest);
                    part.advance(text, &mut newest, visits_left)?;
                }
            }
        }
        Some(())
    }
}

/// Moves each position past its character, or drops it if that character is not accepted.
fn consume(text: &str, positions: &mut Vec<usize>, accepts: impl Fn(char) -> bool) {
    positions.retain_mut(|position| {
        let found = text.get(*position..).and_then(|rest| rest.chars().next());
        *position += found.map_or(0, char::len_utf8);
        found.is_some_and(&accepts)
    });
}

fn is_word(byte: Option<u8>) -> bool {
    byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
