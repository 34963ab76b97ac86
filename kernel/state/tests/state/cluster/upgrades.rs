//! Cluster upgrades, with nodes that the test controls.

use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::cluster::{
    BINARY_DIGEST_ATTRIBUTE, CLUSTER, ClusterChange, Program, ProgramName, ProgramNews,
    SignedProgram, UpgradeNode,
};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Digest, MemberId};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::object::{DriftPolicy, Health, ObjectKey, RolloutState};
use kelson_model::time::WallTime;
use kelson_scheduler_api::Op;
use kelson_state::command::{
    AdmitMember, AdvanceUpgrade, ChangeUpgrade, Command, ForgetBlobs, RecordBlobs, RecordMember,
    RegisterAgent, SetClusterVersion,
};
use kelson_state::record::upgrade::Upgrade;
use kelson_state::report::object_status;
use kelson_state::upgrade::plan_upgrade;
use serde_json::{Value, json};

use crate::support::world::{
    World, desired, node_description, ns, service, spec, through_snapshot,
};

mod setbacks;

/// Version 1.0.0 supports cluster version 2, and each later one another, up to 8.0.0.
const OLD: u32 = 1;
const NEW: u32 = 2;
const HOUR: u64 = 3_600_000;
const DEADLINE: u64 = 60_000;
const STAY: u64 = 10_000;

fn name(number: u32) -> ProgramName {
    let version = format!("{number}.0.0");
    let digest = Digest::of(version.as_bytes());
    ProgramName { version, digest }
}

fn member(id: u64) -> UpgradeNode {
    UpgradeNode::Member(MemberId(id))
}

fn agent(id: u64) -> UpgradeNode {
    UpgradeNode::Agent(AgentId(id))
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(CLUSTER, ns("default"), name)
}

fn naming(number: u32) -> Value {
    json!({
        "kernel": name(number), "agentsAtOnce": 3, "deadline": "1m", "minHealthyTime": "10s",
        "soak": "1h",
    })
}

fn change(change: ChangeUpgrade) -> Command {
    Command::ChangeUpgrade(Box::new(change))
}

fn upload(number: u32, signed_at: WallTime) -> Command {
    let signed = SignedProgram {
        name: name(number),
        size: 5,
        signed_at,
        signature: "5".repeat(128),
    };
    let parts = vec![name(number).digest];
    let program = Program { signed, parts };
    change(ChangeUpgrade::Requested(ClusterChange::Upload(program)))
}

/// One of each command, for the codec's tests.
pub(crate) fn commands() -> Vec<Command> {
    let (leader, present) = (MemberId(1), vec![MemberId(1), MemberId(3)]);
    vec![
        upload(NEW, WallTime(1_700_000_000_000)),
        Command::AdvanceUpgrade(AdvanceUpgrade { leader, present }),
    ]
}

/// Starts the second upgrade of a world's only member, so that the row has all its fields.
pub(crate) fn put_row(world: World) -> World {
    let (leader, present) = (MemberId(1), vec![MemberId(1)]);
    let leader_view = AdvanceUpgrade { leader, present };
    let mut fleet = Fleet { world, leader_view };
    // Release N supports cluster versions up to N + 1.
    let new = fleet.world.state.cluster_version;
    let old = new - 1;
    fleet.start(member(1), old);
    fleet.sign(old);
    fleet.sign(new);
    let mut immediate = naming(old);
    immediate["soak"] = json!("0s");
    fleet.declare(immediate);
    fleet.declare(naming(new));
    fleet.replace(member(1));
    fleet.look();
    fleet.world
}

struct Fleet {
    world: World,
    leader_view: AdvanceUpgrade,
}

impl Fleet {
    /// Members and agents that run the old binary, which has soaked; the new one is uploaded.
    fn new(members: u64, agents: u64) -> Self {
        let mut fleet = Self::undeclared(members, agents);
        fleet.declare(naming(OLD));
        fleet.wait(HOUR);
        assert_eq!(fleet.reason(), "");
        fleet
    }

    /// The same, without a Cluster object.
    fn undeclared(members: u64, agents: u64) -> Self {
        let present = (1..=members).map(MemberId).collect();
        let leader = MemberId(1);
        let mut fleet = Self {
            world: World::at(2),
            leader_view: AdvanceUpgrade { leader, present },
        };
        for id in 1..=members {
            if id > 1 {
                let description = describe(id, OLD);
                let admit = Command::AdmitMember(AdmitMember { description });
                fleet.world.apply(admit);
            }
            fleet.start(member(id), OLD);
        }
        (1..=agents).for_each(|id| fleet.start(agent(id), OLD));
        fleet.sign(OLD);
        fleet.sign(NEW);
        fleet
    }

    fn sign(&mut self, number: u32) {
        let blobs = vec![(name(number).digest, 5)];
        self.world.done(Command::RecordBlobs(RecordBlobs { blobs }));
        self.world.wait(1);
        let now = self.world.state.wall_at(self.world.now);
        self.world.done(upload(number, now));
    }

    fn declare(&mut self, spec: Value) {
        self.world.commit(vec![desired(&key("main"), spec)], vec![]);
        self.look();
    }

    /// Runs the leader's steps until none is due, each on a state read from a snapshot.
    fn look(&mut self) {
        self.world.wait(1);
        for _ in 0..3 {
            self.world.state = through_snapshot(&self.world.state);
            let outlook = plan_upgrade(&self.world.state, &self.leader_view, self.world.now);
            if outlook.changes(&self.world.state) {
                self.world.done(outlook.command(self.leader_view.clone()));
            } else if let Some(successor) = outlook.successors.first() {
                self.leader_view.leader = *successor;
            }
        }
        let outlook = plan_upgrade(&self.world.state, &self.leader_view, self.world.now);
        assert!(!outlook.changes(&self.world.state), "entries without end");
    }

    /// Advances time. A member whose order has expired installs its binary and reports that.
    fn wait(&mut self, millis: u64) {
        self.world.wait(millis);
        self.look();
        for who in self.turns() {
            let assigned = self.world.state.upgrade_order_for(who);
            if let (Some(digest), None) = (assigned.runs, assigned.order) {
                self.report(who, ProgramNews::Runs(digest));
                self.look();
            }
        }
    }

    /// A node starts with a binary.
    fn start(&mut self, who: UpgradeNode, number: u32) {
        let ProgramName { version, digest } = name(number);
        match who {
            UpgradeNode::Member(member) => {
                let description = describe(member.0, number);
                let record = RecordMember {
                    member,
                    description,
                };
                self.world.done(Command::RecordMember(record));
                self.report(who, ProgramNews::Runs(digest));
            }
            UpgradeNode::Agent(id) => {
                self.world.apply(Command::RegisterAgent(RegisterAgent {
                    agent: None,
                    token: id.to_string(),
                    incarnation: 1,
                    description: AgentDescription {
                        attributes: [(BINARY_DIGEST_ATTRIBUTE.to_owned(), digest.to_string())]
                            .into(),
                        version,
                        ..node_description(4, 1024)
                    },
                    cluster: String::new(),
                }));
            }
        }
    }

    fn report(&mut self, who: UpgradeNode, progress: ProgramNews) {
        self.world
            .done(change(ChangeUpgrade::Reported(who, progress)));
    }

    fn prepare(&mut self, who: UpgradeNode) {
        let given = self.world.state.upgrade_order_for(who).order.unwrap().given;
        self.report(who, ProgramNews::Prepared(given));
        self.look();
    }

    fn fail(&mut self, who: UpgradeNode, why: &str) {
        let given = self.world.state.upgrade_order_for(who).order.unwrap().given;
        self.report(who, ProgramNews::Failed(given, why.to_owned()));
        self.look();
    }

    fn may_restart(&self, who: UpgradeNode) -> bool {
        let order = self.world.state.upgrade_order_for(who).order;
        order.is_some_and(|order| order.may_go)
    }

    /// A node follows its order and reconnects.
    fn replace(&mut self, who: UpgradeNode) {
        self.prepare(who);
        assert!(self.may_restart(who), "{who}: {}", self.message());
        let order = self.world.state.upgrade_order_for(who).order.unwrap();
        self.start(who, order.program.name.version[..1].parse().unwrap());
    }

    /// All nodes follow their orders. Returns the batches that restarted, in order.
    fn play(&mut self) -> Vec<Vec<UpgradeNode>> {
        let mut order = Vec::new();
        while !self.turns().is_empty() {
            let together = self.turns();
            together.iter().for_each(|who| self.replace(*who));
            self.look();
            assert_eq!(self.turns(), together, "they have to stay first");
            self.wait(STAY);
            order.push(together);
        }
        order
    }

    fn turns(&self) -> Vec<UpgradeNode> {
        self.world.state.upgrading_nodes()
    }

    fn reason(&self) -> String {
        let status = object_status(&self.world.state, &self.world.object(&key("main")));
        status.reason.unwrap_or_default()
    }

    fn message(&self) -> String {
        let status = object_status(&self.world.state, &self.world.object(&key("main")));
        status.message.unwrap_or_default()
    }

    #[track_caller]
    fn assert_phase(&self, reason: &str, expected: &str) {
        let actual = format!("{}: {}", self.reason(), self.message());
        assert!(
            self.reason() == reason && actual.contains(expected),
            "{actual}"
        );
    }

    fn degrade(&mut self, name: &str) {
        let workload = self.world.serve(&service(name), spec("a", 1));
        let status = Op::SetStatus {
            workload,
            generation: 1,
            health: Health::Degraded,
            rollout: RolloutState::Complete,
            reason: String::new(),
            message: String::new(),
        };
        assert!(self.world.operate("default", vec![status]).is_empty());
        self.look();
    }
}

fn describe(id: u64, number: u32) -> MemberDescription {
    let (oldest, newest) = (0, number.min(8) + 1);
    MemberDescription {
        name: format!("m{id}"),
        address: format!("10.0.0.{id}:7460"),
        version: name(number).version,
        supports: Supports { oldest, newest },
    }
}

fn raise(version: u32) -> Command {
    Command::SetClusterVersion(SetClusterVersion { version })
}

#[test]
fn members_upgrade_one_by_one_with_the_leader_last_then_one_agent_and_then_batches() {
    let mut fleet = Fleet::new(3, 6);
    fleet.declare(naming(NEW));
    fleet.assert_phase("Replacing", "3 members and 6 agents are left");
    let members = [2, 3, 1].map(|id| vec![member(id)]);
    let agents = [&[1][..], &[2, 3, 4], &[5, 6]];
    let agents = agents.map(|ids| ids.iter().copied().map(agent).collect::<Vec<_>>());
    assert_eq!(fleet.play(), [members, agents].concat());
    assert_ne!(fleet.leader_view.leader, MemberId(1), "it has handed over");
    fleet.assert_phase("Soaking", "members run 2.0.0");
}

#[test]
fn the_version_rises_after_a_soak_without_restarts_also_with_a_single_member() {
    let mut fleet = Fleet::new(1, 0);
    fleet.declare(naming(NEW));
    assert_eq!(fleet.play(), [[member(1)]]);
    fleet.wait(HOUR - 100);
    assert_eq!(fleet.world.refused(raise(3)).code, Code::UpgradeRefused);
    fleet.start(member(1), NEW);
    fleet.look();
    fleet.wait(HOUR - 100);
    assert_eq!(fleet.world.state.cluster_version, 2);
    fleet.wait(100);
    assert_eq!(fleet.world.state.cluster_version, 3);
    assert_eq!(fleet.reason(), "");
}

#[test]
fn without_a_soak_the_version_still_waits_until_the_last_member_has_installed_its_binary() {
    let mut fleet = Fleet::new(1, 0);
    let mut immediate = naming(NEW);
    immediate["soak"] = json!("0s");
    fleet.declare(immediate);
    fleet.replace(member(1));
    fleet.look();
    fleet.world.wait(STAY);
    fleet.look();
    let assigned = fleet.world.state.upgrade_order_for(member(1));
    assert_eq!(
        (assigned.runs, assigned.order),
        (Some(name(NEW).digest), None)
    );
    assert_eq!(fleet.world.state.cluster_version, 2);

    // It is killed before it receives that, and starts with the previous binary.
    fleet.start(member(1), OLD);
    fleet.look();
    fleet.fail(member(1), "its process has ended");
    fleet.assert_phase("Halted", "its process has ended");
    let retry = change(ChangeUpgrade::Requested(ClusterChange::Retry));
    fleet.world.done(retry);
    fleet.look();
    assert_eq!(fleet.play(), [[member(1)]]);
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn the_deadline_of_a_held_member_resets_when_it_may_restart_or_is_unreachable() {
    for present in [vec![1, 2, 3], vec![1, 3]] {
        let mut fleet = Fleet::new(3, 0);
        fleet.declare(naming(NEW));
        fleet.prepare(member(2));
        fleet.leader_view.present.pop();
        fleet.look();
        fleet.wait(HOUR);
        fleet.assert_phase("Waiting", "mbr_3 (m3) is unreachable");
        let order = fleet
            .world
            .state
            .upgrade_order_for(member(2))
            .order
            .unwrap();
        assert_eq!(serde_json::from_value(json!(order)).ok(), Some(order));
        fleet.leader_view.present = present.into_iter().map(MemberId).collect();
        fleet.look();
        fleet.wait(DEADLINE);
        assert!(fleet.may_restart(member(2)), "{}", fleet.message());
        fleet.wait(STAY);
        fleet.assert_phase("Halted", "mbr_2 (m2) has not restarted");
    }
}

#[test]
fn an_agent_lost_before_a_kernel_upgrade_blocks_nothing_and_one_lost_later_does() {
    let mut fleet = Fleet::new(1, 3);
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.wait(HOUR);
    let mut of_kernel = naming(NEW);
    of_kernel["agents"] = json!(name(OLD));
    fleet.declare(of_kernel);
    assert_eq!(fleet.play(), [[member(1)]]);
    fleet.world.set_agent(AgentId(2), AgentState::Unreachable);
    fleet.wait(HOUR);
    fleet.assert_phase("Waiting", "the soak period cannot end: 1 agent with");
    fleet.start(agent(2), OLD);
    fleet.look();
    assert_eq!(fleet.world.state.cluster_version, 3);
}

#[test]
fn no_member_restarts_while_another_is_unreachable_or_while_it_is_the_leader() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    let all = fleet.leader_view.present.clone();
    fleet.leader_view.present = vec![MemberId(1), MemberId(2)];
    fleet.prepare(member(2));
    fleet.wait(HOUR);
    assert!(!fleet.may_restart(member(2)));
    fleet.assert_phase("Waiting", "mbr_3 (m3) is unreachable");

    // The one that waits is elected.
    (fleet.leader_view.leader, fleet.leader_view.present) = (MemberId(2), all.clone());
    fleet.look();
    assert_eq!(fleet.turns(), [member(1)]);
    fleet.prepare(member(1));
    assert!(fleet.may_restart(member(1)));

    // A new leader still reaches the member that is about to restart; git is reverted meanwhile.
    fleet.leader_view.leader = MemberId(3);
    fleet.start(member(2), NEW);
    fleet.declare(naming(OLD));
    assert_eq!(fleet.turns(), [member(1)]);
}

#[test]
fn a_node_that_fails_or_stays_unreachable_halts_the_upgrade_until_a_user_retries() {
    let mut fleet = Fleet::new(3, 1);
    fleet.declare(naming(NEW));
    fleet.fail(member(2), "Exec format error");
    fleet.wait(HOUR);
    fleet.assert_phase("Halted", "mbr_2 (m2) cannot run 2.0.0");
    fleet.assert_phase("Halted", "Exec format error");
    assert_eq!(fleet.turns(), []);

    let retry = change(ChangeUpgrade::Requested(ClusterChange::Retry));
    fleet.world.done(retry.clone());
    fleet.look();
    fleet.wait(DEADLINE);
    fleet.assert_phase("Halted", "has not downloaded");

    // It runs the binary, and never catches up.
    fleet.world.done(retry);
    fleet.look();
    fleet.replace(member(2));
    fleet.leader_view.present.retain(|id| *id != MemberId(2));
    fleet.wait(DEADLINE + STAY);
    fleet.assert_phase("Halted", "mbr_2 (m2) has not restarted");
    // Too late: it must not mistake the end of its step for a success.
    fleet.leader_view.present.push(MemberId(2));
    fleet.look();
    fleet.wait(HOUR);
    assert_eq!(
        (fleet.turns(), fleet.may_restart(member(2))),
        (vec![member(2)], false)
    );
    fleet.start(member(2), OLD);
    fleet.declare(naming(OLD));
    assert_eq!(fleet.turns(), []);
}

#[test]
fn during_the_soak_a_commit_rolls_back_all_nodes_and_agents_first() {
    let mut fleet = Fleet::new(3, 1);
    fleet.declare(naming(NEW));
    fleet.play();
    fleet.declare(naming(OLD));
    let order = [agent(1), member(1), member(3), member(2)];
    let (agents_first, members) = order.split_at(1);
    let played = fleet.play().concat();
    assert!(played.starts_with(agents_first) && members.iter().all(|it| played.contains(it)));
    fleet.wait(HOUR);
    assert_eq!(fleet.world.state.cluster_version, 2);
}

#[test]
fn removing_the_cluster_object_during_the_soak_still_allows_a_rollback() {
    let mut fleet = Fleet::new(1, 0);
    fleet.declare(naming(NEW));
    fleet.play();
    fleet.world.commit(vec![], vec![key("main")]);
    fleet.wait(2 * HOUR);
    assert_eq!(fleet.world.refused(raise(3)).code, Code::UpgradeRefused);
    assert!(!fleet.world.state.has_upgrades(), "the leader may sleep");
    fleet
        .world
        .done(change(ChangeUpgrade::Requested(ClusterChange::Retry)));
    fleet.world.done(raise(3));
}

#[test]
fn after_the_soak_an_older_binary_needs_a_newer_signature() {
    let mut fleet = Fleet::new(1, 1);
    fleet.declare(naming(NEW));
    fleet.play();
    fleet.wait(HOUR);
    fleet.world.commit(vec![], vec![key("main")]);
    fleet.look();
    fleet.declare(naming(OLD));
    fleet.assert_phase("Refused", "is older than 2.0.0");
    let mut of_agents = naming(NEW);
    of_agents["agents"] = json!(name(OLD));
    fleet.declare(of_agents.clone());
    fleet.assert_phase("Refused", "is older than 2.0.0");
    let mut mismatched = naming(OLD);
    mismatched["kernel"]["version"] = json!("3.0.0");
    fleet.declare(mismatched);
    fleet.assert_phase("Refused", "is signed as version 1.0.0");
    assert_eq!(fleet.turns(), []);
    fleet.sign(OLD);
    fleet.declare(of_agents);
    assert_eq!(fleet.turns(), [agent(1)]);
}

#[test]
fn no_upgrade_starts_with_a_missing_binary_agents_ahead_of_members_or_two_clusters() {
    let mut fleet = Fleet::new(1, 1);
    fleet.declare(naming(3));
    fleet.assert_phase("Waiting", "the members do not have 3.0.0");
    let mut ahead = naming(OLD);
    ahead["agents"] = json!(name(NEW));
    fleet.declare(ahead);
    fleet.assert_phase("Refused", "newer than the kernel's");
    let other = desired(&key("other"), naming(NEW));
    fleet.world.commit(vec![other], vec![]);
    fleet.declare(naming(NEW));
    fleet.assert_phase("Refused", "both set");
    assert_eq!(fleet.turns(), []);
    let unstored = upload(3, WallTime(1));
    assert_eq!(fleet.world.refused(unstored).code, Code::UpgradeRefused);
}

#[test]
fn degraded_workloads_block_an_upgrade_but_never_a_rollback() {
    let mut fleet = Fleet::new(3, 0);
    fleet.degrade("before");
    fleet.declare(naming(NEW));
    fleet.replace(member(2));
    fleet.degrade("web");
    fleet.wait(STAY);
    fleet.assert_phase("Waiting", "Service default/web");
    assert_eq!(fleet.turns(), []);
    fleet.declare(naming(OLD));
    fleet.degrade("db");
    assert_eq!(fleet.play(), [[member(2)]]);
}

#[test]
fn an_unreachable_agent_blocks_nothing_and_is_drift_that_is_corrected_on_its_return() {
    let mut fleet = Fleet::new(1, 2);
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.world.attach(node_description(1, 64));
    fleet.declare(naming(NEW));
    assert_eq!(fleet.play().concat(), [member(1), agent(2)]);
    fleet.wait(HOUR);
    fleet.assert_phase(
        "",
        "1 agent unreachable with another binary; 1 agent without a signer",
    );

    let mut reporting = desired(&key("main"), naming(NEW));
    reporting.lifecycle.drift = DriftPolicy::Report;
    fleet.world.commit(vec![reporting], vec![]);
    fleet.start(agent(1), OLD);
    fleet.look();
    fleet.assert_phase("Drift", "agt_1 (machine) runs 1.0.0");
    assert_eq!(fleet.turns(), []);
    fleet.declare(naming(NEW));
    assert_eq!(fleet.play(), [[agent(1)]]);
    assert_eq!(fleet.reason(), "", "nothing soaks again");
}

#[test]
fn without_a_signer_no_upgrade_runs_and_the_version_is_not_blocked() {
    let world = World::at(2);
    let (leader, present) = (MemberId(1), vec![MemberId(1)]);
    let leader_view = AdvanceUpgrade { leader, present };
    let mut fleet = Fleet { world, leader_view };
    fleet.declare(naming(NEW));
    fleet.assert_phase("NoSigner", "kelson dev");
    fleet.world.done(raise(3));
}

#[test]
fn few_binaries_are_retained_with_their_blobs_including_the_running_one() {
    let mut fleet = Fleet::new(1, 0);
    (3..10).for_each(|number| fleet.sign(number));
    fleet.wait(2 * HOUR);
    let blobs = fleet.world.state.blobs.keys().cloned().collect();
    fleet
        .world
        .done(Command::ForgetBlobs(ForgetBlobs { blobs }));
    assert_eq!(fleet.world.state.blobs.len(), Upgrade::RETAINED_BINARIES);
    assert!(fleet.world.state.blobs.contains_key(&name(OLD).digest));
}

#[test]
fn one_newer_agent_does_not_upgrade_others_ahead_of_the_members() {
    let mut fleet = Fleet::new(1, 3);
    fleet.declare(naming(NEW));
    fleet.start(agent(3), 3);
    fleet.fail(member(1), "its disk is full");
    fleet
        .world
        .done(change(ChangeUpgrade::Requested(ClusterChange::Retry)));
    fleet.look();
    assert_eq!(fleet.turns(), [member(1)]);
}

#[test]
fn an_agent_that_hangs_after_its_restart_blocks_the_others() {
    assert_a_hanging_agent_blocks_the_others(Fleet::new(1, 4));
}

fn assert_a_hanging_agent_blocks_the_others(mut fleet: Fleet) {
    fleet.declare(naming(NEW));
    for who in [member(1), agent(1)] {
        fleet.replace(who);
        fleet.look();
        fleet.wait(STAY);
    }
    fleet.world.set_agent(AgentId(1), AgentState::Unreachable);
    fleet.prepare(agent(2));
    assert!(!fleet.may_restart(agent(2)));
    fleet.assert_phase("Waiting", "1 agent with the new binary cannot be reached");
    let mut slower = naming(NEW);
    slower["agentsAtOnce"] = json!(1);
    fleet.declare(slower);
    assert!(!fleet.may_restart(agent(2)), "a commit does not excuse it");
}

#[test]
fn a_member_cleared_to_restart_waits_once_another_is_unreachable() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    assert!(fleet.may_restart(member(2)));
    fleet.leader_view.present.pop();
    fleet.look();
    assert!(!fleet.may_restart(member(2)));
}

#[test]
fn a_node_cleared_to_restart_does_not_once_its_binary_is_reverted() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.prepare(member(2));
    fleet.degrade("web");
    assert!(!fleet.may_restart(member(2)));
    let order = |fleet: &Fleet| {
        fleet
            .world
            .state
            .upgrade_order_for(member(2))
            .order
            .unwrap()
    };
    assert!(!order(&fleet).is_withdrawn);
    fleet.declare(naming(OLD));
    assert!(!fleet.may_restart(member(2)), "{}", fleet.message());
    // Its step is withdrawn, and then blocks no other node.
    assert!(order(&fleet).is_withdrawn);
    fleet.fail(member(2), "the order was withdrawn");
    fleet.assert_phase("Soaking", "members run 1.0.0");
}

#[test]
fn a_failed_leadership_transfer_halts_the_upgrade_and_still_allows_a_rollback() {
    let mut fleet = Fleet::new(3, 0);
    fleet.declare(naming(NEW));
    fleet.replace(member(2));
    fleet.look();
    fleet.wait(STAY);
    fleet.replace(member(3));
    fleet.look();
    let halt = ChangeUpgrade::Halt("it still leads".to_owned());
    fleet.world.done(change(halt));
    fleet.wait(STAY);
    assert_eq!(
        (fleet.turns(), fleet.leader_view.leader),
        (vec![], MemberId(1))
    );
    fleet.assert_phase("Halted", "it still leads");
    fleet.declare(naming(OLD));
    assert_eq!(fleet.play(), [[member(2)], [member(3)]]);
}

#[test]
fn a_commit_cannot_restore_a_release_that_the_signer_has_withdrawn() {
    let mut fleet = Fleet::new(1, 0);
    for number in [9, 8] {
        fleet.sign(number);
        fleet.declare(naming(number));
        fleet.play();
        fleet.wait(HOUR);
    }
    fleet.declare(naming(9));
    fleet.assert_phase("Refused", "was signed before 8.0.0");
}
