//! Recognises rows with sums.
//!
//! Always holds: `Total` in a longer label counts only with evidence from the rows above: the rest of the label names their group, or
//! their numbers add up. So `Total North` can be a sum, and `Total Recall` a film.

use super::row::Row;
use crate::number;
use crate::options::DecimalMark;
use crate::problem::Tally;

/// The names of groups and the labels of their sums are in the first columns.
const GROUP_COLUMNS: usize = 4;

/// The labels of rows with sums, in lower case.
const TOTALS: [&str; 24] = [
    "total",
    "totals",
    "grand total",
    "total general",
    "total général",
    "total geral",
    "total result",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "gesamtsumme",
    "insgesamt",
    "totale",
    "totale complessivo",
    "totaal",
    "eindtotaal",
    "合计",
    "总计",
    "合計",
    "総計",
    "общий итог",
    "итого",
    "всего",
];

/// What the labels of partial sums begin with. Few names do, so they need no evidence.
const SUBTOTALS: [&str; 9] = [
    "subtotal",
    "sub-total",
    "sub total",
    "subtotaal",
    "sous-total",
    "sous total",
    "zwischensumme",
    "小计",
    "小計",
];

/// Words that mean a sum only in a longer label.
const RESULTS: [&str; 4] = ["result", "ergebnis", "итог", "集計"];

/// The state of one pass over a table.
#[derive(Default)]
pub(super) struct Totals {
    /// The last value of each column. A pivot table names a group only in its first row.
    groups: [String; GROUP_COLUMNS],
    /// The decimal mark is not known yet, so there are sums for both.
    with_point: Sums,
    with_comma: Sums,
    plain: String,
    /// The rows that count as sums only because their label begins like one.
    pub(super) guesses: Tally,
}

impl Totals {
    /// Takes the next row, and returns whether it is a sum.
    pub(super) fn recognises(&mut self, row: &Row) -> bool {
        let label = row.label();
        let mut is_sum = is_total(label);
        for (cell, group) in row.cells().zip(&mut self.groups).filter(|(cell, _)| !cell.text.is_empty()) {
            is_sum = is_sum || is_among(cell.text, &SUBTOTALS) || names_group(cell.text, group);
            cell.text.clone_into(group);
        }
        let readings =
            [(DecimalMark::Point, &mut self.with_point), (DecimalMark::Comma, &mut self.with_comma)]
                .map(|(mark, sums)| (last_number(row, mark, &mut self.plain), sums));
        let adds_up = readings.iter().any(|(number, sums)| sums.has(*number));
        is_sum = is_sum || (adds_up && label.split(' ').any(means_sum));
        if !is_sum && is_subtotal(label) {
            self.guesses.add(label, row.line);
            is_sum = true;
        }
        for (number, sums) in readings {
            *sums = match is_sum {
                true => Sums { group: 0.0, ..*sums },
                false => Sums { group: sums.group + number, all: sums.all + number },
            };
        }
        is_sum
    }
}

/// Of the last numbers of the rows of data: since the last sum, and since the header.
#[derive(Default)]
struct Sums {
    group: f64,
    all: f64,
}

impl Sums {
    /// Zero is never among them. The margin is for the rounding of doubles.
    fn has(&self, number: f64) -> bool {
        [self.group, self.all].iter().any(|sum| (sum - number).abs() < number.abs() * 1e-9)
    }
}

/// Zero if the row has none.
fn last_number(row: &Row, mark: DecimalMark, plain: &mut String) -> f64 {
    let mut cells = (0..row.len()).rev().map(|position| row.cell(position));
    let number = cells.find_map(|cell| number::read(cell.text, cell.mark(mark), plain));
    number.and_then(|_| plain.parse().ok()).unwrap_or_default()
}

fn means_sum(word: &str) -> bool {
    is_total(word) || is_subtotal(word) || is_among(word, &RESULTS)
}

/// Whether `label` is that of a sum, perhaps with a colon or a count as in `Total (12):`.
fn is_total(label: &str) -> bool {
    let label = label.trim_end_matches(':');
    let label = label.strip_suffix(')').and_then(|rest| rest.split_once('(')).map_or(label, |(word, _)| word);
    is_among(label.trim_end(), &TOTALS)
}

fn is_subtotal(label: &str) -> bool {
    SUBTOTALS.iter().any(|word| label.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word)))
}

/// Whether `label` is `group` with a word for a sum before or after it.
fn names_group(label: &str, group: &str) -> bool {
    let after = label.strip_prefix(group).and_then(|rest| rest.strip_prefix(' '));
    let word = after.or_else(|| label.strip_suffix(group)?.strip_suffix(' '));
    word.map(|word| word.trim_matches([' ', '-']).trim_end_matches(" for")).is_some_and(means_sum)
}

/// Whether `text` is one of `words` in any letter case. This runs for each row, so most are dismissed by their length.
fn is_among(text: &str, words: &[&str]) -> bool {
    let lower = text.chars().flat_map(char::to_lowercase);
    words.iter().any(|word| word.len() == text.len() && word.chars().eq(lower.clone()))
}
