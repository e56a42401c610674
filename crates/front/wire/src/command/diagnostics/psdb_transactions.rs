//! `psdbTransactions`: the open transactions of all nodes, and the clients that wait for each.
//!
//! A transaction is at the node of its client, and a wait at the node of a primary. That one knows only the connection that waits,
//! so a second survey asks for the clients of these connections (`operations` has the answers).

use std::collections::BTreeMap;

use access::action;
use base::{NodeId, Result};
use bson::{Document, doc};
use monitoring::summary::keep_largest;
use monitoring::survey::{self, LONGEST_MAX, number};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::ClientRequest;

use crate::call::{Audit, Call, Needs, Spec};

/// Most waits in the reply. It has the longest.
const WAITS_MAX: usize = 1_000;

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Cluster(action("inprog")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "psdbTransactions",
        "Open transactions, and who waits for them. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let mut survey = call.state.backend.survey(None, ClientRequest::ListTransactions).await?;
    let (mut transactions, mut waits): (Vec<_>, Vec<_>) =
        survey::with_nodes(&mut survey).into_iter().partition(|entry| entry.contains_key("transaction"));
    keep_largest(&mut waits, "waitedMicros", WAITS_MAX);
    let clients = clients(call, &waits).await?;
    let mut waiters: BTreeMap<String, Vec<Document>> = BTreeMap::new();
    for mut wait in waits {
        let connection = connection(&wait);
        let node = survey.answers.iter().find(|answer| answer.node == connection.0);
        wait.extend(clients.get(&connection).cloned().unwrap_or_default());
        wait.insert("node", node.map(|answer| &answer.name));
        wait.remove("nodeId");
        waiters.entry(take_holder(&mut wait)).or_default().push(wait);
    }
    for open in &mut transactions {
        let own = waiters.remove(&take_holder(open));
        open.insert("waiters", own.unwrap_or_default());
    }
    transactions.sort_by_cached_key(|open| {
        let age = open.get_document("transaction").map_or(0, |details| number(details, "timeOpenMicros"));
        (open.get_array("waiters").is_ok_and(Vec::is_empty), std::cmp::Reverse(age))
    });
    transactions.truncate(LONGEST_MAX);
    Ok(survey::reply(doc! { "transactions": transactions }, survey, 0))
}

/// The clients of these waits that are still connected.
async fn clients(call: &Call<'_>, waits: &[Document]) -> Result<BTreeMap<(NodeId, u64), Document>> {
    if waits.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = ClientRequest::ListClients(waits.iter().map(connection).collect());
    let answers = call.state.backend.survey(None, request).await?.answers;
    Ok(answers
        .into_iter()
        .flat_map(|answer| answer.documents)
        .map(|client| (connection(&client), client))
        .collect())
}

fn connection(entry: &Document) -> (NodeId, u64) {
    (NodeId(number(entry, "nodeId") as u32), number(entry, "connectionId").cast_unsigned())
}

/// Removes the field that joins a wait to its transaction.
fn take_holder(entry: &mut Document) -> String {
    entry.remove("holder").unwrap_or_default().to_string()
}
