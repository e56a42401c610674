//! Gives an evaluation what the pure crates cannot get themselves: the time, a seed, memory, temporary files and JavaScript.
//!
//! Always holds: a context has the interrupt and the memory account of its operation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::{BootId, Code, HybridClock, MemoryBudget, Result, SpillArea};
use document::script::{Caller, ScriptHost, Scripts};
use document::{EvalContext, Variables};
use query::read::{ReadRequest, ReadSpec};

use super::options::RouterOptions;
use super::resolve::ShardRef;
use crate::OperationContext;

/// Makes the contexts in which commands are parsed and evaluated.
pub struct EvalContexts {
    clock: Arc<HybridClock>,
    memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages.
    pub spill: Option<&'static dyn SpillArea>,
    /// Runs JavaScript, if this node allows it.
    pub script_host: OnceLock<&'static dyn ScriptHost>,
    /// The next seed for the random numbers of an evaluation. Starts at a random number.
    seeds: AtomicU64,
}

impl EvalContexts {
    pub(super) fn new(options: &RouterOptions, boot: BootId) -> EvalContexts {
        EvalContexts {
            clock: Arc::clone(options.host.clock()),
            memory: options.memory,
            spill: options.spill,
            script_host: OnceLock::new(),
            seeds: AtomicU64::new(boot.0),
        }
    }

    /// The parsed form of a read from this shard.
    pub fn parse_read(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        read: &ReadSpec,
    ) -> Result<Box<ReadRequest>> {
        read.parse(self.for_read(cx, shard_ref, read)).map(Box::new)
    }

    /// The context in which a read and the stages after it are evaluated.
    pub fn for_read(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        read: &ReadSpec,
    ) -> EvalContext {
        let mut variables = read.parse_variables();
        variables.text_fields = shard_ref.and_then(ShardRef::text_fields);
        self.for_eval(cx, variables).with_spill(self.spill_area(read))
    }

    /// The most bytes of documents in a batch. Only the smallest budgets lack room for a client's largest batch. A read without a
    /// cursor gets that in any case, because it would lose the other documents.
    pub fn batch_bytes_max(&self, has_cursor: bool) -> usize {
        /// Several batches of one read are on their way at a time.
        const BATCHES_IN_BUDGET: usize = 8;
        let budget = self.memory.bytes_max().filter(|_| has_cursor).unwrap_or(usize::MAX);
        (budget / BATCHES_IN_BUDGET).min(base::limits::BATCH_BYTES_MAX)
    }

    /// Where a read may put what does not fit into memory.
    pub fn spill_area(&self, read: &ReadSpec) -> Option<&'static dyn SpillArea> {
        self.spill.filter(|_| !read.memory_only)
    }

    /// The context in which a command's expressions are evaluated.
    #[inline]
    pub fn for_eval(&self, cx: &OperationContext, variables: Variables) -> EvalContext {
        let (cluster_time, wall_ms) = self.clock.now_with_wall_ms();
        let variables = self.for_parse(cx, variables);
        let seed = self.seeds.fetch_add(1, Ordering::Relaxed);
        let now = bson::DateTime::from_millis(wall_ms);
        EvalContext::of_operation(now, cluster_time, seed, variables, cx.interrupt.clone())
    }

    /// A command's variables for parsing its parts.
    pub fn for_parse(&self, cx: &OperationContext, variables: Variables) -> Variables {
        variables.for_operation(cx.interrupt.clone(), self.memory_of(cx)).with_scripts(self.scripts(cx))
    }

    /// Fails with `ExceededMemoryLimit` (146) if the budget has no room to parse the filter of a read. Routes are chosen by pure
    /// functions, which parse filters without a budget.
    #[inline]
    pub fn check_filter_room(&self, cx: &OperationContext, read: &ReadSpec) -> Result<()> {
        /// A smaller filter takes a few MiB at most once it is parsed.
        const CHECKED_BYTES_MIN: usize = 256 << 10;
        if read.filter.as_ref().is_none_or(|filter| filter.bytes().len() < CHECKED_BYTES_MIN) {
            return Ok(());
        }
        let variables = read.parse_variables().for_operation(cx.interrupt.clone(), self.memory_of(cx));
        // Other errors are left to the code that knows the collection, and the statement to blame.
        let error = read.parse_filter(&variables).err();
        error.filter(|error| error.code == Code::EXCEEDED_MEMORY_LIMIT).map_or(Ok(()), Err)
    }

    /// What runs the scripts of an operation.
    #[inline]
    pub fn scripts(&self, cx: &OperationContext) -> Scripts {
        let Some(host) = self.script_host.get() else { return Scripts::Disabled };
        let principal = cx.user.map(|user| user.0).or(cx.session.map(|session| session.0));
        Scripts::Hosted(*host, Caller { principal, connection: cx.connection as u32, operation: cx.account })
    }

    /// The node's budget, for the reservations of an operation.
    pub fn memory_of(&self, cx: &OperationContext) -> MemoryBudget {
        self.memory.charging(cx.account)
    }
}
