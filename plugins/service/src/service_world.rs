//! A simulated kernel and agents for the scheduler's tests.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::{Value, from_str, json};
use kelson_sdk::testing::{Asked, Launched, Said, Stage, Stated, working_task};
use kelson_sdk::{Call, Check, OPERATIONS, Offer, Refusal, Runner, Task, TaskState, Workload};

use super::super::Service;

/// The simulated behaviour of a template's tasks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Behavior {
    Works,
    Crashes,
    NeverHealthy,
    PortTaken,
    /// Exits immediately with status 0.
    Finishes,
}

/// A sidecar or an action; `version` is the id of its template here.
pub(super) fn member(name: &str, version: u64) -> Value {
    let run = json!({"command": version.to_string(), "env": {"MODE": ""}});
    json!({"name": name, "run": run, "timeout": "1m"})
}

/// A specification with these fields. Those of `update` are merged into the existing ones.
pub(super) fn with(spec: &str, fields: &Value) -> String {
    let mut spec: Value = from_str(spec).unwrap();
    for (name, value) in fields.as_object().unwrap() {
        match (&mut spec[name], value) {
            (Value::Object(own), Value::Object(more)) => own.extend(more.clone()),
            (own, _) => *own = value.clone(),
        }
    }
    spec.to_string()
}

/// A kernel and its agents, small enough to check every rule at every step.
pub(super) struct World {
    pub(super) runner: Runner<Service>,
    pub(super) stage: Stage,
    pub(super) now: u64,
    pub(super) turns: u64,
    /// Tasks that fit on each of the agents.
    pub(super) capacity: Vec<u32>,
    pub(super) rows: BTreeMap<u64, Workload>,
    pub(super) tasks: BTreeMap<u64, Task>,
    pub(super) changed: BTreeSet<u64>,
    pub(super) changed_rows: BTreeSet<u64>,
    pub(super) gone: Vec<Task>,
    pub(super) refusals: Vec<Refusal>,
    pub(super) demand: Vec<Stated>,
    pub(super) wake_at: Option<u64>,
    pub(super) reported: BTreeMap<u64, Said>,
    pub(super) behavior: BTreeMap<u64, Behavior>,
    pub(super) launched: u32,
    pub(super) max_live: usize,
    pub(super) min_served: usize,
    /// Whether each turn is the first of a new instance.
    pub(super) restores_each_turn: bool,
    /// A timestamped log of launches and stops.
    pub(super) trace: Vec<String>,
    pub(super) variables: BTreeMap<u64, BTreeMap<String, String>>,
    pub(super) notes: Vec<String>,
    /// The offers declined since the demand last changed, by key and agent.
    declined: BTreeSet<(u64, usize)>,
    /// The main task of each sidecar.
    main_of: BTreeMap<u64, u64>,
}

pub(super) fn spec(instances: u32, surge: u32, unavailable: u32) -> String {
    json!({
        "instances": instances,
        "run": {"command": "x"},
        "resources": {"cpus": "0.1", "memory": "128Mi", "disk": "0"},
        "ports": [],
        "restart": {"backoff": {"initial": "1s", "factor": 1.15, "max": "300s"}},
        "update": {"maxUnavailable": unavailable, "maxSurge": surge, "minHealthyTime": "5s", "progressDeadline": "2m", "onFailure": "rollback"}
    })
    .to_string()
}

impl World {
    pub(super) fn new(capacity: &[u32]) -> Self {
        Self {
            runner: Runner::default(),
            stage: Stage::default(),
            now: 1000,
            turns: 0,
            capacity: capacity.to_vec(),
            rows: BTreeMap::new(),
            tasks: BTreeMap::new(),
            changed: BTreeSet::new(),
            changed_rows: BTreeSet::new(),
            gone: Vec::new(),
            refusals: Vec::new(),
            demand: Vec::new(),
            wake_at: None,
            reported: BTreeMap::new(),
            behavior: BTreeMap::new(),
            launched: 0,
            max_live: 0,
            min_served: usize::MAX,
            restores_each_turn: false,
            trace: Vec::new(),
            variables: BTreeMap::new(),
            notes: Vec::new(),
            declined: BTreeSet::new(),
            main_of: BTreeMap::new(),
        }
    }

    /// A commit: the next generation of workload 1.
    pub(super) fn commit(&mut self, template_id: u64, spec: &str) {
        self.commit_of(1, template_id, spec);
    }

    pub(super) fn commit_of(&mut self, id: u64, template_id: u64, spec: &str) {
        let row = self.rows.entry(id).or_insert(Workload {
            id,
            generation: 0,
            good_generation: None,
            quarantined_generation: None,
            template_id,
            good_template_id: None,
            generation_since: 0,
            kind: 0,
            is_gone: false,
        });
        row.generation += 1;
        row.template_id = template_id;
        row.generation_since = self.now;
        let key = (id, row.generation);
        self.stage.specs.insert(key, spec.to_owned());
        self.stage.names.insert(id, format!("web{id}"));
        self.changed_rows.insert(id);
        (self.max_live, self.min_served) = (0, usize::MAX);
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().filter(|task| task.is_live())
    }

    /// The live main tasks.
    pub(super) fn instances(&self) -> impl Iterator<Item = &Task> {
        self.live().filter(|task| task.template == 0)
    }

    /// Makes the newest live task of a slot exit with this status.
    pub(super) fn exit(&mut self, slot: u32, code: i32) {
        let id = self.live().filter(|it| it.slot == slot).last().unwrap().id;
        let task = self.tasks.get_mut(&id).unwrap();
        task.state = [TaskState::Finished, TaskState::Failed][usize::from(code != 0)];
        (task.state_since, task.exit_code, task.is_ready) = (self.now, Some(code), false);
        self.changed.insert(id);
    }

    /// Runs a turn with a command for workload 1.
    pub(super) fn call(&mut self, verb: &str, mut arguments: Value) -> Result<String, String> {
        arguments["name"] = json!("web1");
        if self.restores_each_turn {
            self.forget_instance();
        }
        self.stage.calls = vec![Call {
            id: self.turns,
            since: self.now,
            verb: verb.to_owned(),
            arguments,
            caller: "ada".to_owned(),
        }];
        self.turn().replies.remove(0).1
    }

    /// A new instance, as after a kernel restart.
    pub(super) fn forget_instance(&mut self) {
        self.runner = Runner::default();
        self.stage.workloads = self.rows.values().cloned().collect();
        self.stage.tasks = self
            .tasks
            .values()
            .map(|task| (task.clone(), false))
            .collect();
        self.runner.restore(&self.stage).unwrap();
        self.stage.take();
    }

    /// Offers for the demand, each agent used no more than it can hold.
    pub(super) fn make_offers(&self) -> Vec<Offer> {
        let mut free: Vec<u32> = self.capacity.clone();
        for task in self.tasks.values().filter(|task| !task.state.is_terminal()) {
            let agent = usize::try_from(task.agent).unwrap();
            free[agent] = free[agent].saturating_sub(1);
        }
        let mut offers = Vec::new();
        for demand in &self.demand {
            let mut left = demand.count;
            for (agent, free) in free.iter_mut().enumerate() {
                let is_eligible = demand.agent.is_none_or(|only| only as usize == agent)
                    && !self.declined.contains(&(demand.key, agent));
                let count = if is_eligible { left.min(*free) } else { 0 };
                if count > 0 {
                    *free -= count;
                    left -= count;
                    offers.push(Offer {
                        id: u32::try_from(offers.len()).unwrap(),
                        key: demand.key,
                        workload: demand.workload,
                        generation: demand.generation,
                        template: demand.template,
                        agent: u32::try_from(agent).unwrap(),
                        count,
                    });
                }
            }
        }
        offers
    }

    /// Runs one turn with the kernel's checks, and returns its output.
    pub(super) fn turn(&mut self) -> Asked {
        self.turns += 1;
        let offers = self.make_offers();
        self.stage.offers = offers.clone();
        self.stage.suitable = (1..=64).map(|agent| (agent, true)).collect();
        self.stage.refusals = std::mem::take(&mut self.refusals);
        let rows = std::mem::take(&mut self.changed_rows);
        self.stage.workloads = rows
            .iter()
            .filter_map(|id| self.rows.get(id).cloned())
            .collect();
        let changed = std::mem::take(&mut self.changed);
        let tasks = changed.iter().filter_map(|id| self.tasks.get(id).cloned());
        self.stage.tasks = tasks.map(|task| (task, false)).collect();
        self.stage
            .tasks
            .extend(self.gone.drain(..).map(|task| (task, true)));
        self.wake_at = None;
        self.runner
            .turn(&self.stage, self.now, 0, self.turns)
            .unwrap();
        let asked = self.stage.take();
        self.apply_outcome(&asked, &offers);
        asked
    }

    pub(super) fn apply_outcome(&mut self, asked: &Asked, offers: &[Offer]) {
        let operations = asked.launches.len() + asked.kills.len() + asked.forgets.len();
        assert!(operations <= OPERATIONS + 10, "{operations} operations");
        for (id, _) in &asked.kills {
            let task = self.tasks.get_mut(id).expect("its own task");
            assert!(task.is_live(), "ended twice");
            task.is_stop_asked = true;
            self.trace.push(format!("{}: {id} is ended", self.now));
            self.changed.insert(*id);
        }
        for (id, generation) in &asked.good {
            let row = self.rows.get_mut(id).unwrap();
            row.good_generation = Some(*generation);
            row.good_template_id = Some(row.template_id);
            self.changed_rows.insert(*id);
        }
        for (id, generation) in &asked.quarantined {
            self.rows.get_mut(id).unwrap().quarantined_generation = Some(*generation);
            self.changed_rows.insert(*id);
        }
        let mut used: BTreeMap<u32, u32> = BTreeMap::new();
        for launch in &asked.launches {
            let offer = offers
                .iter()
                .find(|offer| offer.id == launch.offer)
                .expect("an offer of this turn");
            let count = used.entry(offer.id).or_default();
            *count += 1;
            assert!(*count <= offer.count, "more than was offered");
            let row_demand = self
                .demand
                .iter()
                .find(|row_demand| row_demand.key == offer.key)
                .unwrap();
            let wanted = (
                row_demand.workload,
                row_demand.generation,
                row_demand.template,
            );
            assert_eq!(
                wanted,
                (launch.workload, launch.generation, launch.template)
            );
            self.open_volume(launch, offer.agent);
            let row = &self.rows[&launch.workload];
            assert_ne!(row.quarantined_generation, Some(launch.generation));
            let template_id = if launch.template > 0 {
                self.version_of(launch)
            } else if launch.generation == row.generation {
                row.template_id
            } else {
                row.good_template_id.unwrap()
            };
            self.launched += 1;
            let id = u64::from(self.launched);
            if (100_000..900_000).contains(&launch.slot) {
                let main = &self.tasks[&(id - u64::from(launch.template))];
                assert_eq!(
                    (main.slot, main.agent),
                    (launch.slot % 100_000, offer.agent)
                );
                assert!(launch.group != 0 && main.state_since == self.now, "as one");
                self.main_of.insert(id, main.id);
            }
            self.variables.insert(id, launch.environment.clone());
            let (now, slot, agent) = (self.now, launch.slot, offer.agent);
            self.trace
                .push(format!("{now}: {template_id} in {slot} on {agent}"));
            let before = self.tasks.values().filter(|task| {
                task.workload == launch.workload
                    && task.slot == launch.slot
                    && task.template_id == template_id
            });
            let attempts = match before.max_by_key(|task| task.id) {
                Some(task)
                    if task.state.is_terminal()
                        && !(task.is_ended_by_hand && task.is_stop_asked) =>
                {
                    task.attempts + 1
                }
                _ => 1,
            };
            self.tasks.insert(
                id,
                Task {
                    workload: launch.workload,
                    generation: launch.generation,
                    template: launch.template,
                    template_id,
                    slot: launch.slot,
                    agent: offer.agent,
                    state: TaskState::Staging,
                    health: Check::Unknown,
                    is_ready: false,
                    state_since: self.now,
                    healthy_since: None,
                    attempts,
                    ..working_task(id)
                },
            );
            self.changed.insert(id);
        }
        for id in &asked.forgets {
            let task = self.tasks.remove(id).expect("its own task");
            assert!(task.state.is_terminal(), "forgotten alive");
            self.gone.push(task);
        }
        for status in &asked.statuses {
            self.reported.insert(status.workload, status.clone());
        }
        self.notes
            .extend(asked.notes.iter().map(|(_, note)| note.clone()));
        // Only groups decline offers while keeping their demand.
        let is_left = |offer: &&Offer| {
            let row = self.demand.iter().find(|row| row.key == offer.key);
            row.is_some_and(|row| row.spares_others) && !used.contains_key(&offer.id)
        };
        let left = offers.iter().filter(is_left);
        self.declined
            .extend(left.map(|it| (it.key, it.agent as usize)));
        if let Some(demand) = asked.demand.as_ref().filter(|it| **it != self.demand) {
            self.demand = demand.clone();
            self.declined.clear();
        }
        self.wake_at = asked.wake_at;
    }

    /// The version of a sidecar or an action, as [`member`] has it.
    fn version_of(&self, launch: &Launched) -> u64 {
        let spec: Value =
            from_str(&self.stage.specs[&(launch.workload, launch.generation)]).unwrap();
        let lists = ["sidecars", "actions"].map(|field| spec[field].as_array());
        let mut members = lists.into_iter().flatten().flatten();
        let member = members.nth(launch.template as usize - 1).unwrap();
        member["run"]["command"].as_str().unwrap().parse().unwrap()
    }

    /// Binds a slot's volume to the agent of its first task.
    fn open_volume(&mut self, launch: &Launched, agent: u32) {
        let spec = &self.stage.specs[&(launch.workload, launch.generation)];
        if spec.contains("volumes") && launch.template == 0 {
            let homes = self.stage.volumes.entry(launch.workload).or_default();
            let home = homes.entry(launch.slot).or_insert(Some(agent));
            assert_eq!(*home, Some(agent), "its volume is elsewhere");
            let mut others = self.tasks.values().filter(|task| !task.state.is_terminal());
            let slot = (launch.workload, launch.slot);
            let is_used = others.any(|task| (task.workload, task.slot) == slot);
            assert!(!is_used, "another task has it still");
        }
    }

    /// Advances the agents by one step. Returns whether anything changed.
    pub(super) fn act(&mut self) -> bool {
        let now = self.now;
        let mut has_changed = false;
        for task in self.tasks.values_mut() {
            let behavior = self
                .behavior
                .get(&task.template_id)
                .copied()
                .unwrap_or(Behavior::Works);
            let next = match task.state {
                TaskState::Staging
                | TaskState::Starting
                | TaskState::Running
                | TaskState::Stopping
                    if task.is_stop_asked =>
                {
                    TaskState::Killed
                }
                TaskState::Staging if behavior == Behavior::Crashes => TaskState::Failed,
                TaskState::Staging if behavior == Behavior::PortTaken => TaskState::Failed,
                TaskState::Staging if behavior == Behavior::Finishes => TaskState::Finished,
                TaskState::Staging => TaskState::Running,
                other => other,
            };
            if next != task.state {
                task.state = next;
                task.state_since = now;
                let works = next == TaskState::Running && behavior == Behavior::Works;
                task.is_ready = works;
                if next == TaskState::Running {
                    task.health = if works {
                        Check::Healthy
                    } else {
                        Check::Unknown
                    };
                    task.healthy_since = works.then_some(now);
                }
                task.is_port_taken = next == TaskState::Failed && behavior == Behavior::PortTaken;
                task.exit_code = (next == TaskState::Failed && !task.is_port_taken).then_some(1);
                self.changed.insert(task.id);
                has_changed = true;
            }
        }
        has_changed
    }

    pub(super) fn watch(&mut self) {
        self.max_live = self.max_live.max(self.instances().count());
        // An instance serves while all its sidecars do.
        let works = |id: &u64| {
            self.tasks
                .get(id)
                .is_some_and(|it| it.is_live() && it.is_ready)
        };
        let degraded = self.main_of.iter().filter(|(sidecar, _)| !works(sidecar));
        let degraded: BTreeSet<u64> = degraded.map(|(_, main)| *main).collect();
        let served: BTreeSet<u32> = self
            .instances()
            .filter(|task| task.is_ready && !degraded.contains(&task.id))
            .map(|task| task.slot)
            .collect();
        self.min_served = self.min_served.min(served.len());
    }

    /// Runs until idle, or until cluster time `end`.
    pub(super) fn run_until(&mut self, end: u64) {
        for _ in 0..2000 {
            if self.restores_each_turn {
                self.forget_instance();
            }
            self.turn();
            self.watch();
            let has_changed = self.act();
            self.watch();
            let has_rows = !self.changed.is_empty() || !self.changed_rows.is_empty();
            if has_changed || has_rows || !self.make_offers().is_empty() || !self.gone.is_empty() {
                continue;
            }
            match self.wake_at {
                Some(at) if at <= end => {
                    self.now = self.now.max(at);
                    self.declined.clear();
                }
                _ => return,
            }
        }
        unreachable!("it never came to rest: {:?}", self.reported);
    }

    pub(super) fn run(&mut self) {
        self.run_until(u64::MAX);
    }

    pub(super) fn reported(&self) -> &Said {
        &self.reported[&1]
    }
}
