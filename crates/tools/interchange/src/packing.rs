//! Unpacks gzip, Zstandard and the one file of a ZIP archive. Each is recognised by its first bytes, not by the file's name.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

use crate::buffer::Buffer;
use crate::source::Source;
use crate::zip::Entry;

/// How the content is stored in the source.
pub(crate) enum Packing {
    Plain,
    Gzip,
    Zstd,
    Zip(Entry),
}

impl Packing {
    /// The compression of a stream that starts with `head`.
    pub(crate) fn of(head: &[u8]) -> Packing {
        match head {
            [0x1f, 0x8b, 8, ..] => Packing::Gzip,
            // The second is a skippable frame (RFC 8878, 3.1.2), with which `pzstd` begins.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Packing::Zstd,
            _ => Packing::Plain,
        }
    }

    pub(crate) fn describe(&self) -> Option<String> {
        match self {
            Packing::Plain => None,
            Packing::Gzip => Some("gzip".to_owned()),
            Packing::Zstd => Some("zstd".to_owned()),
            Packing::Zip(entry) => Some(format!("{:?} in a ZIP archive", entry.name)),
        }
    }

    /// Begins a pass over the content.
    pub(crate) fn open<'a>(&self, source: &'a mut Source) -> io::Result<Buffer<'a>> {
        source.go_to(0)?;
        Ok(Buffer::new(match self {
            Packing::Plain => Box::new(source),
            Packing::Gzip => Box::new(Named("gzip", Box::new(MultiGzDecoder::new(source)))),
            Packing::Zstd => Box::new(Named("zstd", Box::new(zstd::Decoder::new(source)?))),
            Packing::Zip(entry) => entry.open(source)?,
        }))
    }
}

/// A decoder whose errors name the compression.
struct Named<'a>(&'static str, Box<dyn Read + 'a>);

impl Read for Named<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.1.read(buffer).map_err(|error| {
            let what = match error.kind() {
                io::ErrorKind::UnexpectedEof => "is truncated",
                _ => "cannot be unpacked",
            };
            io::Error::new(error.kind(), format!("the {} data {what}: {error}", self.0))
        })
    }
}
