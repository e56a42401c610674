//! The buffers into which an `export` or a `read_ahead` reads. Their blocks are slices of them, so no block is copied. A buffer is used again once its
//! slices are gone, which spares allocating and zeroing another.

use bytes::{Bytes, BytesMut};

/// About as many as are on their way to the network.
const KEPT_MAX: usize = 6;
/// The buffer for a huge document is not kept.
const KEPT_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct ReadBuffers(Vec<Bytes>);

impl ReadBuffers {
    /// So many bytes, all of which `read` must overwrite.
    pub(super) fn fill<E>(
        &mut self,
        bytes: usize,
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Bytes, E> {
        let free = self.0.iter().rposition(Bytes::is_unique).map(|position| self.0.remove(position));
        let mut buffer =
            free.filter(|free| free.len() >= bytes).map_or_else(|| BytesMut::zeroed(bytes), BytesMut::from);
        read(&mut buffer[..bytes])?;
        let buffer = buffer.freeze();
        if self.0.len() < KEPT_MAX && (1..=KEPT_BYTES_MAX).contains(&buffer.len()) {
            self.0.push(buffer.clone());
        }
        Ok(buffer.slice(..bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_only_after_its_last_slice() -> Result<(), ()> {
        let mut buffers = ReadBuffers::default();
        let mut replace = |bytes, old, new| {
            buffers.fill(bytes, |buffer| {
                assert_eq!(buffer, vec![old; bytes]);
                buffer.fill(new);
                Ok(())
            })
        };
        let slice = replace(9, 0, 1)?.slice(7..);
        replace(9, 0, 2)?;
        assert_eq!((replace(3, 2, 3)?, slice), (vec![3; 3].into(), vec![1; 2].into()));
        replace(10, 0, 4).map(drop)
    }
}
