//! `logout`: signs the user of a database out.

use base::Result;
use protocol::reply::Reply;

use crate::authentication;
use crate::call::{Call, Needs, Spec};

pub(crate) const SPEC: Spec =
    Spec { needs: Needs::Nothing, ..Spec::sync("logout", "Signs out of a database.", run) };

fn run(call: &Call<'_>) -> Result<Reply> {
    authentication::sign_out(call.state, call.client, call.database);
    Ok(Reply::new().ok())
}
