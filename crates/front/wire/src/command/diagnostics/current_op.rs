//! `currentOp`: the running operations of the clients of all nodes.

use base::Result;
use bson::{Bson, Document};
use document::filter::Filter;
use document::{DocRef, Variables};
use protocol::reply::Reply;
use protocol::value::is_truthy;
use router::{ClientOperations, ClientRequest};

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::rules;

/// Fields that select operations. All others are conditions on the listed documents.
const OPTIONS: &[&str] = &["$all", "$ownOps", "$truncateOps"];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Rule(rules::current_op),
    audit: Audit::Never,
    ..Spec::asynchronous("currentOp", "The running operations of the clients of all nodes.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (filter, context) = (filter(call)?, call.eval_context());
    let idle = call.body().get("$all").is_some_and(|flag| is_truthy(&flag));
    let mut listed = call.state.backend.client_operations(None, ClientRequest::List { idle }).await?;
    call.state.reveal_values(&call.context, &mut listed);
    let own = own_operations(call).then(|| call.client.shown_users());
    let mut matching = Vec::new();
    for operation in listed {
        let is_own = |users: &Vec<Bson>| operation.get("effectiveUsers") == Some(&Bson::Array(users.clone()));
        if own.as_ref().is_none_or(is_own) && filter.matches(DocRef::Tree(&operation), &context)? {
            matching.push(Bson::Document(operation));
        }
    }
    let mut reply = Reply::new();
    reply.values("inprog", &matching);
    Ok(reply.ok())
}

/// Whether only the operations of the client's own users are meant.
pub(crate) fn own_operations(call: &Call<'_>) -> bool {
    call.body().get("$ownOps").is_some_and(|flag| is_truthy(&flag))
}

fn filter(call: &Call<'_>) -> Result<Filter> {
    let own = call.body();
    let conditions: Document = own
        .iter()
        .skip(1)
        .filter(|(name, _)| !OPTIONS.contains(name) && !call.generic.declares(name))
        .map(|(name, value)| (name.to_owned(), value.to_bson()))
        .collect();
    Filter::parse(DocRef::Tree(&conditions), &call.for_parse(Variables::default()))
}
