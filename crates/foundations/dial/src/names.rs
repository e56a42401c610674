//! Looks up host names with the system's resolver, and remembers their last addresses.
//!
//! `getaddrinfo` blocks, and asks a second name server only after five seconds (resolv.conf(5)). So a lookup has a thread of its own,
//! and goes on when its caller gives up. The next caller gets its result.
//!
//! Always holds: a name has at most one lookup at a time. Remembered addresses are used only while lookups are slow or fail. That
//! includes "no such name": the C library reports the verdict of its last source, which may be a local one behind a dead name server.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a lookup may take before the remembered addresses are used.
const FRESH_WAIT: Duration = Duration::from_millis(250);
/// Most remembered names, and so most lookups at a time.
const NAMES_MAX: usize = 1_024;

static NAMES: Names = Names(Mutex::new(BTreeMap::new()));

/// At least one address, whose port is 0, or the reason why there is none.
type Answer = Result<Vec<SocketAddr>, String>;

#[derive(Default)]
struct Name {
    addresses: Vec<SocketAddr>,
    /// The lookup that is running, and when it began.
    lookup: Option<(watch::Receiver<Option<Answer>>, Instant)>,
    /// Whether the log says that the remembered addresses are in use.
    is_reported: bool,
}

struct Names(Mutex<BTreeMap<String, Arc<Mutex<Name>>>>);

/// The addresses of a host name or an IP address, in the system's order of preference. Waits for at most `patience`.
pub async fn resolve(host: &str, port: u16, patience: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = NAMES.resolve(host, patience, ask_system).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

impl Names {
    async fn resolve(
        &self,
        host: &str,
        patience: Duration,
        ask: impl FnOnce(&str) -> Answer + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let name = self.entry(host)?;
        let (mut answer, began) = look_up(&name, host, ask)?;
        let is_known = !name.lock().addresses.is_empty();
        let wait = if is_known { FRESH_WAIT.saturating_sub(began.elapsed()).min(patience) } else { patience };
        let answered = timeout(wait, answer.wait_for(Option::is_some)).await;
        let reason = match answered.ok().and_then(|answer| answer.ok()?.clone()) {
            Some(Ok(addresses)) => {
                name.lock().is_reported = false;
                return Ok(addresses);
            }
            Some(Err(reason)) => reason,
            None => "the name server has not answered yet".to_owned(),
        };
        let mut name = name.lock();
        if name.addresses.is_empty() {
            return Err(io::Error::other(format!("cannot resolve {host}: {reason}")));
        }
        if !std::mem::replace(&mut name.is_reported, true) {
            tracing::warn!(host, reason, "using the last addresses of a name that cannot be resolved");
        }
        Ok(name.addresses.clone())
    }

    fn entry(&self, host: &str) -> io::Result<Arc<Mutex<Name>>> {
        let mut names = self.0.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let unused =
                names.iter().find(|(_, name)| Arc::strong_count(name) == 1).map(|(host, _)| host.clone());
            names.remove(&unused.ok_or_else(|| io::Error::other("too many names are being resolved"))?);
        }
        Ok(Arc::clone(names.entry(host.to_owned()).or_default()))
    }
}

/// Begins a lookup, unless one is running.
fn look_up(
    name: &Arc<Mutex<Name>>,
    host: &str,
    ask: impl FnOnce(&str) -> Answer + Send + 'static,
) -> io::Result<(watch::Receiver<Option<Answer>>, Instant)> {
    let mut state = name.lock();
    if let Some(running) = &state.lookup {
        return Ok(running.clone());
    }
    let ((tell, answer), name, host) = (watch::channel(None), Arc::clone(name), host.to_owned());
    // A blocking task of the runtime would delay the exit of a command.
    std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
        let answer = ask(&host);
        let mut state = name.lock();
        if let Ok(addresses) = &answer {
            state.addresses.clone_from(addresses);
        }
        state.lookup = None;
        tell.send_replace(Some(answer));
    })?;
    Ok(state.lookup.insert((answer, Instant::now())).clone())
}

fn ask_system(host: &str) -> Answer {
    match (host, 0).to_socket_addrs().map(Vec::from_iter) {
        Ok(addresses) if addresses.is_empty() => Err("it has no address".to_owned()),
        Ok(addresses) => Ok(addresses),
        Err(error) => {
            Err(error.to_string().trim_start_matches("failed to lookup address information: ").to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([10, 0, 0, last], 0))]
    }

    #[tokio::test]
    async fn the_last_addresses_outlast_a_failure() {
        let (names, failure) = (Names(Mutex::default()), || Err("no server".to_owned()));
        let learn = async |answer: Answer| {
            let name = names.entry("db").expect("there is room");
            let (mut told, _) = look_up(&name, "db", |_| answer).expect("a thread starts");
            told.wait_for(Option::is_some).await.expect("it answers");
        };
        for (answer, expected) in [
            (failure(), Err("cannot resolve db: no server".to_owned())),
            (Ok(at(1)), Ok(at(1))),
            (Ok(at(2)), Ok(at(2))),
            (failure(), Ok(at(2))),
        ] {
            learn(answer).await;
            let found = names.resolve("db", LONG, move |_| failure()).await;
            assert_eq!(found.map_err(|error| error.to_string()), expected);
            // The caller does not wait for a late thread, whose lookup would take the place of the next one.
            learn(failure()).await;
        }
    }

    #[tokio::test]
    async fn a_lookup_outlives_its_caller_and_is_not_repeated_meanwhile() {
        let (names, (answer, answered)) = (Names(Mutex::default()), mpsc::channel());
        let slow = move |_: &str| answered.recv().expect("the test answers");
        let error = names.resolve("db", Duration::ZERO, slow).await.expect_err("it is not known yet");
        assert!(error.to_string().contains("has not answered"), "{error}");
        let second = names.resolve("db", LONG, |_| unreachable!("one lookup is running"));
        let (found, sent) = tokio::join!(biased; second, async { answer.send(Ok(at(1))) });
        assert_eq!((found.ok(), sent.is_ok()), (Some(at(1)), true));

        let (_silence, silent) = mpsc::channel();
        let never = move |_: &str| silent.recv().unwrap_or(Err(String::new()));
        assert_eq!(names.resolve("db", LONG, never).await.ok(), Some(at(1)));
    }

    #[tokio::test]
    async fn the_system_knows_localhost() {
        let found = resolve("localhost", 5, LONG).await.expect("resolves");
        assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 5), "{found:?}");
    }
}
