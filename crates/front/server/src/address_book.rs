//! The last known addresses of the members, in a file of the data directory.
//!
//! The catalog has them too, but a node needs them when it has no catalog yet, or cannot read it. Invariant: the file
//! is a hint. Whoever uses an address checks who answers there.

use std::collections::BTreeMap;

use base::NodeId;
use storage::{DataDirectory, Fault};

/// The name of the saved file. Each of its lines has the number of a node, a space, and an address.
const FILE: &str = "members";

/// The addresses for other nodes (`host:port`), by member.
pub(crate) type Addresses = BTreeMap<NodeId, String>;

/// The saved addresses, with that of this node. Empty if none were saved.
pub(crate) fn load(directory: &DataDirectory) -> Result<Addresses, Fault> {
    let contents = directory.load(FILE)?.unwrap_or_default();
    let entry = |line: &str| {
        let (node, address) = line.split_once(' ')?;
        Some((NodeId(node.parse().ok()?), address.to_owned()))
    };
    Ok(String::from_utf8_lossy(&contents).lines().filter_map(entry).collect())
}

/// Replaces the saved addresses, durably.
pub(crate) fn save(directory: &DataDirectory, addresses: &Addresses) -> Result<(), Fault> {
    let lines: Vec<_> =
        addresses.iter().map(|(node, address)| format!("{} {address}\n", node.get())).collect();
    directory.save(FILE, lines.concat().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_addresses_are_loaded() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = DataDirectory::open(folder.path()).expect("opens");
        assert_eq!(load(&directory).expect("loads"), Addresses::new());
        let addresses = [(NodeId(1), "db1:27117".to_owned()), (NodeId(12), "[::1]:5".to_owned())].into();
        save(&directory, &addresses).expect("saves");
        assert_eq!(load(&directory).expect("loads"), addresses);
    }
}
