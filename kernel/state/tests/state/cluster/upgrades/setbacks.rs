//! Upgrades in which something goes wrong after a machine was let go.

use super::*;

fn retry(fleet: &mut Fleet) {
    let retry = change(ChangeUpgrade::Requested(ClusterChange::Retry));
    fleet.world.done(retry);
    fleet.look();
}

/// Three members, of which the second was let go, and is held since the third is away.
fn held() -> Fleet {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    fleet.sight.present.pop();
    fleet.look();
    fleet
}

/// Three members, of which the last has said that it runs the new program, and then lost power.
fn cut_off_on_trial() -> Fleet {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    for id in [2, 3] {
        fleet.replace(member(id));
        fleet.look();
        fleet.wait(STAY);
    }
    fleet.replace(member(1));
    fleet.look();
    fleet.sight.present.retain(|id| *id != MemberId(1));
    fleet.look();
    fleet
}

/// That member has caught up as the program before, and says so only afterwards.
#[track_caller]
fn assert_is_not_shut_out(mut fleet: Fleet) {
    fleet.wait(HOUR);
    fleet.sight.present.push(MemberId(1));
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
fn after_a_retry_the_version_waits_for_a_member_that_has_lost_power_on_trial() {
    let mut fleet = cut_off_on_trial();
    fleet.wait(DEADLINE + STAY);
    fleet.assert_says("Halted", "mbr_1 (m1) has not restarted");
    retry(&mut fleet);
    assert_is_not_shut_out(fleet);
}

#[test]
fn the_version_waits_for_a_member_whose_trial_has_run_out_while_no_cluster_was_in_git() {
    let mut fleet = cut_off_on_trial();
    fleet.world.commit(vec![], vec![key("main")]);
    fleet.look();
    fleet.wait(DEADLINE + STAY);
    fleet.declare(naming(NEW));
    assert_is_not_shut_out(fleet);
}

#[test]
fn a_member_that_could_not_install_its_program_says_so_in_its_turn_and_one_retry_is_enough() {
    let mut fleet = Fleet::new(1, 0);
    fleet.declare(naming(NEW));
    fleet.replace(member(1));
    fleet.look();
    for millis in [STAY, DEADLINE] {
        fleet.world.wait(millis);
        fleet.look();
    }
    fleet.assert_says("Halted", "has not installed");
    fleet.start(member(1), OLD);
    assert!(!fleet.may_go(member(1)));
    fleet.fail(member(1), "its disk is full");
    retry(&mut fleet);
    assert_eq!(fleet.play(), [[member(1)]]);
}

#[test]
fn a_member_that_was_elected_while_it_was_held_hands_over_before_it_goes() {
    let mut fleet = held();
    fleet.sight.leader = MemberId(2);
    fleet.sight.present.push(MemberId(3));
    let advance = Command::AdvanceUpgrade(fleet.sight.clone());
    fleet.world.done(advance);
    assert!(!fleet.may_go(member(2)));
    fleet.look();
    assert_ne!(fleet.sight.leader, MemberId(2));
    assert!(fleet.may_go(member(2)), "{}", fleet.message());
}

#[test]
fn the_leader_knows_beforehand_when_it_lets_a_member_go_also_one_that_was_held() {
    let lets_go =
        |it: &Fleet| plan_upgrade(&it.world.state, &it.sight, it.world.now).released_member;
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    assert_eq!(lets_go(&fleet), None);
    let given = fleet
        .world
        .state
        .upgrade_order_for(member(2))
        .order
        .unwrap()
        .given;
    fleet.tell(member(2), ProgramNews::Prepared(given));
    assert_eq!(lets_go(&fleet), Some(MemberId(2)));
    fleet.look();
    assert_eq!(lets_go(&fleet), None);

    let mut fleet = held();
    assert_eq!(lets_go(&fleet), None);
    fleet.sight.present.push(MemberId(3));
    assert_eq!(lets_go(&fleet), Some(MemberId(2)));
}

#[test]
fn no_commit_excuses_an_agent_that_hangs_after_its_turn_in_the_first_upgrade() {
    assert_a_hanging_agent_holds_up_the_others(Fleet::undeclared(1, 4));
}

#[test]
fn an_agent_that_is_long_dead_holds_up_neither_the_first_upgrade_nor_its_way_back() {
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
fn a_halt_holds_a_machine_that_was_let_go_before_the_leader_has_looked_again() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    let halt = ChangeUpgrade::Halt("it cannot go on".to_owned());
    fleet.world.done(change(halt));
    assert!(!fleet.may_go(member(2)));
    fleet.look();
    fleet.wait(HOUR);
    retry(&mut fleet);
    assert!(fleet.may_go(member(2)), "{}", fleet.message());
}

#[test]
fn a_retry_excuses_an_agent_that_was_lost_during_an_upgrade_of_the_kernel() {
    let mut fleet = Fleet::new(1, 3);
    let mut of_kernel = naming(NEW);
    of_kernel["agents"] = json!(name(OLD));
    fleet.declare(of_kernel);
    fleet.play();
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.wait(HOUR);
    fleet.assert_says("Waiting", "the soak period cannot end: 1 agent with");
    retry(&mut fleet);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn a_member_whose_turn_was_given_up_needs_no_other_once_it_says_that_it_runs_the_new_program() {
    let mut fleet = cut_off_on_trial();
    fleet.wait(DEADLINE + STAY);
    retry(&mut fleet);
    fleet.sight.present.push(MemberId(1));
    fleet.wait(HOUR);
    fleet.assert_says("Waiting", "mbr_1 (m1) has not reported its binary");
    fleet.tell(member(1), ProgramNews::Runs(name(NEW).digest));
    fleet.look();
    assert_eq!(fleet.turns(), []);
    fleet.assert_says("Soaking", "members run 2.0.0");
    fleet.wait(HOUR);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn no_member_is_let_go_by_a_look_from_before_it_was_prepared() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    let outlook = plan_upgrade(&fleet.world.state, &fleet.sight, fleet.world.now);
    let given = fleet
        .world
        .state
        .upgrade_order_for(member(2))
        .order
        .unwrap()
        .given;
    fleet.tell(member(2), ProgramNews::Prepared(given));
    fleet.world.done(outlook.command(fleet.sight.clone()));
    assert!(!fleet.may_go(member(2)));
    fleet.look();
    assert!(fleet.may_go(member(2)), "{}", fleet.message());
}

#[test]
fn an_earlier_signature_of_what_has_soaked_does_not_bring_a_release_back() {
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
    fleet.assert_says("Refused", "was signed before 8.0.0");
}

#[test]
fn the_version_waits_for_a_member_on_trial_also_where_the_upgrade_is_given_up() {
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
fn a_machine_that_hangs_in_a_program_that_was_reverted_is_named() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    fleet.sight.present.retain(|id| *id != MemberId(2));
    fleet.wait(DEADLINE + STAY);
    fleet.declare(naming(OLD));
    fleet.assert_says("Soaking", "not heard from: mbr_2 (m2)");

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
    fleet.assert_says("Soaking", "not heard from: agt_1 (machine)");
    fleet.wait(HOUR);
    fleet.assert_says("", "not heard from: agt_1 (machine)");
}
