//! Writes a ZIP archive to a stream that cannot seek. The sizes and the checksum of a file follow its content (APPNOTE, 4.3.9).
//!
//! There is no ZIP64, so each size and offset is below 4 GiB, or the write fails.

use std::io::{self, Write};

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

use crate::zip::SIGNATURE;

/// Version 2.0, sizes after the content, Deflate, and 1 January 1980.
const FILE_FACTS: [u8; 10] = [20, 0, 8, 0, 8, 0, 0, 0, 0x21, 0];

/// The files that are complete.
#[derive(Default)]
pub(crate) struct ZipWriter {
    directory: Vec<u8>,
    files: u16,
    bytes: u64,
}

/// The file that is being written.
pub(crate) struct ZipFile {
    name: &'static str,
    encoder: DeflateEncoder<Vec<u8>>,
    checksum: Crc,
    bytes: u64,
    packed_bytes: u64,
}

impl ZipFile {
    /// Begins a file, after the last one was passed to [`ZipWriter::add`].
    pub(crate) fn begin(name: &'static str, out: &mut dyn Write) -> io::Result<ZipFile> {
        out.write_all(&header(name))?;
        let encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        Ok(ZipFile { name, encoder, checksum: Crc::new(), bytes: 0, packed_bytes: 0 })
    }

    pub(crate) fn write(&mut self, content: &[u8], out: &mut dyn Write) -> io::Result<()> {
        self.bytes += content.len() as u64;
        narrow(self.bytes)?;
        self.checksum.update(content);
        self.encoder.write_all(content)?;
        self.drain(out)
    }

    fn drain(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let packed = self.encoder.get_mut();
        out.write_all(packed)?;
        self.packed_bytes += packed.len() as u64;
        packed.clear();
        Ok(())
    }
}

impl ZipWriter {
    /// Completes `file`.
    pub(crate) fn add(&mut self, file: &mut ZipFile, out: &mut dyn Write) -> io::Result<()> {
        file.encoder.try_finish()?;
        file.drain(out)?;
        let sizes =
            [file.checksum.sum().to_le_bytes(), narrow(file.packed_bytes)?, narrow(file.bytes)?].concat();
        let descriptor = [b"PK\x07\x08".as_slice(), &sizes].concat();
        out.write_all(&descriptor)?;
        let (name, offset) = (file.name.as_bytes(), narrow(self.bytes)?);
        let length = (name.len() as u16).to_le_bytes();
        let entry = [b"PK\x01\x02\x14\0".as_slice(), &FILE_FACTS, &sizes, &length, &[0; 12], &offset, name];
        self.directory.extend(entry.concat());
        self.bytes += (header(file.name).len() + descriptor.len()) as u64 + file.packed_bytes;
        self.files += 1;
        Ok(())
    }

    /// Writes the central directory.
    pub(crate) fn finish(&self, out: &mut dyn Write) -> io::Result<()> {
        let (files, size) = (self.files.to_le_bytes(), narrow(self.directory.len() as u64)?);
        let end =
            [b"PK\x05\x06\0\0\0\0".as_slice(), &files, &files, &size, &narrow(self.bytes)?, &[0; 2]].concat();
        out.write_all(&self.directory)?;
        out.write_all(&end)
    }
}

fn header(name: &str) -> Vec<u8> {
    [SIGNATURE, &FILE_FACTS, &[0; 12], &(name.len() as u16).to_le_bytes(), &[0; 2], name.as_bytes()].concat()
}

/// The highest value of the field would refer to a ZIP64 record.
fn narrow(bytes: u64) -> io::Result<[u8; 4]> {
    let field = u32::try_from(bytes).ok().filter(|bytes| *bytes < u32::MAX).map(u32::to_le_bytes);
    field.ok_or_else(|| {
        io::Error::other("the workbook has more than 4 GiB before it is compressed; export less, or as CSV")
    })
}
