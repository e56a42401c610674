//! Generated tables, saved in the ways in which programs and people save them. `PSDB_FILE_ROUNDS` asks for more of them, and
//! `PSDB_FILE_SEED` is the first seed.
//!
//! A file gives exactly its table, or it is refused. It may be refused only if it has a trait with two readings, and then one of the
//! offered readings gives its table.

use std::collections::BTreeMap;

use bson::Bson;
use fastrand::Rng;
use interchange::{Error, ReadOptions, Source};

use crate::support::read_source;

const PEOPLE: &[&str] = &["Ada", "Bob", "Zoë", "Jürgen", "Mary Ann", "O'Neil", "Total Recall", "Smith, John"];
const TURKISH: &[&str] = &["Ayşe", "Meyer", "Smith", "Çağla"];
const NOTES: &[&str] =
    &["fine", "a;b", "x|y", "5\" pipe", "say \"hi\", twice", "two\nlines", "a\tb", "see #4"];
const TAGS: &[&str] = &["rust", "go", "zig", "#sale", "# pending", "//cdn"];

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Text(String),
    Number(f64),
    Bool(bool),
}

type Table = Vec<BTreeMap<String, Value>>;

/// How one file is saved.
#[derive(Debug)]
struct Style {
    delimiter: char,
    has_decimal_comma: bool,
    groups_thousands: bool,
    quotes_all: bool,
    line_end: &'static str,
    encoding: &'static str,
}

impl Style {
    fn draw(rng: &mut Rng) -> Style {
        let delimiter = pick(rng, &[',', ',', ';', '\t', '|']);
        Style {
            delimiter,
            has_decimal_comma: rng.u8(..4) < if delimiter == ';' { 3 } else { 1 },
            groups_thousands: rng.bool(),
            quotes_all: rng.u8(..5) == 0,
            line_end: pick(rng, &["\n", "\r\n", "\r"]),
            encoding: pick(
                rng,
                &["utf-8", "utf-8", "utf-8", "marked utf-8", "marked utf-16", "windows-1252", "windows-1254"],
            ),
        }
    }

    /// `units` divided by 10 to the power of `scale`.
    fn number(&self, units: u32, scale: u32) -> (String, Value) {
        let (mark, separator) = if self.has_decimal_comma { (',', '.') } else { ('.', ',') };
        let divisor = 10_u32.pow(scale);
        let mut text = (units / divisor).to_string();
        for at in (1..text.len()).rev().skip(2).step_by(3).filter(|_| self.groups_thousands) {
            text.insert(at, separator);
        }
        if scale > 0 {
            text += &format!("{mark}{:01$}", units % divisor, scale as usize);
        }
        (text, Value::Number(f64::from(units) / f64::from(divisor)))
    }

    fn cell(&self, rng: &mut Rng, column: &str, row: u32) -> (String, Value) {
        let text = |text: &str| (text.to_owned(), Value::Text(text.to_owned()));
        match column {
            "id" => (row.to_string(), Value::Number(row.into())),
            "name" => text(pick(rng, if self.encoding == "windows-1254" { TURKISH } else { PEOPLE })),
            "note" => text(pick(rng, NOTES)),
            "tag" => text(pick(rng, TAGS)),
            "zip" => text(&format!("0{}", rng.u32(1000..10_000))),
            "day" => text(&format!("2024-{:02}-{:02}", rng.u8(1..13), rng.u8(1..29))),
            "price" => self.number(rng.u32(1..300_000), 2),
            "weight" => self.number(rng.u32(500..20_000), 3),
            "stock" => self.number(rng.u32(..1_200_000) >> (4 * rng.u8(..3)), 0),
            _ if rng.bool() => ("true".to_owned(), Value::Bool(true)),
            _ => ("FALSE".to_owned(), Value::Bool(false)),
        }
    }

    fn line(&self, cells: &[String]) -> String {
        let quote = |cell: &String| match self.quotes_all || cell.contains([self.delimiter, '"', '\n']) {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.clone(),
        };
        cells.iter().map(quote).collect::<Vec<_>>().join(&self.delimiter.to_string()) + self.line_end
    }

    fn bytes(&self, text: &str) -> Vec<u8> {
        match self.encoding {
            "marked utf-8" => format!("\u{feff}{text}").into(),
            "marked utf-16" => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            label => encoding_rs::Encoding::for_label(label.as_bytes()).expect("known").encode(text).0.into(),
        }
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// As in `1.250` and `52,520`, which are numbers with either decimal mark.
fn fits_both_marks(cell: &str) -> bool {
    cell.split_once(['.', ','])
        .is_some_and(|(before, after)| before.len() <= 3 && before != "0" && after.len() == 3)
}

/// The bytes of a file, its table, and whether it has a trait with two readings.
fn generate(rng: &mut Rng) -> (Vec<u8>, Table, bool) {
    let style = Style::draw(rng);
    let mut columns = vec!["id", "name", "note", "tag", "zip", "day", "price", "weight", "stock", "active"];
    rng.shuffle(&mut columns);
    columns.truncate(rng.usize(2..7));
    // The longest tables go beyond the rows from which the layout is found.
    let length = pick(rng, &[2, 3, 5, 12, 40, 260]);
    let rows: Vec<Vec<_>> =
        (1..=length).map(|row| columns.iter().map(|column| style.cell(rng, column, row)).collect()).collect();
    let has_header = rng.u8(..8) > 0;
    let mut is_ambiguous = !has_header;
    let mut text = String::new();
    if has_header {
        text += &match rng.u8(..8) {
            0 => format!("# exported today{}", style.line_end),
            1 => format!("Report of March{0}{0}", style.line_end),
            2 => format!(
                "Report of March{}{}",
                style.delimiter.to_string().repeat(columns.len() - 1),
                style.line_end
            ),
            3 => format!("sep={}{}", style.delimiter, style.line_end),
            _ => String::new(),
        };
        text += &style.line(&columns.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
    }
    let has_marks = !style.quotes_all && columns[0] == "tag";
    let comment_after = (!has_marks && rng.u8(..10) == 0).then(|| rng.usize(..rows.len()));
    for (position, row) in rows.iter().enumerate() {
        text += &style.line(&row.iter().map(|(cell, _)| cell.clone()).collect::<Vec<_>>());
        is_ambiguous |= has_marks && row[0].0.starts_with(['#', '/']);
        if comment_after == Some(position) {
            text += &format!("# paused{}", style.line_end);
            is_ambiguous = true;
        }
        text += if rng.u8(..40) == 0 { style.line_end } else { "" };
    }
    for (position, column) in columns.iter().enumerate() {
        let marked = rows.iter().map(|row| row[position].0.as_str()).filter(|cell| cell.contains(['.', ',']));
        let (mut marked, is_numeric) = (marked.peekable(), ["price", "weight", "stock"].contains(column));
        is_ambiguous |= is_numeric && marked.peek().is_some() && marked.all(fits_both_marks);
    }
    is_ambiguous |= style.encoding.starts_with("windows") && !text.is_ascii();
    // The two quotes of a cell with a line end could be inch marks.
    is_ambiguous |= text.contains("two\nlines") && columns.len() == 2;
    let name = |at: usize| if has_header { columns[at].to_owned() } else { format!("column{}", at + 1) };
    let table = rows
        .iter()
        .map(|row| row.iter().enumerate().map(|(at, (_, value))| (name(at), value.clone())).collect());
    (style.bytes(&text), table.collect(), is_ambiguous)
}

/// `None` if a record is refused.
fn table_of(bytes: &[u8], options: &ReadOptions) -> Result<Option<Table>, Error> {
    let outcome = read_source(Source::from_bytes(bytes.to_vec()), "a.csv", options)?;
    let value = |value: Bson| match value {
        Bson::String(text) => Value::Text(text),
        Bson::Boolean(truth) => Value::Bool(truth),
        Bson::Int32(number) => Value::Number(number.into()),
        other => Value::Number(other.as_f64().unwrap_or(f64::NAN)),
    };
    let rows = outcome
        .documents
        .into_iter()
        .map(|document| document.into_iter().map(|(name, it)| (name, value(it))).collect());
    Ok(outcome.rejected.is_empty().then(|| rows.collect()))
}

/// Whether the options give `table`, by themselves or through the readings that are offered.
fn leads_to(table: &Table, bytes: &[u8], options: &ReadOptions) -> bool {
    match table_of(bytes, options) {
        Err(Error::Ambiguous(doubt)) => {
            doubt.readings.iter().any(|reading| leads_to(table, bytes, &reading.options))
        }
        read => read.ok().flatten().as_ref() == Some(table),
    }
}

#[test]
fn a_file_is_read_rightly_or_refused_with_its_readings() {
    let setting =
        |name, usual: u64| std::env::var(name).map_or(usual, |text| text.parse().expect("a number"));
    let (first, rounds) = (setting("PSDB_FILE_SEED", 0), setting("PSDB_FILE_ROUNDS", 600));
    let (mut faults, mut refused) = (Vec::new(), 0);
    for seed in first..first + rounds {
        let (bytes, table, is_ambiguous) = generate(&mut Rng::with_seed(seed));
        let fault = match table_of(&bytes, &ReadOptions::default()) {
            Ok(Some(read)) if read == table => continue,
            Ok(read) => format!("misread as {:?}", read.map(|rows| rows.first().cloned())),
            Err(Error::Ambiguous(doubt)) if !is_ambiguous => format!("has one reading, but {}", doubt.text),
            Err(Error::Ambiguous(_)) if leads_to(&table, &bytes, &ReadOptions::default()) => {
                refused += 1;
                continue;
            }
            Err(Error::Ambiguous(doubt)) => format!("no reading is right: {}", doubt.text),
            Err(other) => format!("{other:?}"),
        };
        let start: String = String::from_utf8_lossy(&bytes).replace('\0', "").chars().take(160).collect();
        faults.push(format!("seed {seed}: {fault}\n    {start:?}"));
    }
    assert!(faults.is_empty(), "{} faults\n{}", faults.len(), faults[..faults.len().min(30)].join("\n"));
    assert!(refused > rounds / 10 && refused < rounds / 2, "{refused} of {rounds} were refused");
}
