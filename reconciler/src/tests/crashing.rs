//! A property test of drift over random sequences of commits, manual changes and loop crashes.

use kelson_model::drift::DriftState;
use kelson_model::time::WallTime;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::fake_kernel::InjectedFailure;
use super::harness::manifest;
use super::stepped_loop::SteppedLoop;
use crate::sync::retry::PassError;

/// The Services, with their drift policies.
const SERVICES: [(&str, &str); 2] = [("web", ""), ("api", ", lifecycle: {drift: report}")];

#[derive(Debug, Clone)]
enum Event {
    Commit(usize),
    Hand(usize),
    /// Runs this many passes, then one in which the loop may crash at a request. The loop is
    /// dropped either way. If it made no such request, a later loop crashes there.
    Crash(usize, &'static str, InjectedFailure),
    Rest,
}

fn event() -> impl Strategy<Value = Event> {
    let request = prop::sample::select(vec!["drift", "stage", "accept", "report"]);
    let mishap = prop::sample::select(vec![InjectedFailure::Lost, InjectedFailure::AnswerLost]);
    let crash = (0..3_usize, request, mishap);
    prop_oneof![
        2 => (0..2_usize).prop_map(Event::Commit),
        3 => (0..2_usize).prop_map(Event::Hand),
        3 => crash.prop_map(|(passes, request, mishap)| Event::Crash(passes, request, mishap)),
        1 => Just(Event::Rest),
    ]
}

/// Instance counts are unique, so each identifies the change that set it.
struct History {
    it: SteppedLoop,
    committed: [u32; 2],
    /// The manual values that the kernel still has.
    standing: [Option<u32>; 2],
    /// All values that were ever set manually.
    set: Vec<(&'static str, Value)>,
}

impl History {
    async fn new() -> Self {
        let mut history = Self {
            it: SteppedLoop::new().await,
            committed: [1, 1],
            standing: [None, None],
            set: Vec::new(),
        };
        history.commit(1, 2);
        history.settle().await;
        history
    }

    fn commit(&mut self, which: usize, instances: u32) {
        let (name, metadata) = SERVICES[which];
        let text = manifest(name, instances, metadata);
        self.it.stand.commit(&[(format!("{name}.yaml"), text)]);
        self.committed[which] = instances;
    }

    fn change_manually(&mut self, which: usize, instances: u32) {
        let (name, _) = SERVICES[which];
        self.it
            .stand
            .kernel
            .set(name, "/instances", json!(instances));
        self.standing[which] = Some(instances);
        self.set.push((name, json!(instances)));
    }

    /// Runs one pass and checks the invariants, even if it is interrupted. Returns whether work
    /// remains.
    async fn pass(&mut self) -> bool {
        // Advance far enough that no revert is backing off.
        self.it.now = WallTime(self.it.now.0 + 3_600_000);
        let continues = match self.it.pass().await {
            Ok(has_written) => has_written,
            Err(trouble) => {
                assert!(matches!(trouble, PassError::Port(_)), "{trouble:?}");
                self.it.restart();
                true
            }
        };
        let ledger = self.it.stand.kernel.inspect(|state| state.ledger.clone());
        let mut reported: Vec<(&str, Value)> = Vec::new();
        for item in &ledger {
            let one = (&*item.object.name, item.fields[0].live.clone());
            let is_true = self.set.iter().any(|it| it.0 == one.0 && it.1 == one.1);
            assert!(is_true && item.fields.len() == 1, "false drift: {item:?}");
            assert!(!reported.contains(&one), "told twice: {ledger:?}");
            reported.push(one);
        }
        for (standing, (name, _)) in self.standing.iter_mut().zip(SERVICES) {
            if let Some(gone) = standing.take_if(|set| !self.it.has(name, *set)) {
                let is_reported = reported.contains(&(name, json!(gone)));
                assert!(is_reported, "{gone} of {name} was missed: {ledger:?}");
            }
        }
        continues
    }

    /// Runs passes until idle. The cluster then matches git, except for drift that is only
    /// reported.
    async fn settle(&mut self) {
        let mut passes = 0;
        while self.pass().await {
            passes += 1;
            assert!(passes < 60, "the loop does not come to rest");
        }
        let ([web, api], change_manually) = (self.committed, self.standing[1]);
        assert!(self.it.has("web", web) && self.it.has("api", change_manually.unwrap_or(api)));
        let ledger = self.it.stand.kernel.inspect(|state| state.ledger.clone());
        let open = ledger.iter().filter(|it| it.state == DriftState::Open);
        let open = open.map(|it| json!([it.fields[0].desired, it.fields[0].live]));
        let expected =
            Vec::from_iter(change_manually.map(|change_manually| json!([api, change_manually])));
        assert_eq!(open.collect::<Vec<_>>(), expected);
    }
}

async fn run_events(events: Vec<Event>) {
    let mut history = History::new().await;
    for (instances, event) in (3_u32..).zip(events) {
        match event {
            Event::Commit(which) => history.commit(which, instances),
            Event::Hand(which) => history.change_manually(which, instances),
            Event::Crash(passes, request, mishap) => {
                for _ in 0..passes {
                    history.pass().await;
                }
                history.it.stand.kernel.inject_failure(request, mishap);
                history.pass().await;
                history.it.restart();
            }
            Event::Rest => history.settle().await,
        }
    }
    history.settle().await;
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn drift_is_never_false_missed_or_duplicated_across_crashes(
        events in prop::collection::vec(event(), 8..20),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(run_events(events));
    }
}
