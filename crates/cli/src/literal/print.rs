//! Prints values for people as shell literals: on one line if they fit, and otherwise indented.
//!
//! The shell and the demo use it. The output parses to the same value through [`super::parse`], except for the
//! deprecated DBPointer, which has no literal. The caller passes a [`Palette`], so that output to pipes has no colours.

use std::fmt::Write as _;

use bson::{Bson, Document, Regex, Timestamp};
use nu_ansi_term::{Color, Style};
use protocol::literal::json::{self, uuid_text};
use protocol::literal::{date, is_name_start, parse};

/// The colours for the parts of a document.
#[derive(Clone, Copy, Debug, Default)]
pub struct Palette {
    name: Style,
    text: Style,
    number: Style,
    other: Style,
}

impl Palette {
    /// A palette without escape sequences, for pipes, files and tests.
    pub fn plain() -> Palette {
        Palette::default()
    }

    /// Colours that are legible on dark and light terminals.
    pub fn coloured() -> Palette {
        Palette {
            name: Style::default(),
            text: Color::Green.normal(),
            number: Color::Yellow.normal(),
            other: Color::Cyan.normal(),
        }
    }
}

/// Formats `value`, with line breaks in documents and arrays that do not fit into `width` columns.
pub fn pretty(value: &Bson, width: usize, palette: Palette) -> String {
    let mut out = String::new();
    Printer { width, palette, out: &mut out }.value(value, 0, 0);
    out
}

/// Formats `value` on one line without colours.
pub fn line(value: &Bson) -> String {
    pretty(value, usize::MAX, Palette::plain())
}

/// Formats `document` on one line without colours.
pub fn document_line(document: &Document) -> String {
    line(&Bson::Document(document.clone()))
}

struct Printer<'o> {
    width: usize,
    palette: Palette,
    out: &'o mut String,
}

impl Printer<'_> {
    /// Writes `value` at indentation `indent`, when `used` columns of the line are occupied.
    fn value(&mut self, value: &Bson, indent: usize, used: usize) {
        match value {
            Bson::Document(document) => self.document(document, indent, used),
            Bson::Array(values) => self.array(values, indent, used),
            scalar => {
                let style = match scalar {
                    Bson::String(_) => self.palette.text,
                    Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) | Bson::Decimal128(_) => {
                        self.palette.number
                    }
                    _ => self.palette.other,
                };
                self.styled(style, &scalar_text(scalar));
            }
        }
    }

    fn document(&mut self, document: &Document, indent: usize, used: usize) {
        if document.is_empty() {
            self.out.push_str("{}");
            return;
        }
        let broken = !self.fits(&Bson::Document(document.clone()), indent.max(used));
        self.out.push('{');
        for (index, (name, value)) in document.iter().enumerate() {
            self.gap(index, broken, indent, " ");
            let name = field_name(name);
            self.styled(self.palette.name, &name);
            self.out.push_str(": ");
            self.value(value, indent + 2, indent + 4 + name.chars().count());
        }
        self.close('}', broken, indent, " ");
    }

    fn array(&mut self, values: &[Bson], indent: usize, used: usize) {
        if values.is_empty() {
            self.out.push_str("[]");
            return;
        }
        let broken = !self.fits(&Bson::Array(values.to_vec()), indent.max(used));
        self.out.push('[');
        for (index, value) in values.iter().enumerate() {
            self.gap(index, broken, indent, "");
            self.value(value, indent + 2, indent + 2);
        }
        self.close(']', broken, indent, "");
    }

    /// Writes the separator before the element `index`.
    fn gap(&mut self, index: usize, broken: bool, indent: usize, padding: &str) {
        if index > 0 {
            self.out.push(',');
        }
        if broken {
            let _ = write!(self.out, "\n{:1$}", "", indent + 2);
        } else {
            self.out.push_str(if index > 0 { " " } else { padding });
        }
    }

    fn close(&mut self, bracket: char, broken: bool, indent: usize, padding: &str) {
        if broken {
            let _ = write!(self.out, "\n{:indent$}", "");
        } else {
            self.out.push_str(padding);
        }
        self.out.push(bracket);
    }

    /// Whether `value` fits on a line of which `used` columns are occupied.
    fn fits(&self, value: &Bson, used: usize) -> bool {
        let mut left = self.width.saturating_sub(used);
        self.width == usize::MAX || consume(value, &mut left)
    }

    fn styled(&mut self, style: Style, text: &str) {
        if style == Style::default() {
            self.out.push_str(text);
        } else {
            let _ = write!(self.out, "{}", style.paint(text));
        }
    }
}

/// Subtracts the width of `value` from `left`. Returns false as soon as it does not fit.
fn consume(value: &Bson, left: &mut usize) -> bool {
    let mut take = |columns: usize| {
        let enough = columns <= *left;
        *left = left.saturating_sub(columns);
        enough
    };
    match value {
        Bson::Document(document) => {
            take(4)
                && document.iter().all(|(name, value)| {
                    let columns = field_name(name).chars().count() + 4;
                    let enough = columns <= *left;
                    *left = left.saturating_sub(columns);
                    enough && consume(value, left)
                })
        }
        Bson::Array(values) => {
            take(2)
                && values.iter().all(|value| {
                    let enough = 2 <= *left;
                    *left = left.saturating_sub(2);
                    enough && consume(value, left)
                })
        }
        scalar => take(scalar_text(scalar).chars().count()),
    }
}

/// Formats a field name, with quotes only if it needs them.
fn field_name(name: &str) -> String {
    let plain = name.starts_with(is_name_start) && name.chars().all(|c| is_name_start(c) || c.is_numeric());
    if plain { name.to_owned() } else { quoted(name) }
}

fn quoted(text: &str) -> String {
    let mut out = String::new();
    json::write_string(text, &mut out);
    out
}

/// Formats a value that is neither a document nor an array.
pub fn scalar_text(value: &Bson) -> String {
    match value {
        Bson::String(text) => quoted(text),
        Bson::Double(number) => json::double_text(*number),
        Bson::Int32(number) => number.to_string(),
        Bson::Int64(number) if i32::try_from(*number).is_ok() => format!("NumberLong({number})"),
        Bson::Int64(number) => number.to_string(),
        Bson::Decimal128(number) => format!("NumberDecimal(\"{number}\")"),
        Bson::Boolean(truth) => truth.to_string(),
        Bson::Null => "null".to_owned(),
        Bson::Undefined => "undefined".to_owned(),
        Bson::MinKey => "MinKey()".to_owned(),
        Bson::MaxKey => "MaxKey()".to_owned(),
        Bson::ObjectId(id) => format!("ObjectId(\"{}\")", id.to_hex()),
        Bson::DateTime(when) => match date::write(*when) {
            Some(text) => format!("ISODate(\"{text}\")"),
            None => format!("Date({})", when.timestamp_millis()),
        },
        Bson::Timestamp(Timestamp { time, increment }) => format!("Timestamp({time}, {increment})"),
        Bson::Binary(binary) => match uuid_text(binary) {
            Some(uuid) => format!("UUID(\"{uuid}\")"),
            None => {
                format!("BinData({}, \"{}\")", u8::from(binary.subtype), json::base64(&binary.bytes))
            }
        },
        Bson::RegularExpression(regex) => regex_text(regex),
        Bson::JavaScriptCode(code) => format!("Code({})", quoted(code)),
        Bson::JavaScriptCodeWithScope(code) => {
            format!("Code({}, {})", quoted(&code.code), document_line(&code.scope))
        }
        Bson::Symbol(symbol) => format!("Symbol({})", quoted(symbol)),
        other => printable(&other.to_string()),
    }
}

/// Formats a regular expression as `/pattern/options` if that parses to the same value and has no control characters,
/// and otherwise with the constructor.
fn regex_text(regex: &Regex) -> String {
    let value = Bson::RegularExpression(regex.clone());
    let slashes = format!("/{}/{}", regex.pattern.as_str().replace('/', "\\/"), regex.options.as_str());
    if !slashes.contains(char::is_control) && parse(&slashes).as_ref() == Ok(&value) {
        return slashes;
    }
    match regex.options.as_str() {
        "" => format!("RegExp({})", quoted(regex.pattern.as_str())),
        options => format!("RegExp({}, {})", quoted(regex.pattern.as_str()), quoted(options)),
    }
}

/// Escapes control characters other than line breaks and tabs, with which a name could give commands to the terminal.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character.is_control() && !matches!(character, '\n' | '\t') {
            true => out.extend(character.escape_default()),
            false => out.push(character),
        }
    }
    out
}
