//! Temporary files for sorts and groups that exceed their memory: the folder `temporary` of the data directory.
//!
//! Nothing in the folder survives a restart: it is emptied when it is opened. So its files are never fsynced. Each record
//! has its length and a checksum before it, because the rows in it are not validated again. A file is open only during a
//! call, so a sort can have thousands of them whatever the limit of open files is. On an encrypted node, each buffer is written as an envelope
//! after its length, under a key that only the file's owner has in memory.
//!
//! Invariant: all files together stay within the limit, and leave the disk's reserve to the node's own writes. An error
//! ends the command that uses the file, and not the node.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::spill::BUFFER_BYTES;
use base::{Code, Error, SpillArea, SpillFile};

use crate::blocking::blocking;
use crate::encryption::{ENVELOPE_BYTES, Key, Location};
use crate::{DataDirectory, DiskBudget, DiskReservation, Fault, Purpose, Result};

/// Bytes that a file takes from the limit, and reserves on the disk, at a time.
const GRANT_BYTES: u64 = 1024 * 1024;
/// The length of a record and its checksum.
const HEAD_BYTES: usize = 8;

/// The temporary files of a node.
pub struct TemporaryFiles {
    shared: Arc<Shared>,
}

struct Shared {
    folder: PathBuf,
    bytes_max: u64,
    is_encrypted: AtomicBool,
    budget: DiskBudget,
    /// The bytes that all files have taken from the limit.
    granted: AtomicU64,
    /// The number of files that were created.
    created: AtomicU64,
}

impl TemporaryFiles {
    /// Empties the folder, which has what a crashed process left. All files together have at most `bytes_max`, and count
    /// as background work in the budget. A node calls it once, because the value is never freed (see [`SpillArea`]).
    pub fn open(
        directory: &DataDirectory,
        bytes_max: u64,
        budget: DiskBudget,
    ) -> Result<&'static TemporaryFiles> {
        let folder = directory.path().join("temporary");
        let failed =
            |what: &str, error: io::Error| Fault::io(format!("{what} {} failed: {error}", folder.display()));
        match std::fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed("emptying", error)),
            _ => {}
        }
        std::fs::create_dir(&folder).map_err(|error| failed("creating", error))?;
        let (granted, created) = (AtomicU64::new(0), AtomicU64::new(0));
        let shared = Arc::new(Shared {
            folder,
            bytes_max,
            is_encrypted: directory.keyring().is_on().into(),
            budget,
            granted,
            created,
        });
        Ok(Box::leak(Box::new(TemporaryFiles { shared })))
    }

    /// Encrypts new files from now on, as an encrypted node does.
    pub fn begin_encrypting(&self) {
        self.shared.is_encrypted.store(true, Ordering::Relaxed);
    }

    /// The bytes that all files have taken from the limit.
    pub fn bytes(&self) -> u64 {
        self.shared.granted.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for TemporaryFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TemporaryFiles").field("folder", &self.shared.folder).finish_non_exhaustive()
    }
}

impl SpillArea for TemporaryFiles {
    fn create(&self) -> base::Result<Box<dyn SpillFile>> {
        let number = self.shared.created.fetch_add(1, Ordering::Relaxed);
        let path = self.shared.folder.join(number.to_string());
        blocking(|| File::create_new(&path).map(drop)).map_err(|error| failed(&path, &error))?;
        let unopened = UnopenedFile {
            path: path.clone(),
            read_bytes: 0,
            envelopes: self
                .shared
                .is_encrypted
                .load(Ordering::Relaxed)
                .then(|| Box::new(Envelopes { key: Key::random(), written_to: 0, read_to: 0 })),
        };
        let (shared, content) =
            (Arc::clone(&self.shared), Content::Written(BufWriter::with_capacity(BUFFER_BYTES, unopened)));
        Ok(Box::new(TemporaryFile { shared, path, content, written: 0, granted: 0, space: None }))
    }
}

impl Shared {
    /// Takes more space for a file. Fails if the limit is reached.
    fn grant(&self, bytes: u64) -> base::Result<()> {
        let (limit, mebibyte) = (self.bytes_max, 1024 * 1024);
        let within = |granted: u64| granted.checked_add(bytes).filter(|sum| *sum <= limit);
        if self.granted.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within).is_err() {
            let message = format!(
                "The temporary files of this node's sorts and groups have reached their limit of {} MiB. Sort by an \
                 index, pass fewer or smaller documents to the stage, or run fewer such commands at a time",
                limit / mebibyte
            );
            return Err(Error::new(Code::OUT_OF_DISK_SPACE, message));
        }
        Ok(())
    }

    /// Reserves disk space for the next writes of a file. Fails if they would come close to the disk's reserve.
    fn reserve(&self, bytes: u64) -> base::Result<DiskReservation> {
        self.budget.measure().map_err(|fault| Error::new(Code::INTERNAL_ERROR, fault.to_string()))?;
        let reserved = self.budget.reserve(Purpose::Background, bytes);
        reserved.map_err(|shortage| {
            shortage.error("This node has too little free space for a large sort or group")
        })
    }

    fn give_back(&self, bytes: u64) {
        self.granted.fetch_sub(bytes, Ordering::Relaxed);
    }
}

struct TemporaryFile {
    shared: Arc<Shared>,
    path: PathBuf,
    content: Content,
    written: u64,
    /// What the file has taken from the limit.
    granted: u64,
    /// The disk space for the granted bytes that are not written yet.
    space: Option<DiskReservation>,
}

enum Content {
    Written(BufWriter<UnopenedFile>),
    Finished(UnopenedFile),
    Read(BufReader<UnopenedFile>),
    /// Between two of the others, and after an error.
    Closed,
}

/// A file that is opened for each write and each read.
struct UnopenedFile {
    path: PathBuf,
    read_bytes: u64,
    envelopes: Option<Box<Envelopes>>,
}

/// The key of an encrypted file, and the offsets of its next envelopes.
struct Envelopes {
    key: Key,
    written_to: u64,
    read_to: u64,
}

impl Envelopes {
    fn write(&mut self, mut file: File, bytes: &[u8]) -> io::Result<usize> {
        let part = bytes.get(..BUFFER_BYTES).unwrap_or(bytes);
        let mut stored = (part.len() as u32).to_le_bytes().to_vec();
        self.key.encrypt_into(&mut stored, &[part], Location::Temporary { offset: self.written_to });
        self.written_to += stored.len() as u64;
        file.write_all(&stored).map(|()| part.len())
    }

    /// Reads one envelope. A `BufReader` never passes less room than its capacity.
    fn read(&mut self, file: &File, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read_to == self.written_to {
            return Ok(0);
        }
        let (offset, damaged) = (self.read_to, || io::Error::new(ErrorKind::InvalidData, "it was changed"));
        let mut length = [0; 4];
        file.read_exact_at(&mut length, offset)?;
        let buffer = buffer.get_mut(..u32::from_le_bytes(length) as usize).ok_or_else(damaged)?;
        let mut envelope = vec![0; buffer.len() + ENVELOPE_BYTES];
        file.read_exact_at(&mut envelope, offset + length.len() as u64)?;
        self.read_to += (length.len() + envelope.len()) as u64;
        buffer.copy_from_slice(
            self.key.decrypt(&mut envelope, Location::Temporary { offset }).ok_or_else(damaged)?,
        );
        Ok(buffer.len())
    }
}

impl Write for UnopenedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        blocking(|| {
            let mut file = File::options().append(true).open(&self.path)?;
            match &mut self.envelopes {
                Some(envelopes) => envelopes.write(file, bytes),
                None => file.write(bytes),
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for UnopenedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = blocking(|| {
            let file = File::open(&self.path)?;
            match &mut self.envelopes {
                Some(envelopes) => envelopes.read(&file, buffer),
                None => file.read_at(buffer, self.read_bytes),
            }
        });
        read.inspect(|count| self.read_bytes += *count as u64)
    }
}

impl TemporaryFile {
    fn end_writing(&mut self) -> io::Result<()> {
        self.content = match std::mem::replace(&mut self.content, Content::Closed) {
            Content::Written(writer) => {
                self.shared.give_back(self.granted.saturating_sub(self.written));
                (self.granted, self.space) = (self.granted.min(self.written), None);
                Content::Finished(writer.into_inner().map_err(io::IntoInnerError::into_error)?)
            }
            other => other,
        };
        Ok(())
    }

    /// The file for reading, from its start.
    fn reader(&mut self) -> io::Result<&mut BufReader<UnopenedFile>> {
        self.end_writing()?;
        self.content = match std::mem::replace(&mut self.content, Content::Closed) {
            Content::Finished(file) => Content::Read(BufReader::with_capacity(BUFFER_BYTES, file)),
            other => other,
        };
        match &mut self.content {
            Content::Read(reader) => Ok(reader),
            _ => Err(io::Error::other("the file failed before")),
        }
    }

    fn read_record(&mut self) -> io::Result<Option<Vec<u8>>> {
        let (written, damaged) = (self.written, |what| io::Error::new(ErrorKind::InvalidData, what));
        let reader = self.reader()?;
        if reader.fill_buf()?.is_empty() {
            let is_whole = reader.get_ref().read_bytes == written;
            return if is_whole { Ok(None) } else { Err(damaged("its end is missing")) };
        }
        let mut head = [0; HEAD_BYTES];
        reader.read_exact(&mut head)?;
        let [l0, l1, l2, l3, checksum @ ..] = head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]);
        if u64::from(length) > written {
            return Err(damaged("a record is longer than the file"));
        }
        let mut record = vec![0; length as usize];
        reader.read_exact(&mut record)?;
        if crc32fast::hash(&record) != u32::from_le_bytes(checksum) {
            return Err(damaged("a record has another checksum"));
        }
        Ok(Some(record))
    }
}

impl SpillFile for TemporaryFile {
    fn append(&mut self, record: &[u8]) -> base::Result<()> {
        let len = u32::try_from(record.len()).map_err(|_| {
            let message = "A group or a row of more than 4 GiB cannot be written to a temporary file";
            Error::new(Code::EXCEEDED_MEMORY_LIMIT, message)
        })?;
        let Content::Written(writer) = &mut self.content else {
            return Err(Error::new(Code::INTERNAL_ERROR, "A temporary file was written after its end"));
        };
        let end = self.written + (HEAD_BYTES + record.len()) as u64;
        if end > self.granted {
            let more = (end - self.granted).next_multiple_of(GRANT_BYTES);
            self.shared.grant(more)?;
            (self.granted, self.space) = (self.granted + more, None);
            self.space = Some(self.shared.reserve(self.granted - self.written)?);
        }
        self.written = end;
        let written = writer
            .write_all(&len.to_le_bytes())
            .and_then(|()| writer.write_all(&crc32fast::hash(record).to_le_bytes()))
            .and_then(|()| writer.write_all(record));
        written.map_err(|error| failed(&self.path, &error))
    }

    fn finish(&mut self) -> base::Result<()> {
        self.end_writing().map_err(|error| failed(&self.path, &error))
    }

    fn next_record(&mut self) -> base::Result<Option<Vec<u8>>> {
        self.read_record().map_err(|error| failed(&self.path, &error))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        self.content = Content::Closed;
        // If this fails, the next start removes the file.
        let _ = blocking(|| std::fs::remove_file(&self.path));
        self.shared.give_back(self.granted);
    }
}

/// The error of a command whose temporary file failed.
fn failed(path: &Path, error: &io::Error) -> Error {
    let code = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Code::OUT_OF_DISK_SPACE,
        _ => Code::INTERNAL_ERROR,
    };
    Error::new(code, format!("The temporary file {} of a sort or a group failed: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(bytes_max: u64) -> (tempfile::TempDir, DataDirectory, &'static TemporaryFiles) {
        let folder = tempfile::tempdir().expect("a folder");
        let directory = DataDirectory::open(folder.path()).expect("opens");
        let files = TemporaryFiles::open(&directory, bytes_max, DiskBudget::default()).expect("opens");
        (folder, directory, files)
    }

    fn entries(directory: &DataDirectory) -> usize {
        std::fs::read_dir(directory.path().join("temporary")).expect("exists").count()
    }

    #[test]
    fn records_come_back_in_their_order_and_the_file_disappears() {
        let (_folder, directory, files) = open(u64::MAX);
        let mut file = files.create().expect("creates");
        let records: Vec<Vec<u8>> = (0..1_000_u32).map(|n| n.to_le_bytes().repeat(n as usize % 50)).collect();
        for record in &records {
            file.append(record).expect("appends");
        }
        assert_eq!(files.bytes(), GRANT_BYTES);
        let bytes: usize = records.iter().map(|record| HEAD_BYTES + record.len()).sum();
        for record in records {
            assert_eq!(file.next_record(), Ok(Some(record)));
        }
        assert_eq!(file.next_record(), Ok(None));
        assert!(file.append(&[1]).is_err(), "reading ends writing");
        assert_eq!((entries(&directory), files.bytes()), (1, bytes as u64));
        drop(file);
        assert_eq!((entries(&directory), files.bytes()), (0, 0));
    }

    #[test]
    fn a_file_that_has_lost_whole_records_is_an_error() {
        let (_folder, directory, files) = open(u64::MAX);
        let mut file = files.create().expect("creates");
        [[1; 8], [2; 8]].iter().try_for_each(|record| file.append(record)).expect("appends");
        file.finish().expect("finishes");
        let opened = File::options().write(true).open(directory.path().join("temporary/0"));
        opened.and_then(|file| file.set_len(16)).expect("truncates");
        assert_eq!(file.next_record(), Ok(Some(vec![1; 8])));
        assert!(file.next_record().is_err());
    }

    #[test]
    fn all_files_share_a_limit() {
        let (_folder, _directory, files) = open(2 * GRANT_BYTES);
        let (mut first, mut second) = (files.create().expect("creates"), files.create().expect("creates"));
        let large = vec![7; GRANT_BYTES as usize];
        first.append(&large).expect("there is room");
        assert_eq!(second.append(&[1]).map_err(|error| error.code), Err(Code::OUT_OF_DISK_SPACE));
        drop(first);
        second.append(&[1]).expect("there is room again");
    }

    #[test]
    fn files_leave_the_reserve() {
        let (_folder, directory, _) = open(u64::MAX);
        let budget = DiskBudget::new(Arc::new(directory.volume(0)), u64::MAX).expect("measures");
        let mut file =
            TemporaryFiles::open(&directory, u64::MAX, budget).expect("opens").create().expect("creates");
        assert_eq!(file.append(&[1]).map_err(|error| error.code), Err(Code::OUT_OF_DISK_SPACE));
    }

    #[test]
    fn a_start_removes_what_a_crash_has_left() {
        let (_folder, directory, files) = open(u64::MAX);
        std::mem::forget(files.create().expect("creates"));
        assert_eq!(entries(&directory), 1);
        TemporaryFiles::open(&directory, u64::MAX, DiskBudget::default()).expect("opens");
        assert_eq!(entries(&directory), 0);
    }
}
