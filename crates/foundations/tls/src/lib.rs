//! TLS for everything that PSDB connects: nodes with each other, and clients with nodes.
//!
//! Every cluster has an [`Authority`], which signs a certificate for each node. A certificate contains the id of its
//! node and of its cluster ([`node_name`]), so that no node can pass for another one. The parts:
//!
//! - [`NodeTls`]: connections between nodes. Both sides have a certificate, except a node that is still joining.
//! - [`ClientAcceptor`]: the server side for clients of the database, with certificates from files or from the authority.
//! - [`Connector`]: the client side, for the command line.
//! - [`Stream`]: a connection with or without TLS.
//!
//! Always holds: new certificates apply to new connections, and open ones continue. Keys are never part of a `Debug`
//! output. All cryptography is that of `rustls`, `rcgen` and `ring`; the provider is chosen here, and not for the
//! process.

// What all parts use.
mod error;
mod provider;
mod stream;

// Certificates, and how they are checked.
mod unsupported;
mod credential;
mod system;
mod invitation;
mod authority;
mod server_check;
mod node_check;

// Connections.
mod nodes;
mod acceptor;
mod connector;

#[cfg(test)]
mod tests;

pub use acceptor::{Accepted, AcceptorFiles, ClientAcceptor};
pub use authority::{Authority, new_key_pair};
pub use connector::{Connector, ConnectorOptions, https_config};
pub use credential::{Credential, certificates_from_pem, certificates_to_pem, expiry_s};
pub use error::{Error, Result};
pub use invitation::{Fingerprint, Invitation, random_bytes};
pub use nodes::{Admission, Expected, NodeTls, Peer, is_valid_for, node_name};
pub use provider::install_provider;
pub use stream::{Stream, starts_tls};
pub use unsupported::explain_refused_schemes;
