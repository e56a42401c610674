//! `ping`: does nothing and succeeds.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("ping", "Does nothing and succeeds.", run)
};

fn run(_call: &Call<'_>) -> Result<Reply> {
    Ok(Reply::new().ok())
}
