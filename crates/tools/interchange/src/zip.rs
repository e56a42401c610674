//! Lists and unpacks the files in a ZIP archive, which is also the container of a workbook.
//!
//! The library `rawzip` finds the files, also with ZIP64. Stored and deflated ones are read, and checked against their checksums.

use std::cell::RefCell;
use std::io::{self, Read};

use flate2::CrcReader;
use flate2::read::DeflateDecoder;
use rawzip::{CompressionMethod, ErrorKind, MAX_CENTRAL_DIRECTORY_RECORD_SIZE, ReaderAt, ZipLocator};

use crate::source::Source;

/// The first bytes of an archive.
pub(crate) const SIGNATURE: &[u8] = b"PK\x03\x04";
const DIRECTORY_BYTES_MAX: u64 = 16 << 20;

/// A file in an archive.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    is_encrypted: bool,
    method: CompressionMethod,
    checksum: u32,
    /// The length of its content, as the archive states it.
    pub(crate) bytes: u64,
    /// Where its packed content begins and ends. `None` if its header is damaged, which matters only if it is opened.
    place: Option<(u64, u64)>,
}

struct Archive<'a>(RefCell<&'a mut Source>);

impl ReaderAt for Archive<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut source = self.0.borrow_mut();
        source.go_to(offset)?;
        source.read(buffer)
    }
}

/// The files of the archive.
pub(crate) fn entries(source: &mut Source) -> io::Result<Vec<Entry>> {
    let (length, mut buffer) = (source.complete()?, vec![0; MAX_CENTRAL_DIRECTORY_RECORD_SIZE]);
    let archive = ZipLocator::new()
        .locate_in_reader(Archive(RefCell::new(source)), &mut buffer, length)
        .map_err(|(_, error)| explained(error))?;
    if archive.eocd_offset().saturating_sub(archive.directory_offset()) > DIRECTORY_BYTES_MAX {
        return Err(io::Error::other("the ZIP archive has too many files"));
    }
    let (mut directory, mut entries, mut has_first) = (archive.entries(&mut buffer), Vec::new(), false);
    while let Some(file) = directory.next_entry().map_err(explained)? {
        has_first |= file.local_header_offset() == 0;
        entries.push(Entry {
            name: String::from_utf8_lossy(file.file_path().as_ref()).replace('\\', "/"),
            is_encrypted: file.flags().is_encrypted(),
            method: file.compression_method(),
            checksum: file.crc32(),
            bytes: file.uncompressed_size_hint(),
            place: archive.get_entry(file.wayfinder()).ok().map(|found| found.compressed_data_range()),
        });
    }
    // The library skips whatever precedes the last archive.
    if !has_first {
        return Err(io::Error::other(
            "the ZIP archive is damaged, or several archives were joined; import them one by one",
        ));
    }
    Ok(entries)
}

impl Entry {
    /// The content.
    pub(crate) fn open<'a>(&self, source: &'a mut Source) -> io::Result<Box<dyn Read + 'a>> {
        let is_stored = self.method == CompressionMethod::STORE;
        if self.is_encrypted || !(is_stored || self.method == CompressionMethod::DEFLATE) {
            let how = if self.is_encrypted { "encrypted" } else { "not compressed with Deflate" };
            return Err(io::Error::other(format!(
                "{:?} in the ZIP archive is {how}; unpack it first",
                self.name
            )));
        }
        let (start, end) = self.place.ok_or_else(damaged)?;
        source.go_to(start)?;
        let packed = source.take(end - start);
        let content: Box<dyn Read> =
            if is_stored { Box::new(packed) } else { Box::new(DeflateDecoder::new(packed)) };
        Ok(Box::new(Checked { content: CrcReader::new(content), checksum: self.checksum }))
    }
}

/// The library's check would also refuse an intact file whose length is stated wrongly.
struct Checked<'a> {
    content: CrcReader<Box<dyn Read + 'a>>,
    checksum: u32,
}

impl Read for Checked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.content.read(buffer)? {
            0 if !buffer.is_empty() && self.content.crc().sum() != self.checksum => Err(damaged()),
            length => Ok(length),
        }
    }
}

/// Keeps a failure of the disk apart from damage.
fn explained(error: rawzip::Error) -> io::Error {
    match error.into_kind() {
        ErrorKind::IO(error) if error.kind() != io::ErrorKind::UnexpectedEof => error,
        _ => damaged(),
    }
}

fn damaged() -> io::Error {
    io::Error::other("the ZIP archive is damaged or truncated")
}
