//! Reads a `mongod.conf`: YAML, or the older lines of `flag = value`.
//!
//! Invariant: the work is linear in the size of the file, which is limited. Aliases are refused, and never expanded.

use std::io::Read;
use std::path::Path;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use crate::failure::Failure;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// Far longer than any key of `mongod`, with its sections.
const KEY_BYTES_MAX: usize = 256;

/// A setting of the file.
pub(super) struct Entry {
    /// With its sections, as in `net.port`.
    pub(super) key: String,
    /// `None` for a list or an alias, which no setting takes.
    pub(super) value: Option<String>,
    pub(super) line: usize,
}

/// A line, and what is wrong with it.
type Mistake = (usize, String);

pub(super) fn read(path: &Path) -> Result<Vec<Entry>, Failure> {
    let (mut bytes, shown) = (Vec::new(), path.display());
    let unreadable = |error| Failure::usage(format!("cannot read {shown}: {error}"));
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(unreadable)? as u64 > FILE_BYTES_MAX {
        return Err(Failure::usage(format!("{shown} has more than {FILE_BYTES_MAX} bytes")));
    }
    let text = &interchange::decode_text(&bytes).map_err(unreadable)?;
    let first_key = lines(text).next().and_then(|(_, line)| line.split_once('='));
    let entries =
        if first_key.is_some_and(|(key, _)| !key.contains(':')) { assignments(text) } else { yaml(text) };
    entries.map_err(|(line, mistake)| Failure::usage(format!("{shown}:{line}: {mistake}")))
}

/// The lines that have more than a comment, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    (1..).zip(lines).filter(|(_, line)| !line.is_empty())
}

fn assignments(text: &str) -> Result<Vec<Entry>, Mistake> {
    let entries = lines(text).map(|(line, text)| match text.split_once('=') {
        Some((key, value)) => {
            Ok(Entry { key: key.trim().to_owned(), value: Some(value.trim().to_owned()), line })
        }
        None => Err((line, "expected 'name = value'".to_owned())),
    });
    entries.collect()
}

fn yaml(text: &str) -> Result<Vec<Entry>, Mistake> {
    let (mut parser, mut entries) = (Parser::new_from_str(text), Vec::new());
    // The prefix of each open mapping, and the key whose value comes next.
    let (mut sections, mut pending) = (Vec::<String>::new(), None::<(String, usize)>);
    let mut next = || parser.next_token().map_err(|error| (error.marker().line(), error.info().to_owned()));
    loop {
        let (event, mark) = next()?;
        match (event, pending.take(), sections.last()) {
            (Event::StreamEnd, ..) => return Ok(entries),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, ..) => {}
            (Event::MappingStart(..), None, None) => sections.push(String::new()),
            (Event::MappingStart(..), Some((key, _)), _) => sections.push(key + "."),
            (Event::MappingEnd, ..) => drop(sections.pop()),
            (Event::Scalar(key, ..), None, Some(section)) if section.len() + key.len() <= KEY_BYTES_MAX => {
                pending = Some((format!("{section}{key}"), mark.line()));
            }
            (Event::Scalar(value, style, ..), Some((key, line)), _) => {
                let is_null = style == TScalarStyle::Plain && matches!(value.as_str(), "~" | "null");
                entries.push(Entry { key, value: Some(if is_null { String::new() } else { value }), line });
            }
            (Event::Scalar(value, ..), None, None) if value.is_empty() => {}
            (event, Some((key, line)), _) => {
                let mut open_lists = usize::from(matches!(event, Event::SequenceStart(..)));
                while open_lists > 0 {
                    match next()?.0 {
                        Event::SequenceStart(..) => open_lists += 1,
                        Event::SequenceEnd | Event::StreamEnd => open_lists -= 1,
                        _ => {}
                    }
                }
                entries.push(Entry { key, value: None, line });
            }
            _ => return Err((mark.line(), "expected 'name: value'".to_owned())),
        }
    }
}
