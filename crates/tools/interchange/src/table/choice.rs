//! Chooses the type of each column from its profile.
//!
//! Always holds: a type that was not given holds every value of its column with all digits. Otherwise the column is text.

use std::collections::BTreeSet;

use super::class::MissingWords;
use super::column::Column;
use super::header::Heading;
use super::profile::{Numbers, Profile, TextHint};
use crate::date::USUAL_FIRST_YEAR;
use crate::options::{ColumnType, DateOrder, DecimalMark, ReadOptions};
use crate::problem::{Problem, Setting, Tally, excerpt};
use crate::warning::{Doubt, Warnings};
use crate::words::{names_a_code, names_a_coordinate, names_a_time, names_an_amount};

/// Most texts of other columns in the advice about missing values.
const ADVISED_TEXTS_MAX: usize = 32;

/// What holds for the whole table.
pub(super) struct Chooser<'c> {
    options: &'c ReadOptions,
    delimiter: Option<u8>,
    header_line: u64,
    /// Whether the writer has quoted some values and not others, or may be an export that has only strings.
    do_quotes_mean_text: bool,
    /// Whether a value has no quotes.
    has_bare: bool,
    /// The decimal mark and the order of dates of the columns that leave no doubt, if they agree.
    evident_mark: Option<DecimalMark>,
    evident_order: Option<DateOrder>,
    /// Whether a column has decimal points that are not those of times or versions, which have points in every country.
    has_decimal_points: bool,
    /// The words that may stand for a missing value even among text: this writer uses them so in other columns, or all do.
    missing_words: MissingWords,
    /// What stands for no value in any column. A given list replaces the usual words, so the advice for one column must have all these.
    missing_texts: BTreeSet<String>,
    warnings: &'c mut Warnings,
}

impl<'c> Chooser<'c> {
    /// A workbook has no `delimiter`.
    pub(super) fn new(
        profiles: &[Profile],
        options: &'c ReadOptions,
        delimiter: Option<u8>,
        heading: &Heading,
        warnings: &'c mut Warnings,
    ) -> Chooser<'c> {
        let numeric = profiles.iter().filter(|profile| profile.given.is_some() || !profile.texts.any());
        let has_bare = profiles.iter().any(|profile| profile.has_bare);
        let may_be_export = heading.has_header
            && matches!(delimiter, Some(b',' | b'\t'))
            && !profiles.iter().any(|profile| profile.is_foreign);
        let has_decimal_points = profiles.iter().zip(&heading.names).any(|(profile, name)| {
            !profile.texts.any()
                && profile.evident_mark() == Some(DecimalMark::Point)
                && may_be_code(name, DecimalMark::Point, &profile.with_point).is_none()
                && !(delimiter == Some(b';') && profile.with_point.may_be_times())
        });
        let of_values = profiles.iter().filter(|profile| profile.has_only_values());
        let found: BTreeSet<_> = of_values.flat_map(|profile| profile.placeholders.texts(false)).collect();
        let given = options.missing.iter().flatten().filter(|text| !text.is_empty());
        let null = profiles.iter().any(|profile| profile.nulls.any()).then(|| "\\N".to_owned());
        Chooser {
            missing_texts: found
                .into_iter()
                .take(ADVISED_TEXTS_MAX)
                .chain(given)
                .cloned()
                .chain(null)
                .collect(),
            options,
            has_decimal_points,
            delimiter,
            header_line: heading.line,
            do_quotes_mean_text: !heading.is_quoted && (has_bare || may_be_export),
            has_bare,
            evident_mark: unanimous(numeric.filter_map(Profile::evident_mark)),
            evident_order: unanimous(profiles.iter().filter_map(evident_order)),
            missing_words: profiles
                .iter()
                .filter(|profile| profile.numbers.any() && !profile.texts.any())
                .fold(MissingWords::unmistakable(), |words, profile| words.with(profile.bare_missing)),
            warnings,
        }
    }

    pub(super) fn column(&mut self, name: String, profile: &Profile) -> Result<Column, Problem> {
        let known_mark = profile.given_mark.or(profile.evident_mark()).or(self.evident_mark);
        // Spreadsheets write semicolons where the comma is the decimal mark.
        let usual_mark = if self.delimiter == Some(b';') { DecimalMark::Comma } else { DecimalMark::Point };
        let mut column = Column {
            name,
            kind: ColumnType::String,
            remark: None,
            mark: known_mark.unwrap_or(usual_mark),
            order: None,
            first_year: self.options.first_year.unwrap_or(USUAL_FIRST_YEAR),
            omits_missing: false,
            omits_nulls: profile.nulls.any(),
            has_empty_strings: false,
            is_unused: false,
        };
        column.kind = match profile.given {
            Some(kind) => kind,
            None => self.infer(&mut column, profile),
        };
        match column.kind {
            ColumnType::String => column.has_empty_strings = self.do_quotes_mean_text,
            ColumnType::Date => column.order = self.date_order(&column.name, profile)?,
            ColumnType::Bool | ColumnType::ObjectId => {}
            _ => self.explain_numbers(&mut column, profile, known_mark.is_some()),
        }
        if profile.given.is_none() && column.kind != ColumnType::String && profile.missing.any() {
            column.omits_missing = true;
            self.warn(&column, format!("has no value for {}", profile.missing), Setting::Missing);
        } else if profile.given.is_none() && profile.bare_missing.meets(self.missing_words) {
            self.warn(
                &column,
                format!("has text that may stand for no value: {}", profile.missing),
                Setting::Missing,
            );
        }
        if profile.dates.short_years.any() {
            let (last, dates) = (USUAL_FIRST_YEAR + 99, &profile.dates.short_years);
            let text =
                format!("has years of two digits, which are read as {USUAL_FIRST_YEAR} to {last}: {dates}");
            self.warn(&column, text, Setting::FirstYear);
        }
        if column.omits_nulls {
            self.warn(&column, format!("has no value for {}", profile.nulls), Setting::Missing);
        }
        Ok(column)
    }

    fn infer(&mut self, column: &mut Column, profile: &Profile) -> ColumnType {
        let classes = [
            (&profile.numbers, ColumnType::Double),
            (&profile.bools, ColumnType::Bool),
            (&profile.instants, ColumnType::Date),
            (&profile.object_ids, ColumnType::ObjectId),
            (&profile.json, ColumnType::Auto),
            (&profile.texts, ColumnType::String),
        ];
        let values: u64 = classes.iter().map(|(tally, _)| tally.count).sum();
        // Of equal counts, the first.
        let Some((usual, kind)) =
            classes.into_iter().rev().max_by_key(|(tally, _)| tally.count).filter(|_| values > 0)
        else {
            return ColumnType::String;
        };
        let as_type = Setting::Type(column.name.clone(), kind);
        let marked = profile.declared.count + if self.do_quotes_mean_text { profile.quoted } else { 0 };
        // A value such as "1,5" needs its quotes, and so says nothing.
        let is_marked = marked == values || (marked > 0 && !profile.has_bare);
        if profile.texts.any()
            && profile.has_only_values()
            && !is_marked
            && let Some(setting) = self.as_missing(profile, false)
        {
            self.warn(column, format!("is text because of {}", profile.texts), setting);
            return ColumnType::String;
        }
        if kind == ColumnType::String {
            let remark = |what| Problem::new(format!("{} {what}", usual.first));
            let as_type = |kind| Setting::Type(column.name.clone(), kind);
            column.remark = match profile.first_text {
                TextHint::Nothing => None,
                TextHint::Date => Some(remark("looks like a date").see(as_type(ColumnType::Date))),
                TextHint::Amount => Some(remark("looks like a number").see(as_type(ColumnType::Double))),
                TextHint::NumberWithUnit => Some(remark("has a unit")),
            };
            return ColumnType::String;
        }
        if is_marked {
            if !self.has_bare && !profile.declared.any() {
                self.warn(
                    column,
                    format!("is text, because {} has quotes and the header has none", usual.first),
                    as_type,
                );
                return ColumnType::String;
            }
            // A workbook has no other way to store an id, and with a string, an upsert would miss its document.
            if kind == ColumnType::ObjectId && profile.is_id && self.delimiter.is_none() {
                self.warn(column, format!("is text, but {} may be an ObjectId", usual.first), as_type);
                return ColumnType::String;
            }
            column.remark = Some(Problem::new("the file marks its values as text").see(as_type));
            return ColumnType::String;
        }
        // An export writes the values that a cell cannot express as JSON, beside plain ones.
        if profile.json.any() && !profile.texts.any() {
            return ColumnType::Auto;
        }
        if let Some((other, _)) = classes.iter().find(|(tally, other)| tally.any() && *other != kind) {
            // One word at the top is rather a second header, or a unit.
            let is_at_top = other.count == 1 && other.first_line == self.header_line + 1;
            // Among booleans, a word such as `yes` is a value.
            let takes_any = kind != ColumnType::Bool;
            let related =
                is_at_top.then_some(Setting::SkipLines).or_else(|| self.as_missing(profile, takes_any));
            let keeps_rows = !is_at_top
                && usual.count + profile.texts.count == values
                && profile.placeholders.are_all(takes_any);
            let caution = if keeps_rows { "" } else { ", and a given type refuses the rows that do not fit" };
            self.warnings
                .doubt(doubt(column, format!("is text because of {other}{caution}"), as_type).or(related));
            return ColumnType::String;
        }
        // The spreadsheet has not taken these texts for numbers, so their marks may be those of another country.
        let foreign = &profile.with_comma.marked;
        if self.delimiter.is_none() && profile.given_mark.is_none() && profile.declared.any() && foreign.any()
        {
            self.warn(
                column,
                format!("is text, because it has text cells among its numbers: {foreign}"),
                Setting::DecimalMark,
            );
            return ColumnType::String;
        }
        let kind = match kind {
            ColumnType::Double => self.infer_number(column, profile),
            ColumnType::Date if profile.too_precise.any() => {
                let text =
                    format!("is text, because a date would round {} to milliseconds", profile.too_precise);
                self.warn(column, text, as_type);
                ColumnType::String
            }
            kind => kind,
        };
        if kind != ColumnType::String && profile.declared.any() {
            let text = format!("has text cells that are converted to {}: {}", kind.name(), profile.declared);
            self.warn(column, text, Setting::Type(column.name.clone(), ColumnType::String));
        }
        kind
    }

    /// The setting that makes missing values of a column's placeholders, if it has any.
    fn as_missing(&self, profile: &Profile, takes_any: bool) -> Option<Setting> {
        let own: BTreeSet<String> = profile.placeholders.texts(takes_any).cloned().collect();
        (!own.is_empty()).then(|| Setting::MissingTexts(own.union(&self.missing_texts).cloned().collect()))
    }

    fn infer_number(&mut self, column: &mut Column, profile: &Profile) -> ColumnType {
        let numbers = profile.with(column.mark);
        if numbers.misfits.any() {
            let setting = match (profile.given_mark, profile.with(other(column.mark)).misfits.any()) {
                (None, _) => Setting::DecimalMark,
                (_, false) => Setting::ColumnMark(column.name.clone(), other(column.mark)),
                (_, true) => Setting::Type(column.name.clone(), ColumnType::String),
            };
            self.warn(
                column,
                format!("is text, because {} has another decimal mark", numbers.misfits),
                setting,
            );
            return ColumnType::String;
        }
        if numbers.month_years > 0 && numbers.month_years == numbers.marked.count && !numbers.codes.any() {
            let text = format!("is text, because {} may be a month and a year", numbers.marked.first);
            self.warn(column, text, Setting::Type(column.name.clone(), ColumnType::Double));
            return ColumnType::String;
        }
        let mut text_because = |tally: &Tally, reason: &str, kind| {
            let setting = Setting::Type(column.name.clone(), kind);
            column.remark = Some(Problem::new(format!("{} {reason}", tally.first)).see(setting));
            ColumnType::String
        };
        if numbers.codes.any() {
            let kind = if numbers.has_fractions { ColumnType::Double } else { ColumnType::Long };
            return text_because(&numbers.codes, "would lose its first character", kind);
        }
        match (numbers.has_fractions, numbers.beyond_double.any()) {
            (false, _) if numbers.doubtful.any() => {
                text_because(&numbers.doubtful, "may be a code", ColumnType::Double)
            }
            (false, _) if numbers.beyond_long.any() => {
                text_because(&numbers.beyond_long, "does not fit into 64 bits", ColumnType::Decimal)
            }
            (false, _) if numbers.exceeds_int => ColumnType::Long,
            (false, _) => ColumnType::Int,
            (true, true) if numbers.exceeds_decimal => {
                text_because(&numbers.beyond_double, "has too many digits", ColumnType::Double)
            }
            (true, true) => {
                column.remark =
                    Some(Problem::new(format!("a double would round {}", numbers.beyond_double.first)));
                ColumnType::Decimal
            }
            (true, false) => {
                if let Some(text) = may_be_code(&column.name, column.mark, numbers) {
                    self.warn(column, text, Setting::Type(column.name.clone(), ColumnType::String));
                }
                ColumnType::Double
            }
        }
    }

    fn explain_numbers(&mut self, column: &mut Column, profile: &Profile, is_mark_known: bool) {
        let numbers = profile.with(column.mark);
        let is_comma = column.mark == DecimalMark::Comma;
        let (is_own, is_between_semicolons) =
            (profile.evident_mark().is_some(), self.delimiter == Some(b';'));
        // A program that writes `3` does not write `1.200` for 1.2. And in a workbook, such a text is not the program's.
        let are_all_padded = numbers.padded.count == numbers.marked.count;
        let is_point_known = profile.given_mark.is_some() || (is_mark_known && self.has_decimal_points);
        let is_point_doubtful = !is_own
            && !is_comma
            && (!(is_point_known || names_a_coordinate(&column.name))
                || self.delimiter.is_none()
                || (numbers.padded.any() && numbers.has_unmarked)
                || (is_between_semicolons && are_all_padded));
        if !numbers.marked.any() || !(is_comma || numbers.has_groups || is_point_doubtful) {
            return;
        }
        let reading = match is_comma {
            true => "a decimal comma, and points between thousands",
            false => "a decimal point, and commas between thousands",
        };
        // `3,50` and `52.520` may come from two writers, unless a number such as `1.234,5` shows that one uses both marks.
        if profile.given_mark.is_none()
            && numbers.lone_groups.any()
            && numbers.has_fractions
            && !numbers.has_both_marks
        {
            let text =
                format!("may have two decimal marks: {} is read with {reading}", numbers.lone_groups.first);
            return self.warn(column, text, Setting::DecimalMark);
        }
        // Only a column with both marks, as in `1,234.5`, cannot have lists such as `80,443` or codes such as `1.200.300`.
        let may_be_text = profile.given.is_none()
            && match (numbers.has_groups, numbers.has_fractions) {
                (true, true) => false,
                (true, false) => !is_comma || is_own,
                (false, _) => is_comma && !is_between_semicolons,
            };
        // Another column proves little: it may have such lists, or come from another program, as coordinates beside prices do.
        let is_borrowed = !is_own && (is_point_doubtful || numbers.has_groups || !is_between_semicolons);
        if profile.given_mark.is_none() && (!is_mark_known || may_be_text || is_borrowed) {
            let rather = if may_be_text { ", but may be a list or a code" } else { "" };
            let text = format!("is ambiguous: {} is read with {reading}{rather}", numbers.marked.first);
            let setting = match is_mark_known && !is_own {
                true => Setting::ColumnMark(column.name.clone(), other(column.mark)),
                false => Setting::DecimalMark,
            };
            let as_text = may_be_text.then(|| Setting::Type(column.name.clone(), ColumnType::String));
            self.warnings.doubt(doubt(column, text, setting).or(as_text));
        } else {
            column.remark.get_or_insert_with(|| Problem::new(format!("with {reading}")));
        }
    }

    fn date_order(&self, name: &str, profile: &Profile) -> Result<Option<DateOrder>, Problem> {
        let dates = &profile.dates;
        let order = self.options.date_order.or(evident_order(profile));
        let doubt = match (order, self.evident_order) {
            (None, _) if dates.day_first.any() => {
                format!(
                    "{} has the day first, and {} the month",
                    dates.day_first.first, dates.month_first.first
                )
            }
            (None, None) if dates.ambiguous.any() => {
                let year = if dates.short_years.any() { ", the year" } else { "" };
                format!("{} may have the day{year} or the month first", dates.ambiguous.first)
            }
            (None, others) => return Ok(others.filter(|_| dates.ambiguous.any())),
            (order, _) => return Ok(order),
        };
        Err(Problem::new(format!("the column {} is ambiguous: {doubt}", excerpt(name)))
            .see(Setting::DateOrder))
    }

    fn warn(&mut self, column: &Column, what: String, setting: Setting) {
        self.warnings.doubt(doubt(column, what, setting));
    }
}

fn doubt(column: &Column, what: String, setting: Setting) -> Doubt {
    Doubt::new(format!("the column {} {what}", excerpt(&column.name)), setting)
}

fn other(mark: DecimalMark) -> DecimalMark {
    if mark == DecimalMark::Point { DecimalMark::Comma } else { DecimalMark::Point }
}

/// Why the fractions of a column may be the second parts of versions, periods, times or other codes.
fn may_be_code(name: &str, mark: DecimalMark, numbers: &Numbers) -> Option<String> {
    let has_code_name = mark == DecimalMark::Point && numbers.marked.any() && names_a_code(name);
    // Neither a fixed number of digits nor the fewest: the zero may mean something.
    if numbers.padded.any() && (has_code_name || numbers.scales.is_some_and(|(fewest, most)| fewest < most)) {
        Some(format!("has numbers, so the last zero of {} is lost", numbers.padded))
    } else if numbers.may_be_times()
        && (names_a_time(name) || (numbers.are_quarter_hours() && !names_an_amount(name)))
    {
        Some(format!("has numbers, but {} may be hours and minutes", numbers.marked.first))
    } else if numbers.year_months * 2 > numbers.marked.count {
        Some(format!("has numbers, but {} may be a year and a month", numbers.marked.first))
    } else if numbers.month_years * 2 > numbers.marked.count {
        Some(format!("has numbers, but {} may be a month and a year", numbers.marked.first))
    } else {
        let loses_nothing = numbers.has_groups || numbers.scales.is_none();
        (has_code_name && !loses_nothing)
            .then(|| format!("has numbers, but {} may be a code", numbers.marked.first))
    }
}

fn evident_order(profile: &Profile) -> Option<DateOrder> {
    match (profile.dates.day_first.any(), profile.dates.month_first.any()) {
        (true, false) => Some(DateOrder::DayFirst),
        (false, true) => Some(DateOrder::MonthFirst),
        _ => None,
    }
}

fn unanimous<T: PartialEq>(mut votes: impl Iterator<Item = T>) -> Option<T> {
    let first = votes.next()?;
    votes.all(|vote| vote == first).then_some(first)
}
