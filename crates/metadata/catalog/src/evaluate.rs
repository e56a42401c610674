//! Evaluates commands: [`Catalog::evaluate`] returns the keys and values that a command writes, and its reply.
//!
//! Each family of commands has its own file. Invariant: an evaluation only reads the catalog.

mod confinement;
mod create;
mod drops;
mod handovers;
mod implicit;
mod index_rules;
mod indexes;
mod join;

mod load_split;
mod log;
mod nodes;
mod pairs;
mod placement_key;
mod preconditions;
mod rearrange;
mod recover;
mod replace;
mod reshard;
mod revise;
mod search_indexes;
mod settings;
mod trust;
mod unborn;
mod version;
mod views;
mod witnesses;

use base::{Error, Result, Timestamp};
use storage::KvBatch;

use self::drops::Occasion;
use crate::{Catalog, Command, Reply};

pub use self::log::{apply_logged, trim_log};
pub use self::recover::{DamagedCatalog, NewIds, recover};
pub use self::search_indexes::check_search_indexes;
pub use self::unborn::possible_builders;

impl Catalog {
    /// Like [`Catalog::evaluate_at`], for a command whose time does not matter.
    pub fn evaluate(&self, command: &Command) -> Result<(KvBatch, Reply)> {
        self.evaluate_at(command, Timestamp::default())
    }

    /// Returns the batch and the result of a command in an entry of this time. [`Catalog::apply`] applies the batch to the catalog.
    pub fn evaluate_at(&self, command: &Command, time: Timestamp) -> Result<(KvBatch, Reply)> {
        let large = if let Command::Stamped { large, .. } = command { large.as_slice() } else { &[] };
        let (mut batch, (command, stamp)) = (KvBatch::default(), command.unstamped());
        let occasion = Occasion { time, stamp, large };
        let reply = match command {
            Command::Found { name, replication_factor, node } => {
                join::found(self, &mut batch, name, *replication_factor, node)?
            }
            Command::JoinNode { token, facts } => join::join_node(self, &mut batch, token, facts)?,
            Command::RenewNode { node, facts } => join::renew_node(self, &mut batch, *node, facts)?,
            Command::CreateCollection { namespace, uuid, options, sharding, drops_seen } => {
                create::create_collection(
                    self,
                    &mut batch,
                    namespace,
                    (*uuid, time),
                    options,
                    sharding.as_deref(),
                    *drops_seen,
                )?
            }
            Command::DropCollection { collection } => {
                drops::drop_collection(self, &mut batch, *collection, occasion)
            }

            Command::FenceCollections { collections, token } => {
                rearrange::fence_collections(self, &mut batch, collections, *token)?
            }
            Command::LiftFence { token } => rearrange::lift_fence(self, &mut batch, *token),
            Command::Rearrange { wanted, drops_seen, token } => {
                rearrange::rearrange(self, &mut batch, wanted, (*drops_seen, *token), occasion)?
            }
            Command::ReleaseCollection { collection, dropped } => {
                drops::release_collection(self, &mut batch, *collection, *dropped)
            }
            Command::Stamped { .. } => return Err(Error::bad_value("a command has only one stamp")),
            Command::RenameCollection { collection, revision_seen, token, to, drop_target } => {
                let change = revise::Change { collection: *collection, seen: *revision_seen, token: *token };
                revise::rename_collection(self, &mut batch, &change, to, *drop_target, occasion)?
            }
            Command::ChangeOptions { collection, revision_seen, token, options } => {
                let change = revise::Change { collection: *collection, seen: *revision_seen, token: *token };
                revise::change_options(self, &mut batch, &change, options)?
            }
            Command::ReplicaGone { collection, replica } => {
                drops::replica_gone(self, &mut batch, *collection, *replica)
            }
            Command::ClosedReplicaGone { shard, replica } => {
                drops::closed_replica_gone(self, &mut batch, *shard, *replica)
            }
            Command::SetPaired { shard, is_paired } => {
                pairs::set_paired(self, &mut batch, *shard, *is_paired)
            }
            Command::ReplaceReplica { shard, replica } => {
                replace::replace_replica(self, &mut batch, *shard, *replica)?
            }
            Command::PlaceReplica { .. }
            | Command::DrainNode { .. }
            | Command::DrainNodes { .. }
            | Command::CancelDrain { .. }
            | Command::RemoveNode { .. }
            | Command::MarkDead { .. }
            | Command::MarkAlive { .. }
            | Command::MarkSilent { .. }
            | Command::MarkSpace { .. }
            | Command::MarkSlow { .. }
            | Command::WeighNodes { .. }
            | Command::SetReplicationFactor { .. }
            | Command::MoveReplica { .. }
            | Command::MoveWitness { .. }
            | Command::CancelMove { .. }
            | Command::RetireReplica { .. }
            | Command::ReplicaLeft { .. }
            | Command::SetBalancer { .. }
            | Command::ChangeBalancerSettings { .. }
            | Command::RaiseVersion { .. } => nodes::evaluate_nodes(self, &mut batch, command)?,
            Command::AddIndexes { collection, indexes, drops_seen } => {
                indexes::add_indexes(self, &mut batch, *collection, indexes, *drops_seen)?
            }
            Command::ChangeIndex { collection, index, options } => {
                indexes::change_index(self, &mut batch, *collection, *index, options)?
            }
            Command::IndexReady { collection, index, shard } => {
                indexes::index_ready(self, &mut batch, *collection, *index, *shard)?
            }
            Command::IndexFailed { collection, failure } => {
                indexes::index_failed(self, &mut batch, *collection, failure)
            }
            Command::DropIndexes { collection, indexes } => {
                indexes::drop_indexes(self, &mut batch, *collection, indexes)?
            }
            Command::ForgetIndexes { collection, indexes } => {
                indexes::forget_indexes(self, &mut batch, *collection, indexes)
            }
            Command::BeginReshard { collection, reshards_seen, plan } => {
                reshard::begin_reshard(self, &mut batch, *collection, *reshards_seen, plan, occasion)?
            }
            Command::SplitForLoad { collection, split, key, spread } => load_split::split_for_load(
                self,
                &mut batch,
                *collection,
                split,
                (key.as_ref(), spread),
                occasion,
            )?,
            Command::ChooseKey { collection, choice, key_seen } => {
                placement_key::choose_key(self, &mut batch, *collection, choice, key_seen.as_deref())?
            }
            Command::StepReshard { collection, reshard, step } => {
                reshard::step_reshard(self, &mut batch, *collection, *reshard, step, time)
            }
            Command::ChangeAccess { seen, change } => trust::change_access(self, &mut batch, *seen, change)?,
            Command::ChangeTrust(change) => trust::change_trust(self, &mut batch, change)?,
            Command::ChangeSettings { changes } => settings::change_settings(self, &mut batch, changes)?,
            Command::JoinInvited { token, facts, secret_hash, now_ms } => {
                trust::join_invited(self, &mut batch, token, facts, &secret_hash.bytes, *now_ms)?
            }
            Command::PutView { view, drops_seen } => views::put_view(self, &mut batch, view, *drops_seen)?,
            Command::DropView { view } => views::drop_view(self, &mut batch, view),
            Command::ChangeSearchIndexes { collection, changes_seen, indexes } => {
                search_indexes::change_search_indexes(self, &mut batch, *collection, *changes_seen, indexes)?
            }
            Command::DropDatabase { database, drops_seen } => {
                log::drop_database(self, &mut batch, database, *drops_seen, occasion)?
            }
            Command::SwitchLog { collection } => log::switch_log(self, &mut batch, *collection)?,
            Command::LogStarted { collection, switch } => {
                log::log_started(self, &mut batch, *collection, *switch)?
            }
            Command::ShardClosed { shard } => log::shard_closed(self, &mut batch, *shard),
            Command::HandOverSessions { handover, sessions } => {
                handovers::complete(self, &mut batch, handover, sessions, time)
            }

            Command::OpenArchive { database } => confinement::open_archive(self, &mut batch, database)?,
            Command::LogArchived { shard, area, .. } => {
                log::log_archived(self, &mut batch, *shard, area.as_deref())?
            }
            Command::LogMoved { collection, archive, .. } => {
                confinement::check_archive(self, *collection, Some(archive)).map(|()| Reply::Done)?
            }
            // Its records are not in memory.
            Command::TrimLog { .. } => Reply::Done,
        };
        Ok((batch, reply))
    }
}

#[cfg(test)]
mod protection_tests;
#[cfg(test)]
mod tests;
