//! Gives collection scans the derived columns of their shards, and counts those that find none (`query::execute::ColumnPlan`).
//!
//! Always holds: columns fit the view that the read already has, so they change nothing of its consistency. No read waits for them.

use std::sync::Arc;

use base::Result;
use catalog::settings::{COLUMNS_ENABLED, COLUMNS_MIN_DOCUMENTS};
use cluster::OperationContext;
use columns::derived::ScannedReplica;
use query::execute::{ColumnPlan, Output, ShardRead, collection_count};
use query::plan::Plan;
use query::read::ReadRequest;
use query::state::ShardState;
use replica::ReadView;
use replica::bugs::Bug;
use storage::{KeyspaceName, View};

use super::Executor;
use crate::views::members::Members;

impl Executor {
    /// How a read would use columns. `None` if its collection may have none, or if they would not help.
    pub(crate) fn plan_columns(
        &self,
        members: &Members,
        (view, state): &ReadView<ShardState>,
        (plan, request, output): (&Plan, &ReadRequest, &Output),
    ) -> Result<Option<ColumnPlan>> {
        if !ColumnPlan::is_possible(plan, request) || state.options.time_series.is_some() {
            return Ok(None);
        }
        let catalog = self.cluster.catalog.copy();
        if !catalog.settings().flag(COLUMNS_ENABLED) {
            return Ok(None);
        }
        let documents = self.views.step_of(members, collection_count(view.as_ref()))?.documents;
        let (all_shards, read_shards) =
            (members.first.record.shard_map.shards.len(), members.shards().count());
        let documents_min = catalog.settings().number(COLUMNS_MIN_DOCUMENTS).unsigned_abs();
        let is_large = documents * all_shards as u64 / read_shards as u64 >= documents_min.into();
        Ok(is_large.then(|| output.column_plan(plan, request, documents)).flatten())
    }

    /// The same for `explain`, if the columns exist.
    pub(crate) fn explained_columns(
        &self,
        members: &Members,
        view: &ReadView<ShardState>,
        read: (&Plan, &ReadRequest, &Output),
    ) -> Result<Option<Arc<ColumnPlan>>> {
        let Some(mut plan) = self.plan_columns(members, view, read)? else { return Ok(None) };
        plan.is_explained = true;
        Ok(self.with_columns(members, &view.0, &plan).map(|_| Arc::new(plan)))
    }

    /// Answers a read that wants columns.
    pub(crate) async fn offer_columns(&self, cx: &OperationContext, members: &Members, read: &mut ShardRead) {
        let Some((plan, view)) = read.wanted_columns() else { return };
        let Some(mut scanned) = self.with_columns(members, &view, &plan) else {
            return read.offer_columns(None);
        };
        self.cluster.threads.offload(cx).await;
        for one in scanned.iter_mut().filter(|_| self.cluster.host.has_bug(Bug::ColumnsOfNewestView)) {
            if let Ok(newest) = self.cluster.host.store().view(one.keyspace) {
                one.view = newest;
            }
        }
        let snapshot = self.cluster.columns.snapshot(&scanned, &plan.paths, &cx.interrupt);
        if snapshot.is_some() && !plan.is_explained {
            self.cluster.columns.count_served(
                &self.keyspaces(members),
                &plan.paths,
                self.cluster.clock.monotonic(),
            );
        }
        read.offer_columns(snapshot.map(Arc::new));
    }

    /// Counts a read whose columns have failed, or towards a build if columns would have paid.
    #[inline]
    pub(crate) fn count_missed_columns(&self, members: &Members, read: &mut ShardRead) {
        if read.take_fallback() {
            self.cluster.columns.count_fallback();
        }
        if let Some(plan) = read.take_missed_columns().filter(|plan| !plan.is_explained)
            && self.cluster.columns.count_missed(
                &self.keyspaces(members),
                &plan.paths,
                self.cluster.clock.monotonic(),
            )
        {
            self.cluster.columns_due.notify_one();
        }
    }

    /// The replicas behind a view, if all have the columns of a plan.
    fn with_columns(
        &self,
        members: &Members,
        view: &Arc<dyn View>,
        plan: &ColumnPlan,
    ) -> Option<Vec<ScannedReplica>> {
        let views = if members.others.is_empty() { vec![Arc::clone(view)] } else { view.members() };
        let each = self.keyspaces(members).into_iter().zip(views);
        let scanned = Vec::from_iter(each.map(|(keyspace, view)| ScannedReplica { keyspace, view }));
        let is_complete = scanned.len() == members.shards().count();
        (is_complete && self.cluster.columns.covers(&scanned, &plan.paths)).then_some(scanned)
    }

    /// Those of the replicas that this node still has.
    fn keyspaces(&self, members: &Members) -> Vec<KeyspaceName> {
        members.shards().filter_map(|shard| Some(self.cluster.host.shard(shard)?.keyspace())).collect()
    }
}
