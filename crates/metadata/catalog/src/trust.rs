//! Whom the nodes of a cluster trust: its certificate authority, and the invitations for new nodes.
//!
//! Every node has the whole catalog, and so can issue
//! certificates to itself and to nodes that join. Always holds: at most two authorities are trusted at a time, and the
//! newer one signs. Keys are never shown. The secret of an invitation is not stored, only its hash.

use std::collections::BTreeMap;
use std::fmt;

use base::NodeId;
use serde::{Deserialize, Serialize};

/// The key of the authorities.
pub(crate) const AUTHORITIES_KEY: &[u8] = b"t";
/// The first byte of an invitation's key. The hash of its secret follows.
pub(crate) const INVITATION_TAG: u8 = b'i';
/// The number of authorities that are trusted at a time.
pub(crate) const AUTHORITIES_MAX: usize = 2;

/// A certificate authority with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRecord {
    /// Its certificate (DER).
    pub certificate: bson::Binary,
    /// Its private key (PKCS #8).
    pub key: bson::Binary,
    /// The certificate that the previous authority has signed for its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endorsement: Option<bson::Binary>,
}

/// Never shows the key, because commands are logged.
impl fmt::Debug for AuthorityRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthorityRecord")
    }
}

/// An invitation for new nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationRecord {
    /// The SHA-256 hash of its secret.
    pub secret_hash: bson::Binary,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: i64,
    /// The number of nodes that can still join with it.
    pub uses: u32,
}

/// A change of [`Trust`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TrustChange {
    /// Adds an authority, which signs from then on. Of the others, only the newest is still trusted. Removes all
    /// invitations. Has no effect if an authority was added since the proposer read the catalog.
    AddAuthority {
        /// [`Trust::version`] when the proposer read the catalog.
        seen: u64,
        /// The authority.
        authority: AuthorityRecord,
    },
    /// Adds an invitation, and removes those that have expired.
    Invite {
        /// The invitation.
        invitation: InvitationRecord,
        /// The current time, in milliseconds since 1970.
        now_ms: i64,
    },
    /// Reports that a node has a certificate, and so accepts connections with TLS.
    NodeIsCertified {
        /// The node.
        node: NodeId,
    },
}

/// The authorities as stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Authorities {
    pub(crate) version: u64,
    pub(crate) authorities: Vec<AuthorityRecord>,
}

/// Whom the nodes of a cluster trust.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    /// The number of authorities that were ever added.
    pub version: u64,
    /// The trusted authorities. The last one signs.
    pub authorities: Vec<AuthorityRecord>,
    /// The invitations, by the hash of their secrets.
    pub invitations: BTreeMap<Vec<u8>, InvitationRecord>,
}

impl Trust {
    /// The authorities whose certificates are handed out: all but one that was renewed with its key.
    pub fn published(&self) -> impl Iterator<Item = &AuthorityRecord> {
        let is_renewed = matches!(self.authorities.as_slice(), [old, new] if old.key == new.key);
        self.authorities.iter().skip(is_renewed.into())
    }

    /// The authority that signs. `None` in a cluster that does not support it yet.
    pub fn authority(&self) -> Option<&AuthorityRecord> {
        self.authorities.last()
    }
}

/// The key of an invitation.
pub(crate) fn invitation_key(secret_hash: &[u8]) -> Vec<u8> {
    [&[INVITATION_TAG], secret_hash].concat()
}
