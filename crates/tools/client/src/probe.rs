//! Finds out why an address cannot be used: it may be another port of a node, or differ in its use of TLS.
//!
//! A probe sends a bare `hello` with and without TLS, and recognises the protocol by the first bytes of the answer. It does not check
//! the server's certificate. So it never sends a name or a secret, and its connection is used for nothing else.

use std::time::Duration;

use bson::doc;
use protocol::message::{HEADER_BYTES, Header, OP_MSG, finish_op_msg};
use protocol::reply::Reply;
use tls::{Connector, ConnectorOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::connection_string::HostPort;
use crate::socket::NO_ANSWER;

/// How long a probe may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
enum Protocol {
    Wire,
    Http,
    /// The protocol between nodes.
    Http2,
    Unknown,
}

/// The mistake in the address or in `uses_tls`, as a sentence. Without one, the `reason` for which connecting has failed.
pub(crate) async fn explain(host: &HostPort, uses_tls: bool, reason: String) -> String {
    if reason == NO_ANSWER {
        return reason;
    }
    let (as_asked, otherwise) = tokio::join!(probe(host, uses_tls), probe(host, !uses_tls));
    let mistake = match (as_asked, otherwise) {
        (Some(Protocol::Wire), _) if reason.contains("UnknownIssuer") => {
            "the server's certificate is from an unknown authority (UnknownIssuer). Name the authority's file with --tls-ca, or with \
             tlsCAFile in the connection string"
        }
        (Some(Protocol::Wire), _) if reason.contains("HandshakeFailure") => {
            return tls::explain_refused_schemes();
        }
        (Some(Protocol::Wire), _) | (None, None) => return reason,
        (_, Some(Protocol::Wire)) if uses_tls => {
            "the server does not use TLS. Connect without the options for TLS, or start the server with --tls"
        }
        (_, Some(Protocol::Wire)) => {
            "the server requires TLS. Connect with --tls or --tls-ca FILE, or with tls=true in the connection string"
        }
        (Some(Protocol::Http2), _) | (_, Some(Protocol::Http2)) => {
            "this port speaks HTTP/2, as the port for other nodes does (--peer-listen). Use the port for clients (--listen), which by \
             default is 100 lower"
        }
        (Some(Protocol::Http), _) | (_, Some(Protocol::Http)) => {
            "this port speaks HTTP, as the admin port with the console and the metrics does (--admin). Use the port for clients \
             (--listen)"
        }
        _ => "the program on this port does not speak the MongoDB wire protocol. Check the port",
    };
    mistake.to_owned()
}

/// `None` if there is no answer.
async fn probe(host: &HostPort, with_tls: bool) -> Option<Protocol> {
    let answer = async {
        let addresses = dial::resolve(&host.host, host.port, PROBE_TIMEOUT).await.ok()?;
        let stream = dial::connect(&addresses, PROBE_TIMEOUT).await.ok()?;
        let mut stream = match with_tls {
            true => {
                let options = ConnectorOptions { allow_invalid_certificates: true, ..Default::default() };
                Connector::new(options).ok()?.connect(&host.host, stream).await.ok()?
            }
            false => tls::Stream::Plain(stream),
        };
        let hello = Reply::from_document(&doc! { "hello": 1, "$db": "admin" }).into_message();
        stream.write_all(&finish_op_msg(hello, 1, 0, false)).await.ok()?;
        stream.flush().await.ok()?;
        let mut start = [0; HEADER_BYTES];
        stream.read_exact(&mut start).await.ok()?;
        Some(recognise(&start))
    };
    tokio::time::timeout(PROBE_TIMEOUT, answer).await.ok()?
}

fn recognise(start: &[u8; HEADER_BYTES]) -> Protocol {
    match start {
        _ if Header::parse(start).is_ok_and(|header| header.opcode == OP_MSG) => Protocol::Wire,
        [b'H', b'T', b'T', b'P', b'/', ..] => Protocol::Http,
        // A server begins with a SETTINGS frame: its length, type 4, no flags and stream 0 (RFC 9113, 3.4 and 6.5).
        [0, _, _, 4, 0, 0, 0, 0, 0, ..] => Protocol::Http2,
        _ => Protocol::Unknown,
    }
}
