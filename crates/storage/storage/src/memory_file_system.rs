//! A file system in memory that keeps no more promises than [`FileSystem`] makes. Pebble's `vfs` and `errorfs` are the models.
//!
//! It knows what is durable, and lists the later changes of each file and folder. A power loss keeps any of them, whatever their
//! order was, and tears writes at any byte. A failed fsync forgets its writes, as Linux does: they stay readable, and no later fsync
//! makes them durable.
//!
//! A test plans an [`Accident`] for some future call. A crash does not stop the callers. It takes an image, on which the next process
//! starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Error, ErrorKind, Result};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::file_system::{FileSystem, OpenFile};

/// A simulated file system for tests of crashes. Clones are the same file system. It begins with the empty folder `/`.
#[derive(Clone, Default)]
pub struct MemoryFileSystem(Arc<Mutex<State>>);

/// What happens at a call.
#[derive(Clone, Copy, Debug)]
pub enum Accident {
    /// The process ends before it.
    Crash,
    /// It fails. A write has written half of its bytes then.
    Failure(ErrorKind),
}

/// A place in the source that syncs a file or a folder.
pub type SyncSite = &'static Location<'static>;

#[derive(Default)]
struct State {
    names: Names,
    durable_names: Names,
    unsynced_names: Vec<NameChange>,
    /// By the number of their calls.
    accidents: BTreeMap<u64, Accident>,
    image: Option<MemoryFileSystem>,
    calls: u64,
    failures: u64,
    written_bytes: u64,
    sync_sites: BTreeSet<SyncSite>,
    ignored_site: Option<SyncSite>,
}

/// A folder has no contents.
type Names = BTreeMap<PathBuf, Option<Inode>>;
/// Locked only while the state is.
type Inode = Arc<Mutex<Contents>>;

/// An atomic change of one folder.
#[derive(Clone)]
struct NameChange {
    removed: Option<PathBuf>,
    added: Option<(PathBuf, Option<Inode>)>,
}

#[derive(Clone, Default)]
struct Contents {
    visible: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<ByteChange>,
}

#[derive(Clone)]
enum ByteChange {
    Write { offset: usize, bytes: Vec<u8> },
    Resize(usize),
}

struct MemoryFile {
    system: MemoryFileSystem,
    inode: Inode,
}

impl MemoryFileSystem {
    /// Plans an accident after so many more calls. A crash that is planned for that call stays: other threads may have made calls since.
    pub fn plan(&self, calls: u64, accident: Accident) {
        let mut state = self.0.lock();
        let call = state.calls + calls;
        if !matches!(state.accidents.get(&call), Some(Accident::Crash)) {
            state.accidents.insert(call, accident);
        }
    }

    /// Whether the process has crashed. Nothing that it does afterwards counts.
    pub fn has_crashed(&self) -> bool {
        self.0.lock().image.is_some()
    }

    /// The number of calls that a planned accident has failed.
    pub fn failures(&self) -> u64 {
        self.0.lock().failures
    }

    /// The bytes of all writes.
    pub fn written_bytes(&self) -> u64 {
        self.0.lock().written_bytes
    }

    /// The bytes that files have beyond their durable sizes.
    pub fn unsynced_bytes(&self) -> usize {
        let beyond = |contents: &Contents| contents.visible.len().saturating_sub(contents.durable.len());
        self.0.lock().names.values().flatten().map(|inode| beyond(&inode.lock())).sum()
    }

    /// The file system as the process has left it when it crashed, or now. It has lost nothing yet.
    pub fn crash(&self) -> MemoryFileSystem {
        let mut state = self.0.lock();
        state.crash()
    }

    /// Loses some of what is not durable. `choose(bound)` returns a number below `bound`. No file may be open.
    pub fn lose_power(&self, choose: &mut dyn FnMut(u64) -> u64) {
        let state = &mut *self.0.lock();
        for change in state.unsynced_names.drain(..).filter(|_| choose(2) == 0) {
            change.apply(&mut state.durable_names);
        }
        // A folder sorts before its items, which are lost with it.
        state.names.clear();
        for (path, inode) in std::mem::take(&mut state.durable_names) {
            if path.parent().is_some_and(|folder| state.check_folder(folder).is_ok()) {
                let contents = inode.map(|inode| inode.lock().after_power_loss(choose));
                state.names.insert(path, contents.map(|contents| Arc::new(Mutex::new(contents))));
            }
        }
        state.durable_names = state.names.clone();
    }

    /// The places that have synced something.
    pub fn sync_sites(&self) -> BTreeSet<SyncSite> {
        self.0.lock().sync_sites.clone()
    }

    /// Lets the syncs of one place do nothing, as if they were removed from the source.
    pub fn ignore_syncs_of(&self, site: SyncSite) {
        self.0.lock().ignored_site = Some(site);
    }

    fn call(&self) -> Result<MutexGuard<'_, State>> {
        let mut state = self.0.lock();
        state.begin_call().map(|()| state)
    }

    fn file(&self, inode: Inode) -> Box<dyn OpenFile> {
        Box::new(MemoryFile { system: self.clone(), inode })
    }
}

impl fmt::Debug for MemoryFileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryFileSystem")
    }
}

impl State {
    fn begin_call(&mut self) -> Result<()> {
        let accident = self.accidents.remove(&self.calls);
        self.calls += 1;
        match accident {
            Some(Accident::Failure(kind)) => {
                self.failures += 1;
                return Err(Error::new(kind, "injected failure"));
            }
            Some(Accident::Crash) => drop(self.crash()),
            None => {}
        }
        Ok(())
    }

    fn crash(&mut self) -> MemoryFileSystem {
        self.accidents.clear();
        let image = self.image.take().unwrap_or_else(|| MemoryFileSystem(Arc::new(Mutex::new(self.copy()))));
        self.image.insert(image).clone()
    }

    fn copy(&self) -> State {
        let mut copy = State {
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            unsynced_names: self.unsynced_names.clone(),
            sync_sites: self.sync_sites.clone(),
            ignored_site: self.ignored_site,
            ..State::default()
        };
        let added = copy.unsynced_names.iter_mut().filter_map(|change| Some(&mut change.added.as_mut()?.1));
        let mut inodes: BTreeMap<_, Inode> = BTreeMap::new();
        for inode in copy.names.values_mut().chain(copy.durable_names.values_mut()).chain(added).flatten() {
            let copied = || Arc::new(Mutex::new(inode.lock().clone()));
            *inode = inodes.entry(Arc::as_ptr(inode)).or_insert_with(copied).clone();
        }
        copy
    }

    /// Notes a sync, and returns whether it has an effect.
    fn obeys(&mut self, site: SyncSite) -> bool {
        self.sync_sites.insert(site);
        self.ignored_site != Some(site)
    }

    fn check_folder(&self, path: &Path) -> Result<()> {
        let exists = path.parent().is_none() || matches!(self.names.get(path), Some(None));
        if exists { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn inode(&self, path: &Path) -> Result<Inode> {
        self.names.get(path).cloned().flatten().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn add(&mut self, path: &Path, inode: Option<Inode>) -> Result<()> {
        let folder = path.parent().filter(|_| !self.names.contains_key(path));
        self.check_folder(folder.ok_or(ErrorKind::AlreadyExists)?)?;
        self.change(NameChange { removed: None, added: Some((path.to_owned(), inode)) });
        Ok(())
    }

    fn change(&mut self, change: NameChange) {
        change.clone().apply(&mut self.names);
        self.unsynced_names.push(change);
    }
}

impl NameChange {
    fn apply(self, names: &mut Names) {
        if let Some(path) = self.removed {
            names.remove(&path);
        }
        names.extend(self.added);
    }

    fn folder(&self) -> Option<&Path> {
        self.removed.as_ref().or(self.added.as_ref().map(|(path, _)| path))?.parent()
    }
}

impl Contents {
    fn change(&mut self, change: ByteChange) {
        change.apply(&mut self.visible);
        self.unsynced.push(change);
    }

    fn after_power_loss(&self, choose: &mut dyn FnMut(u64) -> u64) -> Contents {
        let mut durable = self.durable.clone();
        for change in &self.unsynced {
            match (choose(4), change) {
                (0, _) => {}
                (1, ByteChange::Write { offset, bytes }) => {
                    let cut = choose(bytes.len() as u64 + 1) as usize;
                    let kept = if choose(2) == 0 { 0..cut } else { cut..bytes.len() };
                    ByteChange::Write { offset: offset + kept.start, bytes: bytes[kept].to_vec() }
                        .apply(&mut durable);
                }
                _ => change.apply(&mut durable),
            }
        }
        Contents { visible: durable.clone(), durable, unsynced: Vec::new() }
    }
}

impl ByteChange {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            ByteChange::Resize(length) => file.resize(*length, 0),
            ByteChange::Write { offset, bytes } => {
                file.resize(file.len().max(*offset), 0);
                let (inside, beyond) = bytes.split_at(bytes.len().min(file.len() - offset));
                file[*offset..][..inside.len()].copy_from_slice(inside);
                file.extend_from_slice(beyond);
            }
        }
    }
}

impl FileSystem for MemoryFileSystem {
    fn create(&self, path: &Path, _mode: u32) -> Result<Box<dyn OpenFile>> {
        let inode = Inode::default();
        self.call()?.add(path, Some(inode.clone()))?;
        Ok(self.file(inode))
    }

    fn open(&self, path: &Path) -> Result<Box<dyn OpenFile>> {
        Ok(self.file(self.call()?.inode(path)?))
    }

    fn open_writable(&self, path: &Path) -> Result<Box<dyn OpenFile>> {
        self.open(path)
    }

    fn file_bytes(&self, path: &Path) -> Result<u64> {
        Ok(self.call()?.inode(path)?.lock().visible.len() as u64)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        assert_eq!(from.parent(), to.parent(), "a file stays in its folder");
        let mut state = self.call()?;
        let added = Some((to.to_owned(), Some(state.inode(from)?)));
        state.change(NameChange { removed: Some(from.to_owned()), added });
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        let mut state = self.call()?;
        state.inode(path)?;
        state.change(NameChange { removed: Some(path.to_owned()), added: None });
        Ok(())
    }

    fn create_folder(&self, path: &Path, _mode: u32) -> Result<()> {
        self.call()?.add(path, None)
    }

    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        let state = self.call()?;
        state.check_folder(folder)?;
        Ok(state.names.keys().filter(|path| path.parent() == Some(folder)).cloned().collect())
    }

    fn sync_folder(&self, folder: &Path) -> Result<()> {
        let state = &mut *self.call()?;
        state.check_folder(folder)?;
        if state.obeys(Location::caller()) {
            let own = state.unsynced_names.extract_if(.., |change| change.folder() == Some(folder));
            own.for_each(|change| change.apply(&mut state.durable_names));
        }
        Ok(())
    }
}

impl OpenFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<()> {
        let (_state, contents) = (self.system.call()?, self.inode.lock());
        let found = contents.visible.get(offset as usize..).unwrap_or_default().get(..buffer.len());
        buffer.copy_from_slice(found.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        let mut state = self.system.0.lock();
        let outcome = state.begin_call();
        let bytes = if outcome.is_ok() { bytes } else { &bytes[..bytes.len() / 2] }.to_vec();
        state.written_bytes += bytes.len() as u64;
        self.inode.lock().change(ByteChange::Write { offset: offset as usize, bytes });
        outcome
    }

    fn bytes(&self) -> Result<u64> {
        self.system.call().map(|_state| self.inode.lock().visible.len() as u64)
    }

    fn resize(&self, bytes: u64) -> Result<()> {
        self.system.call().map(|_state| self.inode.lock().change(ByteChange::Resize(bytes as usize)))
    }

    fn sync(&self) -> Result<()> {
        let mut state = self.system.0.lock();
        let outcome = state.begin_call();
        let contents = &mut *self.inode.lock();
        if outcome.is_err() {
            contents.unsynced.retain(|change| matches!(change, ByteChange::Resize(_)));
        } else if state.obeys(Location::caller()) {
            contents.unsynced.drain(..).for_each(|change| change.apply(&mut contents.durable));
        }
        outcome
    }
}
