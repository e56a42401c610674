//! Writes a workbook with one sheet, row by row. Texts are inline, so nothing is kept of a row.
//!
//! Always holds: a string is a text cell, and never a formula. A value that a spreadsheet would change is written as text, and reported.
//! What a spreadsheet cannot open is refused.

use std::fmt::Write as _;
use std::io::{self, Write};

use bson::Bson;
use protocol::literal::json::{self, Form};

use super::format::LITERAL_FORMAT;
use super::style::{DAY_MS, DAYS_MAX, EPOCH_1900};
use crate::problem::{Tally, excerpt};
use crate::zip_writer::ZipWriter;

/// The limits of Excel. It counts the characters of a cell in UTF-16.
const ROWS_MAX: u64 = 1 << 20;
const COLUMNS_MAX: usize = 1 << 14;
const CELL_CHARACTERS_MAX: usize = 32_767;
const DIGITS_MAX: usize = 15;
/// The doubles that have more digits before the point, and that JavaScript prints without an exponent.
const LONG_IDS: std::ops::Range<f64> = 1e15..1e21;
/// The number of 1 March 1900. Programs disagree about earlier days.
const FIRST_DAY: f64 = 61.0;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>\n";
const SCHEMAS: &str = "http://schemas.openxmlformats.org";

/// A position in the `cellXfs` of [`styles`].
#[derive(Clone, Copy)]
enum CellStyle {
    General,
    /// Stays text when it is edited.
    Text,
    Header,
    /// Shows all digits.
    Integer,
    Date,
    /// Text that stands for a value of another type.
    Literal,
}

/// A streaming writer of one `.xlsx` file.
pub(crate) struct SheetWriter {
    archive: ZipWriter,
    /// The number of the current row.
    line: u64,
    xml: String,
    long_numbers: Tally,
    far_dates: Tally,
}

impl SheetWriter {
    /// Fails unless a sheet can have a column with this position and name.
    pub(crate) fn check_column(position: usize, name: &str) -> io::Result<()> {
        if position >= COLUMNS_MAX {
            return Err(io::Error::other(format!(
                "a sheet holds {COLUMNS_MAX} columns, and there are more, such as {}; export fewer fields, or as JSON",
                excerpt(name)
            )));
        }
        check_length(name, name, 1)
    }

    /// Fails unless a sheet can have this many rows below its header.
    pub(crate) fn check_rows(documents: usize) -> io::Result<()> {
        if documents as u64 >= ROWS_MAX {
            return Err(io::Error::other(format!(
                "a sheet holds {} documents below its header, and there are more; export fewer, or as CSV",
                ROWS_MAX - 1
            )));
        }
        Ok(())
    }

    /// Writes all that precedes the first row of data.
    pub(crate) fn begin(columns: &[String], out: &mut dyn Write) -> io::Result<SheetWriter> {
        columns
            .iter()
            .enumerate()
            .try_for_each(|(position, name)| SheetWriter::check_column(position, name))?;
        let parts = fixed_parts().map(|(name, content)| (name, format!("{DECLARATION}{content}")));
        let archive = ZipWriter::new(&parts, "xl/worksheets/sheet1.xml")?;
        // A date in a column of the default width is shown as `###`.
        let xml = format!(
            "{DECLARATION}<worksheet xmlns=\"{SCHEMAS}/spreadsheetml/2006/main\"><sheetViews><sheetView workbookViewId=\"0\">\
            <pane ySplit=\"1\" topLeftCell=\"A2\" activePane=\"bottomLeft\" state=\"frozen\"/></sheetView></sheetViews>\
            <cols><col min=\"1\" max=\"{}\" width=\"20\" customWidth=\"1\"/></cols><sheetData><row r=\"1\">",
            columns.len().max(1)
        );
        let mut writer = SheetWriter {
            archive,
            line: 1,
            xml,
            long_numbers: Tally::default(),
            far_dates: Tally::default(),
        };
        for (position, name) in columns.iter().enumerate() {
            writer.text(position, name, name, CellStyle::Header)?;
        }
        writer.end_row(out)?;
        Ok(writer)
    }

    /// `cells` has a value or `None` for each of the `columns`.
    pub(crate) fn row(
        &mut self,
        columns: &[String],
        cells: &[Option<&Bson>],
        out: &mut dyn Write,
    ) -> io::Result<()> {
        self.line += 1;
        let _ = write!(self.xml, "<row r=\"{}\">", self.line);
        for (position, (column, cell)) in columns.iter().zip(cells).enumerate() {
            cell.map_or(Ok(()), |value| self.cell(position, column, value))?;
        }
        self.end_row(out)
    }

    /// Completes the workbook, and returns a sentence for each kind of value that has become text.
    pub(crate) fn finish(mut self, out: &mut dyn Write) -> io::Result<Vec<String>> {
        self.archive.write(b"</sheetData></worksheet>", out)?;
        self.archive.finish(out)?;
        let kinds = [
            ("numbers that a spreadsheet would round or cannot hold", &self.long_numbers),
            ("dates before March 1900 or after 9999", &self.far_dates),
        ];
        let sentence =
            |(what, cells): (&str, &Tally)| Some(format!("{what} are written as text: {}", cells.cases()?));
        Ok(kinds.into_iter().filter_map(sentence).collect())
    }

    fn end_row(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.xml.push_str("</row>");
        self.archive.write(self.xml.as_bytes(), out)?;
        self.xml.clear();
        Ok(())
    }

    fn cell(&mut self, position: usize, column: &str, value: &Bson) -> io::Result<()> {
        let as_json = || json::line(value, Form::Relaxed);
        let (stored, style) = match value {
            Bson::Null => return Ok(()),
            Bson::String(text) => return self.text(position, column, text, CellStyle::Text),
            Bson::ObjectId(id) => {
                let style = if column == "_id" { CellStyle::Literal } else { CellStyle::Text };
                return self.text(position, column, &id.to_hex(), style);
            }
            Bson::Boolean(truth) => {
                self.open_cell(position, CellStyle::General);
                let _ = write!(self.xml, " t=\"b\"><v>{}</v></c>", u8::from(*truth));
                return Ok(());
            }
            Bson::Int32(number) => (Ok(number.to_string()), CellStyle::Integer),
            Bson::Int64(number) => (exact(number.to_string()), CellStyle::Integer),
            Bson::Double(number) if number.is_normal() || *number == 0.0 => {
                (double(*number), CellStyle::General)
            }
            Bson::Double(_) => (Err(as_json()), CellStyle::General),
            Bson::Decimal128(number) => (exact(number.to_string()), CellStyle::General),
            Bson::DateTime(date) => {
                let day = date.timestamp_millis() as f64 / DAY_MS as f64 + EPOCH_1900 as f64;
                let stored = (FIRST_DAY..DAYS_MAX).contains(&day).then(|| day.to_string());
                let as_text = || date.try_to_rfc3339_string().unwrap_or_else(|_| as_json());
                (stored.ok_or_else(as_text), CellStyle::Date)
            }
            _ => return self.text(position, column, &as_json(), CellStyle::Literal),
        };
        match stored {
            Ok(number) => {
                self.open_cell(position, style);
                let _ = write!(self.xml, "><v>{number}</v></c>");
                Ok(())
            }
            Err(text) => {
                let cells = if matches!(style, CellStyle::Date) {
                    &mut self.far_dates
                } else {
                    &mut self.long_numbers
                };
                cells.add(&format!("{column}: {text}"), self.line);
                self.text(position, column, &text, CellStyle::Literal)
            }
        }
    }

    fn text(&mut self, position: usize, column: &str, text: &str, style: CellStyle) -> io::Result<()> {
        check_length(text, column, self.line)?;
        self.open_cell(position, style);
        self.xml.push_str(" t=\"inlineStr\"><is><t xml:space=\"preserve\">");
        escape(text, &mut self.xml);
        self.xml.push_str("</t></is></c>");
        Ok(())
    }

    /// Leaves the tag open for more attributes.
    fn open_cell(&mut self, position: usize, style: CellStyle) {
        self.xml.push_str("<c r=\"");
        push_letters(position, &mut self.xml);
        let _ = write!(self.xml, "{}\" s=\"{}\"", self.line, style as u8);
    }
}

fn check_length(text: &str, column: &str, line: u64) -> io::Result<()> {
    if text.len() > CELL_CHARACTERS_MAX && text.encode_utf16().count() > CELL_CHARACTERS_MAX {
        return Err(io::Error::other(format!(
            "a cell holds {CELL_CHARACTERS_MAX} characters, and {} in row {line} has more; export other columns, or as CSV",
            excerpt(column)
        )));
    }
    Ok(())
}

/// `Ok` unless `number` may be an id of which a spreadsheet would change a digit. The last digits of a fraction, as in `0.1 + 0.2`, are
/// rounding errors, and a spreadsheet must be able to calculate with such a number.
fn double(number: f64) -> Result<String, String> {
    let stored = format!("{number:?}");
    let digits = || number.abs().to_string().trim_end_matches('0').len();
    if !LONG_IDS.contains(&number.abs()) || digits() <= DIGITS_MAX {
        return Ok(stored);
    }
    Err(stored.strip_suffix(".0").unwrap_or(&stored).to_owned())
}

/// `Ok` if a spreadsheet keeps all digits of `number`.
fn exact(number: String) -> Result<String, String> {
    let digits = number.bytes().take_while(|byte| *byte != b'E').filter(u8::is_ascii_digit);
    let digits = digits.skip_while(|digit| *digit == b'0').count();
    let is_in_range = number.parse::<f64>().is_ok_and(|it| it.is_normal() || (it == 0.0 && digits == 0));
    if is_in_range && digits <= DIGITS_MAX { Ok(number) } else { Err(number) }
}

/// `A` for the first column, and `AA` for the 27th.
fn push_letters(position: usize, out: &mut String) {
    if position >= 26 {
        push_letters(position / 26 - 1, out);
    }
    out.push(char::from(b'A' + (position % 26) as u8));
}

/// A character that XML cannot have becomes `_x0001_` or the like (`ST_Xstring`), and so does the underscore of text in that form.
fn escape(text: &str, out: &mut String) {
    let is_forbidden = |c: char| matches!(c, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}');
    let looks_escaped = |rest: &str| {
        rest.strip_prefix("_x").and_then(|rest| rest.split_at_checked(4)).is_some_and(|(hex, after)| {
            hex.bytes().all(|byte| byte.is_ascii_hexdigit())
                && after.starts_with(|c| c == '_' || is_forbidden(c))
        })
    };
    for (at, character) in text.char_indices() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            // A parser turns a literal one into a line feed.
            '\r' => out.push_str("&#13;"),
            '_' if text.get(at..).is_some_and(looks_escaped) => out.push_str("_x005F_"),
            _ if is_forbidden(character) => out.push_str(&format!("_x{:04X}_", u32::from(character))),
            _ => out.push(character),
        }
    }
}

/// All parts but the sheet, with their names.
fn fixed_parts() -> [(&'static str, String); 5] {
    let kind = |part: &str, kind: &str| {
        format!(
            "<Override PartName=\"/xl/{part}.xml\" \
            ContentType=\"application/vnd.openxmlformats-officedocument.spreadsheetml.{kind}+xml\"/>"
        )
    };
    let link = |number: u8, kind: &str, target: &str| {
        format!(
            "<Relationship Id=\"rId{number}\" Type=\"{SCHEMAS}/officeDocument/2006/relationships/{kind}\" Target=\"{target}\"/>"
        )
    };
    let links = |links: String| {
        format!("<Relationships xmlns=\"{SCHEMAS}/package/2006/relationships\">{links}</Relationships>")
    };
    let kinds = format!(
        "<Types xmlns=\"{SCHEMAS}/package/2006/content-types\">\
        <Default Extension=\"rels\" ContentType=\"application/vnd.openxmlformats-package.relationships+xml\"/>\
        <Default Extension=\"xml\" ContentType=\"application/xml\"/>{}{}{}</Types>",
        kind("workbook", "sheet.main"),
        kind("worksheets/sheet1", "worksheet"),
        kind("styles", "styles"),
    );
    let workbook = format!(
        "<workbook xmlns=\"{SCHEMAS}/spreadsheetml/2006/main\" xmlns:r=\"{SCHEMAS}/officeDocument/2006/relationships\">\
        <bookViews><workbookView/></bookViews><sheets><sheet name=\"Documents\" sheetId=\"1\" r:id=\"rId1\"/></sheets></workbook>"
    );
    [
        ("[Content_Types].xml", kinds),
        ("_rels/.rels", links(link(1, "officeDocument", "xl/workbook.xml"))),
        ("xl/workbook.xml", workbook),
        (
            "xl/_rels/workbook.xml.rels",
            links(link(1, "worksheet", "worksheets/sheet1.xml") + &link(2, "styles", "styles.xml")),
        ),
        ("xl/styles.xml", styles()),
    ]
}

fn styles() -> String {
    // The number format and the font of each `CellStyle`.
    let cells = [(0, 0), (49, 0), (49, 1), (1, 0), (164, 0), (165, 0)].map(|(format, font)| {
        format!(
            "<xf numFmtId=\"{format}\" fontId=\"{font}\" fillId=\"0\" borderId=\"0\" xfId=\"0\" applyNumberFormat=\"1\" applyFont=\"1\"/>"
        )
    });
    let font = "<sz val=\"11\"/><name val=\"Calibri\"/>";
    format!(
        "<styleSheet xmlns=\"{SCHEMAS}/spreadsheetml/2006/main\"><numFmts count=\"2\">\
        <numFmt numFmtId=\"164\" formatCode=\"yyyy\\-mm\\-dd\\ hh:mm:ss\"/><numFmt numFmtId=\"165\" formatCode=\"{LITERAL_FORMAT}\"/>\
        </numFmts><fonts count=\"2\"><font>{font}</font><font><b/>{font}</font></fonts>\
        <fills count=\"2\"><fill><patternFill patternType=\"none\"/></fill><fill><patternFill patternType=\"gray125\"/></fill></fills>\
        <borders count=\"1\"><border><left/><right/><top/><bottom/><diagonal/></border></borders>\
        <cellStyleXfs count=\"1\"><xf numFmtId=\"0\" fontId=\"0\" fillId=\"0\" borderId=\"0\"/></cellStyleXfs>\
        <cellXfs count=\"{}\">{}</cellXfs>\
        <cellStyles count=\"1\"><cellStyle name=\"Normal\" xfId=\"0\" builtinId=\"0\"/></cellStyles></styleSheet>",
        cells.len(),
        cells.concat()
    )
}
