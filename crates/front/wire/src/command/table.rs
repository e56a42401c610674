//! The table of all commands, sorted by name, and what a request's name says about it.

use base::{Code, Error, Result};
use document::{RawDoc, Value};

use super::{
    backups, cluster, collections, diagnostics, history, indexes, reads, sessions, unsupported, users, writes,
};
use crate::call::Spec;
use crate::node::metrics::CommandCounts;
use crate::node::state::WireState;
use crate::request::fields::Field;

/// All commands, sorted by name.
pub(crate) static TABLE: &[&Spec] = &[
    &diagnostics::is_self::SPEC,
    &cluster::abort_reshard_collection::SPEC,
    &sessions::end_transaction::ABORT,
    &reads::aggregate::SPEC,
    &users::authenticate::SPEC,
    &cluster::balancer_collection_status::SPEC,
    &cluster::balancer_start::SPEC,
    &cluster::balancer_status::SPEC,
    &cluster::balancer_stop::SPEC,
    &diagnostics::build_info::SPEC,
    &writes::bulk_write::SPEC,
    &collections::clone_collection_as_capped::SPEC,
    &collections::coll_mod::SPEC,
    &diagnostics::coll_stats::SPEC,
    &sessions::end_transaction::COMMIT,
    &collections::compact::SPEC,
    &diagnostics::configure_fail_point::SPEC,
    &diagnostics::conn_pool_stats::SPEC,
    &users::connection_status::SPEC,
    &collections::convert_to_capped::SPEC,
    &reads::count::SPEC,
    &collections::create::SPEC,
    &indexes::create_indexes::SPEC,
    &users::create_role::SPEC,
    &indexes::search_indexes::CREATE,
    &users::create_user::SPEC,
    &diagnostics::current_op::SPEC,
    &diagnostics::data_size::SPEC,
    &diagnostics::db_hash::SPEC,
    &diagnostics::db_stats::SPEC,
    &writes::delete::SPEC,
    &reads::distinct::SPEC,
    &collections::drop::SPEC,
    &users::drop_all_roles_from_database::SPEC,
    &users::drop_all_users_from_database::SPEC,
    &collections::drop_database::SPEC,
    &indexes::drop_indexes::SPEC,
    &users::drop_role::SPEC,
    &indexes::search_indexes::DROP,
    &users::drop_user::SPEC,
    &cluster::enable_sharding::SPEC,
    &sessions::end_sessions::SPEC,
    &reads::explain::SPEC,
    &reads::find::SPEC,
    &writes::find_and_modify::SPEC,
    &cluster::flush_router_config::SPEC,
    &cluster::fsync::SPEC,
    &cluster::fsync_unlock::SPEC,
    &cluster::cluster_parameters::GET,
    &diagnostics::get_cmd_line_opts::SPEC,
    &cluster::get_default_rw_concern::SPEC,
    &diagnostics::get_diagnostic_data::SPEC,
    &diagnostics::get_log::SPEC,
    &reads::get_more::SPEC,
    &cluster::get_parameter::SPEC,
    &cluster::get_shard_map::SPEC,
    &cluster::get_shard_version::SPEC,
    &users::grant_privileges_to_role::SPEC,
    &users::grant_roles_to_role::SPEC,
    &users::grant_roles_to_user::SPEC,
    &sessions::hello::SPEC,
    &diagnostics::host_info::SPEC,
    &writes::insert::SPEC,
    &users::invalidate_user_cache::SPEC,
    &sessions::kill_all_sessions::SPEC,
    &sessions::kill_all_sessions_by_pattern::SPEC,
    &reads::kill_cursors::SPEC,
    &diagnostics::kill_op::SPEC,
    &sessions::kill_sessions::SPEC,
    &collections::list_collections::SPEC,
    &diagnostics::list_commands::SPEC,
    &collections::list_databases::SPEC,
    &indexes::list_indexes::SPEC,
    &indexes::search_indexes::LIST,
    &cluster::list_shards::SPEC,
    &diagnostics::lock_info::SPEC,
    &diagnostics::log_rotate::SPEC,
    &users::logout::SPEC,
    &reads::map_reduce::SPEC,
    &cluster::merge_chunks::SPEC,
    &cluster::move_chunk::SPEC,
    &diagnostics::ping::SPEC,
    &reads::plan_cache::CLEAR,
    &reads::plan_cache::CLEAR_FILTERS,
    &reads::plan_cache::LIST_FILTERS,
    &reads::plan_cache::SET_FILTER,
    &diagnostics::profile::SPEC,
    &cluster::psdb_balancer::SPEC,
    &backups::reads::CHANGES,
    &backups::reads::DEFINITIONS,
    &diagnostics::psdb_doctor::SPEC,
    &cluster::psdb_encryption::SPEC,
    &diagnostics::psdb_errors::SPEC,
    &diagnostics::psdb_health::SPEC,
    &history::psdb_history::SPEC,
    &backups::hold::SPEC,
    &diagnostics::psdb_log::SPEC,
    &diagnostics::psdb_metrics::SPEC,
    &cluster::psdb_migration::SPEC,
    &cluster::psdb_move::SPEC,
    &cluster::psdb_node::SPEC,
    &diagnostics::psdb_operations::SPEC,
    &cluster::psdb_placement::SPEC,
    &diagnostics::psdb_query_shapes::SPEC,
    &cluster::psdb_replication::SPEC,
    &cluster::psdb_reshard::SPEC,
    &backups::restore_access::SPEC,
    &backups::reads::SCAN,
    &cluster::psdb_scrub::SPEC,
    &diagnostics::psdb_slow_queries::SPEC,
    &cluster::psdb_status::SPEC,
    &cluster::psdb_suggest_shard_key::SPEC,
    &diagnostics::psdb_transactions::SPEC,
    &history::psdb_undo::SPEC,
    &diagnostics::psdb_unused_indexes::SPEC,
    &sessions::refresh_sessions::SPEC,
    &reads::query_settings::REMOVE,
    &collections::rename_collection::SPEC,
    &cluster::repl_set_get_config::SPEC,
    &cluster::repl_set_get_status::SPEC,
    &cluster::repl_set_initiate::SPEC,
    &cluster::repl_set_reconfig::SPEC,
    &cluster::reshard_collection::SPEC,
    &users::revoke_privileges_from_role::SPEC,
    &users::revoke_roles_from_role::SPEC,
    &users::revoke_roles_from_user::SPEC,
    &users::roles_info::SPEC,
    &users::sasl_continue::SPEC,
    &users::sasl_start::SPEC,
    &diagnostics::server_status::SPEC,
    &cluster::cluster_parameters::SET,
    &cluster::set_default_rw_concern::SPEC,
    &cluster::set_feature_compatibility_version::SPEC,
    &cluster::set_parameter::SPEC,
    &reads::query_settings::SET,
    &cluster::shard_collection::SPEC,
    &cluster::shutdown::SPEC,
    &cluster::split::SPEC,
    &reads::split_vector::SPEC,
    &sessions::start_session::SPEC,
    &diagnostics::top::SPEC,
    &writes::update::SPEC,
    &users::update_role::SPEC,
    &indexes::search_indexes::UPDATE,
    &users::update_user::SPEC,
    &users::users_info::SPEC,
    &diagnostics::validate::SPEC,
    &diagnostics::validate_db_metadata::SPEC,
    &diagnostics::whatsmyuri::SPEC,
];

/// The fields of the documents in commands, for the documentation.
pub(crate) static STATEMENTS: &[(&str, &[Field])] = &[
    ("bulkWrite.nsInfo", writes::bulk_write::NAMESPACE),
    ("bulkWrite.ops (delete)", writes::bulk_write::DELETE),
    ("bulkWrite.ops (insert)", writes::bulk_write::INSERT),
    ("bulkWrite.ops (update)", writes::bulk_write::UPDATE),
    ("collMod.index", collections::coll_mod_index::INDEX),
    ("collMod.timeseries", collections::collection_options::SPACING),
    ("create.clusteredIndex", collections::collection_options::CLUSTERED_INDEX),
    ("create.timeseries", collections::collection_options::TIME_SERIES),
    ("createIndexes.indexes", indexes::create_indexes::INDEX),
    ("createSearchIndexes.indexes", indexes::search_indexes::INDEX),
    ("delete.deletes", writes::delete::STATEMENT),
    ("setQuerySettings.settings", reads::query_settings::SETTINGS),
    ("setQuerySettings.settings.indexHints", reads::query_settings::INDEX_HINT),
    ("update.updates", writes::update::STATEMENT),
];

/// The command with this name or alias.
pub(crate) fn find(name: &str) -> Option<&'static Spec> {
    locate(name).map(|(_, spec)| spec)
}

/// The command with a name or an alias, and its position in the table.
fn locate(name: &str) -> Option<(usize, &'static Spec)> {
    // The first bytes mostly decide, which is cheaper than a call that compares strings.
    let position = match TABLE.binary_search_by(|spec| spec.name.bytes().cmp(name.bytes())) {
        Ok(position) => position,
        Err(_) => TABLE.iter().position(|spec| spec.aliases.contains(&name))?,
    };
    TABLE.get(position).map(|spec| (position, *spec))
}

/// The position of a command in the table.
pub(crate) fn position(spec: &Spec) -> Option<usize> {
    TABLE.binary_search_by(|other| other.name.cmp(spec.name)).ok()
}

/// The command of a request body. Fails with `CommandNotFound` (59).
pub(crate) fn spec_of(state: &WireState, body: RawDoc<'_>) -> Result<&'static Spec> {
    locate_request(state, body).map(|(_, spec)| spec)
}

/// Like [`spec_of`], with the command's position in the table of commands.
pub(crate) fn locate_request(state: &WireState, body: RawDoc<'_>) -> Result<(usize, &'static Spec)> {
    let first = body.iter().next_element();
    let name = first.and_then(|element| std::str::from_utf8(element.name).ok()).unwrap_or_default();
    let located = locate(name);
    located.filter(|(_, spec)| !spec.test_only || state.settings.test_commands).ok_or_else(|| {
        let mut message = format!("no such command: '{name}'");
        if let Some(advice) = unsupported::advice(name) {
            message.push_str(&format!(". PSDB does not support it: {advice}"));
        }
        Error::new(Code::COMMAND_NOT_FOUND, message)
    })
}

/// Whether a command goes on without its client. A statement of a transaction does not: nobody will commit it.
pub(crate) fn outlives_client(body: RawDoc<'_>) -> bool {
    let Some(spec) = body.iter().next().and_then(|(name, _)| find(name)) else { return false };
    let is_statement = spec.transactional && body.get("autocommit").is_some();
    !is_statement
        && (spec.writes
            || spec.name == "aggregate" && has_output_stage(body)
            || spec.name == "mapReduce" && reads::map_reduce::has_output(body))
}

fn has_output_stage(aggregate: RawDoc<'_>) -> bool {
    let stages = aggregate.get("pipeline").and_then(|pipeline| pipeline.as_array());
    let last = stages.and_then(|stages| stages.iter().last());
    matches!(last, Some(Value::Document(stage)) if stage.get("$out").or(stage.get("$merge")).is_some())
}

impl WireState {
    /// How often each command ran, sorted by name.
    pub fn command_counts(&self) -> impl Iterator<Item = (&'static str, &CommandCounts)> {
        TABLE.iter().map(|spec| spec.name).zip(&self.metrics.commands)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Audit, Needs};

    #[test]
    fn the_table_is_sorted_and_all_names_are_unique() {
        assert!(TABLE.is_sorted_by(|a, b| a.name < b.name));
        let mut names: Vec<&str> =
            TABLE.iter().flat_map(|spec| spec.aliases.iter().copied().chain([spec.name])).collect();
        names.sort_unstable();
        assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
    }

    #[test]
    fn every_command_declares_what_it_needs_to_be_allowed() {
        let undeclared = TABLE.iter().filter(|spec| matches!(spec.needs, Needs::Undeclared));
        assert_eq!(undeclared.map(|spec| spec.name).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn every_command_declares_whether_it_is_audited_and_none_that_writes_is_exempt() {
        let gaps = TABLE.iter().filter(|spec| {
            matches!((spec.audit, spec.writes), (Audit::Undeclared, _) | (Audit::Never, true))
        });
        assert_eq!(gaps.map(|spec| spec.name).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn no_command_declares_a_field_twice_or_redeclares_a_generic_field() {
        for spec in TABLE {
            let generic = crate::request::fields::GENERIC.iter();
            let mut names: Vec<&str> = spec.fields.iter().chain(generic).map(|field| field.name).collect();
            names.sort_unstable();
            assert!(names.is_sorted_by(|a, b| a < b), "{}: {names:?}", spec.name);
        }
    }
}
