//! Recognises rows with sums.
//!
//! Always holds: `Total` in a longer label counts only with evidence from the rows above: the rest of the label names their group, or
//! their numbers add up. So `Total North` can be a sum, and `Total Recall` a film. Evidence can be chance, so such rows are noted.

use super::row::Row;
use crate::problem::Tally;

/// The names of groups and the labels of their sums are in the first columns.
const GROUP_COLUMNS: usize = 4;
/// The number of columns that are added up.
const SUMMED_COLUMNS: usize = 8;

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
    /// For each column, with a decimal point and with a decimal comma, because its mark is not known yet.
    sums: [[Sums; 2]; SUMMED_COLUMNS],
    /// The number of rows of data.
    rows: u64,
    /// The sums whose label could also be data.
    pub(super) guesses: Tally,
}

impl Totals {
    /// Takes the next row, and returns whether it is a sum.
    pub(super) fn recognises(&mut self, row: &Row) -> bool {
        let label = row.label();
        let is_plain = is_total(label) || is_among(label, &SUBTOTALS);
        let mut guess = is_subtotal(label).then_some(label);
        for (cell, group) in row.cells().zip(&mut self.groups).filter(|(cell, _)| !cell.text.is_empty()) {
            if is_among(cell.text, &SUBTOTALS) || names_group(cell.text, group) {
                guess = Some(cell.text);
            }
            cell.text.clone_into(group);
        }
        let numbers: [_; SUMMED_COLUMNS] = std::array::from_fn(|column| readings(row.cell(column).text));
        let (numbers, sums) = (numbers.as_flattened(), self.sums.as_flattened_mut());
        let adds_up = self.rows > 1 && sums.iter().zip(numbers).any(|(sums, number)| sums.has(*number));
        let guess = guess.or((adds_up && label.split(' ').any(means_sum)).then_some(label));
        match guess {
            _ if is_plain => {}
            Some(label) => self.guesses.add(label, row.line),
            None => {
                self.rows += 1;
                for (sums, number) in sums.iter_mut().zip(numbers) {
                    *sums = Sums { group: sums.group + number, all: sums.all + number };
                }
                return false;
            }
        }
        sums.iter_mut().for_each(|sums| sums.group = 0.0);
        true
    }
}

/// Of the numbers of one column: since the last sum, and since the header.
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

/// A number with a decimal point and with a decimal comma, or zeros. Checking its syntax would slow down every import.
fn readings(text: &str) -> [f64; 2] {
    let (sign, text) = text.strip_prefix('-').map_or((1.0, text), |rest| (-1.0, rest));
    // The divisors stay zero until their mark is met.
    let (mut digits, mut point, mut comma) = (0.0, 0.0_f64, 0.0);
    for byte in text.bytes() {
        match byte {
            b'0'..=b'9' => {
                (digits, point, comma) = (digits * 10.0 + f64::from(byte - b'0'), point * 10.0, comma * 10.0)
            }
            b'.' => point = 1.0,
            b',' => comma = 1.0,
            b' ' | b'\'' | b'$' => {}
            _ => return [0.0; 2],
        }
    }
    [point, comma].map(|divisor| sign * digits / divisor.max(1.0))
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
    let mut alike = words.iter().filter(|word| word.len() == text.len());
    alike.any(|word| word.eq_ignore_ascii_case(text) || (!text.is_ascii() && word.chars().eq(lower.clone())))
}
