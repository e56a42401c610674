//! `fsync`: succeeds at once, because every acknowledged write is durable.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, Unless, ignored, refused};

const FIELDS: &[Field] = &[
    ignored("fsyncLockAcquisitionTimeoutMillis", Accepts::Integer, "only for `lock`"),
    refused(
        "lock",
        Accepts::BoolOrNumber,
        Unless::False,
        "writes cannot be blocked; use `psdb backup` for backups",
    ),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("fsync")),
    audit: Audit::Always,
    ..Spec::sync("fsync", "Does nothing: every acknowledged write is durable.", run)
};

fn run(_call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.i32("numFiles", 1);
    Ok(reply.ok())
}
