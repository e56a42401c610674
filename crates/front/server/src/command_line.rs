//! The arguments of this process, which every user of the machine can read in the list of processes.
//!
//! Linux shows them from the memory of the process, so they can be overwritten. Invariant: after that only [`arguments`] has the
//! original ones, and `std::env::args` does not.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use crate::facts::stat_field;

/// The field `arg_start` of `/proc/self/stat`.
const START_FIELD: usize = 48;

static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The arguments with which the process was started, beginning with its name.
pub fn arguments() -> impl Iterator<Item = OsString> {
    ARGUMENTS.iter().cloned()
}

/// Shows other arguments of the same lengths. Call it before any thread starts. `None` if the system does not allow it.
pub fn overwrite(shown: &[Vec<u8>]) -> Option<()> {
    let (original, shown) =
        (Vec::from_iter(arguments().map(OsString::into_encoded_bytes)).join(&0), shown.join(&0));
    assert_eq!(original.len(), shown.len());
    if original == shown {
        return Some(());
    }
    let start = stat_field(&std::fs::read_to_string("/proc/self/stat").ok()?, START_FIELD)?;
    let memory = File::options().read(true).write(true).open("/proc/self/mem").ok()?;
    let mut found = vec![0; original.len()];
    memory.read_exact_at(&mut found, start).ok()?;
    // Under an emulator or an explicit loader, something else is there.
    (found == original).then(|| memory.write_all_at(&shown, start).ok())?
}
