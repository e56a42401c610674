//! The catalog as a state machine that a replica replicates.
//!
//! The leader evaluates commands against its own copy of the catalog, which contains all proposed changes. Readers get
//! the copy that the apply side publishes.

use base::{EventPosition, Timestamp};
use catalog::log::LogRecord;
use catalog::{Catalog, Command, Reply};
use storage::{Direction, KvBatch, View};

use crate::machine::{EvaluateContext, StateMachine};
use crate::overlay::OverlayReader;

/// Evaluates catalog commands.
pub struct CatalogMachine {
    proposed: Catalog,
    /// The number of commands in the next entry.
    commands: u32,
}

impl CatalogMachine {
    /// For an injected bug: the catalog in which a command that makes shards does not count the dead nodes.
    fn without_dead_nodes(&self, command: &Command) -> Option<Catalog> {
        let makes_shards =
            matches!(command.unstamped().0, Command::CreateCollection { .. } | Command::BeginReshard { .. });
        let mut catalog = makes_shards.then(|| self.proposed.clone())?;
        for node in self.proposed.nodes().filter(|node| node.dead) {
            let facts = catalog::NodeFacts { storage: false, ..node.facts.clone() };
            catalog.apply(&catalog.evaluate(&Command::RenewNode { node: node.id, facts }).ok()?.0).ok()?;
        }
        Some(catalog)
    }
}

impl StateMachine for CatalogMachine {
    type Command = Command;
    type Reply = Reply;
    type State = Catalog;

    fn load(reader: OverlayReader<'_>) -> storage::Result<CatalogMachine> {
        let pairs =
            LogRecord::other_ranges().into_iter().flat_map(|range| reader.scan(range, Direction::Forward));
        Ok(CatalogMachine { proposed: Catalog::load(pairs)?, commands: 0 })
    }

    fn evaluate(
        &mut self,
        cx: &EvaluateContext,
        reader: OverlayReader<'_>,
        command: &Command,
        batch: &mut KvBatch,
    ) -> storage::Result<base::Result<Reply>> {
        let misjudged = cx
            .bug
            .is(crate::bugs::Bug::DeadNodesLowerQuorum)
            .then(|| self.without_dead_nodes(command))
            .flatten();
        match misjudged.as_ref().unwrap_or(&self.proposed).evaluate_at(command, cx.commit_timestamp) {
            Ok((mut changes, reply)) => {
                if let Command::TrimLog { until } = command {
                    let all = LogRecord::range(EventPosition::first_at(Timestamp::default()));
                    let records = reader.scan(all, Direction::Forward);
                    catalog::trim_log(&self.proposed, &mut changes, *until, records)?;
                }
                if cx.bug.is(crate::bugs::Bug::DatabaseDroppedInSteps)
                    && matches!(command, Command::DropDatabase { .. })
                {
                    changes = KvBatch::default();
                }
                // A command of another node may have values that cannot be stored.
                if let Err(fault) = CatalogMachine::check(&changes) {
                    return Ok(Err(base::Error::bad_value(fault.message)));
                }
                let position = EventPosition {
                    time: cx.commit_timestamp,
                    shard: cx.shard,
                    command: self.commands,
                    number: 0,
                };
                catalog::apply_logged(&mut self.proposed, command, &mut changes, position, cx.wall_ms)?;
                self.commands += 1;
                *batch = changes;
                Ok(Ok(reply))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    fn complete(&mut self, _batch: &mut KvBatch) {
        self.commands = 0;
    }

    fn upkeep(_idle_until: Timestamp) -> Option<Command> {
        None
    }

    fn load_state(view: &dyn View) -> storage::Result<Catalog> {
        Catalog::load(
            LogRecord::other_ranges().into_iter().flat_map(|range| view.scan(range, Direction::Forward)),
        )
    }

    fn next_state(previous: &Catalog, batch: &KvBatch) -> storage::Result<Option<Catalog>> {
        if batch.is_empty() {
            return Ok(None);
        }
        let mut next = previous.clone();
        next.apply(batch)?;
        Ok(Some(next))
    }

    fn check(batch: &KvBatch) -> storage::Result<()> {
        if !batch.deleted_ranges.is_empty() {
            return Err(storage::Fault::corruption("the catalog deletes no ranges"));
        }
        Catalog::default().apply(batch)
    }
}
