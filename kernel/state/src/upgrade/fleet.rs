//! What machines run, and how the cluster does.

use kelson_model::agent::AgentState;
use kelson_model::cluster::{Machine, PROGRAM, ProgramName};
use kelson_model::id::{AgentId, MemberId};
use kelson_model::object::{Health, ObjectKey};

use super::target::{Target, is_older};
use crate::record::MemberRecord;
use crate::record::upgrade::Upgrade;
use crate::state::State;

/// Who runs what is named, and who does not.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// Members that do not.
    pub(super) members: Vec<MemberId>,
    /// Agents that do not, and are there.
    pub(super) agents: Vec<AgentId>,
    /// Those of them that run a newer version than is named for the kernel.
    pub(super) ahead: Vec<AgentId>,
    /// How many agents do, and are there.
    pub(super) done: u64,
    /// How many do and cannot be reached, where the upgrade may be why: it has brought their
    /// program, or they were there when its specification came.
    pub(super) lost: u64,
    /// How many do not, and cannot be reached.
    pub(super) away: u64,
    /// All that cannot be reached, whatever they have said last that they run.
    pub(super) silent: Vec<AgentId>,
    /// How many have no signer pinned.
    pub(super) by_hand: u64,
}

impl Census {
    pub(super) fn of(state: &State, target: &Target, upgrade: &Upgrade) -> Self {
        let programs = &target.programs;
        let has_begun = upgrade.open.as_ref().is_some_and(|open| open.has_begun);
        let program = upgrade.program(&programs.agents.digest);
        let is_brought = |lost| match &upgrade.settled {
            Some(settled) => settled.programs.agents != programs.agents,
            // What agents ran before is not kept; none was given a program before its signing.
            None => {
                has_begun && program.is_some_and(|it| it.signed.signed_at <= state.wall_at(lost))
            }
        };
        let mut census = Self::default();
        let members = state.come_members().map(|member| member.id);
        // The state still has what was forgotten in this step.
        let is_stale = |id: &MemberId| {
            !upgrade.members.contains_key(id) || !state.runs(Machine::Member(*id), &programs.kernel)
        };
        census.members.extend(members.filter(is_stale));
        let (wanted, digest) = (&programs.agents, programs.agents.digest.to_string());
        for agent in state.agents.values() {
            let version = &agent.description.version;
            let is_it = |own: &String| *own == digest && *version == wanted.version;
            match (agent.description.attributes.get(PROGRAM), agent.state) {
                (_, AgentState::Gone) => {}
                (None, _) => census.by_hand += 1,
                (Some(own), AgentState::Ready) if is_it(own) => census.done += 1,
                (Some(own), AgentState::Unreachable) if is_it(own) => {
                    let since = agent.state_since;
                    census.lost += u64::from(is_brought(since) || since >= target.since);
                    census.silent.push(agent.id);
                }
                (Some(_), AgentState::Unreachable) => {
                    census.away += 1;
                    census.silent.push(agent.id);
                }
                (Some(_), AgentState::Ready) => {
                    census.agents.push(agent.id);
                    let is_ahead = is_older(&programs.kernel.version, version);
                    census.ahead.extend(is_ahead.then_some(agent.id));
                }
            }
        }
        census
    }
}

impl State {
    /// The members that have come, and were not removed.
    pub(super) fn come_members(&self) -> impl Iterator<Item = &MemberRecord> {
        let living = self.living_members().map(AsRef::as_ref);
        living.filter(|member| !member.description.version.is_empty())
    }

    /// What a machine has said last that it runs.
    pub(super) fn program_of(&self, machine: Machine) -> Option<ProgramName> {
        let (version, digest) = match machine {
            Machine::Member(id) => (
                &self.members.get(&id)?.description.version,
                self.upgrade.as_ref()?.members.get(&id)?.clone(),
            ),
            Machine::Agent(id) => {
                let said = &self.agents.get(&id)?.description;
                (&said.version, said.attributes.get(PROGRAM)?.parse().ok()?)
            }
        };
        let version = version.clone();
        Some(ProgramName { version, digest })
    }

    /// Whether a member has yet to say what it runs, or to say it again.
    pub fn awaits_program_of(&self, id: MemberId) -> bool {
        let upgrade = self.upgrade.as_ref();
        upgrade.is_none_or(|it| !it.members.contains_key(&id))
            && self.called(Machine::Member(id)).is_some()
    }

    pub(super) fn runs(&self, machine: Machine, program: &ProgramName) -> bool {
        self.program_of(machine).as_ref() == Some(program)
    }

    pub(super) fn is_ready(&self, agent: AgentId) -> bool {
        let known = self.agents.get(&agent);
        known.is_some_and(|agent| agent.state == AgentState::Ready)
    }

    /// A machine as people know it, `agt_7 (rack-3)`; `None`: it has left for good.
    pub(crate) fn called(&self, machine: Machine) -> Option<String> {
        let name = match machine {
            Machine::Member(id) => {
                let member = self.members.get(&id).filter(|it| !it.is_dismissed());
                &member?.description.name
            }
            Machine::Agent(id) => {
                let agent = self.agents.get(&id);
                let agent = agent.filter(|it| it.state != AgentState::Gone);
                &agent?.description.name
            }
        };
        Some(format!("{machine} ({name})"))
    }

    /// The workloads that their schedulers call degraded.
    pub(super) fn degraded(&self) -> impl Iterator<Item = &ObjectKey> {
        let all = self.objects.values();
        let degraded = all.filter(|it| it.status.health == Health::Degraded && !it.is_removed);
        degraded.map(|object| &object.key)
    }
}
