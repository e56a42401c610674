//! Evaluates the commands that change whom a cluster trusts: users, roles, authorities and invited nodes.

use base::{Code, Error, Result};
use storage::KvBatch;

use super::join;
use super::preconditions::moved_on;
use crate::record::encode;
use crate::state::{Catalog, put_node};
use crate::trust::{AUTHORITIES_KEY, AUTHORITIES_MAX, Authorities, invitation_key};
use crate::{AccessChange, InvitationRecord, NodeFacts, NodeRecord, Reply, TrustChange};

pub(super) fn change_trust(catalog: &Catalog, batch: &mut KvBatch, change: &TrustChange) -> Result<Reply> {
    match change {
        TrustChange::AddAuthority { seen, authority } if *seen == catalog.trust.version => {
            let mut authorities = catalog.trust.authorities.clone();
            authorities.push(authority.clone());
            authorities.drain(..authorities.len().saturating_sub(AUTHORITIES_MAX));
            batch.put(AUTHORITIES_KEY, encode(&Authorities { version: seen + 1, authorities }));
            // Their tokens name the authority by which a new node recognises the cluster.
            catalog.trust.invitations.keys().for_each(|hash| batch.delete(invitation_key(hash)));
        }
        TrustChange::AddAuthority { .. } => {}
        TrustChange::Invite { invitation, now_ms } => {
            let all = catalog.trust.invitations.iter();
            let expired = all.filter(|(_, invitation)| invitation.expires_ms <= *now_ms);
            expired.for_each(|(hash, _)| batch.delete(invitation_key(hash)));
            batch.put(invitation_key(&invitation.secret_hash.bytes), encode(invitation));
        }
        TrustChange::NodeIsCertified { node } => {
            if let Some(record) = catalog.nodes.get(node).filter(|record| !record.certified) {
                put_node(batch, &NodeRecord { certified: true, ..record.as_ref().clone() });
            }
        }
    }
    Ok(Reply::Done)
}

/// Adds a node if it has an invitation, and uses the invitation.
pub(super) fn join_invited(
    catalog: &Catalog,
    batch: &mut KvBatch,
    token: &str,
    facts: &NodeFacts,
    secret_hash: &[u8],
    now_ms: i64,
) -> Result<Reply> {
    let joined = catalog.nodes.values().any(|node| node.token == token);
    if !joined {
        let invitation = catalog.trust.invitations.get(secret_hash);
        let invitation = invitation.filter(|invitation| invitation.expires_ms > now_ms).ok_or_else(|| {
            let message =
                "the token has expired or was already used: create another one with 'psdb node invite'";
            Error::new(Code::UNAUTHORIZED, message)
        })?;
        match invitation.uses {
            0 | 1 => batch.delete(invitation_key(secret_hash)),
            uses => {
                let invitation = InvitationRecord { uses: uses - 1, ..invitation.clone() };
                batch.put(invitation_key(secret_hash), encode(&invitation));
            }
        }
    }
    join::join_node(catalog, batch, token, facts)
}

pub(super) fn change_access(
    catalog: &Catalog,
    batch: &mut KvBatch,
    seen: u64,
    change: &AccessChange,
) -> Result<Reply> {
    if catalog.access.includes(change) {
        return Ok(Reply::Done);
    }
    if seen != catalog.access.version {
        return Err(moved_on("users or roles were changed"));
    }
    change.write(batch, seen + 1);
    Ok(Reply::Done)
}
