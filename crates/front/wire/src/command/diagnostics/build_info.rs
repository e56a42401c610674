//! `buildInfo`: the emulated MongoDB version and the version of PSDB.

use base::Result;
use base::limits::DOCUMENT_BYTES_MAX;
use document::script::Scripts;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::version::{MONGODB_VERSION, MONGODB_VERSION_ARRAY};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    aliases: &["buildinfo"],
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("buildInfo", "The emulated MongoDB version and the version of PSDB.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.str("version", MONGODB_VERSION);
    reply.values("versionArray", &MONGODB_VERSION_ARRAY.map(bson::Bson::Int32));
    reply.str("psdb", env!("CARGO_PKG_VERSION"));
    reply.str("gitVersion", "");
    // MongoDB 8.0 has this word too, and some programs require the field.
    reply.str("sysInfo", "deprecated");
    reply.begin_document("buildEnvironment");
    reply.str("target_arch", std::env::consts::ARCH);
    reply.str("target_os", std::env::consts::OS);
    reply.end();
    reply.values("modules", &[]);
    reply.str("allocator", "system");
    let has_scripts = matches!(call.state.backend.scripts(&call.context), Scripts::Hosted(..));
    reply.str("javascriptEngine", if has_scripts { "quickjs" } else { "none" });
    reply.i32("bits", i32::try_from(usize::BITS).unwrap_or(64));
    reply.bool("debug", base::IS_DEBUG_BUILD);
    reply.count("maxBsonObjectSize", DOCUMENT_BYTES_MAX as u64);
    reply.values("storageEngines", &[bson::Bson::String("psdb".to_owned())]);
    Ok(reply.ok())
}
