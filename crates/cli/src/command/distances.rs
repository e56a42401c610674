//! Simulates the distance between nodes on one machine, for the demo: a proxy on loopback that delays all bytes.
//!
//! Invariant: bytes keep their order, and few of them are on their way.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 256;

/// Returns a port that leads to another one, with this delay in each direction. It stays until the process ends.
pub(super) async fn delay_port(port: u16, delay: Duration) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let public = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            // A failure ends only this connection, which its node opens again.
            tokio::spawn(async move {
                let far = TcpStream::connect(("127.0.0.1", port)).await?;
                near.set_nodelay(true).and(far.set_nodelay(true))?;
                let (near, far) = (near.into_split(), far.into_split());
                tokio::try_join!(carry(near.0, far.1, delay), carry(far.0, near.1, delay))
            });
        }
    });
    Ok(public)
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sent, mut arriving) = mpsc::channel(PIECES_MAX);
    let read = async move {
        let mut piece = vec![0; PIECE_BYTES];
        while let length @ 1.. = from.read(&mut piece).await? {
            sent.send((Instant::now() + delay, piece[..length].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok::<_, io::Error>(())
    };
    let write = async move {
        while let Some((due, piece)) = arriving.recv().await {
            sleep_until(due).await;
            to.write_all(&piece).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
