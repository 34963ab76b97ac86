//! The tests that need only rustup, git and a C compiler.

/// The integration test targets with unit, property and simulation tests.
const TARGETS: &[&str] = &[
    "clusters",
    "core",
    "damage",
    "documents",
    "flock",
    "import",
    "overlays",
    "packages",
    "placing",
    "scheduling",
    // Selecting it also builds the example server, which the end-to-end tests start.
    "serving",
    "shell",
    "state",
    "stores",
    "subsets",
    "task",
    "trust",
    "view",
    "workbench",
];
const END_TO_END_TARGET: &str = "black_box";
/// One or two for each main feature.
const END_TO_END: &[&str] = &[
    "archives::what_a_lost_cluster_held_and_ran_lives_on_in_a_new_one",
    "command_line::a_refused_connection_is_exit_code_three",
    "command_line::the_version_names_the_commit_of_the_build",
    "drift::a_manually_set_field_is_healed_and_reported_with_both_values_and_its_line",
    "drift::a_manually_set_field_under_report_is_reported_and_left",
    "first_steps::a_commit_becomes_running_tasks_that_answer",
    "first_steps::a_file_of_the_commit_appears_in_the_task_and_its_change_is_a_new_version",
    "first_steps::a_task_has_the_documented_environment_and_nothing_of_its_agent",
    "fleet::a_node_is_drained_without_a_failed_request_and_takes_tasks_again",
    "fleet::an_agent_is_started_again_under_its_tasks",
    "fleets::a_release_stops_at_a_failed_canary_and_a_fix_reaches_every_instance",
    "frameworks::a_framework_from_the_repository_runs_its_kind_beside_the_built_in_one",
    "frameworks::a_scheduler_that_traps_is_explained_and_leaves_the_others_working",
    "git::of_two_commits_in_quick_succession_the_newest_wins",
    "git::one_bad_file_among_many_stops_neither_the_others_nor_what_it_described",
    "image_updates::a_webhook_commits_a_signed_image_and_a_revert_stays",
    "members::members_join_by_tokens_vote_by_themselves_and_are_shown_by_each",
    "members::nothing_answered_is_lost_when_the_leader_or_a_follower_is_killed_and_they_come_back",
    "namespaces::a_service_waits_for_the_limit_of_its_namespace_and_continues_once_it_is_raised",
    "pipelines::a_policy_binds_edits_and_rollbacks_unless_an_administrator_overrides_it",
    "placement::a_task_starts_where_its_constraint_holds_and_why_names_one_that_holds_nowhere",
    "priorities::a_revocable_task_is_preempted_by_a_service_that_does_not_fit_and_returns",
    "releases::a_rolling_update_loses_no_request",
    "releases::a_service_scales_up_and_down_and_keeps_the_tasks_it_has",
    "releases::a_version_that_never_gets_healthy_is_rolled_back_and_quarantined_until_git_changes",
    "renewal::the_certificate_of_a_running_node_is_renewed_automatically",
    "restarts::dev_killed_and_started_again_has_its_state_and_its_tasks",
    "restarts::the_agent_killed_and_back_has_the_same_processes",
    "rollbacks::an_undo_is_not_drift_and_ends_only_with_a_new_release",
    "secrets::a_value_reaches_its_task_through_every_change_of_keys_and_members_and_nothing_else_has_it",
    "stateful::phases_start_members_in_order_with_their_peers_and_formatted_volumes",
    "volumes::what_a_task_has_written_is_there_after_its_end_an_update_a_restart_and_a_removal",
];

/// Cargo's arguments for the targets that run in full.
pub(crate) fn targets() -> impl Iterator<Item = &'static str> {
    let named = TARGETS.iter().flat_map(|it| ["--test", it]);
    ["--lib", "--bins"].into_iter().chain(named)
}

/// Cargo's arguments for the target of the end-to-end tests.
pub(crate) fn end_to_end_target() -> [&'static str; 2] {
    ["--test", END_TO_END_TARGET]
}

/// libtest's arguments for the end-to-end tests.
pub(crate) fn end_to_end() -> impl Iterator<Item = &'static str> {
    ["--exact"].into_iter().chain(END_TO_END.iter().copied())
}

/// All of these tests, as a filterset of nextest.
pub(crate) fn filterset() -> String {
    let any = |predicate: &str, names: &[&str]| {
        Vec::from_iter(names.iter().map(|it| format!("{predicate}(={it})"))).join(" | ")
    };
    let (targets, tests) = (any("binary", TARGETS), any("test", END_TO_END));
    format!("not kind(test) | {targets} | (binary(={END_TO_END_TARGET}) & ({tests}))")
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn each_end_to_end_test_exists() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/black_box");
        for test in END_TO_END {
            let (module, name) = test.split_once("::").unwrap();
            let source = std::fs::read_to_string(format!("{folder}/{module}.rs")).unwrap();
            assert!(source.contains(&format!("fn {name}(")), "{test}");
        }
    }
}
