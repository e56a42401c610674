//! `logout`: signs the user of a database out.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication;

pub(crate) const SPEC: Spec = Spec {
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("logout", "Signs out of a database.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    authentication::sign_out(call.state, call.client, call.database);
    Ok(Reply::new().ok())
}
