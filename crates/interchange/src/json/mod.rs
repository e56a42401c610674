//! Reads JSON in all of its layouts: one document a line, indented documents, and an array of documents.
//!
//! `frame` finds where each record ends, and `transcode` converts it to BSON.

mod extended;
mod transcode;
mod frame;

use crate::buffer::{Buffer, RECORD_BYTES_MAX, count_lines};
use crate::encoding::invalid_text;
use crate::problem::{Error, Problem, Tally};
use crate::record::{Record, Take};
pub(crate) use frame::gap_length;
pub(crate) use transcode::Transcoder;

/// How the records are arranged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Each line is a record, whatever is in it.
    Lines,
    /// Records follow each other, and may have several lines.
    Sequence,
    /// The records are the elements of one array.
    Array,
}

/// Passes on all records, and returns a warning if numbers were rounded.
pub(crate) fn read(text: Buffer<'_>, layout: Layout, take: Take<'_>) -> Result<Option<Problem>, Error> {
    let mut records =
        Records { text, line: 1, indent: 0, transcoder: Transcoder::default(), rounded: Tally::default() };
    match layout {
        Layout::Lines => records.lines(take)?,
        Layout::Sequence => records.sequence(take)?,
        Layout::Array => records.array(take)?,
    }
    let rounded = records.rounded;
    Ok(rounded.any().then(|| {
        Problem::new(format!(
            "digits were lost, because a double cannot hold {rounded}; {{\"$numberDecimal\": \"...\"}} keeps 34 digits"
        ))
    }))
}

struct Records<'a> {
    text: Buffer<'a>,
    /// The line at the start of the window.
    line: u64,
    /// The number of bytes between the start of that line and the window, if no record is among them.
    indent: usize,
    transcoder: Transcoder,
    rounded: Tally,
}

impl Records<'_> {
    fn lines(&mut self, take: Take<'_>) -> Result<(), Error> {
        loop {
            let length = self.measure(&|bytes, complete| {
                memchr::memchr(b'\n', bytes).map(|end| end + 1).or(complete.then_some(bytes.len()))
            })?;
            if length == 0 {
                return Ok(());
            }
            if self.text.window().iter().take(length).all(u8::is_ascii_whitespace) {
                self.consume(length);
            } else if !take(self.record(self.line, length)) {
                return Ok(());
            }
        }
    }

    fn sequence(&mut self, take: Take<'_>) -> Result<(), Error> {
        while self.skip_gap()?.is_some() {
            let indent = self.indent;
            let length = self.measure(&|bytes, complete| frame::sequence_record(bytes, complete, indent))?;
            if !take(self.record(self.line, length)) {
                break;
            }
        }
        Ok(())
    }

    fn array(&mut self, take: Take<'_>) -> Result<(), Error> {
        // The opening bracket, by which the layout was recognised.
        self.skip_gap()?;
        self.consume(1);
        for number in 1.. {
            let fault = match self.skip_gap()? {
                None => "the array is not closed: the input is truncated",
                Some(b']') => {
                    self.consume(1);
                    if self.skip_gap()?.is_none() {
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

    /// Skips what is between records, and returns the next byte.
    fn skip_gap(&mut self) -> Result<Option<u8>, Error> {
        let length = self.measure(&gap_length)?;
        let gap = self.text.window().get(..length).unwrap_or_default();
        self.indent = gap.iter().rev().take_while(|byte| !matches!(byte, b'\n' | b'\r')).count();
        self.consume(length);
        Ok(self.text.window().first().copied())
    }

    /// Extends the window until `length` finds the end of what starts it.
    fn measure(&mut self, length: &dyn Fn(&[u8], bool) -> Option<usize>) -> Result<usize, Error> {
        loop {
            let window = self.text.window();
            match length(window, self.text.has_ended()) {
                Some(length) => return Ok(length),
                None if self.text.has_ended() => return Ok(window.len()),
                None if window.len() > RECORD_BYTES_MAX => {
                    let line = self.line;
                    let text = format!("the record in line {line} is longer than {RECORD_BYTES_MAX} bytes");
                    return Err(Error::content(text));
                }
                None => self.text.grow()?,
            }
        }
    }

    /// Converts and consumes the first `length` bytes.
    fn record(&mut self, number: u64, length: usize) -> Record {
        let document = match std::str::from_utf8(self.text.window().get(..length).unwrap_or_default()) {
            Ok(text) => self.transcoder.document(text.trim()),
            Err(_) => Err(invalid_text(self.line)),
        };
        if let Some(number) = self.transcoder.rounded.take() {
            self.rounded.add(&number, self.line);
        }
        self.consume(length);
        Record { number, document }
    }

    fn consume(&mut self, length: usize) {
        self.line += count_lines(self.text.window().get(..length).unwrap_or_default());
        self.text.consume(length);
    }
}
