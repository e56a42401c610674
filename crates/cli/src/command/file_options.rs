//! The options that say how to read a file, and the messages that name them.
//!
//! `interchange` knows no command line. It names the [`Setting`] that may help, and [`explain`] translates that to an option.

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use interchange::{
    ColumnType, DateOrder, DecimalMark, Encoding, Error, Format, MergedCells, Problem, Quotes, ReadOptions,
    RowKind, Setting, Spacing,
};

use crate::failure::Failure;

/// Each one overrides what would be found from the content.
#[derive(clap::Args)]
pub(super) struct FileOptions {
    /// The format [default: by the content].
    #[arg(long, value_parser = one_of(Format::NAMES))]
    format: Option<Format>,
    /// The encoding of text without a byte order mark, such as windows-1252 or shift_jis [default: utf-8].
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<Encoding>,
    /// JSON: the field that has the records, as in data.items, or features for GeoJSON. "users.*" takes the documents in users, with
    /// their names as ids [default: ".", the outermost documents].
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    records: Option<String>,
    /// The character between cells, or "tab". For aligned columns, "spaces" is one or more spaces, and "wide-spaces" two or more
    /// [default: by the content].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, help_heading = "Tables")]
    delimiter: Option<(u8, Option<Spacing>)>,
    /// How a quote is written in a quoted cell; "plain" if quotes do not enclose cells [default: by the content].
    #[arg(long, value_parser = one_of(Quotes::NAMES), help_heading = "Tables")]
    quotes: Option<Quotes>,
    /// The sheet of a workbook [default: the only visible one with a table].
    #[arg(long, value_name = "NAME", help_heading = "Tables")]
    sheet: Option<String>,
    /// Number of lines above the table [default: those of a title].
    #[arg(long, value_name = "LINES", help_heading = "Tables")]
    skip_lines: Option<u64>,
    /// The first row is a header, whatever it looks like.
    #[arg(long, conflicts_with = "no_header", help_heading = "Tables")]
    header: bool,
    /// The first row is data.
    #[arg(long, help_heading = "Tables")]
    no_header: bool,
    /// The header has no cell above the first column, as R writes it.
    #[arg(long, conflicts_with_all = ["no_header", "columns"], help_heading = "Tables")]
    row_names: bool,
    /// Omit rows that begin with # or //, repeat the header, begin with a word like Total, have only a first cell, or are hidden.
    #[arg(long, value_delimiter = ',', value_name = "KINDS", value_parser = one_of(RowKind::NAMES), help_heading = "Tables")]
    skip_rows: Vec<RowKind>,
    /// Import such rows as data.
    #[arg(long, value_delimiter = ',', value_name = "KINDS", value_parser = one_of(RowKind::NAMES), help_heading = "Tables")]
    keep_rows: Vec<RowKind>,
    /// Whether each row of merged cells gets their value, or only the first [default: repeat].
    #[arg(long, value_name = "ROWS", value_parser = one_of(MergedCells::NAMES), help_heading = "Tables")]
    merged_cells: Option<MergedCells>,
    /// The names of the columns, if the file has no header. With --header, they replace its names.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", help_heading = "Tables")]
    columns: Vec<String>,
    /// Types of columns, as in zip:string,price:decimal. The types are string, int, long, double, decimal, bool, date, objectid
    /// and auto [default: the type that holds all values of the column].
    #[arg(long, value_name = "COLUMN:TYPE", value_parser = column_types, help_heading = "Tables")]
    types: Vec<ColumnTypes>,
    /// Import all other values as strings.
    #[arg(long, help_heading = "Tables")]
    no_types: bool,
    /// The character before the fraction of a number: point or comma. Repeat the option for single columns, as in lat:point
    /// [default: by the content].
    #[arg(long, value_name = "[COLUMN:]MARK", value_parser = column_mark, help_heading = "Tables")]
    decimal_mark: Vec<(Option<String>, DecimalMark)>,
    /// Whether 01/02/03 has the day, the month or the year first [default: by the other dates].
    #[arg(long, value_name = "ORDER", value_parser = one_of(DateOrder::NAMES), help_heading = "Tables")]
    date_order: Option<DateOrder>,
    /// The first of the hundred years that two digits can mean [default: 1969].
    #[arg(long, value_name = "YEAR", value_parser = clap::value_parser!(u16).range(..=9900), help_heading = "Tables")]
    first_year: Option<u16>,
    /// The texts that stand for no value, or "" for none [default: NA, NULL and the like, in columns without other text].
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "TEXTS",
        allow_hyphen_values = true,
        help_heading = "Tables"
    )]
    missing: Option<Vec<String>>,
    /// Do not make nested documents and arrays of names such as address.city and tags[0].
    #[arg(long, help_heading = "Tables")]
    flat: bool,
    /// Make arrays of names such as tags.0, instead of tags[0].
    #[arg(long, conflicts_with = "flat", help_heading = "Tables")]
    array_indexes: bool,
    /// Make a document with the field "0" of a name such as tags.0.
    #[arg(long, conflicts_with = "array_indexes", help_heading = "Tables")]
    no_array_indexes: bool,
    /// Keep the spaces around cells, the apostrophe before a formula, all of ="01234", and the zeros of formulas that a workbook has not computed.
    #[arg(long, help_heading = "Tables")]
    verbatim: bool,
}

impl TryFrom<FileOptions> for ReadOptions {
    type Error = Failure;

    fn try_from(options: FileOptions) -> Result<ReadOptions, Failure> {
        if let Some(kind) = options.skip_rows.iter().find(|kind| options.keep_rows.contains(kind)) {
            let kind = name_of(RowKind::NAMES, *kind);
            return Err(Failure::usage(format!("{kind} is given for both --skip-rows and --keep-rows")));
        }
        let marks = options.decimal_mark;
        Ok(ReadOptions {
            records: options.records,
            row_names: options.row_names,
            skip_rows: options.skip_rows,
            keep_rows: options.keep_rows,
            merged_cells: options.merged_cells,
            format: options.format,
            encoding: options.encoding,
            delimiter: options.delimiter.map(|(character, _)| character),
            spacing: options.delimiter.and_then(|(_, spacing)| spacing),
            quotes: options.quotes,
            sheet: options.sheet,
            skip_lines: options.skip_lines,
            header: (options.header || options.no_header).then_some(options.header),
            columns: options.columns,
            types: options.types.into_iter().flat_map(|types| types.0).collect(),
            only_strings: options.no_types,
            decimal_mark: marks.iter().rfind(|(column, _)| column.is_none()).map(|(_, mark)| *mark),
            column_marks: marks.into_iter().filter_map(|(column, mark)| Some((column?, mark))).collect(),
            date_order: options.date_order,
            first_year: options.first_year,
            missing: options.missing,
            flat: options.flat,
            array_indexes: (options.array_indexes || options.no_array_indexes)
                .then_some(options.array_indexes),
            verbatim: options.verbatim,
        })
    }
}

/// A parser for the names of a table, which the help and the completions list.
pub(super) fn one_of<T: Copy + Send + Sync>(
    names: &'static [(&'static str, T)],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(names.iter().map(|(name, _)| *name))
        .try_map(|given| named(names, &given).ok_or("unknown name"))
}

fn named<T: Copy>(names: &[(&str, T)], given: &str) -> Option<T> {
    names.iter().find(|(name, _)| name.eq_ignore_ascii_case(given)).map(|(_, value)| *value)
}

fn name_of<T: PartialEq>(names: &[(&'static str, T)], value: T) -> &'static str {
    names.iter().find(|(_, known)| *known == value).map_or("", |(name, _)| name)
}

fn column_mark(text: &str) -> Result<(Option<String>, DecimalMark), &'static str> {
    let (column, name) = text.rsplit_once(':').map_or((None, text), |(column, name)| (Some(column), name));
    let mark =
        named(DecimalMark::NAMES, name).ok_or("give point or comma, or a column with it, as in lat:point")?;
    Ok((column.map(str::to_owned), mark))
}

fn encoding(label: &str) -> Result<Encoding, &'static str> {
    Encoding::named(label).ok_or("give a name such as utf-8, utf-16le, windows-1252 or shift_jis")
}

fn delimiter(text: &str) -> Result<(u8, Option<Spacing>), &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok((b'\t', None)),
        b"\"" | b"\n" | b"\r" => Err("a quote or a line end cannot separate cells"),
        [byte] => Ok((*byte, None)),
        _ if let Some(spacing) = named(Spacing::NAMES, text) => Ok((b' ', Some(spacing))),
        _ => Err("give one ASCII character, or \"tab\", \"spaces\" or \"wide-spaces\""),
    }
}

#[derive(Clone)]
struct ColumnTypes(Vec<(String, ColumnType)>);

/// Parses `COLUMN:TYPE,...`. Only a comma after a type separates, so a name may have commas.
fn column_types(text: &str) -> Result<ColumnTypes, String> {
    let (mut types, mut start) = (Vec::new(), 0);
    for end in text.match_indices(',').map(|(at, _)| at).chain([text.len()]) {
        let entry = text.get(start..end).and_then(|entry| entry.rsplit_once(':'));
        match entry.map(|(column, name)| (column, name, named(ColumnType::NAMES, name))) {
            Some((column, _, Some(kind))) => {
                types.push((column.to_owned(), kind));
                start = end + 1;
            }
            Some((_, name, None)) => return Err(format!("{name:?} is not a type")),
            None if end == text.len() => return Err("write COLUMN:TYPE, as in zip:string".to_owned()),
            None => {}
        }
    }
    Ok(ColumnTypes(types))
}

/// The text of a problem, with the options that may help.
pub(super) fn explain(problem: &Problem) -> String {
    let options: Vec<String> = problem.settings.iter().map(option).collect();
    if options.is_empty() {
        problem.text.clone()
    } else {
        format!("{}; see {}", problem.text, options.join(" and "))
    }
}

fn option(setting: &Setting) -> String {
    let name = match setting {
        Setting::Type(column, kind) => return with_value("--types", &format!("{column}:{}", kind.name())),
        Setting::ColumnMark(column, mark) => {
            return with_value("--decimal-mark", &format!("{column}:{}", name_of(DecimalMark::NAMES, *mark)));
        }
        Setting::Records(path) => return with_value("--records", path),
        Setting::SkipRows(kind) => return with_value("--skip-rows", name_of(RowKind::NAMES, *kind)),
        Setting::KeepRows(kind) => return with_value("--keep-rows", name_of(RowKind::NAMES, *kind)),
        Setting::MergedCells => "--merged-cells",
        Setting::Format => "--format",
        Setting::Encoding => "--encoding",
        Setting::Delimiter => "--delimiter",
        Setting::Quotes => "--quotes",
        Setting::Sheet => "--sheet",
        Setting::SkipLines => "--skip-lines",
        Setting::Header => "--header",
        Setting::Columns => "--columns",
        Setting::DecimalMark => "--decimal-mark",
        Setting::FirstYear => "--first-year",
        Setting::Missing => "--missing",
        Setting::Flat => "--flat",
    };
    name.to_owned()
}

/// The options that `chosen` has beyond `given`, as a shell needs them. It covers what a [`Doubt`](interchange::Doubt) can set.
pub(super) fn added_options(given: &ReadOptions, chosen: &ReadOptions) -> Vec<String> {
    fn new<'v, T: PartialEq>(given: &Option<T>, chosen: &'v Option<T>) -> Option<&'v T> {
        chosen.as_ref().filter(|_| given != chosen)
    }
    let flag = |is_set: &bool, name| format!("--{}{name}", if *is_set { "" } else { "no-" });
    let delimiter = |character: &u8| match (chosen.spacing, character) {
        (Some(spacing), _) => name_of(Spacing::NAMES, spacing).to_owned(),
        (None, b'\t') => "tab".to_owned(),
        (None, _) => char::from(*character).to_string(),
    };
    let values = [
        ("--encoding", new(&given.encoding, &chosen.encoding).map(|it| it.name().to_lowercase())),
        ("--records", new(&given.records, &chosen.records).cloned()),
        ("--sheet", new(&given.sheet, &chosen.sheet).cloned()),
        ("--delimiter", new(&given.delimiter, &chosen.delimiter).map(delimiter)),
        ("--quotes", new(&given.quotes, &chosen.quotes).map(|it| name_of(Quotes::NAMES, *it).to_owned())),
        ("--skip-lines", new(&given.skip_lines, &chosen.skip_lines).map(u64::to_string)),
        ("--columns", (given.columns != chosen.columns).then(|| chosen.columns.join(","))),
        (
            "--decimal-mark",
            new(&given.decimal_mark, &chosen.decimal_mark)
                .map(|it| name_of(DecimalMark::NAMES, *it).to_owned()),
        ),
        (
            "--date-order",
            new(&given.date_order, &chosen.date_order).map(|it| name_of(DateOrder::NAMES, *it).to_owned()),
        ),
        ("--first-year", new(&given.first_year, &chosen.first_year).map(u16::to_string)),
    ];
    let flags = [
        new(&given.header, &chosen.header).map(|it| flag(it, "header")),
        new(&given.array_indexes, &chosen.array_indexes).map(|it| flag(it, "array-indexes")),
        (given.row_names != chosen.row_names).then(|| "--row-names".to_owned()),
        (given.verbatim != chosen.verbatim).then(|| "--verbatim".to_owned()),
    ];
    let entries = (chosen.skip_rows.iter().skip(given.skip_rows.len()).map(|kind| Setting::SkipRows(*kind)))
        .chain(chosen.keep_rows.iter().skip(given.keep_rows.len()).map(|kind| Setting::KeepRows(*kind)))
        .chain(
            chosen
                .types
                .iter()
                .skip(given.types.len())
                .map(|(name, kind)| Setting::Type(name.clone(), *kind)),
        )
        .chain(
            chosen
                .column_marks
                .iter()
                .skip(given.column_marks.len())
                .map(|(name, mark)| Setting::ColumnMark(name.clone(), *mark)),
        );
    let values = values.into_iter().filter_map(|(name, value)| Some(with_value(name, &value?)));
    values.chain(flags.into_iter().flatten()).chain(entries.map(|entry| option(&entry))).collect()
}

/// An option with its value, as a shell needs it.
fn with_value(option: &str, value: &str) -> String {
    format!("{option}{}{}", if value.starts_with('-') { '=' } else { ' ' }, shell_word(value.as_bytes()))
}

/// `word` in the quotes that a shell needs. What a terminal would not show unchanged is escaped, as POSIX.1-2024 defines it.
pub(super) fn shell_word(word: &[u8]) -> String {
    match str::from_utf8(word) {
        Ok(text)
            if !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "_-.:,/@".contains(c)) =>
        {
            text.to_owned()
        }
        Ok(text) if !text.contains(char::is_control) => format!("'{}'", text.replace('\'', "'\\''")),
        _ => format!("$'{}'", word.escape_ascii()),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Io(error) => Failure::refused(error),
            Error::Content(problem) => Failure::refused(explain(&problem)),
            Error::Ambiguous(doubt) => Failure::refused(doubt.text),
            Error::Options(problem) => Failure::usage(explain(&problem)),
        }
    }
}
