//! Starts the operator tree of a read on a view, and drives it (`query::execute`).
//!
//! Always holds: after each slice, its work is counted, other operations have their turn, and the deadline is checked.

use std::sync::Arc;

use base::Result;
use cluster::OperationContext;
use cluster::command::{ReadSource, ReadSpec};
use document::DocBuf;
use document::filter::Node;
use futures::FutureExt;
use query::Failure;
use query::demand::Demand;
use query::execute::{Found, Output, Progress, ShardRead, Slice, collection_count};
use query::plan::{Access, Plan, plan};
use query::read::ReadRequest;
use query::state::ShardState;
use replica::ReadView;
use storage::View;

use super::Executor;
use crate::views::members::Members;
use crate::views::open::for_primaries;
use crate::views::undecided::Footprint;

/// Runs one slice of a read.
pub(crate) type RunSlice<'a> = &'a mut (dyn FnMut(&mut ShardRead) -> Result<Progress, Failure> + Send);

/// Fewer documents are grouped sooner than other threads have woken up.
pub(crate) const DOCUMENTS_MIN: u64 = 30_000;

/// Whether a find is an export: it returns all documents as they are stored. To send them to another node costs more than to read them.
pub fn is_export(read: &ReadSpec) -> bool {
    let is_empty = |part: &Option<DocBuf>| part.as_ref().is_none_or(|part| part.as_doc().is_empty());
    read.limit.is_none()
        && read.skip == 0
        && read.explained.is_none()
        && [&read.filter, &read.sort, &read.projection].into_iter().all(is_empty)
}

impl Executor {
    /// Starts a client's read on a new view. `None` if the collection was dropped meanwhile.
    pub(crate) async fn start_read(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        request: Box<ReadRequest>,
        output: Output,
    ) -> Result<Option<Box<ShardRead>>> {
        let view = self.views.view_of(cx, members, Footprint::Read(&request)).await?;
        view.map(|view| self.start_on(cx, members, &view, request, output)).transpose()
    }

    /// Starts a client's read on this view.
    pub fn start_on(
        &self,
        cx: &OperationContext,
        members: &Members,
        view: &ReadView<ShardState>,
        request: Box<ReadRequest>,
        mut output: Output,
    ) -> Result<Box<ShardRead>> {
        let plan = self.plan_on(cx, members, view, &request, false)?;
        output.columns = self.plan_columns(members, view, (&plan, &request, &output))?.map(Arc::new);
        let read = ShardRead::new(plan, request, output, Arc::clone(&view.0));
        read.pause_after(cx.offload.steps_allowed());
        Ok(read)
    }

    /// Chooses the access path of a client's read, and counts it.
    pub(crate) fn plan_on(
        &self,
        cx: &OperationContext,
        members: &Members,
        (view, state): &ReadView<ShardState>,
        request: &ReadRequest,
        is_export: bool,
    ) -> Result<Plan> {
        let plan = self.views.step_of(members, plan(state, view, request))?;
        // The primaries share a long scan, and its calls do not matter, unless they carry every document.
        if members.first.source == ReadSource::Leased
            && !(is_export && self.cluster.host.has_spare_cache())
            && self.is_large_scan(members, &plan, request, view)?
            && !members.shard_refs()?.iter().all(|shard_ref| self.cluster.replicas.leads(shard_ref))
        {
            return Err(for_primaries());
        }
        if !request.is_explained {
            self.index_uses.count(members.shards(), &plan.access);
        }
        self.counters.count_plan(cx, &plan);
        Ok(plan)
    }

    /// Runs slices until one does not pause.
    pub(crate) async fn drive(
        &self,
        cx: &OperationContext,
        members: &Members,
        read: &mut ShardRead,
        slice: RunSlice<'_>,
    ) -> Result<Progress> {
        if storage::misses::is_crowded() {
            self.cluster.threads.offload(cx).boxed().await;
        }
        loop {
            if read.wanted_columns().is_some() {
                self.offer_columns(cx, members, read).boxed().await;
            }
            let outcome = self.timed(members, || slice(read));
            self.counters.count_examined(cx, read.take_examined());
            match self.views.step_of(members, outcome)? {
                Progress::Paused => {
                    self.cluster.work.count_slice(&members.first.record);
                    self.cluster.threads.yield_and_check_deadline(cx).await?;
                }
                progress => {
                    self.count_missed_columns(members, read);
                    return Ok(progress);
                }
            }
        }
    }

    /// Does a piece of a read, and counts its CPU time for its shards.
    #[inline]
    pub(crate) fn timed<T>(&self, members: &Members, work: impl FnOnce() -> T) -> T {
        let host = &self.cluster.host;
        let timing = host.load_meter().begin();
        let result = work();
        if let Some(timing) = timing {
            let each = host.load_meter().end(timing) / (members.others.len() as u32 + 1);
            members.shards().for_each(|shard| host.count_read_time(shard, each));
        }
        result
    }

    /// Passes all results of a read to `take`.
    pub async fn drain(
        &self,
        cx: &OperationContext,
        members: &Members,
        read: &mut ShardRead,
        take: &mut (dyn FnMut(Found<'_>) -> Result<()> + Send),
    ) -> Result<()> {
        self.drive(cx, members, read, &mut |read| read.pull(&Slice::DEFAULT, take)).await.map(drop)
    }

    /// The sort key and the document key of the first result.
    pub(crate) async fn first_keys(
        &self,
        cx: &OperationContext,
        members: &Members,
        read: &mut ShardRead,
    ) -> Result<Option<(bytes::Bytes, bytes::Bytes)>> {
        let mut keys = None;
        let mut take = |found: Found<'_>| {
            keys = Some((found.sort_key.to_vec().into(), found.document_key.to_vec().into()));
            Ok(())
        };
        self.drive(cx, members, read, &mut |read| {
            read.pull(&Slice { documents_max: 1, ..Slice::DEFAULT }, &mut take)
        })
        .await?;
        Ok(keys)
    }

    /// Whether a read looks at all documents of its shards, and these are many.
    pub(crate) fn is_large_scan(
        &self,
        members: &Members,
        plan: &Plan,
        request: &ReadRequest,
        view: &Arc<dyn View>,
    ) -> Result<bool> {
        let is_stored_count = request.demand == Demand::Number && matches!(request.filter.root(), Node::True);
        let reads_all = matches!(plan.access, Access::Collection { .. })
            && (request.limit.is_none() || plan.sort_needed)
            && !is_stored_count;
        Ok(reads_all
            && self.views.step_of(members, collection_count(view.as_ref()))?.documents >= DOCUMENTS_MIN)
    }
}
