//! Writes the ZIP archive of a workbook with the library `rawzip`, to a stream that cannot seek. Only its last file is long.
//!
//! A file must stay below 4 GiB, or the write fails. Its header is sent before its size is known, and so does not announce ZIP64.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;

use flate2::write::DeflateEncoder;
use flate2::{Compression, CrcWriter};
use rawzip::{CompressionMethod, DataDescriptorOutput, ZipArchiveWriter, ZipEntryWriter};
use self_cell::{MutBorrow, self_cell};

/// The highest value of a size's field would refer to a ZIP64 record.
const FILE_BYTES_MAX: u64 = u32::MAX as u64 - 1;

/// What the library has written, until it is passed on.
#[derive(Clone, Default)]
struct Pending(Rc<RefCell<Vec<u8>>>);

impl Write for Pending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

type File<'a> = CrcWriter<DeflateEncoder<ZipEntryWriter<'a, Pending>>>;
type LastFile<'a> = Option<File<'a>>;

self_cell!(
    /// An archive, and the open file that borrows it.
    struct Archive {
        owner: MutBorrow<ZipArchiveWriter<Pending>>,
        #[not_covariant]
        dependent: LastFile,
    }
);

/// An archive whose last file is being written.
pub(crate) struct ZipWriter {
    archive: Archive,
    pending: Pending,
    bytes: u64,
}

impl ZipWriter {
    /// Adds the `files` with their names, and begins the `last` one.
    pub(crate) fn new(files: &[(&str, String)], last: &str) -> io::Result<ZipWriter> {
        let pending = Pending::default();
        let mut archive = ZipArchiveWriter::new(pending.clone());
        for (name, content) in files {
            let mut file = begin(&mut archive, name)?;
            file.write_all(content.as_bytes())?;
            end(file, content.len() as u64)?;
        }
        let archive =
            Archive::try_new(MutBorrow::new(archive), |archive| begin(archive.borrow_mut(), last).map(Some))?;
        Ok(ZipWriter { archive, pending, bytes: 0 })
    }

    /// Adds to the last file.
    pub(crate) fn write(&mut self, content: &[u8], out: &mut dyn Write) -> io::Result<()> {
        self.bytes += content.len() as u64;
        if self.bytes > FILE_BYTES_MAX {
            return Err(io::Error::other(
                "the workbook has more than 4 GiB before it is compressed; export less, or as CSV",
            ));
        }
        self.archive.with_dependent_mut(|_, file| file.as_mut().expect("it is open").write_all(content))?;
        out.write_all(&self.pending.0.take())
    }

    /// Completes the last file and the archive.
    pub(crate) fn finish(mut self, out: &mut dyn Write) -> io::Result<()> {
        self.archive.with_dependent_mut(|_, file| end(file.take().expect("it is open"), self.bytes))?;
        self.archive.into_owner().into_inner().finish().map_err(io::Error::other)?;
        out.write_all(&self.pending.0.take())
    }
}

fn begin<'a>(archive: &'a mut ZipArchiveWriter<Pending>, name: &str) -> io::Result<File<'a>> {
    let file = archive.new_file(name).compression_method(CompressionMethod::DEFLATE);
    let (packed, _) = file.start().map_err(io::Error::other)?;
    Ok(CrcWriter::new(DeflateEncoder::new(packed, Compression::default())))
}

fn end(file: File<'_>, bytes: u64) -> io::Result<()> {
    let facts = DataDescriptorOutput::new(file.crc().sum(), bytes);
    file.into_inner().finish()?.finish(facts).map(drop).map_err(io::Error::other)
}
