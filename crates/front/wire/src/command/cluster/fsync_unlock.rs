//! `fsyncUnlock`: fails as in MongoDB without a lock, because `fsync` never locks.

use access::action;
use base::{Code, Error, Result};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("unlock")),
    audit: Audit::Always,
    ..Spec::sync("fsyncUnlock", "Fails, because `fsync` never locks.", run)
};

fn run(_call: &Call<'_>) -> Result<Reply> {
    Err(Error::new(Code::ILLEGAL_OPERATION, "fsyncUnlock called when not locked"))
}
