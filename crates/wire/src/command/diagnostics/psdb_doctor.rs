//! `psdbDoctor`: what stands between the cluster and production. For the console and for `psdb doctor`.

use std::collections::BTreeMap;

use access::action;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Call, Needs, Spec};
use crate::doctor::{DISK_STEP, Evidence, examine};
use crate::history::{DiskSpace, KEPT, add_answer};
use crate::metrics::LatencyKind;
use crate::state::WireState;

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("listShards")),
    ..Spec::asynchronous(
        "psdbDoctor",
        "What stands between the cluster and production. Specific to PSDB.",
        run,
    )
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let state = call.state;
        let before_ms = state.clock.wall_ms();
        let health = state.backend.health(&call.context, true).await?;
        let asked_ms = before_ms..=state.clock.wall_ms();
        let users = state.backend.access().users.len();
        let evidence = Evidence { health, asked_ms, users, space: disk_space(state).await? };
        Ok(Reply::from_document(&examine(&evidence)).ok())
    }
    .boxed()
}

async fn disk_space(state: &WireState) -> Result<BTreeMap<String, Vec<Option<DiskSpace>>>> {
    let points = (KEPT.as_secs() / DISK_STEP.as_secs()) as u32;
    let request = ClientRequest::ListHistory { age_ms: 0, step_ms: DISK_STEP.as_millis() as u32, points };
    let answers = state.backend.survey(None, request).await?.answers.into_iter().map(|answer| {
        let mut history = vec![None; points as usize];
        answer.documents.iter().for_each(|part| add_answer(&mut history, part));
        (answer.name, history.into_iter().map(|point| point?.space).collect())
    });
    Ok(answers.collect())
}
