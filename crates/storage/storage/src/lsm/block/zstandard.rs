//! Blocks as Zstandard frames. A thread keeps its contexts, because a new one costs about as much as a block.
//!
//! Invariant: no frame makes a reader allocate more than [`PLAIN_BYTES_MAX`].

use std::cell::RefCell;

use zstd::zstd_safe::{self, CCtx, DCtx};

/// A block is too small for higher levels to find much more.
const LEVEL: i32 = 1;
const PLAIN_BYTES_MAX: usize = 64 << 20;

thread_local! {
    static ENCODER: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECODER: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// `None` if the block is too large, or would grow.
pub(super) fn compress(plain: &[u8]) -> Option<Vec<u8>> {
    let mut frame = (plain.len() <= PLAIN_BYTES_MAX).then(|| Vec::with_capacity(plain.len()))?;
    ENCODER.with_borrow_mut(|encoder| encoder.compress(&mut frame, plain, LEVEL)).ok()?;
    Some(frame)
}

/// `None` if [`compress`] cannot have made these bytes.
pub(super) fn decompress(frame: &[u8]) -> Option<Vec<u8>> {
    let length = usize::try_from(zstd_safe::get_frame_content_size(frame).ok()??).ok()?;
    let mut plain = (length <= PLAIN_BYTES_MAX).then(|| Vec::with_capacity(length))?;
    DECODER.with_borrow_mut(|decoder| decoder.decompress(&mut plain, frame)).ok()?;
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_does_not_affect_the_next_block() {
        assert_eq!(compress(b"short"), None);
        let frame = compress(&[7; 1_000]).expect("it shrinks");
        assert!((0..frame.len()).all(|length| decompress(&frame[..length]).is_none()));
        let declares_a_petabyte = [&frame[..4], &[0xE0], &(1_u64 << 50).to_le_bytes(), &[1, 0, 0]].concat();
        assert_eq!(decompress(&declares_a_petabyte), None);
        assert_eq!(decompress(&frame), Some(vec![7; 1_000]));
    }
}
