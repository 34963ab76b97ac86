//! Upgrades that fail after a node was cleared to restart.

use super::*;

fn retry(fleet: &mut Fleet) {
    let retry = change(ChangeUpgrade::Requested(ClusterChange::Retry));
    fleet.world.done(retry);
    fleet.look();
}

/// Three members. The second was cleared to restart, and is held because the third is unreachable.
fn held() -> Fleet {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    fleet.leader_view.present.pop();
    fleet.look();
    fleet
}

/// Three members. The last has reported the new binary, and then lost power.
fn lost_during_verification() -> Fleet {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    for id in [2, 3] {
        fleet.replace(member(id));
        fleet.look();
        fleet.wait(STAY);
    }
    fleet.replace(member(1));
    fleet.look();
    fleet.leader_view.present.retain(|id| *id != MemberId(1));
    fleet.look();
    fleet
}

/// That member catches up with the previous binary, and only then reports it.
#[track_caller]
fn assert_is_not_excluded(mut fleet: Fleet) {
    fleet.wait(HOUR);
    fleet.leader_view.present.push(MemberId(1));
    fleet.look();
    assert_eq!(fleet.world.state.cluster_version, 2);
    assert!(fleet.world.state.awaits_binary_report(MemberId(1)));
    fleet.start(member(1), OLD);
    assert!(!fleet.world.state.awaits_binary_report(MemberId(1)));
    fleet.look();
    assert_eq!(fleet.play(), [[member(1)]]);
    fleet.wait(HOUR);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn after_a_retry_the_version_waits_for_a_member_that_lost_power_during_verification() {
    let mut fleet = lost_during_verification();
    fleet.wait(DEADLINE + STAY);
    fleet.assert_phase("Halted", "mbr_1 (m1) has not restarted");
    retry(&mut fleet);
    assert_is_not_excluded(fleet);
}

#[test]
fn the_version_waits_for_a_member_whose_verification_expired_without_a_cluster_object() {
    let mut fleet = lost_during_verification();
    fleet.world.commit(vec![], vec![key("main")]);
    fleet.look();
    fleet.wait(DEADLINE + STAY);
    fleet.declare(naming(NEW));
    assert_is_not_excluded(fleet);
}

#[test]
fn a_member_reports_a_failed_install_in_its_step_and_one_retry_is_enough() {
    let mut fleet = Fleet::new(1, 0);
    fleet.declare(naming(NEW));
    fleet.replace(member(1));
    fleet.look();
    for millis in [STAY, DEADLINE] {
        fleet.world.wait(millis);
        fleet.look();
    }
    fleet.assert_phase("Halted", "has not installed");
    fleet.start(member(1), OLD);
    assert!(!fleet.may_restart(member(1)));
    fleet.fail(member(1), "its disk is full");
    retry(&mut fleet);
    assert_eq!(fleet.play(), [[member(1)]]);
}

#[test]
fn a_member_elected_while_held_transfers_leadership_before_it_restarts() {
    let mut fleet = held();
    fleet.leader_view.leader = MemberId(2);
    fleet.leader_view.present.push(MemberId(3));
    let advance = Command::AdvanceUpgrade(fleet.leader_view.clone());
    fleet.world.done(advance);
    assert!(!fleet.may_restart(member(2)));
    fleet.look();
    assert_ne!(fleet.leader_view.leader, MemberId(2));
    assert!(fleet.may_restart(member(2)), "{}", fleet.message());
}

#[test]
fn the_leader_predicts_when_a_member_is_cleared_to_restart_including_a_held_one() {
    let clears_restart =
        |it: &Fleet| plan_upgrade(&it.world.state, &it.leader_view, it.world.now).released_member;
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    assert_eq!(clears_restart(&fleet), None);
    let given = fleet
        .world
        .state
        .upgrade_order_for(member(2))
        .order
        .unwrap()
        .given;
    fleet.report(member(2), ProgramNews::Prepared(given));
    assert_eq!(clears_restart(&fleet), Some(MemberId(2)));
    fleet.look();
    assert_eq!(clears_restart(&fleet), None);

    let mut fleet = held();
    assert_eq!(clears_restart(&fleet), None);
    fleet.leader_view.present.push(MemberId(3));
    assert_eq!(clears_restart(&fleet), Some(MemberId(2)));
}

#[test]
fn no_commit_skips_an_agent_that_hangs_after_its_restart_in_the_first_upgrade() {
    assert_a_hanging_agent_blocks_the_others(Fleet::undeclared(1, 4));
}

#[test]
fn a_long_dead_agent_blocks_neither_the_first_upgrade_nor_its_rollback() {
    let mut fleet = Fleet::undeclared(3, 5);
    fleet.world.set_agent(AgentId(5), AgentState::Unreachable);
    fleet.world.wait(HOUR);
    fleet.sign(OLD);
    fleet.sign(NEW);
    let mut members_only = naming(NEW);
    members_only["agents"] = json!(name(OLD));
    for spec in [members_only, naming(OLD)] {
        fleet.declare(spec);
        assert_eq!(fleet.play().len(), 3, "{}", fleet.message());
    }
    fleet.wait(HOUR);
    assert_eq!(fleet.reason(), "");
}

#[test]
fn a_halt_holds_a_node_that_was_cleared_to_restart_before_the_leaders_next_check() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    let halt = ChangeUpgrade::Halt("it cannot go on".to_owned());
    fleet.world.done(change(halt));
    assert!(!fleet.may_restart(member(2)));
    fleet.look();
    fleet.wait(HOUR);
    retry(&mut fleet);
    assert!(fleet.may_restart(member(2)), "{}", fleet.message());
}

#[test]
fn a_retry_skips_an_agent_that_was_lost_during_a_kernel_upgrade() {
    let mut fleet = Fleet::new(1, 3);
    let mut of_kernel = naming(NEW);
    of_kernel["agents"] = json!(name(OLD));
    fleet.declare(of_kernel);
    fleet.play();
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.wait(HOUR);
    fleet.assert_phase("Waiting", "the soak period cannot end: 1 agent with");
    retry(&mut fleet);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn a_member_whose_step_failed_needs_no_other_once_it_reports_the_new_binary() {
    let mut fleet = lost_during_verification();
    fleet.wait(DEADLINE + STAY);
    retry(&mut fleet);
    fleet.leader_view.present.push(MemberId(1));
    fleet.wait(HOUR);
    fleet.assert_phase("Waiting", "mbr_1 (m1) has not reported its binary");
    fleet.report(member(1), ProgramNews::Runs(name(NEW).digest));
    fleet.look();
    assert_eq!(fleet.turns(), []);
    fleet.assert_phase("Soaking", "members run 2.0.0");
    fleet.wait(HOUR);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn no_member_is_cleared_to_restart_by_a_check_from_before_it_was_prepared() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    let outlook = plan_upgrade(&fleet.world.state, &fleet.leader_view, fleet.world.now);
    let given = fleet
        .world
        .state
        .upgrade_order_for(member(2))
        .order
        .unwrap()
        .given;
    fleet.report(member(2), ProgramNews::Prepared(given));
    fleet.world.done(outlook.command(fleet.leader_view.clone()));
    assert!(!fleet.may_restart(member(2)));
    fleet.look();
    assert!(fleet.may_restart(member(2)), "{}", fleet.message());
}

#[test]
fn an_earlier_signature_of_the_soaked_binary_does_not_restore_a_release() {
    let mut fleet = Fleet::new(1, 0);
    for number in [9, 8] {
        fleet.sign(number);
        fleet.declare(naming(number));
        fleet.play();
        fleet.wait(HOUR);
    }
    let earlier = upload(8, WallTime(1));
    assert_eq!(fleet.world.refused(earlier).code, Code::UpgradeRefused);
    fleet.declare(naming(9));
    fleet.assert_phase("Refused", "was signed before 8.0.0");
}

#[test]
fn the_version_waits_for_a_member_in_verification_even_if_the_upgrade_is_abandoned() {
    let mut fleet = Fleet::new(1, 0);
    fleet.declare(naming(NEW));
    fleet.replace(member(1));
    fleet.world.commit(vec![], vec![key("main")]);
    fleet.look();
    retry(&mut fleet);
    assert_eq!(fleet.world.refused(raise(3)).code, Code::UpgradeRefused);
    fleet.wait(STAY);
    fleet.world.done(raise(3));
}

#[test]
fn a_node_that_hangs_in_a_reverted_binary_is_named() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    fleet.leader_view.present.retain(|id| *id != MemberId(2));
    fleet.wait(DEADLINE + STAY);
    fleet.declare(naming(OLD));
    fleet.assert_phase("Soaking", "not heard from: mbr_2 (m2)");

    let mut fleet = Fleet::new(1, 2);
    fleet.declare(naming(NEW));
    fleet.replace(member(1));
    fleet.look();
    fleet.wait(STAY);
    fleet.prepare(agent(1));
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.wait(DEADLINE + STAY);
    fleet.declare(naming(OLD));
    assert_eq!(fleet.play(), [[member(1)]]);
    fleet.assert_phase("Soaking", "not heard from: agt_1 (machine)");
    fleet.wait(HOUR);
    fleet.assert_phase("", "not heard from: agt_1 (machine)");
}
