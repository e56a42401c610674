//! A low-level client that can also send invalid messages.

use std::io;

use bson::Document;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A connection.
pub(crate) struct Client {
    stream: TcpStream,
}

/// A reply with its framing.
pub(crate) struct Reply {
    pub(crate) opcode: i32,
    pub(crate) response_to: i32,
    pub(crate) flags: u32,
    pub(crate) body: Document,
}

impl Client {
    pub(crate) async fn connect(address: std::net::SocketAddr) -> io::Result<Client> {
        Ok(Client { stream: TcpStream::connect(address).await? })
    }

    pub(crate) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.stream.write_all(message).await
    }

    /// The next reply, or `None` if the server has closed the connection.
    pub(crate) async fn receive(&mut self) -> Option<Reply> {
        let mut header = [0; 16];
        self.stream.read_exact(&mut header).await.ok()?;
        let number =
            |at: usize| i32::from_le_bytes(header[at..at + 4].try_into().expect("four bytes of sixteen"));
        let mut payload = vec![0; usize::try_from(number(0)).expect("a length") - 16];
        self.stream.read_exact(&mut payload).await.ok()?;
        Some(Reply::read(number(12), number(8), &payload))
    }
}

impl Reply {
    fn read(opcode: i32, response_to: i32, payload: &[u8]) -> Reply {
        if opcode == 2012 {
            let inner = i32::from_le_bytes(payload[0..4].try_into().expect("four bytes"));
            let packed = &payload[9..];
            let unpacked = match payload[8] {
                0 => packed.to_vec(),
                1 => snap::raw::Decoder::new().decompress_vec(packed).expect("valid snappy"),
                2 => {
                    let mut out = Vec::new();
                    io::Read::read_to_end(&mut flate2::read::ZlibDecoder::new(packed), &mut out)
                        .expect("valid zlib");
                    out
                }
                _ => zstd::decode_all(packed).expect("valid zstd"),
            };
            return Reply { opcode, ..Reply::read(inner, response_to, &unpacked) };
        }
        let flags = u32::from_le_bytes(payload[0..4].try_into().expect("four bytes"));
        let body_at = if opcode == 1 { 20 } else { 5 };
        let body = bson::deserialize_from_slice(&payload[body_at..]).expect("a reply is valid BSON");
        Reply { opcode, response_to, flags, body }
    }
}
