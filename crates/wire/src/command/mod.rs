//! The client commands, with one file for each command and a sorted table of all of them.
//!
//! Each file has a `SPEC`, which declares the fields of the command and the function that runs it. That function
//! converts the fields to a typed command of the router, and the router's result to a reply. The semantics of the
//! operations are in the router and below.

mod abort_reshard_collection;
mod access;
mod aggregate;
mod authenticate;
mod balancer_collection_status;
mod balancer_start;
mod balancer_status;
mod balancer_stop;
mod build_info;
pub(crate) mod bulk_write;
mod clone_collection_as_capped;
pub(crate) mod cluster_parameters;
mod coll_mod;
mod coll_mod_index;
mod coll_stats;
mod collection_options;
mod compact;
pub(crate) mod config_writes;
mod configure_fail_point;
mod conn_pool_stats;
mod connection_status;
mod convert_to_capped;
mod count;
mod create;
mod create_indexes;
mod current_op;
mod data_size;
mod db_hash;
mod db_stats;
pub(crate) mod default_concerns;
mod delete;
mod distinct;
mod drop;
mod drop_database;
mod drop_indexes;
mod empty_timestamps;
mod enable_sharding;
mod end_sessions;
mod end_transaction;
mod explain;
pub(crate) mod find;
mod find_and_modify;
mod flush_router_config;
mod fsync;
mod fsync_unlock;
mod full_namespace;
mod get_cmd_line_opts;
mod get_default_rw_concern;
mod get_diagnostic_data;
mod get_log;
mod get_more;
mod get_parameter;
mod get_shard_map;
mod get_shard_version;
mod hello;
mod host_info;
mod index_spec;
mod index_special;
mod insert;
mod insert_buckets;
mod invitation;
mod kill_all_sessions;
mod kill_all_sessions_by_pattern;
mod kill_cursors;
mod kill_op;
mod kill_sessions;
mod list_collections;
mod list_commands;
mod list_databases;
mod list_indexes;
mod list_shards;
mod listed;
mod lock_info;
mod log_rotate;
mod logout;
mod merge_chunks;
mod move_chunk;
mod ping;
mod plan_cache;
mod profile;
mod psdb_balancer;
mod psdb_health;
pub(crate) mod psdb_log;
mod psdb_metrics;
mod psdb_move;
mod psdb_node;
mod psdb_operations;
mod psdb_reshard;
mod psdb_scrub;
mod psdb_slow_queries;
mod psdb_status;
mod query_settings;
mod refresh_sessions;
mod rename_collection;
mod repl_set_get_config;
mod repl_set_get_status;
mod reshard_collection;
mod sasl_continue;
mod sasl_start;
mod search_indexes;
pub(crate) mod server_status;
mod set_default_rw_concern;
mod set_feature_compatibility_version;
mod set_parameter;
mod shard_collection;
mod split;
mod start_session;
mod top;
pub(crate) mod unsupported;
mod update;
mod validate;
mod validate_db_metadata;
mod view;
mod whatsmyuri;
mod writes;

pub(crate) use self::current_op::own_operations;
pub(crate) use self::writes::refused_write;
use base::{Code, Error, Result};
use document::{DocBuf, Value};
use futures::future::BoxFuture;

use crate::authorization::Needs;
use crate::call::{Call, share};
use crate::fields::Field;
use crate::message::{LegacyQuery, Request};
use crate::reply::Reply;

/// The specification of a command.
pub(crate) struct Spec {
    /// Its name.
    pub(crate) name: &'static str,
    /// Alternative names that clients use.
    pub(crate) aliases: &'static [&'static str],
    /// What it does, for `listCommands` and the documentation.
    pub(crate) summary: &'static str,
    /// Its fields, without those that every command has.
    pub(crate) fields: &'static [Field],
    /// Whether unknown fields are ignored, as MongoDB does for this command.
    pub(crate) any_fields: bool,
    /// Whether it can only run against the admin database.
    pub(crate) admin_only: bool,
    /// Whether it changes data or metadata.
    pub(crate) writes: bool,
    /// Whether it can have a `txnNumber`.
    pub(crate) retryable: bool,
    /// Whether it can be a statement of a multi-document transaction.
    pub(crate) transactional: bool,
    /// Whether it can have the read concern `snapshot`.
    pub(crate) reads_snapshots: bool,
    /// Whether it belongs to API version 1.
    pub(crate) api_v1: bool,
    /// Whether it exists only if test commands are enabled.
    pub(crate) test_only: bool,
    /// What a client needs to be allowed to run it.
    pub(crate) needs: Needs,
    /// The counter in `opcounters` that counts it.
    pub(crate) op_counter: OpCounter,
    /// The latency histogram that it is recorded in.
    pub(crate) latency: LatencyKind,
    /// The function that runs it.
    pub(crate) run: Run,
}

/// The counter in `opcounters` that counts a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpCounter {
    /// `command`
    Command,
    /// `query`
    Query,
    /// `getmore`
    GetMore,
    /// `insert`, `update` or `delete`, once for each statement.
    ByStatement,
}

/// The latency histogram that a command is recorded in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LatencyKind {
    /// For commands that read documents.
    Read,
    /// For commands that write documents.
    Write,
    /// For all other commands.
    Command,
    /// None, because the client decides how long the command waits, or because it only watches the cluster.
    None,
}

/// The function that runs a command.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// For commands that never wait.
    Sync(fn(&Call<'_>) -> Result<Reply>),
    /// For commands that use the router.
    Async(for<'c, 'a> fn(&'c Call<'a>) -> BoxFuture<'c, Result<Reply>>),
}

impl Spec {
    /// A command that never waits and does not access data.
    const fn sync(name: &'static str, summary: &'static str, run: fn(&Call<'_>) -> Result<Reply>) -> Spec {
        Spec::new(name, summary, Run::Sync(run))
    }

    /// A command that uses the router.
    const fn asynchronous(
        name: &'static str,
        summary: &'static str,
        run: for<'c, 'a> fn(&'c Call<'a>) -> BoxFuture<'c, Result<Reply>>,
    ) -> Spec {
        Spec::new(name, summary, Run::Async(run))
    }

    const fn new(name: &'static str, summary: &'static str, run: Run) -> Spec {
        Spec {
            name,
            aliases: &[],
            summary,
            fields: &[],
            any_fields: false,
            admin_only: false,
            writes: false,
            retryable: false,
            transactional: false,
            reads_snapshots: false,
            api_v1: false,
            test_only: false,
            needs: Needs::Undeclared,
            op_counter: OpCounter::Command,
            latency: LatencyKind::Command,
            run,
        }
    }
}

/// All commands, sorted by name.
pub(crate) static TABLE: &[&Spec] = &[
    &abort_reshard_collection::SPEC,
    &end_transaction::ABORT,
    &aggregate::SPEC,
    &authenticate::SPEC,
    &balancer_collection_status::SPEC,
    &balancer_start::SPEC,
    &balancer_status::SPEC,
    &balancer_stop::SPEC,
    &build_info::SPEC,
    &bulk_write::SPEC,
    &clone_collection_as_capped::SPEC,
    &coll_mod::SPEC,
    &coll_stats::SPEC,
    &end_transaction::COMMIT,
    &compact::SPEC,
    &configure_fail_point::SPEC,
    &conn_pool_stats::SPEC,
    &connection_status::SPEC,
    &convert_to_capped::SPEC,
    &count::SPEC,
    &create::SPEC,
    &create_indexes::SPEC,
    &access::create_role::SPEC,
    &search_indexes::CREATE,
    &access::create_user::SPEC,
    &current_op::SPEC,
    &data_size::SPEC,
    &db_hash::SPEC,
    &db_stats::SPEC,
    &delete::SPEC,
    &distinct::SPEC,
    &drop::SPEC,
    &access::drop_all_roles_from_database::SPEC,
    &access::drop_all_users_from_database::SPEC,
    &drop_database::SPEC,
    &drop_indexes::SPEC,
    &access::drop_role::SPEC,
    &search_indexes::DROP,
    &access::drop_user::SPEC,
    &enable_sharding::SPEC,
    &end_sessions::SPEC,
    &explain::SPEC,
    &find::SPEC,
    &find_and_modify::SPEC,
    &flush_router_config::SPEC,
    &fsync::SPEC,
    &fsync_unlock::SPEC,
    &cluster_parameters::GET,
    &get_cmd_line_opts::SPEC,
    &get_default_rw_concern::SPEC,
    &get_diagnostic_data::SPEC,
    &get_log::SPEC,
    &get_more::SPEC,
    &get_parameter::SPEC,
    &get_shard_map::SPEC,
    &get_shard_version::SPEC,
    &access::grant_privileges_to_role::SPEC,
    &access::grant_roles_to_role::SPEC,
    &access::grant_roles_to_user::SPEC,
    &hello::SPEC,
    &host_info::SPEC,
    &insert::SPEC,
    &access::invalidate_user_cache::SPEC,
    &kill_all_sessions::SPEC,
    &kill_all_sessions_by_pattern::SPEC,
    &kill_cursors::SPEC,
    &kill_op::SPEC,
    &kill_sessions::SPEC,
    &list_collections::SPEC,
    &list_commands::SPEC,
    &list_databases::SPEC,
    &list_indexes::SPEC,
    &search_indexes::LIST,
    &list_shards::SPEC,
    &lock_info::SPEC,
    &log_rotate::SPEC,
    &logout::SPEC,
    &merge_chunks::SPEC,
    &move_chunk::SPEC,
    &ping::SPEC,
    &plan_cache::CLEAR,
    &plan_cache::CLEAR_FILTERS,
    &plan_cache::LIST_FILTERS,
    &plan_cache::SET_FILTER,
    &profile::SPEC,
    &psdb_balancer::SPEC,
    &psdb_health::SPEC,
    &psdb_log::SPEC,
    &psdb_metrics::SPEC,
    &psdb_move::SPEC,
    &psdb_node::SPEC,
    &psdb_operations::SPEC,
    &psdb_reshard::SPEC,
    &psdb_scrub::SPEC,
    &psdb_slow_queries::SPEC,
    &psdb_status::SPEC,
    &refresh_sessions::SPEC,
    &query_settings::REMOVE,
    &rename_collection::SPEC,
    &repl_set_get_config::SPEC,
    &repl_set_get_status::SPEC,
    &reshard_collection::SPEC,
    &access::revoke_privileges_from_role::SPEC,
    &access::revoke_roles_from_role::SPEC,
    &access::revoke_roles_from_user::SPEC,
    &access::roles_info::SPEC,
    &sasl_continue::SPEC,
    &sasl_start::SPEC,
    &server_status::SPEC,
    &cluster_parameters::SET,
    &set_default_rw_concern::SPEC,
    &set_feature_compatibility_version::SPEC,
    &set_parameter::SPEC,
    &query_settings::SET,
    &shard_collection::SPEC,
    &split::SPEC,
    &start_session::SPEC,
    &top::SPEC,
    &update::SPEC,
    &access::update_role::SPEC,
    &search_indexes::UPDATE,
    &access::update_user::SPEC,
    &access::users_info::SPEC,
    &validate::SPEC,
    &validate_db_metadata::SPEC,
    &whatsmyuri::SPEC,
];

/// The fields of the documents in commands, for the documentation.
pub(crate) static STATEMENTS: &[(&str, &[Field])] = &[
    ("bulkWrite.nsInfo", bulk_write::NAMESPACE),
    ("bulkWrite.ops (delete)", bulk_write::DELETE),
    ("bulkWrite.ops (insert)", bulk_write::INSERT),
    ("bulkWrite.ops (update)", bulk_write::UPDATE),
    ("collMod.index", coll_mod_index::INDEX),
    ("collMod.timeseries", collection_options::SPACING),
    ("create.clusteredIndex", collection_options::CLUSTERED_INDEX),
    ("create.timeseries", collection_options::TIME_SERIES),
    ("createIndexes.indexes", create_indexes::INDEX),
    ("createSearchIndexes.indexes", search_indexes::INDEX),
    ("delete.deletes", delete::STATEMENT),
    ("setQuerySettings.settings", query_settings::SETTINGS),
    ("setQuerySettings.settings.indexHints", query_settings::INDEX_HINT),
    ("update.updates", update::STATEMENT),
];

/// The command with this name or alias.
pub(crate) fn find(name: &str) -> Option<&'static Spec> {
    locate(name).map(|(_, spec)| spec)
}

/// The command with a name or an alias, and its position in the table.
pub(crate) fn locate(name: &str) -> Option<(usize, &'static Spec)> {
    let position = match TABLE.binary_search_by(|spec| spec.name.cmp(name)) {
        Ok(position) => position,
        Err(_) => TABLE.iter().position(|spec| spec.aliases.contains(&name))?,
    };
    TABLE.get(position).map(|spec| (position, *spec))
}

/// The position of a command in the table.
pub(crate) fn position(spec: &Spec) -> Option<usize> {
    TABLE.binary_search_by(|other| other.name.cmp(spec.name)).ok()
}

/// Converts a legacy query to the database and the request of a handshake, the only command that clients may send that
/// way. Fails with `UnsupportedOpQueryCommand` (352) for anything else.
pub(crate) fn legacy_handshake(query: LegacyQuery) -> Result<(String, Request)> {
    let Some(database) = query.namespace.strip_suffix(".$cmd") else {
        let message = "Unsupported OP_QUERY request. The client driver may require an upgrade.";
        return Err(Error::new(Code::UNSUPPORTED_OP_QUERY_COMMAND, message));
    };
    let body = unwrap_query(&query.query);
    let first = body.as_raw().iter().next().map(|(name, _)| name.to_owned()).unwrap_or_default();
    if find(&first).is_none_or(|spec| spec.name != hello::SPEC.name) {
        let message =
            format!("Unsupported OP_QUERY command: {first}. The client driver may require an upgrade.");
        return Err(Error::new(Code::UNSUPPORTED_OP_QUERY_COMMAND, message));
    }
    let request = Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false };
    Ok((database.to_owned(), request))
}

/// Returns the command inside `{$query: command, ...}`, or the query itself.
fn unwrap_query(query: &DocBuf) -> DocBuf {
    for name in ["$query", "query"] {
        if let Some(Value::Document(document::DocRef::Raw(inner))) = query.as_raw().get(name) {
            return share(query.bytes(), inner.bytes());
        }
    }
    query.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn no_command_declares_a_field_twice_or_redeclares_a_generic_field() {
        for spec in TABLE {
            let generic = crate::fields::GENERIC.iter();
            let mut names: Vec<&str> = spec.fields.iter().chain(generic).map(|field| field.name).collect();
            names.sort_unstable();
            assert!(names.is_sorted_by(|a, b| a < b), "{}: {names:?}", spec.name);
        }
    }
}
