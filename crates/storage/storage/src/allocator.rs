//! What a cache must know about the allocator to keep its size (`docs/decisions/048-mimalloc.md`).

use std::sync::OnceLock;

/// Larger buffers get pages of their own.
const CLASS_BYTES_MAX: usize = 512 << 10;

static PURGE: OnceLock<fn()> = OnceLock::new();

/// Tells the store how the program's allocator returns its free pages to the system. Only the first call counts.
pub fn set_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

/// The allocator keeps free pages for seconds, and does not use those of small buffers for large ones.
pub fn purge() {
    PURGE.get().inspect(|purge| purge());
}

/// The memory that a buffer really takes. mimalloc has four size classes between two powers of two.
pub fn allocated_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(bytes.clamp(128, CLASS_BYTES_MAX).next_power_of_two() / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_is_rounded_to_its_class() {
        let lengths = [0, 17, 129, 14_337, 16_384, 16_385, (8 << 20) + 1];
        assert_eq!(
            lengths.map(allocated_bytes),
            [0, 32, 160, 16_384, 16_384, 20_480, (8 << 20) + (64 << 10)]
        );
    }
}
