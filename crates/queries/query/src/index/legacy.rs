//! The index entries that only earlier releases have written.

use catalog::IndexSpec;
use document::DocRef;
use document::key_values::Others;

use super::{IndexKeys, is_position, keys_with};

/// The keys for which earlier versions may have written entries of `document`, in addition to its [`keys`]. They are removed
/// with the document's other entries. Empty unless a path can take an element from a position.
pub(crate) fn former_keys(spec: &IndexSpec, document: DocRef<'_>) -> IndexKeys {
    match spec.key.iter().any(|(path, _)| path.split('.').skip(1).any(is_position)) {
        true => keys_with(spec, (document, Others::All), &mut |_| Ok(())).unwrap_or_default(),
        false => IndexKeys::default(),
    }
}
