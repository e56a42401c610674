//! Marks are values that clients write into their documents, so that a run can find every copy of a database's data.
//!
//! A month bars nodes from databases. The log writer and the network show it everything that a node receives for its disk. Invariant: a
//! mark that reaches a barred node is a violation, however briefly the node keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::NodeId;

use super::World;

/// What each mark begins with. Six digits follow.
const PREFIX: &str = "~mark~";

/// The value in the documents of one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark(pub(crate) u32);

/// Whose the marks are, and where they must not go.
#[derive(Default)]
pub(crate) struct Marks {
    pub(crate) databases: BTreeMap<Mark, &'static str>,
    pub(crate) barred: BTreeSet<(NodeId, &'static str)>,
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:06}", self.0)
    }
}

impl Marks {
    /// The marks in some bytes, with their databases.
    pub(crate) fn find(&self, bytes: &[u8]) -> Vec<(Mark, &'static str)> {
        let text = String::from_utf8_lossy(bytes);
        let marks = text.split(PREFIX).skip(1).filter_map(|rest| rest.get(..6)?.parse().ok().map(Mark));
        marks.filter_map(|mark| Some((mark, *self.databases.get(&mark)?))).collect()
    }
}

impl World {
    /// Checks bytes that a node receives. `holder` says what they are part of.
    pub(crate) fn check_arrival(&self, node: NodeId, bytes: &[u8], holder: fmt::Arguments<'_>) {
        let marks = self.marks.lock();
        if marks.barred.iter().all(|(barred, _)| *barred != node) {
            return;
        }
        let mut found = marks.find(bytes).into_iter();
        if let Some((mark, database)) = found.find(|(_, database)| marks.barred.contains(&(node, *database)))
        {
            self.violation(format!("a value is abroad: {mark} of {database} has reached {node} in {holder}"));
        }
    }
}
