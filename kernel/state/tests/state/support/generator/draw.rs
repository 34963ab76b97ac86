//! One draw: a step, the state that it picks from, and the commands that take more than a line.

use kelson_model::agent::AgentState;
use kelson_model::autoscale::{ScaleDecision, ScaleReason};
use kelson_model::id::{AgentId, Digest, Index, MemberId, TaskId, TokenId, VolumeId};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::request::Accept;
use kelson_model::volume_transfer::{ChangeVolumes, MoveVolume, RestoreVolumes, RestoredVolume};
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::command::{
    AdvanceUpgrade, AdvanceVolumes, ChangeWorkloadCa, RecordBackups, RegisterAgent, ScaleChange,
    SetAgentState,
};
use kelson_state::record::SealedCa;
use serde_json::json;

use super::Step;
use super::parts::{
    NAMESPACES, a_commit, a_node, a_task, a_volume, a_workload, an_agent, choose, key,
};
use crate::support::world::{SOURCE, component, framework, ns, revision, seat};

pub(super) struct Draw<'a> {
    pub(super) state: &'a State,
    pub(super) step: &'a Step,
    /// The number of the step, which is also that of its revision.
    pub(super) number: u32,
    pub(super) first: u16,
    pub(super) second: u16,
    pub(super) third: u16,
}

impl Draw<'_> {
    pub(super) fn is(&self, one_in: u16) -> bool {
        self.third.is_multiple_of(one_in)
    }

    pub(super) fn one_of<T, const N: usize>(&self, items: [T; N]) -> T {
        items.into_iter().nth(usize::from(self.second) % N).unwrap()
    }

    pub(super) fn agent(&self) -> AgentId {
        an_agent(self.state, self.first)
    }

    pub(super) fn incarnation(&self, agent: AgentId) -> u64 {
        self.state.agents.get(&agent).map_or(1, |it| it.incarnation)
    }

    pub(super) fn task(&self) -> TaskId {
        a_task(self.state, self.first)
    }

    /// The agent of [`Self::task`].
    pub(super) fn host(&self) -> AgentId {
        let task = self.state.tasks.get(self.task());
        task.map_or(AgentId(1), |it| it.agent())
    }

    pub(super) fn key(&self) -> ObjectKey {
        key(self.first)
    }

    pub(super) fn generation(&self) -> u64 {
        self.state
            .objects
            .get(&self.key())
            .map_or(1, |it| it.generation)
    }

    pub(super) fn namespace(&self) -> Namespace {
        ns(NAMESPACES[usize::from(self.first) % 2])
    }

    pub(super) fn seat(&self) -> SeatId {
        choose(self.state.seats.keys().cloned(), self.first).unwrap_or_else(|| seat("a"))
    }

    pub(super) fn volume(&self) -> VolumeId {
        a_volume(self.state, self.first)
    }

    pub(super) fn token(&self) -> TokenId {
        choose(self.state.tokens.keys().copied(), self.first).unwrap_or(TokenId(7))
    }

    pub(super) fn member(&self) -> MemberId {
        MemberId(u64::from(self.first % 3) + 1)
    }

    pub(super) fn member_description(&self) -> MemberDescription {
        MemberDescription {
            name: format!("member{}", self.first % 3),
            address: format!("192.0.2.{}:7460", self.first % 3 + 1),
            version: "0.1.0".to_owned(),
            supports: Supports {
                oldest: 0,
                newest: self.state.cluster_version - u32::from(self.is(5)),
            },
        }
    }

    pub(super) fn active_component(&self) -> Digest {
        let active = self.state.frameworks.get(&framework());
        let digest = active.and_then(|it| it.component.clone());
        digest.unwrap_or_else(|| component("1"))
    }

    pub(super) fn condition(&self) -> NodeCondition {
        NodeCondition {
            kind: self.one_of([ConditionKind::MemoryPressure, ConditionKind::DiskPressure]),
            reason: "Cause".to_owned(),
            message: "it fails".to_owned(),
            remedy: "repair it".to_owned(),
        }
    }

    pub(super) fn registration(&self) -> RegisterAgent {
        let token = format!("t{}", self.first % 3);
        let known = self.state.agents.values().find(|it| *it.token == token);
        let next = |incarnation: u64| incarnation + u64::from(self.second % 3);
        RegisterAgent {
            agent: known.map(|it| it.id).filter(|_| self.is(2)),
            token,
            incarnation: known.map_or(1, |it| next(it.incarnation)).saturating_sub(1),
            description: a_node(self.first % 3, u64::from(self.third % 4) + 1),
            cluster: String::new(),
        }
    }

    pub(super) fn agent_state(&self) -> SetAgentState {
        SetAgentState {
            agent: self.agent(),
            incarnation: self.incarnation(self.agent()),
            session: None,
            state: self.one_of([AgentState::Ready, AgentState::Unreachable, AgentState::Gone]),
            is_leaving: false,
        }
    }

    pub(super) fn accept(&self) -> Accept {
        let (objects, prune) = a_commit(self.state, self.step);
        let previous = self
            .state
            .sources
            .get(SOURCE)
            .and_then(|it| it.applied.clone());
        Accept {
            source: SOURCE.to_owned(),
            revision: revision(self.number),
            previous: previous.filter(|_| !self.is(13)),
            parts: 1,
            prune,
            objects: u32::try_from(objects.len()).unwrap() + u32::from(self.is(17)),
            going: 0,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
        }
    }

    pub(super) fn volume_change(&self) -> ChangeVolumes {
        let volume = self.volume();
        let to = self.is(2).then(|| an_agent(self.state, self.third / 2));
        let restore = || {
            ChangeVolumes::Restore(Box::new(RestoreVolumes {
                object: self.key(),
                from: self.key().namespace,
                to,
                volumes: vec![RestoredVolume {
                    slot: u32::from(self.third % 3),
                    name: "data".to_owned(),
                    store: "offsite".to_owned(),
                    backup: "ab".to_owned(),
                    origin: None,
                }],
                emptied: Vec::from_iter(self.is(7).then_some(3)),
                only_missing: self.is(5),
                dependencies: Vec::new(),
            }))
        };
        self.one_of([
            ChangeVolumes::Move(MoveVolume { volume, to }),
            ChangeVolumes::Move(MoveVolume { volume, to }),
            restore(),
            restore(),
            ChangeVolumes::Cancel(volume),
            ChangeVolumes::StartEmpty(self.key()),
            ChangeVolumes::Revert(volume),
        ])
    }

    pub(super) fn volume_progress(&self) -> AdvanceVolumes {
        let ids = self.state.transfers.values().map(|it| it.id);
        let id = choose(ids, self.first).unwrap_or(Index(7));
        self.one_of([
            AdvanceVolumes::Report(id, (Bytes(1), Bytes(2)), String::new()),
            AdvanceVolumes::Stop(id),
            AdvanceVolumes::Stop(id),
            AdvanceVolumes::Switch(id),
            AdvanceVolumes::Switch(id),
            AdvanceVolumes::Fail(id, "the disk is full".to_owned()),
            AdvanceVolumes::Hold(self.volume(), self.is(2).then(|| "no store".to_owned())),
        ])
    }

    pub(super) fn scale(&self) -> ScaleChange {
        let object = choose(self.state.autoscaled(), self.first);
        let workload = object.and_then(|it| it.workload);
        let from = object
            .and_then(|it| it.scale.as_ref())
            .map_or(1, |it| it.count);
        ScaleChange {
            workload: workload.unwrap_or_else(|| a_workload(self.state, self.first)),
            decision: Some(ScaleDecision {
                from: from + u32::from(self.is(7)),
                to: u32::from(self.second % 6),
                reason: ScaleReason::Load,
                ready: 1,
                inputs: Vec::new(),
            }),
            stop_first: vec![a_task(self.state, self.third)],
            condition: None,
        }
    }

    pub(super) fn backups(&self) -> RecordBackups {
        let status = json!({
            "object": self.key(), "volume": "data", "slot": 0, "store": "offsite",
            "schedule": "@daily", "error": "the store is full", "late": false, "served": 3,
        });
        let status = (!self.is(3)).then(|| serde_json::from_value(status).unwrap());
        RecordBackups {
            object: self.key(),
            series: vec![(("data".to_owned(), Some(0)), status)],
            repository: Box::default(),
        }
    }

    pub(super) fn workload_ca(&self) -> ChangeWorkloadCa {
        let ca = || SealedCa {
            certificate: format!("ca{}", self.third % 2),
            encrypted: format!("key{}", self.third % 3),
        };
        let since = Index(self.state.index.0.saturating_sub(u64::from(self.third % 8)));
        self.one_of([
            ChangeWorkloadCa::Create(ca()),
            ChangeWorkloadCa::Rotate(ca(), Millis(1000)),
            ChangeWorkloadCa::Acknowledge(self.agent(), since),
            ChangeWorkloadCa::Advance(since),
            ChangeWorkloadCa::Reseal(ca()),
        ])
    }

    pub(super) fn present(&self) -> AdvanceUpgrade {
        AdvanceUpgrade {
            leader: self.member(),
            present: self.state.members.keys().copied().collect(),
        }
    }
}
