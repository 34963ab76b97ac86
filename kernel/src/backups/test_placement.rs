//! Chooses the backups of a restore test, the task to copy, and the agent.
//!
//! The data goes only to its own node, or to one where its task could be placed. Its own node is
//! preferred, since that has the task's image, dependencies and secrets already.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use kelson_model::backup_spec::{BackupHook, BackupSpec};
use kelson_model::backup_status::{BackupMethod, BackupStatus, CompletedBackup};
use kelson_model::capability::Capability;
use kelson_model::cluster::CLUSTER;
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::Resources;
use kelson_model::volume_transfer::BackupOrigin;
use kelson_restic::TaskCopy;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::placement::{Matchers, attribute, scalar_size};
use kelson_state::record::{Agent, BackupRecord, Volume};
use kelson_state::{BackupTarget, State, TaskRef};

use super::repositories::store_key;

type Records = BTreeMap<ObjectKey, BackupRecord>;

/// What a test restores and starts, and where.
#[derive(Debug, Clone)]
pub struct TestPlan {
    /// Absent for the control plane.
    pub agent: Option<AgentId>,
    /// The task to copy, or why the files are only restored.
    pub copy: Result<TaskCopy, String>,
    /// The backups: those of the unit, and those of the task's other volumes.
    pub parts: Vec<TestPart>,
    /// What it takes of the agent's unallocated capacity.
    pub(super) needs: Resources,
    /// The generation of the task if its own checks judge it, or else 0.
    pub(super) checked_generation: u64,
}

/// One backup of a test.
#[derive(Debug, Clone)]
pub struct TestPart {
    /// The newest backup of its series.
    pub backup: CompletedBackup,
    pub(super) object: ObjectKey,
    pub(super) store: String,
    name: String,
    pub(super) volume: VolumeId,
    size: Bytes,
    pub(super) load: Option<BackupHook>,
    /// Whether it is a dump that nothing loads.
    is_opaque: bool,
    pub(super) timeout: Millis,
}

/// What a test still waits for, instead of restoring only the files.
#[derive(Clone, Copy)]
pub(super) struct Urgency {
    pub(super) awaits_task: bool,
    pub(super) awaits_capacity: bool,
}

/// Why a test cannot start now.
pub(super) enum Obstacle {
    /// The agents that could run it run other tests.
    Busy,
    /// A reason for its status.
    Unmet(String),
}

impl TestPart {
    fn new(
        state: &State,
        status: &BackupStatus,
        spec: &BackupSpec,
        volume: Option<&Volume>,
    ) -> Option<Self> {
        let backup = status.last.clone()?;
        let origin = BackupOrigin {
            object: status.object.clone(),
            volume: status.volume.clone(),
            dump: (backup.method == BackupMethod::Dump).then(String::new),
            mask: None,
        };
        let commands = state.restore_commands(&status.object, &status.volume, &origin);
        Some(Self {
            backup,
            object: origin.object,
            store: status.store.clone(),
            name: origin.volume,
            volume: volume.map(|it| it.id).unwrap_or_default(),
            size: volume.map(|it| it.size).unwrap_or_default(),
            is_opaque: commands.is_err(),
            load: commands.ok().flatten().and_then(|it| it.load),
            timeout: spec.timeout.unwrap_or(BackupSpec::DEFAULT_TIMEOUT),
        })
    }

    pub(super) fn is_of(&self, status: &BackupStatus) -> bool {
        (&self.object, &self.name, &self.store) == (&status.object, &status.volume, &status.store)
    }

    /// The disk that it takes. Loaded data can be much larger than its dump.
    fn disk(&self, is_started: bool) -> u64 {
        let stored = match self.backup.size {
            Bytes(0) => self.size.0,
            known => known.0,
        };
        match (self.backup.method, is_started) {
            (BackupMethod::Dump, true) => {
                stored.saturating_add(self.size.0.min(stored.saturating_mul(10)))
            }
            (BackupMethod::Dump, false) if self.load.is_some() => 0,
            _ => stored,
        }
    }
}

impl TestPlan {
    pub(super) fn reads(&self, repository: &ObjectKey) -> bool {
        self.parts.iter().any(|it| match it.object.kind == CLUSTER {
            true => it.object == *repository,
            false => store_key(&it.object.namespace, &it.store) == *repository,
        })
    }

    /// Why its agent can no longer spare the capacity.
    pub(super) fn objection(&self, state: &State, owner: &ObjectKey) -> Option<String> {
        let agent = state.agents.get(&self.agent?);
        match agent.is_some_and(|it| has_room(it, owner, &self.needs)) {
            true => None,
            false => {
                Some("its agent became unavailable, or needs the capacity for tasks".to_owned())
            }
        }
    }
}

fn has(agent: &Agent, capability: Capability) -> bool {
    Capability::is_advertised(attribute(agent, capability.attribute))
}

fn has_room(agent: &Agent, owner: &ObjectKey, needs: &Resources) -> bool {
    agent.is_schedulable()
        && agent.pressure().is_none()
        && has(agent, Capability::TEMPLATE_V5)
        && agent.free_for(&owner.namespace).fits(needs)
}

/// Plans the test of an object's series with this slot.
pub(super) fn place(
    state: &State,
    records: &Records,
    (owner, slot): (&ObjectKey, Option<u32>),
    urgency: Urgency,
    busy: &[AgentId],
) -> Result<TestPlan, Obstacle> {
    let targets = state.backup_targets(owner);
    let unit = targets.iter().filter(|it| it.0.1 == slot);
    let unit = Vec::from_iter(unit.filter_map(|(name, target)| {
        let status = records.get(owner)?.series.get(name)?;
        status.last.is_some().then_some((status, target))
    }));
    let task = unit.iter().find_map(|it| choose_task(state, it.1));
    let mut parts = Vec::from_iter(unit.iter().filter_map(|(status, target)| {
        let mut volumes = target.volumes.iter();
        let own = volumes.find(|it| task.is_some_and(|task| task.slot() == it.slot));
        TestPart::new(
            state,
            status,
            &target.spec,
            own.or(target.volumes.first()).map(|it| &**it),
        )
    }));
    let mut plan = TestPlan {
        agent: None,
        copy: Err("no task is running that could be copied".to_owned()),
        parts: parts.clone(),
        needs: Resources::default(),
        checked_generation: 0,
    };
    if owner.kind == CLUSTER {
        return Ok(plan);
    }
    let volumes = || unit.iter().flat_map(|it| &it.1.volumes);
    let is_in_flux =
        volumes().any(|it| state.users_of(it).next().is_some() || state.is_backup_held(it));
    if task.is_none() && is_in_flux && urgency.awaits_task {
        return Err(Obstacle::Unmet("its task is not running".to_owned()));
    }
    let home = task
        .map(TaskRef::agent)
        .or(volumes().next().map(|it| it.agent));
    let mut hosts = Vec::from_iter(home.and_then(|it| state.agents.get(&it)).map(|it| &**it));
    let choose = |hosts: &[&Agent], needs: &Resources| {
        let able = Vec::from_iter(hosts.iter().filter(|it| has_room(it, owner, needs)));
        let idle = able.iter().filter(|it| !busy.contains(&it.id));
        let best = idle.max_by_key(|it| (Some(it.id) == home, scalar_size(&it.free())));
        match best {
            None if !able.is_empty() => Err(Obstacle::Busy),
            best => Ok(best.map(|it| it.id)),
        }
    };
    let disk = |parts: &[TestPart], is_started| {
        Bytes(
            parts
                .iter()
                .fold(0, |sum, it| it.disk(is_started).saturating_add(sum)),
        )
    };
    if let Some(task) = task
        && let AssignedAction::Run(run) = assignment(state, task).order
    {
        let rules = Matchers::new(
            state,
            Some(&task.object().namespace),
            &run.template.placement,
        );
        let agents = state.agents.values().map(|it| &**it);
        hosts.extend(agents.filter(|it| !it.is_simulated() && rules.matches(it)));
        let mut isolating = hosts.clone();
        isolating.retain(|it| run.template.run.image.is_some() || has(it, Capability::SANDBOX));
        let others = run
            .volumes
            .iter()
            .filter(|it| !parts.iter().any(|part| part.volume == it.label.id));
        let others =
            Vec::from_iter(others.filter_map(|it| part_of(state, records, it.label.id, task)));
        parts.extend(others);
        let asked = task.resources();
        let needs = Resources::new(
            asked.cpus,
            asked.memory,
            Bytes(asked.disk.0.saturating_add(disk(&parts, true).0)),
        );
        let copy = copy_of(state, task, &unit);
        if parts.iter().any(|it| it.is_opaque) && copy.spec.command.is_none() {
            plan.copy = Err("its dump has no `load` command".to_owned());
        } else if isolating.is_empty() {
            plan.copy = Err(format!(
                "no agent can isolate a copy of the task; {}",
                Capability::SANDBOX.fix
            ));
        } else if let Some(agent) = choose(&isolating, &needs)? {
            return Ok(TestPlan {
                agent: Some(agent),
                checked_generation: if copy.spec.command.is_none() {
                    task.generation()
                } else {
                    0
                },
                copy: Ok(copy),
                parts,
                needs,
            });
        } else {
            let why = format!("no agent has room for a copy of the task ({needs})");
            if urgency.awaits_capacity {
                return Err(Obstacle::Unmet(why));
            }
            plan.copy = Err(why);
        }
    }
    plan.needs = Resources::new(MilliCpus(0), Bytes(0), disk(&plan.parts, false));
    plan.agent = Some(choose(&hosts, &plan.needs)?.ok_or_else(|| {
        let size = plan.needs.disk.humanize();
        Obstacle::Unmet(format!(
            "no upgraded agent that may hold the data has {size} of unallocated disk"
        ))
    })?);
    Ok(plan)
}

/// The task that serves a series' data: the main one, of the member that is backed up.
fn choose_task<'a>(state: &'a State, target: &'a BackupTarget) -> Option<TaskRef<'a>> {
    let spec = &target.spec;
    let tasks = target.volumes.iter().flat_map(|it| state.servers_of(it));
    tasks.filter(|it| is_named(spec, *it)).min_by_key(|task| {
        let has_role = spec
            .role
            .as_ref()
            .is_none_or(|it| state.has_role(*task, it));
        (!has_role, task.template(), !task.is_ready())
    })
}

fn is_named(spec: &BackupSpec, task: TaskRef<'_>) -> bool {
    let name = format!("{}/{}", task.object().kind, task.object().name);
    spec.workload.as_ref().is_none_or(|it| *it == name)
}

/// The newest backup of another volume of the task, if the task could use it.
fn part_of(state: &State, records: &Records, id: VolumeId, task: TaskRef<'_>) -> Option<TestPart> {
    let volume = state.volumes.get(&id)?;
    let series = &records.get(&volume.object)?.series;
    let mut names = [Some(volume.slot), None].into_iter();
    let status = names.find_map(|it| series.get(&(volume.name.clone(), it)))?;
    let spec = state.backup_spec(&volume.object, &volume.name)?;
    let part = TestPart::new(state, status, &spec, Some(volume))?;
    (!part.is_opaque && (part.load.is_none() || is_named(&spec, task))).then_some(part)
}

fn copy_of(state: &State, task: TaskRef<'_>, unit: &[(&BackupStatus, &BackupTarget)]) -> TaskCopy {
    let specs = unit.iter().filter_map(|it| it.1.spec.test.as_ref());
    let node = state.agents.get(&task.agent());
    let mut own = state
        .volumes_of(task.object())
        .filter(|it| it.orphaned.is_none());
    TaskCopy {
        task: task.id(),
        address: node
            .and_then(|it| it.description.address.parse().ok())
            .unwrap_or(Ipv4Addr::LOCALHOST),
        spec: specs
            .max_by_key(|it| (it.command.is_some(), it.timeout))
            .cloned()
            .unwrap_or_default(),
        is_low_priority: false,
        has_peers: own.any(|it| it.slot != task.slot()),
        has_passed: unit
            .iter()
            .all(|it| it.0.test.passed_generation == task.generation()),
    }
}
