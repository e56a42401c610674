//! Decides who reaches the console, and keeps other pages in the same browser out of it.
//!
//! Always holds:
//! - The console is never more exposed than the port for clients. It is served only on loopback and on addresses that clients
//!   can use too, and needs TLS if they do.
//! - Another page cannot send a request to the API (cross-site request forgery). Each request needs a header that browsers send
//!   to another origin only after a preflight request, and no preflight request succeeds.
//! - Another page cannot become the console's origin by pointing its own name to this node (DNS rebinding). Where no password
//!   protects the data, `Host` must be an IP address or `localhost`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use hyper::header::HeaderValue;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode};
use tls::ClientAcceptor;

use super::Refusal;
use crate::admin::AdminConnection;

/// The header of every request to the API. In a session, its value is the session's proof.
pub(super) const CONSOLE_HEADER: &str = "x-psdb-console";

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// How the port for clients is protected. The console follows it.
pub(crate) struct ClientPort {
    /// The address on which the node listens for clients.
    pub(crate) address: IpAddr,
    pub(crate) tls: Option<Arc<ClientAcceptor>>,
    pub(crate) needs_sign_in: bool,
}

impl ClientPort {
    /// The URL of the console on an admin address. `None` if it is not served there.
    pub(crate) fn console_url(&self, admin: SocketAddr) -> Option<String> {
        let candidates = [admin.ip(), self.address];
        let ip = candidates.into_iter().find(|ip| !ip.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into());
        let address = SocketAddr::new(ip, admin.port());
        self.covers(ip).then(|| match self.tls {
            // The certificate that a node issues to itself has this name.
            Some(_) if ip == Ipv4Addr::LOCALHOST => format!("https://localhost:{}", admin.port()),
            Some(_) => format!("https://{address}"),
            None => format!("http://{address}"),
        })
    }

    /// Whether everybody who reaches this address of the node can also reach the port for clients.
    fn covers(&self, local: IpAddr) -> bool {
        let is_everywhere = self.address.is_unspecified() && (self.address.is_ipv6() || local.is_ipv4());
        local.is_loopback() || local == self.address || is_everywhere
    }

    /// Fails if the console is not served on this connection, or under this name.
    pub(super) fn admit(&self, connection: &AdminConnection, headers: &HeaderMap) -> Result<(), Refusal> {
        if !self.covers(connection.local) {
            return forbidden(
                "The console is served only on loopback and on the address for clients (--listen).",
            );
        }
        if !connection.is_tls && self.tls.as_ref().is_some_and(|tls| tls.is_required()) {
            return forbidden("This node requires TLS. Open the same address with https://.");
        }
        if !self.needs_sign_in && !host(headers).is_some_and(|host| is_literal(host.host())) {
            return forbidden(
                "This node runs without --auth. Open its console by IP address, or as localhost.",
            );
        }
        Ok(())
    }
}

/// Whether no name server decides what this host means.
fn is_literal(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Fails if a request to the API may come from another page.
pub(super) fn check_same_origin(headers: &HeaderMap) -> Result<(), Refusal> {
    if !headers.contains_key(CONSOLE_HEADER) {
        return forbidden("Requests to the console need the header X-PSDB-Console.");
    }
    // The scheme is not compared, because a proxy may have terminated TLS.
    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, host)| Some(host) == header(headers, "host"))
    };
    let is_same_origin = header(headers, "origin").is_none_or(is_own)
        && header(headers, "sec-fetch-site").is_none_or(|site| site == "same-origin");
    if is_same_origin { Ok(()) } else { forbidden("The request comes from another page.") }
}

/// Adds the headers that every response of the admin address has.
pub(in crate::admin) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// The value of a header. One that is not text counts as empty.
pub(super) fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The name and the port under which the browser knows this node.
pub(super) fn host(headers: &HeaderMap) -> Option<Authority> {
    header(headers, "host")?.parse().ok()
}

fn forbidden(sentence: &str) -> Result<(), Refusal> {
    Err(Refusal::new(StatusCode::FORBIDDEN, sentence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_is_served_only_where_clients_are() {
        for (clients, local, is_served) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "10.0.0.1", false),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "::1", true),
            ("10.0.0.1", "192.0.2.1", false),
            ("0.0.0.0", "192.0.2.1", true),
            ("0.0.0.0", "2001:db8::1", false),
        ] {
            let port =
                ClientPort { address: clients.parse().expect("an address"), tls: None, needs_sign_in: true };
            let local = local.parse().expect("an address");
            let peer = SocketAddr::new(local, 1);
            let connection = AdminConnection { peer, local, is_tls: false, busy: Default::default() };
            assert_eq!(port.admit(&connection, &HeaderMap::new()).is_ok(), is_served, "{clients}, {local}");
            assert_eq!(port.console_url(peer).is_some(), is_served);
        }
    }
}
