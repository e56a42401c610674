//! Number formats, such as `dd.mm.yyyy` or `[<=99999]00000;00000-0000` (ECMA-376, part 1, 18.8.31).
//!
//! A code has sections between semicolons. The first is for positive numbers, unless conditions choose among them.

use std::cmp::Ordering;
use std::collections::HashMap;

use super::style::Style;
use super::xml::{Tag, Xml, attribute, damaged};
use crate::problem::Error;

const FORMATS_MAX: usize = 1 << 20;
/// As in `0 ###/###`.
const FRACTION_SYMBOLS_MAX: usize = 8;
/// The format by which an export marks text that stands for another type, such as an array. It shows every cell unchanged.
pub(super) const LITERAL_FORMAT: &str = "General;\\-General;General;@";

/// Says what a cell's number means.
#[derive(Clone, Copy, Default)]
pub(super) struct NumberFormat {
    conditional: [Option<(Condition, Style)>; 2],
    otherwise: Style,
    pub(super) is_literal: bool,
}

/// The formats, by the positions that cells refer to.
pub(super) fn read(mut xml: Xml<'_>) -> Result<Vec<NumberFormat>, Error> {
    let (mut custom, mut formats, mut is_for_cells) = (HashMap::new(), Vec::new(), false);
    while let Some(tag) = xml.next()? {
        let id = |tag| attribute(tag, b"numFmtId").parse::<u32>().unwrap_or_default();
        match &tag {
            Tag::Open(tag) => match tag.local_name().as_ref() {
                b"numFmt" => drop(custom.insert(id(tag), NumberFormat::of(&attribute(tag, b"formatCode")))),
                b"cellXfs" => is_for_cells = true,
                b"xf" if is_for_cells => {
                    formats.push(custom.get(&id(tag)).copied().unwrap_or(NumberFormat::built_in(id(tag))))
                }
                _ => {}
            },
            Tag::Close(tag) => is_for_cells &= tag.local_name().as_ref() != b"cellXfs",
            Tag::Other => {}
        }
        if formats.len() + custom.len() > FORMATS_MAX {
            return Err(damaged(format!("it has more than {FORMATS_MAX} styles")));
        }
    }
    Ok(formats)
}

impl NumberFormat {
    fn built_in(id: u32) -> NumberFormat {
        let otherwise = match id {
            14..=17 | 22 | 27..=31 | 36 | 50..=51 | 54 | 57..=58 | 71..=74 | 77 | 81 => Style::Date,
            // Some are dates in one East Asian language, and times in another.
            18..=21 | 32..=35 | 45 | 47 | 52..=53 | 55..=56 | 75..=76 | 78 | 80 => Style::Time,
            46 | 79 => Style::Duration,
            _ => Style::Number,
        };
        NumberFormat { otherwise, ..NumberFormat::default() }
    }

    fn of(code: &str) -> NumberFormat {
        let mut rest = code.chars().map(|c| c.to_ascii_lowercase());
        let (mut conditional, mut section) = ([None; 2], Section::read(&mut rest));
        for slot in &mut conditional {
            let Some(condition) = section.condition else { break };
            *slot = Some((condition, section.style()));
            section = Section::read(&mut rest);
        }
        NumberFormat { conditional, otherwise: section.style(), is_literal: code == LITERAL_FORMAT }
    }

    pub(super) fn style(&self, number: f64) -> Style {
        let chosen = self.conditional.iter().flatten().find(|(condition, _)| condition.holds(number));
        chosen.map_or(self.otherwise, |(_, style)| *style)
    }
}

/// Such as `<=99999`.
#[derive(Clone, Copy)]
struct Condition {
    bound: f64,
    if_less: bool,
    if_equal: bool,
    if_greater: bool,
}

impl Condition {
    fn read(text: &str) -> Option<Condition> {
        let bound = text.strip_prefix(['<', '=', '>'])?.trim_start_matches(['=', '>']).trim().parse().ok()?;
        let [if_less, if_equal, if_greater] = ['<', '=', '>'].map(|sign| text.contains(sign));
        Some(Condition { bound, if_less, if_equal, if_greater })
    }

    fn holds(self, number: f64) -> bool {
        match number.total_cmp(&self.bound) {
            Ordering::Less => self.if_less,
            Ordering::Equal => self.if_equal,
            Ordering::Greater => self.if_greater,
        }
    }
}

#[derive(Default)]
struct Section {
    condition: Option<Condition>,
    /// Without literal text, colours and locales.
    symbols: String,
    /// The literal text before the first of these.
    prefix: String,
    /// Whether it has `[h]` or the like, which does not wrap around.
    is_elapsed: bool,
}

impl Section {
    fn read(rest: &mut impl Iterator<Item = char>) -> Section {
        let mut section = Section::default();
        while let Some(character) = rest.next().filter(|c| *c != ';') {
            let mut literal = String::new();
            match character {
                '"' => literal.extend(rest.by_ref().take_while(|c| *c != '"')),
                '\\' => literal.extend(rest.next()),
                '_' | '*' => drop(rest.next()),
                // These are shown as they are, even without a backslash.
                '-' | ' ' | '\u{a0}' | '(' | ')' => {}
                '[' => {
                    let inner: String = rest.by_ref().take_while(|c| *c != ']').collect();
                    section.is_elapsed |= !inner.is_empty() && inner.chars().all(|c| "hms".contains(c));
                    section.condition = section.condition.or(Condition::read(&inner));
                }
                other => section.symbols.push(other),
            }
            if section.symbols.is_empty() {
                section.prefix.push_str(&literal);
            }
        }
        section
    }

    fn style(&self) -> Style {
        let symbols = self.symbols.replace("general", "#").replace("standard", "#");
        // Beside digits, letters are a unit that lacks its quotes, as in `0.00 USD`. A date has digits only after its own letters.
        let is_date = ["yy", "dd", "mm", "ss", "s.0", ":"].iter().any(|letters| {
            symbols
                .find(letters)
                .is_some_and(|at| symbols.find(['0', '#', '?']).is_none_or(|digit| at < digit))
        });
        // Days have no `[d]`, so a duration is formatted as `d "days" h:mm` or `dd:hh:mm`.
        let is_days_and_hours = symbols.starts_with('d')
            && symbols.trim_start_matches(['d', ':', '.', ',']).starts_with('h')
            && !symbols.contains('y');
        // Some programs write `General` in their own language, such as `Standaard` or `Estándar`. No date has these letters.
        let is_word = !is_date && symbols.chars().all(char::is_alphabetic) && symbols.contains(['n', 'o']);
        if self.is_elapsed {
            Style::Duration
        } else if !is_date && symbols.contains(['0', '#', '?']) {
            self.padding(&symbols).unwrap_or(Style::Number)
        } else if is_word {
            Style::Number
        } else if is_days_and_hours {
            Style::Time
        } else {
            // In East Asia, `aaa` is the day of the week, and `e` the year of the era.
            let has_day = symbols.contains(['y', 'd'])
                || symbols.contains("aaa")
                || matches!(symbols.trim_start_matches('g'), "e" | "ee");
            match (has_day, symbols.contains(['h', 's'])) {
                (false, true) => Style::Time,
                (false, false) if !symbols.contains('m') => Style::Number,
                _ => Style::Date,
            }
        }
    }

    /// `None` if it shows no leading zeros, or is the format of a quantity.
    fn padding(&self, symbols: &str) -> Option<Style> {
        // One point is a decimal mark, and one slash a fraction. Several separate the groups of a code, as does a slash among many digits.
        let is_grouped = symbols.matches(['.', '/']).count() > 1
            || (symbols.starts_with('0') && symbols.contains('/') && symbols.len() > FRACTION_SYMBOLS_MAX);
        let separators: &[char] = if is_grouped { &['.', '/'] } else { &[] };
        let digits = symbols.replace(separators, "");
        let prefix = self.prefix.trim_matches(['(', ')', ' ', '-']);
        let zeros =
            if prefix.bytes().all(|byte| byte == b'0') { u8::try_from(prefix.len()).ok()? } else { 0 };
        let width = u8::try_from(digits.trim_start_matches('#').len()).ok()?;
        let is_code = digits.chars().all(|c| "0#".contains(c)) && (width > 1 || zeros > 0);
        is_code.then_some(Style::Padded { zeros, width })
    }
}
