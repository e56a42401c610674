//! Reads JSON in all of its layouts: one document a line, indented documents, an array of documents, and records inside a wrapper.
//!
//! `frame` finds where each record ends, and `transcode` converts it to BSON. A wrapper is never in memory as a whole.

mod extended;
mod transcode;
mod frame;
mod cursor;
mod wrapper;

use bson::RawDocumentBuf;
use protocol::literal::DEPTH_MAX;

use crate::buffer::Buffer;
use crate::encoding::invalid_text;
use crate::options::ReadOptions;
use crate::problem::{Error, Problem, Tally, excerpt};
use crate::raw::RawWriter;
use crate::record::{Record, Take};
use crate::warning::{Notice, Warnings};
use cursor::Cursor;
pub(crate) use frame::gap_length;
pub(crate) use transcode::Transcoder;
use wrapper::Wrapper;

/// Most names that a message lists.
const NAMED_MAX: usize = 10;

/// How the outermost values are arranged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Each line is a record, whatever is in it.
    Lines,
    /// Records follow each other, and may have several lines.
    Sequence,
    /// The records are the elements of one array.
    Array,
}

/// Passes on all records. `path` is [`ReadOptions::records`].
pub(crate) fn read(
    text: Buffer<'_>,
    layout: Layout,
    path: Option<&str>,
    take: Take<'_>,
    warnings: &mut Warnings,
) -> Result<(), Error> {
    let mut records = Records::new(text, path.is_none());
    match (path.filter(|path| *path != "."), layout) {
        (Some(path), _) => records.wrapped(path, take, warnings)?,
        (None, Layout::Lines) => records.lines(take)?,
        (None, Layout::Sequence) => records.sequence(take)?,
        (None, Layout::Array) => records.array(take)?,
    }
    warnings.notice(Notice::RoundedNumber, records.rounded.cases());
    Ok(())
}

/// Fails if the first record may wrap the real ones.
pub(crate) fn refuse_wrapper(text: Buffer<'_>, layout: Layout, options: &ReadOptions) -> Result<(), Error> {
    let (mut records, mut count) = (Records::new(text, true), 0);
    let take = &mut |_: Record| {
        count += 1;
        count < 2
    };
    if layout == Layout::Array { records.array(take) } else { records.sequence(take) }?;
    match records.wrapper {
        Some(wrapper) if wrapper.is_page() || (count == 1 && wrapper.is_list()) => {
            Err(wrapper.doubt(options).into())
        }
        _ => Ok(()),
    }
}

struct Records<'a> {
    cursor: Cursor<'a>,
    transcoder: Transcoder,
    rounded: Tally,
    count: u64,
    finds_wrapper: bool,
    /// The first record, if it is valid and may wrap others.
    wrapper: Option<Wrapper>,
}

/// What the search for a path has met.
#[derive(Default)]
struct Search {
    is_found: bool,
    /// Some paths beside the wanted one.
    others: Vec<String>,
}

impl<'a> Records<'a> {
    fn new(text: Buffer<'a>, finds_wrapper: bool) -> Records<'a> {
        Records {
            cursor: Cursor::new(text),
            transcoder: Transcoder::default(),
            rounded: Tally::default(),
            count: 0,
            finds_wrapper,
            wrapper: None,
        }
    }

    fn lines(&mut self, take: Take<'_>) -> Result<(), Error> {
        loop {
            let length = self.measure(&|bytes, complete| {
                memchr::memchr(b'\n', bytes).map(|end| end + 1).or(complete.then_some(bytes.len()))
            })?;
            if length == 0 {
                return Ok(());
            }
            if self.cursor.start(length).iter().all(u8::is_ascii_whitespace) {
                self.cursor.consume(length);
            } else if !take(self.record(self.cursor.line, length)) {
                return Ok(());
            }
        }
    }

    fn sequence(&mut self, take: Take<'_>) -> Result<(), Error> {
        while self.cursor.skip_gap()?.is_some() {
            let indent = self.cursor.indent;
            let length = self.measure(&|bytes, complete| frame::sequence_record(bytes, complete, indent))?;
            if !take(self.record(self.cursor.line, length)) {
                break;
            }
        }
        Ok(())
    }

    fn array(&mut self, take: Take<'_>) -> Result<(), Error> {
        // The opening bracket, by which the layout was recognised.
        self.cursor.skip_gap()?;
        self.cursor.consume(1);
        for number in 1.. {
            let fault = match self.cursor.skip_gap()? {
                None => "the array is not closed: the input is truncated",
                Some(b']') => {
                    self.cursor.consume(1);
                    if self.cursor.skip_gap()?.is_none() {
                        break;
                    }
                    "there is more input after the end of the array"
                }
                Some(_) => {
                    let length = self.measure(&frame::array_element)?;
                    if take(self.record(number, length)) {
                        continue;
                    }
                    break;
                }
            };
            take(Record { number, document: Err(Problem::new(fault)) });
            break;
        }
        Ok(())
    }

    /// The records at `path` in each outermost value.
    fn wrapped(&mut self, path: &str, take: Take<'_>, warnings: &mut Warnings) -> Result<(), Error> {
        let (mut search, mut has_records, mut lacking) = (Search::default(), false, Tally::default());
        while let Some(next) = self.cursor.skip_gap()? {
            if !matches!(next, b'{' | b'[') {
                return Err(Error::content(format!("expected a document in line {}", self.cursor.line)));
            }
            let line = self.cursor.line;
            if !self.descend(path, path, 0, &mut search, take)? {
                return Ok(());
            }
            // Among the pages of an API, it may be the reply to a request that has failed.
            match std::mem::take(&mut search.is_found) {
                true => has_records = true,
                false => lacking.add(path, line),
            }
        }
        if has_records {
            warnings.notice(Notice::MissingRecords, lacking.cases());
            return Ok(());
        }
        let others = if search.others.is_empty() {
            String::new()
        } else {
            format!(", but {}", search.others.join(", "))
        };
        Err(Error::Options(Problem::new(format!("the input has no records at {}{others}", excerpt(path)))))
    }

    /// Follows the `rest` of `path` into the next value, and into each element of an array. Returns whether to continue.
    fn descend(
        &mut self,
        path: &str,
        rest: &str,
        depth: usize,
        search: &mut Search,
        take: Take<'_>,
    ) -> Result<bool, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::content(format!("line {} is nested too deeply", self.cursor.line)));
        }
        if self.cursor.eat(b'[')? {
            while !self.cursor.eat(b']')? {
                if !self.descend(path, rest, depth + 1, search, take)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        if !self.cursor.eat(b'{')? {
            return self.cursor.skip(0).map(|()| true);
        }
        search.is_found |= rest == "*";
        while let Some(name) = self.cursor.member()? {
            // A name may have dots too.
            let continues = match rest.strip_prefix(&name) {
                _ if rest == "*" => {
                    let Record { number, document } = self.next_record()?;
                    take(Record { number, document: document.and_then(|fields| with_id(&name, fields)) })
                }
                Some("") => {
                    search.is_found = true;
                    self.elements(take)?
                }
                after => match after.and_then(|after| after.strip_prefix('.')).or(rest.strip_prefix("*.")) {
                    Some(rest) => self.descend(path, rest, depth + 1, search, take)?,
                    None => {
                        if search.others.len() < NAMED_MAX {
                            let other =
                                excerpt(&format!("{}{name}", path.strip_suffix(rest).unwrap_or_default()));
                            search.others.extend((!search.others.contains(&other)).then_some(other));
                        }
                        self.cursor.skip(0).map(|()| true)?
                    }
                },
            };
            if !continues {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Passes on the elements of the next value, or that value if it is no array. Returns whether to continue.
    fn elements(&mut self, take: Take<'_>) -> Result<bool, Error> {
        if !self.cursor.eat(b'[')? {
            return Ok(take(self.next_record()?));
        }
        while !self.cursor.eat(b']')? {
            if !take(self.next_record()?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The next value inside a wrapper.
    fn next_record(&mut self) -> Result<Record, Error> {
        let is_nested = matches!(self.cursor.peek()?, b'{' | b'[');
        let length = self.cursor.measure(if is_nested { &frame::array_element } else { &frame::token })?;
        Ok(self.record(self.count + 1, length))
    }

    /// The length of the next record. One that is too long may be a wrapper.
    fn measure(&mut self, length: &dyn Fn(&[u8], bool) -> Option<usize>) -> Result<usize, Error> {
        self.cursor.measure(length).map_err(|error| match error {
            Error::Content(mut problem) => {
                problem
                    .settings
                    .extend(self.wrapper_in(self.cursor.window()).map(|wrapper| wrapper.setting()));
                problem.into()
            }
            other => other,
        })
    }

    fn wrapper_in(&self, text: &[u8]) -> Option<Wrapper> {
        (self.finds_wrapper && self.count == 0).then(|| Wrapper::find(text))?
    }

    /// Converts and consumes the first `length` bytes.
    fn record(&mut self, number: u64, length: usize) -> Record {
        let mut document = match std::str::from_utf8(self.cursor.start(length)) {
            Ok(text) => self.transcoder.document(text.trim()),
            Err(_) => Err(invalid_text(self.cursor.line)),
        };
        match (self.wrapper_in(self.cursor.start(length)), &mut document) {
            (Some(wrapper), Ok(_)) => self.wrapper = Some(wrapper),
            (Some(wrapper), Err(problem)) => problem.settings.push(wrapper.setting()),
            (None, _) => {}
        }
        if let Some(number) = self.transcoder.rounded.take() {
            self.rounded.add(&number, self.cursor.line);
        }
        self.cursor.consume(length);
        self.count += 1;
        Record { number, document }
    }
}

/// A record with the name under which it was stored as its `_id`, unless it has one.
fn with_id(name: &str, fields: RawDocumentBuf) -> Result<RawDocumentBuf, Problem> {
    if matches!(fields.get("_id"), Ok(Some(_))) {
        return Ok(fields);
    }
    let mut out = RawWriter::default();
    let (start, element) = (out.open(), out.name(b"_id"));
    let kind = out.string(name);
    out.set_type(element, kind);
    out.append(fields.as_bytes().get(4..fields.as_bytes().len() - 1).unwrap_or_default());
    out.close(start);
    out.finish()
}
