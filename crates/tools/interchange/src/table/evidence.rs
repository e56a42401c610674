//! Weighs whether a first row of text is a header, by comparing each of its cells with the cells below it.
//!
//! A name differs from its column, or is a usual word. Data resembles its column. Always holds: a row is a header beyond doubt only if
//! there is evidence for that. The lack of evidence against it is not enough, because `Ada,Bonn` looks like `Name,Town`.

use std::collections::HashSet;

use super::class::{Class, Scratch, is_missing};
use super::row::Row;
use crate::date::WrittenDate;
use crate::words;

/// The weight of evidence that suffices alone, and of evidence that most columns must have.
const STRONG: usize = 2;
const WEAK: usize = 1;
/// A longer word is seldom a code by chance.
const CODE_BYTES_MAX: usize = 3;
/// Longer texts are compared by their start.
const COMPARED_BYTES_MAX: usize = 256;

/// What the first row is.
pub(super) enum Verdict<'r> {
    Header,
    /// With a cell that may be data.
    Open(&'r str),
    /// With a cell that is like those below it.
    Data(&'r str),
}

pub(super) fn weigh<'r>(first: &'r Row, below: &[Row], scratch: &mut Scratch) -> Verdict<'r> {
    let (mut sum, mut has_strong, mut voters, mut example) = (Vote::default(), false, 0, None);
    for (column, cell) in first.cells().enumerate() {
        let vote = Vote::of(cell.text, below.iter().map(|row| row.cell(column).text), scratch);
        sum = Vote { name: sum.name + vote.name, data: sum.data + vote.data };
        has_strong |= vote.name >= STRONG;
        voters += usize::from(vote.name > 0);
        example = example.or((vote.data > 0).then_some(cell.text));
    }
    let example = example.unwrap_or(first.label());
    if (has_strong || voters * 2 > first.filled()) && sum.data * 2 < sum.name {
        Verdict::Header
    } else if sum.name == 0 && sum.data >= STRONG && below.len() > 1 {
        Verdict::Data(example)
    } else {
        Verdict::Open(example)
    }
}

/// Whether the cell of `first` in `column` is a name, whatever the other columns say.
pub(super) fn is_name(first: &Row, below: &[Row], column: usize, scratch: &mut Scratch) -> bool {
    let vote = Vote::of(first.cell(column).text, below.iter().map(|row| row.cell(column).text), scratch);
    vote.name >= STRONG && vote.data == 0
}

/// The weights that one column gives to both readings.
#[derive(Clone, Copy, Default)]
struct Vote {
    name: usize,
    data: usize,
}

impl Vote {
    fn of<'t>(top: &str, below: impl Iterator<Item = &'t str>, scratch: &mut Scratch) -> Vote {
        let is_value = |text: &str| !text.is_empty() && !is_missing(text);
        if !is_value(top) || words::names_nothing(top) {
            return Vote::default();
        }
        let (top, cells): (_, Vec<_>) =
            (start(top), below.filter(|text| is_value(text)).map(start).collect());
        let usual = usual_weight(top, &cells);
        let (look, looks): (_, Vec<_>) =
            (Look::of(top, scratch), cells.iter().map(|text| Look::of(text, scratch)).collect());
        let alike = looks.iter().filter(|other| **other == look).count();
        let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
        if cells.contains(&top) || (look != Look::Words && alike * 2 > cells.len()) {
            Vote { name: usual, data: STRONG }
        } else if has_digit(top) && is_numbered_among(top, &cells) {
            Vote { name: 0, data: STRONG }
        } else if is_code_among(top, &cells)
            || (has_digit(top) && cells.iter().any(|text| pattern(text) == pattern(top)))
        {
            // `ID` is a name, and also Idaho.
            Vote {
                name: if top.len() > CODE_BYTES_MAX { usual } else { 0 },
                data: if usual > 0 { 0 } else { WEAK },
            }
        } else if alike * 5 <= cells.len() && looks.iter().any(|other| *other != Look::Words) {
            // `12a`, `A1`, `#12` and `<5` above numbers may be unusual values.
            let may_be_value = look != Look::Date
                && top
                    .strip_prefix(char::is_uppercase)
                    .filter(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
                    .unwrap_or(top)
                    .trim_start_matches(|c: char| !c.is_alphanumeric() && c != '_')
                    .starts_with(|c: char| c.is_ascii_digit());
            Vote { name: usual + if may_be_value { WEAK } else { STRONG }, data: 0 }
        } else {
            let is_hint = words::has_usual_name(top) || stands_out(top, &cells);
            Vote { name: usual.max(if is_hint { WEAK } else { 0 }), data: 0 }
        }
    }
}

/// The weight of `top` as a usual name. It is low among other such names, as in a list of keys and their values.
fn usual_weight(top: &str, cells: &[&str]) -> usize {
    if !words::is_usual_name(top) {
        return 0;
    }
    let names = cells.iter().filter(|text| text.len() > 1 && words::is_usual_name(text)).count();
    if words::is_also_data(top) || names * 2 > cells.len() { WEAK } else { STRONG }
}

/// Whether most `cells` differ from `top` only in their digits, as `user2` does from `user1`.
fn is_numbered_among(top: &str, cells: &[&str]) -> bool {
    let stem = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let own = stem(top);
    cells.iter().filter(|text| stem(text) == own).count() * 2 > cells.len()
}

fn start(text: &str) -> &str {
    let end = (0..=COMPARED_BYTES_MAX.min(text.len())).rfind(|at| text.is_char_boundary(*at));
    text.get(..end.unwrap_or_default()).unwrap_or_default()
}

/// The kinds of cells that a person tells apart at a glance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Value(Class),
    Date,
    /// Of mail or of the web.
    Address,
    /// Mostly digits, such as a time, a phone number or an amount.
    Digits,
    Words,
}

impl Look {
    fn of(text: &str, scratch: &mut Scratch) -> Look {
        let digits = text.bytes().filter(u8::is_ascii_digit).count();
        match Class::of(text, false, scratch) {
            Class::Text if WrittenDate::read(text).is_some() => Look::Date,
            Class::Text if text.contains("://") || (text.contains('@') && text.contains('.')) => {
                Look::Address
            }
            Class::Text if digits > text.chars().filter(|c| c.is_alphabetic()).count() => Look::Digits,
            Class::Text => Look::Words,
            class => Look::Value(class),
        }
    }
}

/// Whether there are letters in upper case, in lower case, and in upper case at the start.
fn casing(text: &str) -> [bool; 3] {
    [
        text.contains(char::is_uppercase),
        text.contains(char::is_lowercase),
        text.starts_with(char::is_uppercase),
    ]
}

/// `text` with one `9` for each run of digits, and one `a` for each run of letters.
fn pattern(text: &str) -> Vec<char> {
    let symbol = |c: char| match c {
        '0'..='9' => '9',
        _ if c.is_alphabetic() => 'a',
        _ => c,
    };
    let mut symbols: Vec<char> = text.chars().map(symbol).collect();
    symbols.dedup();
    symbols
}

/// Whether `top` and all `cells` are codes of one length, such as `NLD` or `en`.
fn is_code_among(top: &str, cells: &[&str]) -> bool {
    let is_code = match casing(top) {
        [true, false, _] => !cells.is_empty(),
        [false, true, _] => top.len() <= CODE_BYTES_MAX && cells.len() > 1,
        _ => false,
    };
    is_code && cells.iter().all(|text| text.len() == top.len() && casing(text) == casing(top))
}

/// Whether nearly all `cells` share a trait that `top` lacks.
fn stands_out(top: &str, cells: &[&str]) -> bool {
    let Some(other) = cells.first() else { return false };
    let is_rare =
        |is_like: &dyn Fn(&str) -> bool| cells.iter().filter(|text| is_like(text)).count() * 20 < cells.len();
    let is_identifier = |text: &str| text.contains(['_', '.', '[', '(']);
    let has_few_values = cells.iter().collect::<HashSet<_>>().len() * 3 <= cells.len();
    is_rare(&|text| casing(text) == casing(top))
        || (is_identifier(top) && is_rare(&is_identifier))
        || is_rare(&|text| text.len() <= top.len() * 3)
        || (cells.len() > 3 && other.len() != top.len() && is_rare(&|text| text.len() != other.len()))
        || has_few_values
}
