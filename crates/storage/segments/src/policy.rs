//! Which segments are merged. A merge indexes their live documents again, so the policy weighs them by the size of these.
//!
//! Invariant: a merge grows each of its inputs by half, or frees a quarter of one. So a document takes part in few, and merging ends.

use crate::Segment;
use crate::build::SMALL_BYTES_MAX;

/// How many segments of a similar size an index collects while it is written to.
const BUSY_INPUTS_MIN: usize = 6;

/// Removes the small segments that go into a new one with so many bytes of documents.
pub(crate) fn take_absorbed(segments: &mut Vec<Segment>, mut bytes: u64, needs_files: bool) -> Vec<Segment> {
    segments.sort_by_key(|segment| (!segment.is_resident(), segment.live_bytes()));
    let is_absorbed = |segment: &mut Segment| {
        let is_small = segment.facts.input_bytes < SMALL_BYTES_MAX && !segment.facts.is_full;
        let is_taken = match (needs_files, segment.is_resident()) {
            (true, is_resident) => is_resident || is_small && (bytes > 0 || is_sparse(segment)),
            // A reader is waiting.
            (false, is_resident) => is_resident && is_small && segment.live_bytes() <= bytes,
        };
        bytes += if is_taken { segment.live_bytes() } else { 0 };
        is_taken
    };
    segments.extract_if(.., is_absorbed).collect()
}

/// The inputs of the next merge in the background. Empty if none is worth it.
pub(crate) fn merge_inputs(segments: &[Segment], is_idle: bool) -> Vec<Segment> {
    let can_merge = |segment: &&Segment| match segment.facts.is_full {
        true => is_sparse(segment),
        // While the index is written to, new segments absorb the small ones.
        false => is_idle || segment.facts.input_bytes >= SMALL_BYTES_MAX,
    };
    let mut candidates = Vec::from_iter(segments.iter().filter(can_merge).cloned());
    candidates.sort_by_key(Segment::live_bytes);
    let mut bytes = 0;
    let tiers = candidates.chunk_by(|smaller, larger| {
        bytes += smaller.live_bytes();
        // Full ones are rewritten one by one, so that a merge needs little space on the disk.
        let continues = !smaller.facts.is_full
            && larger.live_bytes() <= if is_idle { 2 * bytes } else { 2 * smaller.live_bytes() };
        bytes *= u64::from(continues);
        continues
    });
    let inputs_min = if is_idle { 2 } else { BUSY_INPUTS_MIN };
    tiers
        .into_iter()
        .find(|tier| tier.len() >= inputs_min || tier.iter().any(is_sparse))
        .unwrap_or_default()
        .to_vec()
}

fn is_sparse(segment: &Segment) -> bool {
    u64::from(segment.live().count()) * 4 <= u64::from(segment.rows()) * 3
}
