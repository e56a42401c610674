//! `logout`: signs the user of a database out.

use base::Result;
use protocol::reply::Reply;

use crate::authentication;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("logout", "Signs out of a database.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    authentication::sign_out(call.state, call.client, call.database);
    Ok(Reply::new().ok())
}
