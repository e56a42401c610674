//! What is wrong with a node or its surroundings, but does not stop it.
//!
//! Any part of the node sets and clears warnings. The node's description in the cluster's status lists them.
//! Invariant: a warning is logged when it appears, changes or ends, and not each time that it is set.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The current warnings of a node, each under a key that names its subject.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    texts: Mutex<BTreeMap<String, String>>,
}

impl Warnings {
    /// Sets the warning about a subject. `text` says what is wrong and what to do.
    pub(crate) fn set(&self, key: &str, text: impl Into<String>) {
        let text = text.into();
        if self.texts.lock().insert(key.to_owned(), text.clone()).as_ref() != Some(&text) {
            tracing::warn!("{text}");
        }
    }

    /// Ends the warning about a subject, if there is one.
    pub(crate) fn clear(&self, key: &str) {
        let ended = self.texts.lock().remove(key);
        if let Some(text) = ended {
            tracing::info!("this warning has ended: {text}");
        }
    }

    /// All texts, in the order of their keys.
    pub(crate) fn all(&self) -> Vec<String> {
        self.texts.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_one_warning_until_it_is_cleared() {
        let warnings = Warnings::default();
        warnings.set("disk", "it is slow");
        warnings.set("clock", "it is late");
        warnings.set("disk", "it is full");
        assert_eq!(warnings.all(), ["it is late", "it is full"]);
        warnings.clear("clock");
        warnings.clear("nothing");
        assert_eq!(warnings.all(), ["it is full"]);
    }
}
