//! Lists and unpacks the files in a ZIP archive, which is also the container of a workbook.
//!
//! The layout is that of PKWARE's APPNOTE: a record at the end points to the central directory, which points to each file. ZIP64,
//! stored and deflated files are read. Every file is checked against its checksum.

use std::io::{self, Read};

use flate2::CrcReader;
use flate2::read::DeflateDecoder;

use crate::source::Source;

/// The first bytes of an archive, and of each file in it.
pub(crate) const SIGNATURE: &[u8] = b"PK\x03\x04";
/// The end record with its longest comment, and the ZIP64 locator before it.
const TAIL_BYTES: u64 = 22 + 65_535 + 20;
const DIRECTORY_BYTES_MAX: u64 = 16 << 20;
/// In a field of 32 bits: the value is in a ZIP64 record.
const ELSEWHERE: u64 = 0xffff_ffff;
const STORED: u64 = 0;
const DEFLATED: u64 = 8;

/// A file in an archive.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    is_encrypted: bool,
    method: u64,
    checksum: u64,
    /// The length of its content, as the archive states it.
    pub(crate) bytes: u64,
    packed_bytes: u64,
    offset: u64,
}

/// The files of the archive.
pub(crate) fn entries(source: &mut Source) -> io::Result<Vec<Entry>> {
    let length = source.complete()?;
    let tail = read_at(source, length.saturating_sub(TAIL_BYTES), TAIL_BYTES)?;
    let end = memchr::memmem::rfind(&tail, b"PK\x05\x06").ok_or_else(damaged)?;
    let (mut size, mut offset) = (field(&tail, end + 12, 4)?, field(&tail, end + 16, 4)?);
    if let Some(locator) = end.checked_sub(20).and_then(|at| tail.get(at..))
        && locator.starts_with(b"PK\x06\x07")
    {
        let record = read_at(source, field(locator, 8, 8)?, 56)?;
        (size, offset) = (field(&record, 40, 8)?, field(&record, 48, 8)?);
    }
    if size > DIRECTORY_BYTES_MAX {
        return Err(io::Error::other("the ZIP archive has too many files"));
    }
    let directory = read_at(source, offset, size)?;
    let (mut rest, mut entries) = (directory.as_slice(), Vec::new());
    while rest.starts_with(b"PK\x01\x02") {
        let name_end = 46 + field(rest, 28, 2)? as usize;
        let extra_end = name_end + field(rest, 30, 2)? as usize;
        let mut sizes = [field(rest, 24, 4)?, field(rest, 20, 4)?, field(rest, 42, 4)?];
        widen(&mut sizes, rest.get(name_end..extra_end).ok_or_else(damaged)?)?;
        let [bytes, packed_bytes, offset] = sizes;
        entries.push(Entry {
            name: String::from_utf8_lossy(rest.get(46..name_end).ok_or_else(damaged)?).replace('\\', "/"),
            is_encrypted: field(rest, 8, 2)? & 1 == 1,
            method: field(rest, 10, 2)?,
            checksum: field(rest, 16, 4)?,
            bytes,
            packed_bytes,
            offset,
        });
        rest = rest.get(extra_end + field(rest, 32, 2)? as usize..).ok_or_else(damaged)?;
    }
    Ok(entries)
}

/// Replaces the values that did not fit into 32 bits. The ZIP64 field has only those, in this order.
fn widen(sizes: &mut [u64; 3], mut extra: &[u8]) -> io::Result<()> {
    while extra.len() >= 4 {
        if field(extra, 0, 2)? == 1 {
            for (index, size) in sizes.iter_mut().filter(|size| **size == ELSEWHERE).enumerate() {
                *size = field(extra, 4 + 8 * index, 8)?;
            }
        }
        extra = extra.get(4 + field(extra, 2, 2)? as usize..).unwrap_or_default();
    }
    Ok(())
}

impl Entry {
    /// The content.
    pub(crate) fn open<'a>(&self, source: &'a mut Source) -> io::Result<Box<dyn Read + 'a>> {
        if self.is_encrypted || !matches!(self.method, STORED | DEFLATED) {
            let how = if self.is_encrypted { "encrypted" } else { "not compressed with Deflate" };
            return Err(io::Error::other(format!(
                "{:?} in the ZIP archive is {how}; unpack it first",
                self.name
            )));
        }
        let header = read_at(source, self.offset, 30)?;
        if !header.starts_with(SIGNATURE) {
            return Err(damaged());
        }
        source.go_to(self.offset + 30 + field(&header, 26, 2)? + field(&header, 28, 2)?)?;
        let packed = source.take(self.packed_bytes);
        let content: Box<dyn Read> =
            if self.method == STORED { Box::new(packed) } else { Box::new(DeflateDecoder::new(packed)) };
        Ok(Box::new(Checked { content: CrcReader::new(content), checksum: self.checksum }))
    }
}

struct Checked<'a> {
    content: CrcReader<Box<dyn Read + 'a>>,
    checksum: u64,
}

impl Read for Checked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.content.read(buffer)? {
            0 if !buffer.is_empty() && u64::from(self.content.crc().sum()) != self.checksum => Err(damaged()),
            length => Ok(length),
        }
    }
}

fn read_at(source: &mut Source, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.go_to(offset)?;
    source.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A little-endian number of `width` bytes.
fn field(bytes: &[u8], at: usize, width: usize) -> io::Result<u64> {
    let bytes = bytes.get(at..at + width).ok_or_else(damaged)?;
    Ok(bytes.iter().rev().fold(0, |value, byte| (value << 8) | u64::from(*byte)))
}

fn damaged() -> io::Error {
    io::Error::other("the ZIP archive is damaged or truncated")
}
