//! Scenarios: histories of transactions, snapshots and reshards that random faults seldom reach, and that a simpler protocol gets wrong.
//!
//! The seed chooses the scenario, its variant, and the delays of the network and the disks. Invariant: afterwards, no shard has a
//! prepared transaction or a commit record, nor an area.

mod areas;
mod births;
mod bystanders;
mod claims;
mod commits;
mod copies;
mod counters;
mod directories;
mod drops;
mod fixture;
mod index_builds;
mod key_directory;
mod links;
mod load;
mod pairs;
mod placement_keys;
mod primaries;
mod read_leases;
mod recoveries;
mod refusals;
mod regions;
mod replacements;
mod reshards;
mod rounds;
mod runs;
mod series;
mod sessions;
mod slow_nodes;
mod snapshots;
mod statements;
mod streams;
mod undo;
mod vouches;
mod whole_reads;
mod witnesses;

use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;

use super::check;
use crate::options::{AREA_BUGS, BIRTH_BUGS, CONTENTION_BUGS, OVERLAP_BUGS, SERIES_BUGS, STREAM_BUGS};
use crate::world::World;
use fixture::Fixture;

/// Simulated time after which a scenario counts as stuck.
const DURATION_MAX: Duration = Duration::from_secs(300);

/// An error describes a violation.
type Outcome<T = ()> = Result<T, String>;
type Scenario = for<'a> fn(&'a Fixture) -> LocalBoxFuture<'a, Outcome>;

macro_rules! scenarios {
    ($($function:path),* $(,)?) => {
        &[$((stringify!($function), |fixture| Box::pin($function(fixture)))),*]
    };
}

const SCENARIOS: &[(&str, Scenario)] = scenarios![
    commits::a_node_crashes_between_two_steps,
    commits::the_anchor_has_no_primary_after_it_has_committed,
    commits::a_commit_arrives_after_the_anchor_was_sealed_asked_and_reopened,
    commits::a_prepare_arrives_after_the_transaction_has_ended,
    commits::the_anchor_is_dropped_before_the_others_know,
    commits::the_anchor_is_dropped_while_a_node_is_down,
    commits::both_collections_are_dropped,
    commits::a_shard_is_split_before_the_others_know,
    snapshots::silent_voters_are_replaced,
    snapshots::an_isolated_primary_is_asked_for_a_snapshot,
    snapshots::a_primary_is_lost_after_it_has_closed_its_shard_alone,
    snapshots::a_replaced_primary_is_asked_for_a_promised_snapshot,
    snapshots::a_shard_changes_before_its_first_read,
    bystanders::far_nodes_have_another_collection,
    bystanders::far_nodes_refuse_a_time_that_is_in_use,
    bystanders::the_catalog_of_a_transaction_is_behind,
    bystanders::a_collection_is_renamed_behind_a_promise,
    slow_nodes::one_gives_up_its_primaries_and_gets_some_back,
    regions::any_zone_is_lost,
    regions::a_confined_database_leaves_nothing_elsewhere,
    regions::work_at_home_needs_no_other_region_and_misses_no_definition,
    snapshots::a_prepared_document_is_read_after_the_anchor_has_forgotten,
    statements::the_answer_of_one_shard_is_lost,
    statements::an_abort_overtakes_a_statement,
    statements::documents_move_in_opposite_directions,
    statements::a_unique_key_is_taken_after_the_snapshot,
    statements::a_primary_changes_while_it_has_reserved_a_key,
    statements::a_key_of_an_ordered_insert_is_taken_before_its_commit,
    statements::a_validator_overtakes_an_ordered_insert,
    reshards::a_node_reads_that_has_missed_a_split,
    reshards::a_node_writes_that_has_missed_a_split,
    directories::a_disk_snapshot_is_restored,
    directories::a_copy_runs_before_the_original,
    recoveries::the_longest_log_is_not_the_newest,
    recoveries::nodes_are_lost_during_transactions_and_a_split,
    recoveries::a_prepared_shard_is_older_than_its_anchor,
    recoveries::the_catalog_is_older_than_the_shards,
    key_directory::a_key_is_registered_between_two_terms_of_its_directory_shard,
    key_directory::a_snapshot_has_a_key_that_a_later_build_has_not_seen,
    key_directory::a_build_overtakes_a_registered_write,
    key_directory::a_build_meets_a_prepared_key,
    key_directory::a_delete_is_retried_after_a_build,
    key_directory::a_first_attempt_arrives_after_its_retry,
    key_directory::a_key_moves_between_its_lookup_and_its_read,
    key_directory::a_key_moves_during_a_read_of_all_shards,
    key_directory::a_key_moves_after_its_index_was_dropped,
    statements::a_primary_changes_while_it_caches_the_writes,
    statements::a_transaction_reads_on_a_secondary_that_is_behind,
    snapshots::a_router_with_a_slow_clock_reads_after_a_write,
    links::all_nodes_serve_while_one_stays_broken,
    placement_keys::strays_are_found_after_crashes_and_reshards,
];

const STREAM_SCENARIOS: &[(&str, Scenario)] = scenarios![
    streams::a_stream_reads_between_a_commit_and_its_resolution,
    streams::a_prepared_shard_is_dropped,
    streams::a_write_follows_a_commit_at_once,
    streams::a_former_primary_still_reports,
    streams::only_followers_report,
    streams::a_write_is_proposed_during_a_report,
    streams::the_voters_move_away,
    streams::the_catalog_of_the_router_is_behind,
    streams::a_reader_is_behind_all_reshards_and_a_drop,
    streams::the_log_is_trimmed,
    streams::a_write_with_a_slow_clock_follows_the_start,
    streams::a_transaction_deletes_what_it_has_inserted,
    streams::a_transaction_begins_before_the_log,
    streams::a_router_writes_that_has_missed_a_drop,
    streams::the_report_of_a_write_is_lost,
    streams::a_write_is_evaluated_twice,
    streams::a_write_is_retried_after_a_failover,
    streams::an_upsert_belongs_to_another_shard,
    streams::a_collection_is_created_while_its_database_is_dropped,
    streams::a_router_dies_after_a_prepare_while_the_clock_is_ahead,
    streams::a_collection_is_copied_during_writes,
    streams::a_collection_is_copied_while_a_wall_clock_jumps,
];

/// No known bug is about these.
const OTHER_SCENARIOS: &[(&str, Scenario)] = scenarios![
    drops::a_source_is_dropped_when_it_has_caught_up,
    drops::a_source_is_dropped_when_it_is_sealed,
    replacements::retries_follow_drops_and_renames_during_crashes,
    replacements::a_commit_is_retried_without_its_token_after_a_drop,
    key_directory::splits_and_transfers_cost_few_requests,
    load::new_nodes_get_shards_and_a_key_in_one_copy,
    primaries::scattered_reads_gather_them_and_targeted_ones_spread_them,
    read_leases::a_holder_reads_between_writes_and_during_a_split,
    read_leases::a_holder_is_cut_off,
    slow_nodes::none_is_marked_if_all_are,
    undo::it_is_repeated_during_crashes_and_a_split,
    undo::its_pages_are_read_during_a_split,
    undo::a_dropped_collection_comes_back_during_crashes,
    statements::a_retry_meets_a_prepared_move,
    statements::a_retry_with_other_ids_meets_prepared_inserts,
    reshards::one_is_planned_during_a_split_and_proposed_after_it,
    statements::ever_more_attempts_move_one_document,
];

const SWAP_SCENARIOS: &[(&str, Scenario)] = scenarios![
    undo::a_write_arrives_before_the_fence,
    undo::a_transaction_is_prepared_before_the_fence,
    undo::its_node_crashes_behind_the_fence,
];

const AREA_SCENARIOS: &[(&str, Scenario)] = scenarios![
    areas::reads_wait_only_for_what_they_can_meet,
    areas::a_node_crashes_during_a_migration,
    areas::an_index_is_built_during_a_migration,
    areas::staged_documents_exchange_unique_keys,
    areas::two_migrations_take_one_key_of_a_new_index,
    areas::a_shard_is_split_during_a_migration,
    areas::a_collection_is_dropped_during_a_migration,
    areas::a_merge_lets_only_the_migration_commit_that_it_waits_for,
    areas::a_unique_key_moves_between_the_shards_of_one_node,
    areas::a_transaction_deletes_what_is_prepared_in_its_snapshot,
    runs::a_retry_meets_a_prepared_run,
    runs::a_retry_overtakes_a_run,
    runs::a_document_changes_that_a_run_has_only_tested,
    runs::the_node_of_a_line_crashes,
    refusals::an_attempt_arrives_after_a_refusal,
    refusals::an_isolated_primary_is_asked_for_a_refusal,
];

const CONTENTION_SCENARIOS: &[(&str, Scenario)] = scenarios![
    vouches::one_of_the_two_disks_is_late,
    vouches::two_of_five_voters_have_the_entry,
    vouches::other_nodes_read_at_once,
    copies::a_report_overtakes_an_entry,
    copies::a_second_writer_meets_a_requested_lock,
    counters::three_buyers_want_two_seats,
    counters::a_guard_prevents_write_skew,
    counters::two_transactions_read_their_counter,
    counters::a_collection_is_renamed_that_was_used,
    counters::a_scan_follows_an_increment,
    counters::all_seats_are_sold_once_during_a_crash,
    claims::a_document_stays_the_first_match,
    claims::the_queue_runs_empty,
    counters::a_counter_is_changed_before_find_and_modify,
    counters::a_slow_transaction_waits_in_line,
    replacements::a_collection_is_renamed_before_a_commit,
    vouches::the_router_has_just_got_its_vote,
];

const OVERLAP_SCENARIOS: &[(&str, Scenario)] =
    scenarios![whole_reads::coins_are_counted_in_two_shards, whole_reads::coins_are_counted_in_one_shard];

const BIRTH_SCENARIOS: &[(&str, Scenario)] = scenarios![
    births::the_source_gets_another_primary_during_its_scan,
    births::a_builder_stays_away,
    births::nodes_crash_at_any_time,
    births::a_builder_is_drained_during_a_pause,
];

const SERIES_SCENARIOS: &[(&str, Scenario)] =
    scenarios![series::it_is_converted_and_packed_during_crashes_and_splits];

const WITNESS_SCENARIOS: &[(&str, Scenario)] = scenarios![
    witnesses::the_primary_dies_while_the_other_copy_lags,
    witnesses::the_witness_leads_beside_an_empty_copy,
    witnesses::the_primary_dies_when_the_log_is_full,
    witnesses::a_node_is_given_up_when_the_log_is_full,
    witnesses::a_copy_is_built_beside_the_witness_before_its_log_is_full,
    witnesses::a_write_waits_for_two_copies,
    witnesses::a_lagging_copy_and_the_witness_are_recovered,
    witnesses::a_confined_database_has_its_witnesses_at_home,
    witnesses::a_shard_is_split_while_a_copy_is_away,
    witnesses::a_copy_is_damaged_while_the_other_is_away,
    witnesses::each_site_is_lost,
    witnesses::a_copy_fails_as_an_absent_witness_gets_its_vote,
    pairs::the_disk_of_the_voter_is_lost,
    pairs::the_second_node_is_given_up_and_replaced,
    pairs::three_nodes_shrink_to_two,
    pairs::a_shard_is_split_while_the_second_copy_is_away,
    vouches::one_of_the_two_disks_is_late,
    vouches::other_nodes_read_at_once,
];

/// The number of scenarios with two copies, most of them with witnesses.
pub const WITNESS_COUNT: usize = WITNESS_SCENARIOS.len();

/// The number of the other scenarios. So many consecutive seeds run each of them once.
pub const COUNT: usize = SCENARIOS.len()
    + STREAM_SCENARIOS.len()
    + OTHER_SCENARIOS.len()
    + AREA_SCENARIOS.len()
    + BIRTH_SCENARIOS.len()
    + CONTENTION_SCENARIOS.len()
    + OVERLAP_SCENARIOS.len()
    + SERIES_SCENARIOS.len()
    + SWAP_SCENARIOS.len();

/// Runs the scenario of the seed.
pub(crate) async fn run(world: &Arc<World>) {
    let all: Vec<_> = match world.options.bug.0 {
        _ if world.options.has_witnesses() => WITNESS_SCENARIOS.iter().collect(),
        None => SCENARIOS
            .iter()
            .chain(STREAM_SCENARIOS)
            .chain(OTHER_SCENARIOS)
            .chain(AREA_SCENARIOS)
            .chain(SERIES_SCENARIOS)
            .chain(SWAP_SCENARIOS)
            .chain(BIRTH_SCENARIOS)
            .chain(CONTENTION_SCENARIOS)
            .chain(OVERLAP_SCENARIOS)
            .collect(),
        Some(replica::bugs::Bug::SwapUnchecked) => SWAP_SCENARIOS.iter().collect(),
        Some(bug) if BIRTH_BUGS.contains(&bug) => BIRTH_SCENARIOS.iter().collect(),
        Some(bug) if CONTENTION_BUGS.contains(&bug) => CONTENTION_SCENARIOS.iter().collect(),
        Some(bug) if OVERLAP_BUGS.contains(&bug) => OVERLAP_SCENARIOS.iter().collect(),
        Some(bug) if SERIES_BUGS.contains(&bug) => SERIES_SCENARIOS.iter().collect(),
        Some(bug) if AREA_BUGS.contains(&bug) => AREA_SCENARIOS.iter().collect(),
        Some(bug) if STREAM_BUGS.contains(&bug) => STREAM_SCENARIOS.iter().collect(),
        Some(_) => SCENARIOS.iter().collect(),
    };
    // Every twentieth seed runs a scenario. With a common factor, some would never be chosen.
    let period = (all.len() as u64..)
        .find(|period| !period.is_multiple_of(2) && !period.is_multiple_of(5))
        .expect("one of the next four");
    let (name, scenario) = *all[usize::try_from(world.options.seed % period).expect("a few") % all.len()];
    let whole = async {
        let fixture = Fixture::new(world).await?;
        if let Some(node) = world.options.counts_rounds_on {
            return rounds::count(&fixture, base::NodeId(node)).await;
        }
        world.schedule(name);
        scenario(&fixture).await?;
        check::await_none(check::RECOVERY_SECONDS_MAX, || check::open_transaction(world)).await
    };
    match tokio::time::timeout(DURATION_MAX, whole).await {
        Ok(Ok(())) => world.history.lock().answered += 1,
        Ok(Err(what)) => world.violation(format!("{name}: {what}")),
        Err(_) => world.violation(format!("{name} is stuck")),
    }
}
