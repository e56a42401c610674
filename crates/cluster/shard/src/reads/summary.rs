//! The part of `count` and `distinct` for one shard, or for several that this node reads as one.

use base::Result;
use bson::Bson;
use cluster::OperationContext;
use cluster::command::{CountCommand, DistinctCommand};
use cluster::context::plan_statistics::PlanStage;
use cluster::resolve::ShardRef;
use document::filter::Node;
use document::path::Path;
use query::demand::Demand;
use query::execute::{Distinct, Found, Output, Slice, collection_count};

use super::Reader;
use crate::views::members::Members;
use crate::views::undecided::Footprint;

impl Reader {
    /// `count` on this node's replica.
    pub(crate) async fn count_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &CountCommand,
    ) -> Result<u64> {
        self.count_in(cx, shard_ref.map(|shard_ref| Members::new(shard_ref, None)).as_mut(), command).await
    }

    /// `members` is `None` if the collection does not exist.
    pub(crate) async fn count_in(
        &self,
        cx: &OperationContext,
        members: Option<&mut Members>,
        command: &CountCommand,
    ) -> Result<u64> {
        let mut request = self.cluster.contexts.parse_read(
            cx,
            members.as_ref().map(|members| &members.first),
            &command.read,
        )?;
        request.demand = Demand::Number;
        let Some(members) = members else { return Ok(0) };
        let Some(view) = self.views.view_for(cx, members, (&command.read, Footprint::Read(&request))).await?
        else {
            return Ok(0);
        };
        if matches!(request.filter.root(), Node::True) && request.hint.is_none() {
            cx.offload.record(|plans| plans.add_stage(PlanStage::StoredCount));
            let all = self.views.step_of(members, collection_count(view.0.as_ref()))?.documents;
            let rest = all.saturating_sub(request.skip);
            return Ok(request.limit.map_or(rest, |limit| rest.min(limit)));
        }
        request.need_only(None, Some([].into()));
        let mut read = self.executor.start_on(
            cx,
            members,
            &view,
            request,
            Output { is_counted: true, ..Output::default() },
        )?;
        self.executor.drive(cx, members, &mut read, &mut |read| read.count(&Slice::DEFAULT)).await?;
        Ok(read.counters().returned)
    }

    /// `distinct` on this node's replica.
    pub(crate) async fn distinct_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &DistinctCommand,
    ) -> Result<Vec<Bson>> {
        self.distinct_in(cx, shard_ref.map(|shard_ref| Members::new(shard_ref, None)).as_mut(), command).await
    }

    /// `members` is `None` if the collection does not exist.
    pub(crate) async fn distinct_in(
        &self,
        cx: &OperationContext,
        members: Option<&mut Members>,
        command: &DistinctCommand,
    ) -> Result<Vec<Bson>> {
        let mut request = self.cluster.contexts.parse_read(
            cx,
            members.as_ref().map(|members| &members.first),
            &command.read,
        )?;
        request.demand = Demand::Values(command.key.clone());
        let path = Path::parse_bounded(&command.key)?;
        request.need_only(None, Some([path.first().to_owned()].into()));
        let mut distinct = Distinct::new(path);
        let Some(members) = members else { return Ok(Vec::new()) };
        let context = request.context.clone();
        if let Some(view) =
            self.views.view_for(cx, members, (&command.read, Footprint::Read(&request))).await?
        {
            let mut read = self.executor.start_on(cx, members, &view, request, Output::default())?;
            drop(view);
            let mut take = |found: Found<'_>| distinct.add(found.document.as_doc(), &context);
            self.executor.drain(cx, members, &mut read, &mut take).await?;
        }
        Ok(distinct.into_values())
    }
}
