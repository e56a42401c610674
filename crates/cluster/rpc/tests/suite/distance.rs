//! Nodes that are far apart, with the usual timeouts.

use std::time::Duration;

use replica::Transport;
use router::peer::{PeerRequest, Peers};
use rpc::NetworkOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::support::{LONG, Node, identity};

const ROUND_TRIP: Duration = Duration::from_millis(500);

/// Forwards bytes after half a round trip.
fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sent, mut arriving) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut bytes = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut bytes).await {
            let _ = sent.send((Instant::now() + ROUND_TRIP / 2, bytes[..length].to_vec()));
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = arriving.recv().await {
            sleep_until(due).await;
            let _ = to.write_all(&bytes).await;
        }
    });
}

#[tokio::test]
async fn a_far_node_is_connected_and_gets_the_time_to_answer() {
    connect_through_proxy(Duration::ZERO).await;
}

#[tokio::test]
async fn a_far_node_is_connected_through_a_proxy_that_accepts_before_it_has_connected() {
    connect_through_proxy(ROUND_TRIP * 5 / 4).await;
}

/// The proxy forwards nothing until it has waited for `handshake`.
async fn connect_through_proxy(handshake: Duration) {
    let one = Node::start_as(identity("blue", 1, 1), "127.0.0.1:0", NetworkOptions::default()).await;
    let (two, listener) =
        (Node::start(2).await, TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
    one.knows([(two.id, listener.local_addr().expect("bound").to_string().as_str())]);
    let address = two.address.clone();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            sleep(handshake).await;
            let (near, far) =
                (near.into_split(), TcpStream::connect(&address).await.expect("it listens").into_split());
            forward(near.0, far.1);
            forward(far.0, near.1);
        }
    });
    one.connected_to(two.id).await;
    assert!(Transport::round_trip(&one.network, two.id) >= ROUND_TRIP);
    let answered =
        async { while one.network.call(two.id, PeerRequest::Status, ROUND_TRIP / 5).await.is_err() {} };
    timeout(LONG, answered).await.expect("a timeout does not include the way");
}
