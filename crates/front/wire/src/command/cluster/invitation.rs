//! The part of `psdbNode` that is about who belongs to the cluster: invitations for new nodes, and the cluster's
//! certificate authority.

use base::{Code, Error, Result};
use catalog::{AuthorityRecord, InvitationRecord, TrustChange};
use protocol::reply::Reply;

use crate::call::Call;

/// The default lifetime of an invitation, in seconds.
const LIFETIME_S_DEFAULT: u64 = 3600;
/// The longest lifetime of an invitation, in seconds.
const LIFETIME_S_MAX: u64 = 30 * 86_400;
/// Maximum number of nodes that can join with one invitation.
const USES_MAX: u64 = 1000;

/// Creates an invitation. The reply has its `token`, when it `expires`, and the `options` that protect this node.
pub(super) async fn invite(call: &Call<'_>) -> Result<Reply> {
    let uses = between("invite", call.fields.non_negative("invite")?, 1, USES_MAX)?;
    let lifetime = call.fields.non_negative("expireAfterSeconds")?;
    let lifetime_s = between("expireAfterSeconds", lifetime, LIFETIME_S_DEFAULT, LIFETIME_S_MAX)?;
    let trust = call.state.backend.current_trust().await?;
    let authority = trust.authority().ok_or_else(no_authority)?;
    let invitation = tls::Invitation::new(&authority.certificate.bytes).map_err(internal)?;
    let now_ms = call.state.clock.wall_ms();
    let expires_ms = now_ms.saturating_add(i64::try_from(lifetime_s * 1000).unwrap_or(i64::MAX));
    let record = InvitationRecord {
        secret_hash: binary(tls::Fingerprint::of(&invitation.secret).0.to_vec()),
        expires_ms,
        uses: u32::try_from(uses).unwrap_or(u32::MAX),
    };
    call.state.backend.change_trust(TrustChange::Invite { invitation: record, now_ms }).await?;
    let mut reply = Reply::new();
    reply.str("token", &invitation.to_token());
    reply.date("expires", expires_ms);
    reply.value("options", &call.state.facts.protecting_options().into());
    Ok(reply.ok())
}

/// Returns the certificates of the trusted authorities as PEM text.
pub(super) async fn authorities(call: &Call<'_>) -> Result<Reply> {
    let trust = call.state.backend.current_trust().await?;
    let certificates: Vec<_> = trust.published().map(|record| &record.certificate.bytes).collect();
    let mut reply = Reply::new();
    reply.str("authorities", &tls::certificates_to_pem(&certificates));
    Ok(reply.ok())
}

/// Replaces the cluster's authority. The old one is trusted until the next replacement.
pub(super) async fn replace_authority(call: &Call<'_>) -> Result<Reply> {
    let trust = call.state.backend.current_trust().await?;
    let AuthorityRecord { certificate, key, endorsement } =
        trust.authority().ok_or_else(no_authority)?.clone();
    if trust.published().count() > 1 && call.fields.bool("force") != Some(true) {
        check_all_answer(call).await?;
    }
    let endorsement = endorsement.map(|endorsement| endorsement.bytes);
    let old = tls::Authority { certificate: certificate.bytes, key: key.bytes, endorsement };
    let new = old.successor("cluster", call.state.clock.wall_ms() / 1000).map_err(internal)?;
    let authority = AuthorityRecord {
        certificate: binary(new.certificate),
        key: binary(new.key),
        endorsement: new.endorsement.map(binary),
    };
    call.state.backend.change_trust(TrustChange::AddAuthority { seen: trust.version, authority }).await?;
    authorities(call).await
}

/// Fails if a member is silent. Its certificate may be from the authority that is about to lose its trust.
async fn check_all_answer(call: &Call<'_>) -> Result<()> {
    let status = call.state.backend.cluster_status().await;
    let nodes = status.get_array("nodes").into_iter().flatten().filter_map(bson::Bson::as_document);
    let silent = nodes.filter(|node| node.get_str("health").is_ok_and(|health| health != "up"));
    let names = Vec::from_iter(silent.filter_map(|node| node.get_str("name").ok()).map(str::to_owned));
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the authority was not replaced, because there is no answer from {}. A node that has also missed the last replacement \
         would be locked out, with its copies of the data. Start or remove each such node first, or accept that with --force \
         (force: true)",
        base::words::listed(&names)
    );
    Err(Error::new(Code::ILLEGAL_OPERATION, message))
}

fn between(name: &str, given: Option<u64>, default: u64, max: u64) -> Result<u64> {
    match given.unwrap_or(default) {
        value if (1..=max).contains(&value) => Ok(value),
        value => Err(Error::bad_value(format!("psdbNode: {name} must be from 1 to {max}, not {value}"))),
    }
}

fn no_authority() -> Error {
    let message =
        "this cluster has no certificate authority yet: it creates one when all nodes run this release";
    Error::new(Code::ILLEGAL_OPERATION, message)
}

fn internal(error: tls::Error) -> Error {
    Error::new(Code::INTERNAL_ERROR, error.0)
}

fn binary(bytes: Vec<u8>) -> bson::Binary {
    bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes }
}
