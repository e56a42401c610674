//! `findAndModify`: finds one document, updates or removes it, and returns it as it was before or after the change.

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::command::{FindAndModifyCommand, FindAndModifyReply, Found, WriteStatement};
use cluster::placement_key::home_hashes;
use cluster::resolve::ShardRef;
use query::evaluate::{Outcome, ReturnDocument, StatementResult, WriteOp};

use super::Writer;
use super::statements::WriteContext;

impl Writer {
    /// `findAndModify` on this node's replica.
    pub(crate) async fn find_and_modify_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        found: Option<&Found>,
        command: &FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        let statement = &command.statement;
        let statements = std::slice::from_ref(statement);
        let context = WriteContext {
            found,
            placed: home_hashes(&self.cluster, statements, &|_| 0),
            ..WriteContext::new(&self.cluster, cx, &command.namespace, shard_ref, statements)
        };
        let projection = statement.target().map(|target| target.parse_projection(&context.variables));
        let projection = projection.transpose()?.flatten();
        let return_document = if command.return_new { ReturnDocument::After } else { ReturnDocument::Before };
        let prepared = self.parse_statement(&context, (0, 0), statement, return_document)?;
        let filter = match &prepared.op {
            WriteOp::Update { filter, .. } | WriteOp::Delete { filter, .. } => filter.clone(),
            WriteOp::Insert { .. } => return Err(not_a_change(statement)),
        };
        let result = self.send_alone(&context, prepared).await.map_err(|error| context.failure(error))?;
        let mut reply = reply(result)?;
        if let (Some(projection), Some(value)) = (projection, &reply.value) {
            if projection.computes() || filter.has_expression() {
                self.cluster.threads.offload(cx).await;
            }
            let cx = self.cluster.contexts.for_eval(cx, context.variables);
            let filter = filter.for_recheck();
            let details = match projection.is_positional() {
                true => filter.matches_positional(value.as_doc(), &cx)?,
                false => None,
            };
            cx.set_metadata(filter.metadata(value.as_doc(), &cx)?.as_ref());
            reply.value = Some(projection.apply(value.as_doc(), details.as_ref(), &cx)?);
        }
        Ok(reply)
    }
}

fn not_a_change(statement: &WriteStatement) -> Error {
    Error::new(Code::INTERNAL_ERROR, format!("findAndModify cannot execute the statement {statement:?}"))
}

fn reply(result: StatementResult) -> Result<FindAndModifyReply> {
    let retried = result.repeated;
    match result.outcome? {
        Outcome::Updated { matched, upserted, document, .. } => Ok(FindAndModifyReply {
            value: document,
            n: matched + u64::from(upserted.is_some()),
            updated_existing: Some(matched > 0),
            upserted,
            retried,
        }),
        Outcome::Deleted { deleted, document } => Ok(FindAndModifyReply {
            value: document,
            n: deleted,
            updated_existing: None,
            upserted: None,
            retried,
        }),
        Outcome::LostCandidate => Err(crate::writes::statements::upsert_collision()),
        Outcome::Refused(code) => Err(query::evaluate::earlier_refusal(code)),
        other @ Outcome::Inserted => {
            Err(Error::new(Code::INTERNAL_ERROR, format!("a shard replied to findAndModify with {other:?}")))
        }
    }
}
