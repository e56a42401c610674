//! The sessions of browsers that have signed in. They exist only in the memory of one node.
//!
//! A session has two secrets, and a request needs both. One is a cookie, which no script can read. But a browser sends its
//! cookies to every port of a host, so any other service on this machine sees it. The other secret is the proof, which the page
//! keeps in the storage of its origin and sends as a header.
//!
//! Always holds: sessions expire, their number is limited, and only a hash of their secrets is kept and compared.

use std::time::Duration;

use base::{Entropy, MonoTime};
use catalog::AccessName;
use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue};
use parking_lot::Mutex;
use tls::Fingerprint;

use super::guard::{CONSOLE_HEADER, header, host};
use crate::OsEntropy;

/// A session ends this long after its last request, and at the latest this long after it began.
const IDLE_MAX: Duration = Duration::from_hours(8);
const AGE_MAX: Duration = Duration::from_hours(7 * 24);
/// Most sessions of a node and of one user. A further one replaces the one that was idle longest.
const SESSIONS_MAX: usize = 1024;
const USER_SESSIONS_MAX: usize = 32;

/// The sessions, each with its login `L`.
pub(super) struct Sessions<L>(Mutex<Vec<Session<L>>>);

struct Session<L> {
    key: Fingerprint,
    user: AccessName,
    login: L,
    began: MonoTime,
    used: MonoTime,
}

/// The secrets of a new session.
pub(super) struct Ticket {
    cookie: String,
    pub(super) proof: String,
}

impl<L: Clone> Sessions<L> {
    pub(super) fn new() -> Sessions<L> {
        Sessions(Mutex::default())
    }

    /// Begins a session.
    pub(super) fn open(&self, user: AccessName, login: L, now: MonoTime) -> Ticket {
        let secret = || format!("{:016x}{:016x}", OsEntropy.next_u64(), OsEntropy.next_u64());
        let ticket = Ticket { cookie: secret(), proof: secret() };
        let mut sessions = self.0.lock();
        let has_many = sessions.iter().filter(|session| session.user == user).count() >= USER_SESSIONS_MAX;
        if has_many || sessions.len() >= SESSIONS_MAX {
            let candidates =
                sessions.iter().enumerate().filter(|(_, session)| !has_many || session.user == user);
            if let Some((position, _)) = candidates.min_by_key(|(_, session)| session.used) {
                sessions.remove(position);
            }
        }
        sessions.push(Session {
            key: key(&ticket.cookie, &ticket.proof),
            user,
            login,
            began: now,
            used: now,
        });
        ticket
    }

    /// The login of the session that a request belongs to.
    pub(super) fn find(&self, request: &HeaderMap, now: MonoTime) -> Option<L> {
        let key = key_of(request)?;
        let mut sessions = self.0.lock();
        sessions.retain(|session| now.since(session.used) < IDLE_MAX && now.since(session.began) < AGE_MAX);
        let session = sessions.iter_mut().find(|session| session.key == key)?;
        session.used = now;
        Some(session.login.clone())
    }

    /// Ends the session that a request belongs to.
    pub(super) fn close(&self, request: &HeaderMap) {
        if let Some(key) = key_of(request) {
            self.0.lock().retain(|session| session.key != key);
        }
    }
}

/// The value of `Set-Cookie` for a new session. Without a ticket, it removes the cookie.
pub(super) fn cookie(request: &HeaderMap, ticket: Option<&Ticket>, is_tls: bool) -> HeaderValue {
    let value = ticket.map_or("; Max-Age=0", |ticket| &ticket.cookie);
    let secure = if is_tls { "; Secure" } else { "" };
    let cookie = format!("{}{value}; Path=/api; HttpOnly; SameSite=Strict{secure}", cookie_prefix(request));
    HeaderValue::try_from(cookie).expect("the cookie is printable ASCII")
}

/// The name has the port, so that the nodes of one machine do not replace each other's cookies.
fn cookie_prefix(request: &HeaderMap) -> String {
    format!("psdb-session-{}=", host(request).and_then(|host| host.port_u16()).unwrap_or(0))
}

fn key_of(request: &HeaderMap) -> Option<Fingerprint> {
    let prefix = cookie_prefix(request);
    // The cookies of other services may contain any bytes.
    let cookies = String::from_utf8_lossy(request.get(COOKIE)?.as_bytes());
    let cookie = cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(&prefix))?;
    Some(key(cookie, header(request, CONSOLE_HEADER)?))
}

fn key(cookie: &str, proof: &str) -> Fingerprint {
    Fingerprint::of(format!("{cookie};{proof}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(sessions: &Sessions<()>, user: &str) -> HeaderMap {
        let ticket = sessions.open(AccessName::new("admin", user), (), MonoTime::default());
        let mut request = HeaderMap::new();
        request.insert(COOKIE, cookie(&request, Some(&ticket), false));
        request.insert(CONSOLE_HEADER, ticket.proof.parse().expect("a valid header"));
        request
    }

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let sessions = Sessions::new();
        let (idle, used) = (open(&sessions, "ada"), open(&sessions, "ada"));
        for age in (0..200).map(Duration::from_hours) {
            let now = MonoTime::default() + age;
            assert_eq!(sessions.find(&used, now).is_some(), age < AGE_MAX);
            assert!(age < IDLE_MAX || sessions.find(&idle, now).is_none());
        }
    }

    #[test]
    fn sessions_are_limited_and_one_user_cannot_displace_the_others() {
        let sessions = Sessions::new();
        let ada = open(&sessions, "ada");
        (0..SESSIONS_MAX).for_each(|_| drop(open(&sessions, "eve")));
        assert!(sessions.find(&ada, MonoTime::default()).is_some());
        (0..SESSIONS_MAX).for_each(|user| drop(open(&sessions, &user.to_string())));
        assert_eq!(sessions.0.lock().len(), SESSIONS_MAX);
    }
}
