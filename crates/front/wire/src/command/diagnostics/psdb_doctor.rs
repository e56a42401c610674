//! `psdbDoctor`: what stands between the cluster and production. For the console and for `psdb doctor`.

use std::collections::BTreeMap;
use std::time::Duration;

use access::{ActionSet, Securable, action, actions};
use advice::doctor::{DISK_STEP, Evidence, Review, examine};
use base::Result;
use monitoring::history::{DiskSpace, KEPT, points_of};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::ClientRequest;
use router::command::history::HistoryCommand;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::encrypted_fields::admits_clear_text;
use crate::node::state::WireState;
use crate::request::fields::{Accepts, field};

/// How long passwords are guessed. The console asks often, and a strict examination needs all of them.
const GUESSING_TIME: Duration = Duration::from_millis(500);
const STRICT_GUESSING_TIME: Duration = Duration::from_secs(30);

pub(crate) const SPEC: Spec = Spec {
    fields: &[field("strict", Accepts::Bool)],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("listShards")),
    audit: Audit::When(|call| call.fields.bool("strict") == Some(true)),
    ..Spec::asynchronous(
        "psdbDoctor",
        "What stands between the cluster and production. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let state = call.state;
    let before_ms = state.clock.wall_ms();
    let health = state.backend.health(&call.context, true).await?;
    let asked_ms = before_ms..=state.clock.wall_ms();
    let users = state.backend.access().users.len();
    let review = review(call).await;
    let reach = state.backend.history(&call.context, HistoryCommand::Reach, None).await?.fields;
    let evidence = Evidence { health, asked_ms, reach, users, review, space: disk_space(state).await? };
    Ok(Reply::from_document(&examine(&evidence)).ok())
}

async fn review(call: &Call<'_>) -> Review {
    const VIEW_USERS: ActionSet = actions("viewUser");
    let (state, is_strict) = (call.state, call.fields.bool("strict") == Some(true));
    let (access, collections) = (state.backend.access(), state.backend.known_collections());
    let lax = collections.iter().filter(|record| admits_clear_text(&record.options.validation));
    let lax_schemas = lax.map(|record| record.namespace.to_string()).collect();
    let mut review = Review { is_strict, has_roles: !access.roles.is_empty(), guessed: None, lax_schemas };
    // Whoever learns that a password is trivial can sign in with it.
    if call.authority.as_ref().is_none_or(|authority| authority.allows(Securable::Database(""), VIEW_USERS)) {
        let time_max = if is_strict { STRICT_GUESSING_TIME } else { GUESSING_TIME };
        review.guessed =
            Some(state.password_guesses.run(access, time_max, call.context.interrupt.clone()).await);
    }
    review
}

async fn disk_space(state: &WireState) -> Result<BTreeMap<String, Vec<Option<DiskSpace>>>> {
    let points = (KEPT.as_secs() / DISK_STEP.as_secs()) as u32;
    let request = ClientRequest::ListHistory { age_ms: 0, step_ms: DISK_STEP.as_millis() as u32, points };
    let answers = state.backend.survey(None, request).await?.answers.into_iter().map(|answer| {
        let mut history = points_of(&answer.documents);
        history.resize(points as usize, None);
        (answer.name, history.into_iter().map(|point| point?.space).collect())
    });
    Ok(answers.collect())
}
