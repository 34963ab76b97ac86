//! The autoscaling algorithm, on a model of a service with one proxy.

use kelson_model::autoscale::{Autoscale, ScaleMetric};
use kelson_model::discovery::ScopedName;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::load::{Load, ServiceLoad};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduling::autoscale::{
    CpuMeter, Evaluation, Hold, Observation, Reading, ReadyTask, Scaler, TrafficMeter,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

const STEP: u64 = 250;

fn load(in_flight: u64, begun: u64) -> ServiceLoad {
    let service = ScopedName {
        namespace: "shop".parse().unwrap(),
        name: "web".to_owned(),
    };
    let total = Load {
        busy_micros: in_flight.saturating_mul(STEP * 1000),
        in_flight,
        begun,
    };
    ServiceLoad {
        service,
        total,
        held: 0,
        tasks: Vec::new(),
    }
}

#[derive(Default)]
struct Service {
    policy: Autoscale,
    now: ClusterTime,
    /// When each task is ready.
    tasks: Vec<ClusterTime>,
    start_up: Millis,
    unreachable: u32,
    surge: Option<ClusterTime>,
    traffic: TrafficMeter,
    cpu: CpuMeter,
    scaler: Scaler,
    last: Evaluation,
    /// The result of each decision.
    counts: Vec<u32>,
}

impl Service {
    fn new(count: usize, start_up: u64, mut policy: Value) -> Self {
        policy["max"] = 100.into();
        Self {
            policy: Autoscale::parse(&policy).unwrap(),
            now: ClusterTime(100_000),
            tasks: vec![ClusterTime(0); count],
            start_up: Millis(start_up),
            ..Self::default()
        }
    }

    fn ready(&self) -> Vec<ReadyTask> {
        let task = |(id, &since)| ReadyTask {
            id: TaskId(id),
            agent: AgentId(1),
            since,
            restarts: 0,
            milli_cpus: 1000,
        };
        let all = (0..).zip(self.tasks.iter().chain(&self.surge)).map(task);
        all.filter(|it| it.since <= self.now).collect()
    }

    fn run(&mut self, seconds: u64, mut read: impl FnMut(&mut Self) -> Vec<Reading>) {
        for _ in 0..seconds * 1000 / STEP {
            self.now.0 += STEP;
            let seen = Observation {
                count: self.tasks.len() as u32,
                ready: self.ready().len() as u32 - self.unreachable,
                unreachable: self.unreachable,
                readings: read(self),
            };
            self.last = self.scaler.evaluate(self.now, &self.policy, &seen);
            if let Some(decision) = &self.last.decision {
                self.counts.push(decision.to);
                self.tasks
                    .resize(decision.to as usize, self.now.after(self.start_up));
            }
        }
    }

    fn report(&mut self, in_flight: u64, begun: u64) -> Vec<Reading> {
        self.traffic
            .record(self.now, AgentId(1), Millis(STEP), load(in_flight, begun));
        self.traffic.read(self.now, &self.policy)
    }

    /// Evenly spaced requests that take one second each.
    fn serve(&mut self, seconds: u64, rate: u64) {
        self.run(seconds, |it| {
            it.report(
                rate,
                it.now.0 * rate / 1000 - (it.now.0 - STEP) * rate / 1000,
            )
        });
    }

    /// `usage` gets a task's age and the number of ready tasks.
    fn compute(&mut self, seconds: u64, usage: impl Fn(u64, u64) -> u64) {
        self.run(seconds, |it| {
            let ready = it.ready();
            it.cpu.track(it.now, &ready);
            for &task in &ready {
                it.cpu.record(
                    task,
                    Ok(usage(it.now.since(task.since).0, ready.len() as u64)),
                );
            }
            vec![
                it.cpu
                    .read(it.now, it.policy.cpu.unwrap(), it.tasks.len() as u32),
            ]
        });
    }
}

#[test]
fn a_tenfold_step_takes_at_most_two_decisions_and_is_undone_after_the_window() {
    for metric in ["concurrency", "requestsPerSecond"] {
        let mut service = Service::new(2, 3000, json!({metric: 10, "scaleDownAfter": "20s"}));
        service.serve(60, 20);
        service.serve(1, 200);
        assert_eq!(service.tasks.len(), 20, "{metric}");
        service.serve(60, 200);
        service.serve(19, 20);
        assert!(service.counts.len() <= 2, "{:?}", service.counts);
        assert_eq!(service.last.hold, Some(Hold::Stabilizing(Millis(1000))));
        service.serve(2, 20);
        assert_eq!(service.tasks.len(), 2);
    }
}

#[test]
fn one_request_starts_a_task_which_stays_until_it_is_ready_and_its_connections_have_closed() {
    let mut service = Service::new(0, 40_000, json!({"min": 0, "requestsPerSecond": 10}));
    service.serve(1, 1);
    service.serve(45, 0);
    service.run(60, |it| it.report(1, 0));
    assert_eq!(service.counts, [1]);
    service.serve(17, 0);
    assert_eq!(service.counts, [1, 0]);
    assert!(service.traffic.is_empty());
}

#[test]
fn a_workload_becomes_idle_only_once_it_can_start() {
    let mut service = Service::new(0, 600_000, json!({"min": 0, "concurrency": 1}));
    service.serve(1, 1);
    service.serve(600, 0);
    assert_eq!(service.counts, [1]);
    service.serve(20, 0);
    assert_eq!(service.counts, [1, 0]);
}

#[test]
fn a_backlog_behind_slow_starting_tasks_causes_no_runaway() {
    // Each task completes ten requests per step.
    for (count, arrivals, most) in [(0, 5, 1), (1, 50, 10)] {
        let mut service = Service::new(count, 10_000, json!({"min": 0, "concurrency": 7}));
        let mut queued = 0_u64;
        service.run(120, |it| {
            let in_flight = queued + arrivals;
            queued = in_flight.saturating_sub(it.ready().len() as u64 * 10);
            it.report(in_flight, arrivals)
        });
        assert_eq!((service.counts.iter().max(), queued), (Some(&most), 0));
    }
}

#[test]
fn a_load_that_outlasts_a_slow_start_is_followed() {
    let mut service = Service::new(0, 5000, json!({"min": 0, "concurrency": 10}));
    service.serve(7, 200);
    assert_eq!(service.counts, [1, 20]);
    service.serve(10, 2000);
    assert_eq!(service.last.hold, Some(Hold::AtMax(200)));
}

#[test]
fn tasks_that_crash_or_cannot_be_placed_limit_the_count_to_twice_the_ready_ones() {
    for metric in [ScaleMetric::Concurrency, ScaleMetric::Query] {
        for (ready, most) in [(0, 1), (5, 10)] {
            let mut service = Service::new(ready, 1 << 40, json!({"min": 0, "concurrency": 1}));
            service.run(600, |it| {
                vec![Reading::exact(metric, (it.now.0 - 100_000) / 2, 1000)]
            });
            assert_eq!(service.tasks.len(), most);
            assert_eq!(service.last.hold, Some(Hold::WaitingForTasks(ready as u32)));
        }
    }
}

#[test]
fn start_up_load_adds_no_tasks_but_real_load_does() {
    let usage =
        |load: u64| move |age: u64, ready: u64| if age < 20_000 { 4000 } else { load / ready };
    let mut service = Service::new(1, 500, json!({"cpu": "50%"}));
    service.tasks = vec![service.now];
    service.compute(10, usage(100));
    assert_eq!(service.last.hold, Some(Hold::Uncertain(ScaleMetric::Cpu)));
    service.compute(12, usage(100));
    service.compute(1, usage(5000));
    assert_eq!(service.counts, [10]);
    service.compute(120, usage(5000));
    assert_eq!(service.counts, [10]);
}

#[test]
fn start_up_load_after_a_quiet_moment_does_not_compound() {
    let mut service = Service::new(1, 500, json!({"cpu": "50%"}));
    service.tasks = vec![service.now];
    service.compute(90, |age, _| {
        if (2000..20_000).contains(&age) {
            1000
        } else {
            0
        }
    });
    assert_eq!(service.counts, [2, 1]);
}

#[test]
fn the_idle_usage_of_a_surge_task_or_of_the_last_task_is_not_load() {
    let mut service = Service::new(2, 0, json!({"min": 0, "cpu": "50%", "concurrency": 1}));
    service.surge = Some(service.now);
    service.compute(120, |_, _| 450);
    service.surge = None;
    service.compute(15, |_, _| 10);
    assert_eq!(service.counts, [0]);
}

#[test]
fn a_missing_metric_holds_the_count_while_another_can_raise_it() {
    let mut service = Service::new(5, 0, json!({"concurrency": 1}));
    let missing = Reading::unknown(ScaleMetric::Query).with_error(Some("NaN".to_owned()));
    for in_flight in [0, 8, 0] {
        service.run(100, |it| {
            [it.report(in_flight, 0), vec![missing.clone()]].concat()
        });
    }
    assert_eq!(service.last.missing.as_deref(), Some("query: NaN"));
    service.serve(14, 0);
    assert_eq!(service.counts, [8]);
}

#[test]
fn tasks_on_an_unreachable_node_are_made_up_for_once() {
    for (count, unreachable) in [(1, 1), (6, 2)] {
        let mut service = Service::new(count as usize, 500, json!({"concurrency": 1}));
        service.unreachable = unreachable;
        service.serve(30, count.into());
        let missing = Reading::unknown(ScaleMetric::Concurrency);
        service.run(60, |_| vec![missing.clone()]);
        service.unreachable = 0;
        service.serve(60, count.into());
        assert_eq!(service.counts, [count + unreachable, count]);
    }
}

#[test]
fn reports_add_up_over_proxies_but_not_when_one_proxys_arrive_together() {
    let Service {
        mut traffic,
        policy,
        now,
        ..
    } = Service::new(1, 0, json!({"concurrency": 1, "requestsPerSecond": 10}));
    for agent in [1, 2].repeat(40) {
        traffic.record(now, AgentId(agent), Millis(STEP), load(3, 25));
    }
    let values = Vec::from_iter(traffic.read(now, &policy).iter().map(|it| it.value));
    assert_eq!(values, [Some(6000), Some(199_800)]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(48) })]

    #[test]
    fn a_steady_load_settles_at_the_count_that_it_needs(
        (rate, target, count, start_up) in (1..50_u64, 1..20_u64, 0..100_usize, 0..5000_u64),
        metric in prop_oneof![Just("concurrency"), Just("requestsPerSecond")],
    ) {
        let mut service = Service::new(count, start_up, json!({"min": 0, metric: target}));
        service.serve(90, rate);
        service.counts.clear();
        service.serve(60, rate);
        prop_assert!(service.counts.is_empty());
        let capacity = service.tasks.len() as u64 * target;
        prop_assert!(capacity * 103 >= rate * 100 && capacity < rate + target, "{}", capacity);
    }

    #[test]
    fn a_load_that_oscillates_within_the_window_never_scales_down(period in prop::collection::vec(0..500_u64, 1..60)) {
        let mut service = Service::new(1, 250, json!({"concurrency": 5}));
        let mut loads = period.iter().cycle();
        service.run(120, |it| it.report(*loads.next().unwrap(), 0));
        prop_assert!(service.counts.is_sorted(), "{:?}", service.counts);
    }

    #[test]
    fn the_count_stays_in_bounds_and_drops_only_after_a_whole_observed_window(
        phases in prop::collection::vec((1..25_u64, prop_oneof![4 => 0..80_u64, 1 => Just(u64::MAX)], 0..6_u8), 1..20),
        start_up in 0..8000_u64,
    ) {
        let mut service = Service::new(50, start_up, json!({"min": 2, "concurrency": 1, "requestsPerSecond": 1}));
        let mut held_at = service.now;
        for (seconds, in_flight, fault) in phases {
            match fault {
                0 => service.scaler = Scaler::default(),
                1 => service.now.0 += 60_000,
                _ => {}
            }
            held_at = if fault < 2 { service.now } else { held_at };
            for _ in 0..seconds {
                let (before, began) = (service.tasks.len(), service.now);
                service.run(1, |it| it.report(in_flight, in_flight / 4));
                let after = service.tasks.len();
                prop_assert!((2..=100).contains(&after));
                prop_assert!(after >= before || service.now.since(held_at) >= Millis(15_000));
                held_at = if after > before || in_flight == u64::MAX { began } else { held_at };
            }
        }
    }
}
