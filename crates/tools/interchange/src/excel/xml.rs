//! Walks the XML of a workbook's parts. Names are compared without their prefixes, which differ between writers.

use std::io::{BufReader, Read, Take};

use quick_xml::XmlVersion;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};

use crate::buffer::RECORD_BYTES_MAX;
use crate::problem::{Error, excerpt};
use crate::source::Source;
use crate::zip::Entry;

/// Longest opening tag. The parser keeps the names of all open elements.
const TAG_BYTES_MAX: usize = 64 << 10;
/// A part may have this many bytes, or this multiple of the whole file. Deflate shrinks a real sheet to about a tenth.
const PART_BYTES_FREE: u64 = 256 << 20;
const PART_RATIO_MAX: u64 = 100;

/// An opening or a closing tag.
pub(super) enum Tag<'t> {
    Open(BytesStart<'t>),
    Close(quick_xml::events::BytesEnd<'t>),
    /// Anything else.
    Other,
}

/// A position in one part.
pub(super) struct Xml<'a> {
    /// The limit bounds the memory of one event.
    reader: quick_xml::Reader<Take<BufReader<Box<dyn Read + 'a>>>>,
    buffer: Vec<u8>,
    depth: usize,
}

impl<'a> Xml<'a> {
    pub(super) fn open(source: &'a mut Source, entry: &Entry) -> Result<Xml<'a>, Error> {
        if entry.bytes > PART_BYTES_FREE.max(source.complete()?.saturating_mul(PART_RATIO_MAX)) {
            let (name, bytes) = (excerpt(&entry.name), entry.bytes);
            return Err(Error::content(format!(
                "{name} unpacks to {bytes} bytes, more than {PART_RATIO_MAX} times the workbook; save the sheet as CSV"
            )));
        }
        // The stated length may be false. Asking for one more byte compares the checksum.
        let part: Box<dyn Read> = Box::new(entry.open(source)?.take(entry.bytes.saturating_add(1)));
        let mut reader = quick_xml::Reader::from_reader(BufReader::with_capacity(1 << 16, part).take(0));
        reader.config_mut().expand_empty_elements = true;
        Ok(Xml { reader, buffer: Vec::new(), depth: 0 })
    }

    fn event(&mut self) -> Result<Event<'_>, Error> {
        self.buffer.clear();
        self.reader.get_mut().set_limit(RECORD_BYTES_MAX as u64);
        let event = self.reader.read_event_into(&mut self.buffer).map_err(damaged)?;
        match &event {
            Event::Start(tag) if tag.len() > TAG_BYTES_MAX => {
                return Err(damaged(format!("a tag is longer than {TAG_BYTES_MAX} bytes")));
            }
            Event::Start(_) if self.depth >= base::limits::NESTING_MAX => {
                return Err(damaged("it is nested too deeply"));
            }
            Event::Start(_) => self.depth += 1,
            Event::End(_) => self.depth = self.depth.saturating_sub(1),
            Event::Eof if self.depth > 0 => {
                return Err(damaged("a part ends early, or has a text that is too long"));
            }
            _ => {}
        }
        Ok(event)
    }

    /// `None` at the end of the part.
    pub(super) fn next(&mut self) -> Result<Option<Tag<'_>>, Error> {
        Ok(match self.event()? {
            Event::Start(tag) => Some(Tag::Open(tag)),
            Event::End(tag) => Some(Tag::Close(tag)),
            Event::Eof => None,
            _ => Some(Tag::Other),
        })
    }

    /// Reads the rest of the element that was opened last, and appends its text. If `is_rich`, that is only the text in `t` elements,
    /// without the phonetic readings in `rPh`.
    pub(super) fn text(&mut self, is_rich: bool, out: &mut String) -> Result<(), Error> {
        let (depth, start) = (self.depth, out.len());
        let (mut is_wanted, mut is_phonetic) = (!is_rich, false);
        while self.depth >= depth.max(1) {
            match self.event()? {
                Event::Start(tag) if is_rich => {
                    is_phonetic |= tag.local_name().as_ref() == b"rPh";
                    is_wanted = !is_phonetic && tag.local_name().as_ref() == b"t";
                }
                Event::End(tag) if is_rich => {
                    is_phonetic &= tag.local_name().as_ref() != b"rPh";
                    is_wanted = false;
                }
                Event::Text(text) if is_wanted => out.push_str(&text.xml10_content().map_err(damaged)?),
                Event::CData(text) if is_wanted => out.push_str(&text.xml10_content().map_err(damaged)?),
                Event::GeneralRef(name) if is_wanted => match name.resolve_char_ref().map_err(damaged)? {
                    Some(character) => out.push(character),
                    None => {
                        let text = resolve_xml_entity(&name.decode().map_err(damaged)?);
                        out.push_str(text.ok_or_else(|| damaged("it has an unknown entity"))?);
                    }
                },
                _ => {}
            }
            if out.len() - start > RECORD_BYTES_MAX {
                return Err(damaged(format!("a cell is longer than {RECORD_BYTES_MAX} bytes")));
            }
        }
        if out.get(start..).is_some_and(|text| text.contains("_x")) {
            let escaped = out.split_off(start);
            unescape(&escaped, out);
        }
        Ok(())
    }
}

/// Replaces `_x000D_` and the like, which stand for characters that XML cannot have (`ST_Xstring`).
fn unescape(mut text: &str, out: &mut String) {
    while let Some((before, after)) = text.split_once("_x") {
        out.push_str(before);
        let escape = code_unit(after).and_then(|(unit, rest)| match char::from_u32(unit.into()) {
            Some(character) => Some((character, rest)),
            None => {
                let (low, rest) = code_unit(rest.strip_prefix("_x")?)?;
                Some((char::decode_utf16([unit, low]).next()?.ok()?, rest))
            }
        });
        match escape {
            Some((character, _)) => out.push(character),
            None => out.push_str("_x"),
        }
        text = escape.map_or(after, |(_, rest)| rest);
    }
    out.push_str(text);
}

/// The UTF-16 unit of the `000D_` at the start of `text`, and the rest.
fn code_unit(text: &str) -> Option<(u16, &str)> {
    let (hex, rest) =
        text.split_at_checked(4).filter(|(hex, _)| hex.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    Some((u16::from_str_radix(hex, 16).ok()?, rest.strip_prefix('_')?))
}

/// The value of an attribute, or an empty text.
pub(super) fn attribute<'t>(tag: &'t BytesStart<'_>, name: &[u8]) -> std::borrow::Cow<'t, str> {
    let found = tag.attributes().with_checks(false).flatten().find(|it| it.key.local_name().as_ref() == name);
    found.and_then(|found| found.normalized_value(XmlVersion::Implicit1_0).ok()).unwrap_or_default()
}

pub(super) fn is_set(tag: &BytesStart<'_>, name: &[u8]) -> bool {
    matches!(&*attribute(tag, name), "1" | "true")
}

pub(super) fn damaged(reason: impl std::fmt::Display) -> Error {
    Error::content(format!("the workbook is damaged: {reason}"))
}
