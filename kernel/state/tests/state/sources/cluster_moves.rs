//! A model of moves between two clusters. The steps and their checks are the real ones; the
//! network, the agents and the copy are simulated, and fail at random.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::{PROXY_PROTOCOL, ProxyReport, TRUSTED_PROXIES};
use kelson_model::capability::Capability;
use kelson_model::cluster_move::DeparturePhase;
use kelson_model::id::{AgentId, TaskId, VolumeId};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::ownership::{ClusterRole, Ownership};
use kelson_model::task::TaskState;
use kelson_model::volume::VolumeRole;
use kelson_scheduler_api::StateWrite;
use kelson_state::clusters::{Reading, departure_of, fit, inventory, ready_revision, target_of};
use kelson_state::command::{Command, CommitTurn, MoveStep, OwnershipStep, RecordProxy};
use serde_json::{Value, json};

use crate::support::clusters::{PROD, Site, converse, eu_and_us, update};
use crate::support::sources::accept;
use crate::support::world::{
    World, desired, install, kind, launch, ns, seat, service_in, spec, through_snapshot,
    volume_agent, with_volume,
};

const SEEDS: u64 = 60;
const EVENTS: u64 = 600;

fn db() -> ObjectKey {
    service_in("shop", "db")
}

struct Cluster {
    site: Site,
    agent: AgentId,
    /// The number of writes in each volume.
    disks: BTreeMap<VolumeId, u64>,
    /// The standby volumes that have had their final pass.
    filled: BTreeSet<VolumeId>,
    /// An answer that is still on its way.
    answer: Option<Reading>,
    /// A proposal that has timed out, and may be committed at any later time.
    late: Vec<(String, OwnershipStep)>,
}

impl Cluster {
    fn new(mut site: Site) -> Self {
        let mut node = volume_agent(4, 4096);
        node.attributes
            .extend([Capability::TEMPLATE_V4.advertised()]);
        Self {
            agent: site.world.attach(node),
            site,
            disks: BTreeMap::new(),
            filled: BTreeSet::new(),
            answer: None,
            late: Vec::new(),
        }
    }

    fn ownership(&self) -> Ownership {
        self.site.world.state.ownership(PROD).unwrap().clone()
    }

    fn tasks(&self) -> Vec<TaskId> {
        let all = self.site.world.state.tasks.iter();
        let live = all.filter(|it| !it.state().is_terminal());
        live.map(|it| it.id()).collect()
    }

    fn propose(&mut self, step: MoveStep) {
        let steps = vec![(PROD.to_owned(), step.into())];
        self.site.world.done(update(steps));
    }

    fn read(&mut self, other: &Self) {
        self.answer = None;
        self.site.read(&other.site);
    }

    /// Applies a revision, whether or not this cluster may.
    fn deploy(&mut self) {
        let object = desired(&db(), with_volume(spec("db", 1), 1));
        let command = self.site.world.stage(PROD, vec![object], Vec::new());
        self.site.world.apply(command);
    }

    fn reconcile(&mut self) {
        match self.ownership().role.is_owner() {
            true if self.site.world.applied(PROD).is_none() => self.deploy(),
            true => {}
            false => self.site.report_history(&["eu", "us"]),
        }
    }

    /// Launches the task, whether or not this cluster may.
    fn schedule(&mut self) {
        let object = self.site.world.state.objects.get(&db()).cloned();
        let Some(object) = object.filter(|_| self.tasks().is_empty()) else {
            return;
        };
        let op = launch(object.workload.unwrap(), object.generation, 0, self.agent);
        self.site.world.operate("shop", vec![op]);
        for task in self.tasks() {
            self.site.world.report_state(task, TaskState::Running);
        }
    }

    fn end_stopped_tasks(&mut self) {
        for task in self.tasks() {
            if self.site.world.seen(task).stop().is_some() {
                self.site.world.report_state(task, TaskState::Killed);
            }
        }
    }

    /// A task writes until it has exited, and must find all earlier writes.
    fn write(&mut self, acknowledged: &mut u64) -> Result<(), String> {
        if self.tasks().is_empty() {
            return Ok(());
        }
        let volume = self.site.world.state.volumes_of(&db()).last().unwrap().id;
        let writes = self.disks.entry(volume).or_default();
        if *writes != *acknowledged {
            return Err(format!("{volume} has {writes} of {acknowledged} writes"));
        }
        (*writes, *acknowledged) = (*writes + 1, *acknowledged + 1);
        Ok(())
    }

    /// One pass of the source's copy, and the stop if that is due.
    fn send(&mut self, other: &mut Self) {
        let (state, readings) = (&self.site.world.state, &self.site.readings);
        let departure = self.ownership().departure;
        let Some((departure, (_, arrival))) = departure.zip(target_of(state, readings, PROD))
        else {
            return;
        };
        let is_final = match departure.phase {
            DeparturePhase::Copying => false,
            DeparturePhase::Stopping => self.tasks().is_empty(),
            DeparturePhase::Offered | DeparturePhase::Released => return,
        };
        for (from, to) in &arrival.volumes {
            if !other.filled.contains(to) {
                let writes = self.disks.get(from).copied().unwrap_or_default();
                other.disks.insert(*to, writes);
                other.filled.extend(is_final.then_some(*to));
            }
        }
        if let Some(revision) = ready_revision(state, readings, PROD) {
            self.propose(MoveStep::Stop(departure.id, revision));
        }
    }

    fn receive(&mut self) {
        let theirs = departure_of(&self.site.world.state, &self.site.readings, PROD);
        let is_stopping = theirs.is_some_and(|it| it.phase == DeparturePhase::Stopping);
        if let Some(arrival) = self.ownership().arrival.filter(|_| is_stopping)
            && arrival.volumes.iter().all(|it| self.filled.contains(&it.1))
        {
            self.propose(MoveStep::Prepare(arrival.since));
        }
    }

    /// Either side's copy gives up, whatever the phase.
    fn fail_copy(&mut self) {
        let (ownership, why) = (self.ownership(), || "the copy has failed".to_owned());
        let abort = ownership.departure.map(|it| MoveStep::Abort(it.id, why()));
        let reject = ownership
            .arrival
            .map(|it| MoveStep::Reject(it.since, why()));
        abort
            .into_iter()
            .chain(reject)
            .for_each(|it| self.propose(it));
    }

    fn restart(&mut self) {
        let stored = through_snapshot(&self.site.world.state);
        assert_eq!(stored.ownership(PROD), Some(&self.ownership()));
        self.site.readings.clear();
        self.answer = None;
    }
}

struct Model {
    clusters: [Cluster; 2],
    /// The cluster that the newest commit names.
    named: &'static str,
    acknowledged: u64,
}

/// The events that let a move advance; the higher ones are failures and commits.
const PROGRESS: u64 = 9;

impl Model {
    fn new() -> Self {
        let (eu, us) = eu_and_us();
        let mut clusters = [eu, us].map(Cluster::new);
        clusters[0].deploy();
        clusters[0].schedule();
        Self {
            clusters,
            named: "us",
            acknowledged: 0,
        }
    }

    fn happen(&mut self, side: usize, event: u64) -> Result<(), String> {
        let [eu, us] = &mut self.clusters;
        let (one, other) = if side == 0 { (eu, us) } else { (us, eu) };
        one.site.world.wait(2000);
        match event {
            0 if one.site.world.state.declared_cluster(PROD).unwrap() == self.named => {}
            0 => one.site.assign(self.named),
            1 => one.read(other),
            2 | 3 => _ = one.site.step(),
            4 => one.reconcile(),
            5 => one.schedule(),
            6 => one.end_stopped_tasks(),
            7 => one.send(other),
            8 => one.receive(),
            9 => one.answer = Some(one.site.reading_of(&other.site)),
            10 => {
                let answer = one.answer.take().map(|it| (other.site.name.to_owned(), it));
                one.site.readings.extend(answer);
            }
            11 => one.late = one.site.due_steps(),
            12 => one.site.world.done(update(one.late.clone())),
            13 => {
                one.answer = None;
                one.site.fail_to_read(other.site.name);
            }
            14 => one.restart(),
            15 => one.fail_copy(),
            16 => one.deploy(),
            _ => self.named = if self.named == "eu" { "us" } else { "eu" },
        }
        one.write(&mut self.acknowledged)?;
        let both = |test: fn(&Cluster) -> bool| test(one) && test(other);
        match both(|it| !it.tasks().is_empty()) || both(|it| it.ownership().role.is_owner()) {
            true => Err("it runs in both".to_owned()),
            false => Ok(()),
        }
    }

    fn named(&self) -> &Cluster {
        let mut all = self.clusters.iter();
        all.find(|it| it.site.name == self.named).unwrap()
    }

    /// Runs without failures until the named cluster runs it, and no copy is left.
    fn heal(&mut self) -> Result<(), String> {
        for _ in 0..60 {
            for side in 0..2 {
                self.clusters[side].site.world.wait(6_000_000);
                (0..PROGRESS).try_for_each(|event| self.happen(side, event))?;
            }
            let is_clean = self
                .clusters
                .iter()
                .all(|it| it.ownership().arrival.is_none());
            let named = self.named();
            if is_clean && named.site.role() == ClusterRole::Owner && !named.tasks().is_empty() {
                return Ok(());
            }
        }
        let messages = self.clusters.each_ref().map(|it| it.site.message());
        Err(format!("it does not reach {}: {messages:?}", self.named))
    }
}

#[test]
fn an_environment_moves_there_and_back_and_leaves_its_old_volumes() {
    let mut model = Model::new();
    for named in ["us", "eu"] {
        model.named = named;
        model.heal().unwrap();
    }
    let volumes = model.clusters.each_ref().map(|it| {
        let all = it.site.world.state.volumes.values();
        Vec::from_iter(all.map(|it| (it.role, it.orphaned.is_some())))
    });
    let (replaced, current) = (VolumeRole::Replaced, VolumeRole::Current);
    assert_eq!(volumes[0], [(replaced, true), (current, false)]);
    assert_eq!(volumes[1], [(current, true)]);
    assert_eq!(model.named().ownership().epoch, 3);
}

#[test]
fn every_failure_at_every_step_ends_in_one_cluster_with_all_writes() {
    let steps =
        || (0..6).flat_map(|_| (0..2).flat_map(|side| (0..PROGRESS).map(move |it| (side, it))));
    let mut phases = BTreeSet::new();
    // After a step of the protocol, or a pass of the copy.
    for (at, _) in steps().enumerate().filter(|it| [3, 7, 8].contains(&it.1.1)) {
        for (side, failure) in [0, 1]
            .into_iter()
            .flat_map(|it| [13, 14, 15, 17].map(|what| (it, what)))
        {
            let mut model = Model::new();
            let outcome = steps()
                .take(at + 1)
                .try_for_each(|it| model.happen(it.0, it.1));
            let [source, target] = model.clusters.each_ref().map(Cluster::ownership);
            let is_prepared = target.arrival.map(|it| it.is_prepared);
            phases.insert(format!(
                "{:?} {is_prepared:?}",
                source.departure.map(|it| it.phase)
            ));
            let outcome = outcome
                .and_then(|()| model.happen(side, failure))
                .and_then(|()| model.happen(side, 2))
                .and_then(|()| model.heal());
            assert_eq!(
                outcome,
                Ok(()),
                "failure {failure} of side {side} after {at}"
            );
        }
    }
    for phase in [
        "Copying) Some(false)",
        "Stopping) Some(true)",
        "Released) Some(true)",
    ] {
        assert!(phases.iter().any(|it| it.ends_with(phase)), "{phases:?}");
    }
}

#[test]
fn random_failures_and_reversals_never_run_it_twice_or_lose_a_write() {
    let mut moves = 0;
    for seed in 1..=SEEDS {
        let (mut model, mut state) = (Model::new(), seed);
        let mut below = |limit: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % limit
        };
        // Mostly in the order of the protocol, or hardly any move would reach its last steps.
        let outcome = (0..EVENTS).try_for_each(|turn| {
            let (side, event) = match below(40) {
                0 => (below(2), 13 + below(5)),
                1..=8 => (below(2), below(13)),
                _ => (turn / PROGRESS % 2, turn % PROGRESS),
            };
            model.happen(side as usize, event)
        });
        assert_eq!(outcome.and_then(|()| model.heal()), Ok(()), "seed {seed}");
        moves += model.named().ownership().epoch - 1;
    }
    assert!(moves >= SEEDS / 2, "only {moves} moves have completed");
}

#[test]
fn a_target_without_capacity_leaves_it_running_and_says_what_it_lacks() {
    let mut model = Model::new();
    let us = &mut model.clusters[1];
    us.site
        .world
        .serve(&service_in("default", "big"), spec("big", 4));
    for slot in 0..4 {
        us.site
            .world
            .launch(&service_in("default", "big"), slot, us.agent);
    }
    let [eu, us] = &mut model.clusters;
    eu.site.assign("us");
    us.site.assign("us");
    converse(&mut eu.site, &mut us.site);
    assert!(
        eu.site.message().contains("do not fit"),
        "{}",
        eu.site.message()
    );
    assert!(us.ownership().arrival.is_none() && !eu.ownership().is_stopped());
}

fn store(is_read_only: bool) -> DesiredObject {
    let spec =
        json!({"url": "file:///mnt", "password": {"secretRef": "key"}, "readOnly": is_read_only});
    desired(&ObjectKey::new("BackupStore", ns("shop"), "offsite"), spec)
}

#[test]
fn a_move_waits_for_a_target_that_can_back_it_up() {
    let mut model = Model::new();
    let [eu, us] = model.clusters.each_mut().map(|it| &mut it.site.world);
    let mut backed_up = with_volume(spec("db", 1), 1);
    backed_up["volumes"][0]["backup"] = json!({"store": "offsite"});
    eu.commit(vec![store(false)], Vec::new());
    accept(eu, PROD, vec![desired(&db(), backed_up)]);
    let needs = inventory(&eu.state, PROD);
    let lacks = fit(&us.state, PROD, &needs).unwrap_err().concat();
    assert!(lacks.contains("is not declared"), "{lacks}");
    us.commit(vec![store(true)], Vec::new());
    let lacks = fit(&us.state, PROD, &needs).unwrap_err().concat();
    assert!(lacks.contains("is read-only"), "{lacks}");
    us.commit(vec![store(false)], Vec::new());
    fit(&us.state, PROD, &needs).unwrap();
}

#[test]
fn a_restore_prefers_its_own_cluster_only_until_the_environment_has_moved() {
    let prefers_own = |model: &Model| {
        let state = &model.clusters[0].site.world.state;
        let rank = |cluster: &str| state.restore_origin_rank(&db(), &store(false).key, cluster);
        rank(&state.cluster) > rank("other")
    };
    let mut model = Model::new();
    assert!(prefers_own(&model));
    for named in ["us", "eu"] {
        model.named = named;
        model.heal().unwrap();
    }
    assert!(!prefers_own(&model));
}

/// Attaches an agent with these attributes, whose ingress listens on `address`.
fn add_ingress(cluster: &mut Cluster, address: &str, attributes: &[(&str, &str)]) {
    let (world, mut node) = (&mut cluster.site.world, volume_agent(4, 4096));
    node.attributes
        .extend([Capability::TEMPLATE_V5.advertised()]);
    node.attributes.extend(
        attributes
            .iter()
            .map(|it| (it.0.to_owned(), it.1.to_owned())),
    );
    // An empty value removes an attribute.
    node.attributes.retain(|_, value| !value.is_empty());
    let agent = world.attach(node);
    let incarnation = world.the_agent(agent).incarnation;
    let report = ProxyReport {
        ingress: Some(format!("{address}:80")),
        ingress_tls: Some(format!("{address}:443")),
        ..ProxyReport::default()
    };
    world.done(Command::RecordProxy(RecordProxy {
        agent,
        incarnation,
        report,
    }));
}

/// A Route for HTTP, unless its further fields have `tcp`.
fn route(mut spec: Value) -> DesiredObject {
    if spec.get("tcp").is_none() {
        spec["hosts"] = json!(["a.test"]);
        spec["rules"] = json!([{"path": "/", "service": "db", "port": "http"}]);
    }
    desired(&ObjectKey::new("Route", ns("shop"), "web"), spec)
}

/// What the target lacks for a Route, given the attributes of the old ingress and of its own.
fn lacks_for(spec: &Value, old: &[(&str, &str)], new: &[(&str, &str)]) -> String {
    let mut model = Model::new();
    let [eu, us] = &mut model.clusters;
    add_ingress(eu, "10.1.0.1", old);
    add_ingress(us, "10.2.0.1", new);
    let mut needs = inventory(&eu.site.world.state, PROD);
    needs.objects.push(route(spec.clone()));
    let found = fit(&us.site.world.state, PROD, &needs);
    found.err().unwrap_or_default().concat()
}

#[test]
fn a_route_with_acme_waits_for_a_target_with_a_ca() {
    let lacks = lacks_for(&json!({"tls": {"acme": true}}), &[], &[]);
    assert!(lacks.contains("no ACME CA"), "{lacks}");
}

#[test]
fn a_route_waits_while_its_source_ranges_would_reject_forwarded_clients() {
    let trusting = [(TRUSTED_PROXIES, "fd00::/8,10.1.0.0/16")];
    for access in [
        json!({"sourceRanges": ["192.0.2.0/24", "10.1.0.2"]}),
        json!({"denySourceRanges": ["10.0.0.0/8"]}),
    ] {
        let mut spec = json!({"access": access});
        let lacks = lacks_for(&spec, &[], &[]);
        assert!(lacks.contains("old ingress at 10.1.0.1; add"), "{lacks}");
        assert_eq!(lacks_for(&spec, &[], &trusting), "");
        spec["tcp"] = json!([{"listen": 5432, "service": "db", "port": "sql"}]);
        let lacks = lacks_for(&spec, &[], &trusting);
        assert!(lacks.contains("allow that in the Route"), "{lacks}");
        spec["access"] = json!({"sourceRanges": ["10.1.0.0/31"]});
        assert_eq!(lacks_for(&spec, &[], &[]), "");
    }
}

#[test]
fn a_route_waits_for_the_upgrade_of_an_ingress_in_either_cluster() {
    let outdated = [(Capability::TEMPLATE_V5.attribute, "")];
    let lacks = lacks_for(&json!({}), &[], &outdated);
    assert!(lacks.contains("upgrade that agent"), "{lacks}");

    let mut model = Model::new();
    let [eu, us] = &mut model.clusters;
    add_ingress(eu, "10.1.0.1", &outdated);
    assert_eq!(eu.site.world.state.departure_obstacle(PROD), None);
    accept(&mut eu.site.world, PROD, vec![route(json!({}))]);
    eu.site.assign("us");
    us.site.assign("us");
    converse(&mut eu.site, &mut us.site);
    eu.propose(MoveStep::Offer("us".to_owned()));
    let message = eu.site.message();
    assert!(message.contains("upgrade that agent"), "{message}");
    assert!(eu.ownership().departure.is_none());
}

#[test]
fn a_route_waits_while_the_target_expects_the_proxy_protocol_from_the_old_ingress() {
    let tcp = json!({"tcp": [{"listen": 5432, "service": "db", "port": "sql"}]});
    for spec in [json!({}), tcp] {
        let lacks = lacks_for(&spec, &[], &[(PROXY_PROTOCOL, "10.0.0.0/8")]);
        assert!(lacks.contains("--ingress-proxy-protocol"), "{lacks}");
        assert_eq!(
            lacks_for(&spec, &[], &[(PROXY_PROTOCOL, "10.2.0.0/16")]),
            ""
        );
    }
}

#[test]
fn a_route_behind_a_load_balancer_waits_until_the_target_trusts_every_hop() {
    let trust = |ranges: &'static str| [(TRUSTED_PROXIES, ranges)];
    let (plain, old, all) = (json!({}), trust("10.9.0.0/24"), trust("10.0.0.0/8"));
    let lacks = lacks_for(&plain, &old, &[]);
    assert!(lacks.contains("add 10.1.0.1, 10.9.0.0/24 to"), "{lacks}");
    let lacks = lacks_for(&plain, &old, &trust("10.1.0.1,10.9.0.0/25"));
    assert!(lacks.contains("add 10.9.0.0/24 to"), "{lacks}");
    assert_eq!(lacks_for(&plain, &old, &all), "");
    // The target's own ingress is no load balancer.
    assert_eq!(lacks_for(&plain, &trust("10.2.0.1/32"), &[]), "");
    let restricted = json!({"tls": {"acme": true}, "access": {"sourceRanges": ["192.0.2.1"]}});
    let lacks = lacks_for(&restricted, &old, &all);
    assert!(lacks.contains("reject TLS from the load"), "{lacks}");
}

#[test]
fn a_job_that_appears_during_the_copy_holds_the_switch_until_it_is_confirmed() {
    let mut model = Model::new();
    let [eu, us] = &mut model.clusters;
    let mut framework = install("2");
    framework.description.kinds.push(kind("Job", &[""]));
    eu.site
        .world
        .done(Command::InstallFramework(Box::new(framework)));
    eu.site.assign("us");
    us.site.assign("us");
    converse(&mut eu.site, &mut us.site);
    let job = ObjectKey::new("Job", ns("shop"), "import");
    accept(
        &mut eu.site.world,
        PROD,
        vec![desired(&job, spec("import", 1))],
    );
    converse(&mut eu.site, &mut us.site);
    us.reconcile();
    converse(&mut eu.site, &mut us.site);
    let message = eu.site.message();
    assert!(message.contains("would run again"), "{message}");

    let ready = |it: &Cluster| ready_revision(&it.site.world.state, &it.site.readings, PROD);
    let id = eu.ownership().departure.unwrap().id;
    let revision = eu.site.world.applied(PROD).unwrap();
    eu.propose(MoveStep::Stop(id, revision.clone()));
    assert!(ready(eu).is_none() && !eu.ownership().is_stopped());
    eu.site.confirm();
    assert_eq!(ready(eu), Some(revision.clone()));
    eu.propose(MoveStep::Stop(id, revision));
    assert!(eu.ownership().is_stopped());
}

fn report() -> ObjectKey {
    ObjectKey::new("CronJob", ns("shop"), "report")
}

/// A value of the CronJob in its scheduler's storage.
fn stored(world: &World, name: &str) -> Option<Value> {
    let key = format!("of/{}/{name}", world.workload(&report()).0);
    let value = world.state.seats.get(&seat("shop"))?.pairs.get(&key)?;
    serde_json::from_slice(value).ok()
}

fn store_as_scheduler(world: &mut World, name: &str, value: &Value) {
    let write = StateWrite {
        group: 0,
        key: format!("of/{}/{name}", world.workload(&report()).0),
        value: Some(value.to_string().into_bytes()),
    };
    let turn = CommitTurn {
        writes: vec![write],
        ..world.turn(&seat("shop"))
    };
    world.apply(Command::CommitTurn(turn));
    assert_eq!(stored(world, name).as_ref(), Some(value));
}

#[test]
fn a_cron_job_finishes_its_run_before_the_switch_and_continues_its_schedule_in_the_target() {
    let mut model = Model::new();
    for cluster in &mut model.clusters {
        let mut framework = install("2");
        framework.description.kinds.push(kind("CronJob", &[""]));
        let command = Command::InstallFramework(Box::new(framework));
        cluster.site.world.done(command);
        cluster.site.assign("us");
    }
    let [eu, us] = &mut model.clusters;
    let cron_job = || vec![desired(&report(), spec("report", 1))];
    let progress = json!({"cursor": 7000, "schedule": "@hourly UTC"});
    accept(&mut eu.site.world, PROD, cron_job());
    store_as_scheduler(&mut eu.site.world, "progress", &progress);
    let run = eu.site.world.launch(&report(), 0, eu.agent);
    eu.site.world.report_state(run, TaskState::Running);
    converse(&mut eu.site, &mut us.site);
    us.reconcile();
    converse(&mut eu.site, &mut us.site);

    let id = eu.ownership().departure.unwrap().id;
    let stop = MoveStep::Stop(id, eu.site.world.applied(PROD).unwrap());
    eu.propose(stop.clone());
    assert!(eu.site.world.seen(run).stop().is_none());
    eu.propose(MoveStep::Pause(id, true));
    converse(&mut eu.site, &mut us.site);
    let message = eu.site.message();
    assert!(message.contains("waits for a run of"), "{message}");
    assert_eq!(stored(&eu.site.world, "kelson.paused"), Some(json!(true)));

    eu.site.fail_to_read("us");
    _ = eu.site.step();
    assert_eq!(stored(&eu.site.world, "kelson.paused"), Some(json!(false)));
    eu.read(us);

    // Between two attempts, a run has no task.
    store_as_scheduler(&mut eu.site.world, "published", &json!({"isBusy": true}));
    eu.site.world.report_state(run, TaskState::Failed);
    eu.propose(stop.clone());
    assert!(!eu.ownership().is_stopped());
    // A dependent that has not seen the run yet may be due. The CronJob stands for both.
    let published = json!({"isBusy": false, "last": {"count": 1}});
    store_as_scheduler(&mut eu.site.world, "published", &published);
    let (workload, mut seen) = (eu.site.world.workload(&report()).0, progress.clone());
    for runs in [0, 1] {
        let observed = json!([[workload, runs]]);
        let fields = seen.as_object_mut().unwrap();
        fields.insert("observed".to_owned(), observed);
        store_as_scheduler(&mut eu.site.world, "progress", &seen);
        eu.propose(stop.clone());
        assert_eq!(eu.ownership().is_stopped(), runs == 1);
    }

    eu.end_stopped_tasks();
    eu.send(us);
    us.read(eu);
    us.receive();
    converse(&mut eu.site, &mut us.site);
    accept(&mut us.site.world, PROD, cron_job());
    assert_eq!(stored(&us.site.world, "progress"), Some(progress));
    assert_eq!(stored(&us.site.world, "kelson.paused"), None);
}
