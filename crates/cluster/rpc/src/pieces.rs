//! Sends a large frame as several small ones. The buffers of a gRPC stream keep the size of its largest message for as long as it is open,
//! and a node has four of them for each other node.
//!
//! Always holds: the pieces of a frame follow each other, and only a program that knows pieces gets any.

use base::cbor::{Rope, USUAL_BYTES, decode_shared, encode_shared};
use base::limits::PEER_MESSAGE_BYTES_MAX;
use base::versions::Feature;
use futures::Stream;
use tonic::Status;

use crate::messages::frame::{Frame, Piece};
use crate::messages::hello::Hello;

/// A frame up to this size is sent whole, which saves a copy.
const WHOLE_BYTES_MAX: usize = 2 << 20;
const PIECE_BYTES: usize = 512 << 10;

/// Whether the sender of a hello can join pieces.
pub(crate) fn are_known(hello: Option<&Hello>) -> bool {
    hello.is_some_and(|hello| hello.versions.max.has(Feature::FramePieces))
}

/// The frames that stand for one.
pub(crate) fn split(frame: Frame, are_known: bool) -> impl Stream<Item = Frame> {
    let (mut whole, mut encoded) = (None, Rope::default());
    if are_known && frame.contents().map(Rope::len_bytes).sum::<usize>() > WHOLE_BYTES_MAX {
        encoded = encode_shared(&frame, USUAL_BYTES).expect("a frame has only numbers and bytes");
    } else {
        whole = Some(frame);
    }
    let mut rest = encoded.len_bytes();
    let contents = encoded.into_parts().flat_map(|mut part| {
        std::iter::from_fn(move || (!part.is_empty()).then(|| part.split_to(part.len().min(PIECE_BYTES))))
    });
    let pieces = contents.map(move |content| {
        rest -= content.len();
        Frame { piece: Some(Piece { rest: rest as u64, content }), ..Frame::default() }
    });
    futures::stream::iter(whole.into_iter().chain(pieces))
}

/// The pieces that have arrived of a frame.
#[derive(Default)]
pub(crate) struct Joiner(Vec<u8>);

impl Joiner {
    /// The size of the frame that this piece begins. `None` for any other frame.
    pub(crate) fn announced_bytes(&self, frame: &Frame) -> Option<u64> {
        frame.piece.as_ref().filter(|_| self.0.is_empty()).map(|piece| piece.rest)
    }

    /// The frame that this one is, or completes.
    pub(crate) fn add(&mut self, frame: Frame) -> Result<Option<Frame>, Status> {
        let Some(Piece { rest, content }) = frame.piece else { return Ok(Some(frame)) };
        let more = usize::try_from(rest).unwrap_or(usize::MAX).saturating_add(content.len());
        if self.0.len().saturating_add(more) > PEER_MESSAGE_BYTES_MAX {
            return Err(Status::invalid_argument("the pieces of a frame exceed the limit for messages"));
        }
        self.0.reserve_exact(more);
        self.0.extend_from_slice(&content);
        let joined = (rest == 0).then(|| decode_shared(&std::mem::take(&mut self.0).into()));
        joined.transpose().map_err(|error| Status::invalid_argument(error.message))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::StreamExt;

    use super::*;
    use crate::messages::frame::Numbered;

    #[tokio::test]
    async fn a_large_frame_arrives_whole_in_small_pieces() {
        let content = Bytes::from_iter((0..3 * WHOLE_BYTES_MAX).map(|at| (at % 251) as u8)).into();
        let frame =
            Frame { answers: vec![Numbered { sequence: 7, content }], writes: Some(3), ..Frame::default() };
        assert_eq!(split(frame.clone(), false).count().await, 1);
        let (pieces, mut joiner) = (split(frame.clone(), true).collect::<Vec<_>>().await, Joiner::default());
        assert!(
            pieces
                .iter()
                .all(|piece| base::cbor::encode(piece).is_ok_and(|bytes| bytes.len() < 2 * PIECE_BYTES))
        );
        let joined = Vec::from_iter(pieces.into_iter().filter_map(|piece| joiner.add(piece).expect("valid")));
        assert!(matches!(&joined[..], [one] if one.answers == frame.answers && one.writes == frame.writes));
    }

    #[test]
    fn a_piece_cannot_announce_more_than_a_message_may_have() {
        let piece = Some(Piece { rest: u64::MAX, content: Bytes::from_static(b"x") });
        assert!(Joiner::default().add(Frame { piece, ..Frame::default() }).is_err());
    }
}
