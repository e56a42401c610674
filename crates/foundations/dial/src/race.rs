//! Connects to the first address of a host that answers, as in "Happy Eyeballs" (RFC 8305).
//!
//! The attempts begin shortly after each other, and then run side by side. Invariant: a silent address keeps no other one from being tried.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// The head start of an address over the next one. It is the least that the RFC recommends.
const HEAD_START: Duration = Duration::from_millis(100);

/// Connects within `patience`. The error names what each address has done. Its kind is `TimedOut` if one was silent, and otherwise
/// `ConnectionRefused` if one has refused.
pub async fn connect(addresses: &[SocketAddr], patience: Duration) -> io::Result<TcpStream> {
    race(addresses, patience, TcpStream::connect).await
}

async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    patience: Duration,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let began = Instant::now();
    // The last address has at least half of the time.
    let head_start = HEAD_START.min(patience / 2 / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1));
    let (mut untried, mut running, mut failures) = (addresses.iter(), FuturesUnordered::new(), Vec::new());
    loop {
        running.extend(untried.next().map(|&address| {
            let connecting = timeout(patience.saturating_sub(began.elapsed()), attempt(address));
            async move { (address, connecting.await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))) }
        }));
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some((_, Ok(stream))) => return Ok(stream),
                Some((address, Err(error))) => failures.push((address, error)),
                None => return Err(combined(failures)),
            },
            () = sleep(head_start), if untried.len() > 0 => {}
        }
    }
}

fn combined(mut failures: Vec<(SocketAddr, io::Error)>) -> io::Error {
    // Callers log a reason when it changes.
    failures.sort_by_key(|(address, _)| *address);
    let has = |kind: &ErrorKind| failures.iter().any(|(_, error)| error.kind() == *kind);
    let kind = [ErrorKind::TimedOut, ErrorKind::ConnectionRefused].into_iter().find(has);
    let text = match failures.as_slice() {
        [] => "there is no address".to_owned(),
        [(_, first), others @ ..] if others.iter().all(|(_, other)| other.kind() == first.kind()) => {
            first.to_string()
        }
        all => {
            Vec::from_iter(all.iter().map(|(address, error)| format!("{}: {error}", address.ip()))).join("; ")
        }
    };
    io::Error::new(kind.unwrap_or(ErrorKind::Other), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: u8 = 1;
    const REFUSING: u8 = 2;
    const OPEN: u8 = 3;

    async fn connect_to(hosts: &[u8]) -> io::Result<()> {
        let addresses =
            Vec::from_iter(hosts.iter().map(|host| SocketAddr::from(([10, 0, 0, *host], (*host).into()))));
        let attempt = async |address: SocketAddr| match u8::try_from(address.port()) {
            Ok(SILENT) => std::future::pending().await,
            Ok(REFUSING) => Err(ErrorKind::ConnectionRefused.into()),
            _ => {
                sleep(Duration::from_millis(400)).await;
                Ok(())
            }
        };
        race(&addresses, Duration::from_secs(1), attempt).await
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_address_is_found_behind_many_silent_ones() {
        for silent in [0, 1, 8, 100] {
            let hosts = [vec![SILENT; silent], vec![REFUSING, OPEN, SILENT]].concat();
            assert!(connect_to(&hosts).await.is_ok(), "{silent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_counts_as_refusing_only_if_no_address_is_silent() {
        let refused = connect_to(&[REFUSING, REFUSING]).await.expect_err("refused");
        assert_eq!(
            (refused.kind(), refused.to_string().as_str()),
            (ErrorKind::ConnectionRefused, "connection refused")
        );
        let mixed = connect_to(&[REFUSING, SILENT]).await.expect_err("no answer");
        assert_eq!(mixed.kind(), ErrorKind::TimedOut);
        assert_eq!(mixed.to_string(), "10.0.0.1: timed out; 10.0.0.2: connection refused");
    }
}
