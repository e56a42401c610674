//! Carries a connection through a third node while the link between its ends is broken (`docs/decisions/093-relays.md`).
//!
//! The relay passes bytes on. So everything above works as on a direct connection: TLS, hellos, Raft, requests and snapshots. Always
//! holds: a connection has at most one relay, and ends as a whole if any part of it does.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use bytes::BytesMut;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::oneshot;
use tonic::Streaming;

use crate::connection::{self, BULK_PATIENCE, Destination, endpoint, kept_alive, reason_of};
use crate::grpc::PeerClient;
use crate::messages::hello::Hello;
use crate::messages::relay::Relayed;

/// The most bytes of a piece.
const PIECE_BYTES: usize = 64 << 10;

/// The round trips to a relay that opening a connection through it takes at most.
pub(crate) const OPENING_ROUND_TRIPS: u32 = 6;

/// The way to a node through another one.
pub(crate) struct Relay {
    /// The relay.
    pub(crate) destination: Destination,
    /// This node's hello to it.
    pub(crate) hello: Hello,
    /// The node behind it.
    pub(crate) to: NodeId,
}

impl connection::Tunnel for Relay {
    fn open(self: Arc<Self>, patience: Duration) -> BoxFuture<'static, io::Result<DuplexStream>> {
        Box::pin(async move {
            let opening = async {
                let endpoint = kept_alive(endpoint(&self.destination.address)?, BULK_PATIENCE);
                let channel = self.destination.connect(&endpoint, patience).await;
                let mut client = PeerClient::new(channel.map_err(|failure| failure.reason)?);
                let (near, far) = tokio::io::duplex(2 * PIECE_BYTES);
                let (pieces, pass_on) = join(far);
                let first =
                    Relayed { hello: Some(self.hello.clone()), to: Some(self.to), ..Relayed::default() };
                pass_on(client.relay(futures::stream::iter([first]).chain(pieces)).await.map_err(reason_of)?);
                Ok::<_, String>(near)
            };
            tokio::time::timeout(patience, opening).await?.map_err(io::Error::other)
        })
    }
}

/// Returns what a stream of bytes yields as pieces, and a function that writes the pieces of the other direction to it in the background.
/// The end of either direction ends the other.
pub(crate) fn join(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> (impl Stream<Item = Relayed> + Send + 'static, impl FnOnce(Streaming<Relayed>)) {
    let (reader, mut writer) = tokio::io::split(stream);
    let ((reading, read_ended), (writing, write_ended)) =
        (oneshot::channel::<()>(), oneshot::channel::<()>());
    let pieces = futures::stream::unfold(
        (reader, BytesMut::new(), reading),
        |(mut reader, mut buffer, reading)| async move {
            buffer.reserve(PIECE_BYTES / 2);
            let length = (&mut reader).take(PIECE_BYTES as u64).read_buf(&mut buffer).await.ok()?;
            let piece = Relayed { bytes: buffer.split().freeze(), ..Relayed::default() };
            (length > 0).then_some((piece, (reader, buffer, reading)))
        },
    );
    let pass_on = move |mut pieces: Streaming<Relayed>| {
        tokio::spawn(async move {
            let write = async {
                while let Ok(Some(piece)) = pieces.message().await
                    && let Ok(Ok(())) =
                        tokio::time::timeout(BULK_PATIENCE, writer.write_all(&piece.bytes)).await
                {
                }
            };
            tokio::select! {
                () = write => {}
                _ = read_ended => {}
            }
            drop(writing);
        });
    };
    (pieces.take_until(write_ended), pass_on)
}
