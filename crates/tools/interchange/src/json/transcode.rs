//! Converts the text of one JSON value to BSON in one pass.
//!
//! It accepts what [`protocol::literal`] accepts. That parser builds a tree, which is several times slower, so it gets only the
//! tokens that plain JSON lacks, and explains syntax errors. One difference is intended: an integer beyond 64 bits becomes a decimal.

use std::ops::Range;

use bson::RawDocumentBuf;
use bson::spec::ElementType;
use protocol::literal::{self, DEPTH_MAX, Parser};

use super::extended;
use crate::number;
use crate::problem::Problem;
use crate::raw::RawWriter;

/// The buffers that all records share.
#[derive(Default)]
pub(crate) struct Transcoder {
    out: RawWriter,
    names: Vec<Range<usize>>,
    /// A number that has lost digits. The caller takes it.
    pub(super) rounded: Option<String>,
}

impl Transcoder {
    pub(super) fn document(&mut self, text: &str) -> Result<RawDocumentBuf, Problem> {
        match self.convert(text) {
            Ok(ElementType::EmbeddedDocument) => self.out.finish(),
            outcome => Err(Problem::new(match (literal::parse_document(text), outcome) {
                (Err(error), _) => error.render(text),
                (_, Err(Some(reason))) => reason,
                _ => "expected a document {...}".to_owned(),
            })),
        }
    }

    /// The type and the bytes of any value. `None` if it is invalid, or if a number would lose digits.
    pub(crate) fn value(&mut self, text: &str) -> Option<(ElementType, &[u8])> {
        let kind = self.convert(text).ok().filter(|_| self.rounded.is_none())?;
        Some((kind, self.out.written(0..self.out.position())))
    }

    fn convert(&mut self, text: &str) -> Outcome<ElementType> {
        self.out.truncate(0);
        self.names.clear();
        self.rounded = None;
        let mut pass = Pass { text, at: 0, depth: 0, shared: self };
        let kind = pass.value()?;
        if pass.peek()?.is_some() { Err(None) } else { Ok(kind) }
    }
}

/// The error has a reason unless it is one of syntax.
type Outcome<T> = Result<T, Option<String>>;

struct Pass<'p> {
    text: &'p str,
    at: usize,
    depth: usize,
    shared: &'p mut Transcoder,
}

impl<'p> Pass<'p> {
    fn rest(&self) -> &'p [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    /// Lets the full parser read the next token.
    fn delegate<T>(&mut self, read: fn(&mut Parser<'p>) -> Result<T, literal::ParseError>) -> Outcome<T> {
        let mut parser = Parser::new(self.text.get(self.at..).ok_or(None)?);
        let token = read(&mut parser).map_err(|_| None)?;
        self.at += parser.position();
        Ok(token)
    }

    /// The next byte after spaces and comments.
    fn peek(&mut self) -> Outcome<Option<u8>> {
        loop {
            match self.rest().first() {
                Some(b' ' | b'\t' | b'\r' | b'\n') => self.at += 1,
                Some(b'/' | ..b' ' | 0x80..) => {
                    self.delegate(Parser::peek)?;
                    return Ok(self.rest().first().copied());
                }
                next => return Ok(next.copied()),
            }
        }
    }

    fn eat(&mut self, wanted: u8) -> Outcome<bool> {
        let is_found = self.peek()? == Some(wanted);
        self.at += usize::from(is_found);
        Ok(is_found)
    }

    /// Consumes a comma, unless `close` comes next.
    fn separator(&mut self, close: u8) -> Outcome<()> {
        if self.eat(b',')? || self.peek()? == Some(close) { Ok(()) } else { Err(None) }
    }

    fn value(&mut self) -> Outcome<ElementType> {
        self.peek()?;
        let out = &mut self.shared.out;
        let (length, kind) = match self.text.as_bytes().get(self.at..).unwrap_or_default() {
            [b'"', ..] => {
                let start = out.open();
                self.string()?;
                return Ok(self.shared.out.close_string(start));
            }
            [open @ (b'{' | b'['), ..] if self.depth < DEPTH_MAX => {
                self.depth += 1;
                let kind = if *open == b'{' { self.object() } else { self.array() };
                self.depth -= 1;
                return kind;
            }
            [b'{' | b'[', ..] => return Err(None),
            [b't', b'r', b'u', b'e', ..] => (4, out.boolean(true)),
            [b'f', b'a', b'l', b's', b'e', ..] => (5, out.boolean(false)),
            [b'n', b'u', b'l', b'l', ..] => (4, ElementType::Null),
            [b'0'..=b'9', ..] | [b'-', b'0'..=b'9', ..] => return self.number(),
            _ => return self.other_value(),
        };
        self.at += length;
        Ok(kind)
    }

    fn other_value(&mut self) -> Outcome<ElementType> {
        let value = self.delegate(Parser::value)?;
        self.shared.out.value(value).ok_or(None)
    }

    fn object(&mut self) -> Outcome<ElementType> {
        let (text_start, start, first_name) = (self.at, self.shared.out.open(), self.shared.names.len());
        self.at += 1;
        while !self.eat(b'}')? {
            let element = self.name()?;
            if !self.eat(b':')? {
                return Err(None);
            }
            let kind = self.value()?;
            self.shared.out.set_type(element, kind);
            self.separator(b'}')?;
        }
        let Transcoder { out, names, .. } = &mut *self.shared;
        out.close(start);
        let own = names.get_mut(first_name..).unwrap_or_default();
        let is_special = own.first().is_some_and(|name| out.written(name.clone()).starts_with(b"$"));
        let order = |a: &Range<usize>, b: &Range<usize>| {
            a.len().cmp(&b.len()).then_with(|| out.written(a.clone()).cmp(out.written(b.clone())))
        };
        own.sort_unstable_by(order);
        if !own.is_sorted_by(|a, b| order(a, b).is_lt()) {
            return Err(None);
        }
        names.truncate(first_name);
        if !is_special {
            return Ok(ElementType::EmbeddedDocument);
        }
        extended::interpret(out, start, self.text.get(text_start..self.at).ok_or(None)?).map_err(Some)
    }

    /// Begins an element with the next name, and returns its position.
    fn name(&mut self) -> Outcome<usize> {
        let element = self.shared.out.position();
        self.shared.out.append(&[0]);
        match self.peek()? {
            Some(b'"') => self.string()?,
            Some(b'\'') => self.other_string()?,
            Some(b'0'..=b'9') => {
                let digits = self.rest().split(|byte| !byte.is_ascii_digit()).next().unwrap_or_default();
                self.shared.out.append(digits);
                self.at += digits.len();
            }
            _ => {
                let name = self.delegate(Parser::identifier)?.ok_or(None)?;
                self.shared.out.append(name.as_bytes());
            }
        }
        let name = element + 1..self.shared.out.position();
        if self.shared.out.written(name.clone()).contains(&0) {
            return Err(None);
        }
        self.shared.out.append(&[0]);
        self.shared.names.push(name);
        Ok(element)
    }

    fn array(&mut self) -> Outcome<ElementType> {
        let (start, mut index) = (self.shared.out.open(), 0);
        self.at += 1;
        while !self.eat(b']')? {
            let element = self.shared.out.index(index);
            let kind = self.value()?;
            self.shared.out.set_type(element, kind);
            self.separator(b']')?;
            index += 1;
        }
        self.shared.out.close(start);
        Ok(ElementType::Array)
    }

    /// Appends the characters of a string in double quotes.
    fn string(&mut self) -> Outcome<()> {
        let (text_start, start) = (self.at, self.shared.out.position());
        self.at += 1;
        loop {
            let rest = self.rest();
            let (plain, special) = rest.split_at(memchr::memchr3(b'"', b'\\', b'\n', rest).ok_or(None)?);
            self.shared.out.append(plain);
            self.at += plain.len();
            if special.starts_with(b"\"") {
                self.at += 1;
                return Ok(());
            }
            let Some((character, length)) = escape(special) else {
                self.at = text_start;
                self.shared.out.truncate(start);
                return self.other_string();
            };
            self.shared.out.append(character.encode_utf8(&mut [0; 4]).as_bytes());
            self.at += length;
        }
    }

    fn other_string(&mut self) -> Outcome<()> {
        let text = self.delegate(Parser::string)?;
        self.shared.out.append(text.as_bytes());
        Ok(())
    }

    fn number(&mut self) -> Outcome<ElementType> {
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'+');
        let length = self.rest().iter().take_while(is_part).count();
        let token = self.text.get(self.at..self.at + length).ok_or(None)?;
        let out = &mut self.shared.out;
        let kind = if let Ok(integer) = token.parse() {
            out.integer(integer)
        } else if token.bytes().skip(1).all(|byte| byte.is_ascii_digit())
            && let Ok(decimal) = token.parse()
        {
            out.decimal(decimal)
        } else if let Ok(double) = token.parse::<f64>() {
            if !number::fits_double(token) {
                self.shared.rounded.get_or_insert_with(|| token.to_owned());
            }
            out.double(double)
        } else {
            return self.other_value();
        };
        self.at += length;
        Ok(kind)
    }
}

/// The character and the length of the escape of plain JSON at the start of `bytes`.
fn escape(bytes: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |code, digit| Some(code * 16 + char::from(*digit).to_digit(16)? as u16))
    };
    let character = match bytes.strip_prefix(b"\\")?.first()? {
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        b'n' => '\n',
        b't' => '\t',
        b'r' => '\r',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'u' => {
            let character = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
        _ => return None,
    };
    Some((character, 2))
}
