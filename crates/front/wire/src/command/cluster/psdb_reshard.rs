//! `psdbReshard`: pauses or resumes a reshard, or sets the number of shards or the placement key. For `psdb reshard`.

use access::action;
use base::{Code, Error, Result};
use protocol::reply::Reply;
use router::{KeyRequest, ShardCount};

use super::full_namespace::full_namespace;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("automaticKey", Accepts::Bool),
    field("expectedBytes", Accepts::Integer),
    field("pause", Accepts::Bool),
    field("placementKey", Accepts::String),
    field("resume", Accepts::Bool),
    field("shards", Accepts::Integer),
    field("shardsMin", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::FullNamespace(action("reshardCollection")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbReshard",
        "Pauses or resumes a reshard, or sets the number of shards or the placement key. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (backend, cx, wanted) =
        (&call.state.backend, &call.context, |name| call.fields.bool(name) == Some(true));
    let (path, shards) = (call.fields.str("placementKey"), call.fields.non_negative("shards")?);
    let actions =
        [wanted("pause"), wanted("resume"), wanted("automaticKey"), path.is_some(), shards.is_some()];
    if actions.into_iter().filter(|is_wanted| *is_wanted).count() != 1 {
        let message =
            "psdbReshard requires exactly one of: pause, resume, shards, placementKey, automaticKey";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let (expected_bytes, least) =
        (call.fields.non_negative("expectedBytes")?, call.fields.non_negative("shardsMin")?);
    if shards.is_none() && expected_bytes.or(least).is_some() {
        return Err(Error::new(
            Code::INVALID_OPTIONS,
            "expectedBytes and shardsMin of psdbReshard require shards",
        ));
    }
    let namespace = full_namespace(call)?;
    if let Some(shards) = shards {
        let narrow = |count| u32::try_from(count).unwrap_or(u32::MAX);
        let count = ShardCount { shards: narrow(shards), expected_bytes, shards_min: least.map(narrow) };
        backend.set_shard_count(cx, &namespace, count).await?;
    } else if let Some(path) = path {
        let (path, reason) = (Some(path.to_owned()), "an administrator has chosen that".to_owned());
        backend
            .choose_key(
                cx,
                KeyRequest { namespace, path, spread: Vec::new(), reason, is_pinned: true, judged: None },
            )
            .await?;
    } else if wanted("automaticKey") {
        let reason = "an administrator has left the choice to PSDB".to_owned();
        backend
            .choose_key(
                cx,
                KeyRequest {
                    namespace,
                    path: None,
                    spread: Vec::new(),
                    reason,
                    is_pinned: false,
                    judged: None,
                },
            )
            .await?;
    } else {
        backend.pause_reshard(cx, &namespace, wanted("pause")).await?;
    }
    Ok(Reply::new().ok())
}
