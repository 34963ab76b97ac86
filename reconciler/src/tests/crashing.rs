//! Drift over any history of commits, hands and crashes of the loop.

use kelson_model::drift::DriftState;
use kelson_model::time::WallTime;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::clocked::Clocked;
use super::kernel::Mishap;
use super::stand::manifest;
use crate::sync::retry::Trouble;

/// The Services, with what their manifests say of drift.
const SERVICES: [(&str, &str); 2] = [("web", ""), ("api", ", lifecycle: {drift: report}")];

#[derive(Debug, Clone)]
enum Event {
    Commit(usize),
    Hand(usize),
    /// So many passes are made, and one more, in which the loop may die at a request. It is dropped
    /// either way; if it has made no such request, a later one dies there.
    Crash(usize, &'static str, Mishap),
    Rest,
}

fn event() -> impl Strategy<Value = Event> {
    let request = prop::sample::select(vec!["drift", "stage", "accept", "report"]);
    let mishap = prop::sample::select(vec![Mishap::Lost, Mishap::AnswerLost]);
    let crash = (0..3_usize, request, mishap);
    prop_oneof![
        2 => (0..2_usize).prop_map(Event::Commit),
        3 => (0..2_usize).prop_map(Event::Hand),
        3 => crash.prop_map(|(passes, request, mishap)| Event::Crash(passes, request, mishap)),
        1 => Just(Event::Rest),
    ]
}

/// No number of instances comes twice, so that each tells where it is from.
struct History {
    it: Clocked,
    committed: [u32; 2],
    /// What a hand has set, as long as the kernel has it.
    standing: [Option<u32>; 2],
    /// All that hands have set.
    set: Vec<(&'static str, Value)>,
}

impl History {
    async fn new() -> Self {
        let mut history = Self {
            it: Clocked::new().await,
            committed: [1, 1],
            standing: [None, None],
            set: Vec::new(),
        };
        history.commit(1, 2);
        history.rest().await;
        history
    }

    fn commit(&mut self, which: usize, instances: u32) {
        let (name, metadata) = SERVICES[which];
        let text = manifest(name, instances, metadata);
        self.it.stand.commit(&[(format!("{name}.yaml"), text)]);
        self.committed[which] = instances;
    }

    fn hand(&mut self, which: usize, instances: u32) {
        let (name, _) = SERVICES[which];
        self.it
            .stand
            .kernel
            .set(name, "/instances", json!(instances));
        self.standing[which] = Some(instances);
        self.set.push((name, json!(instances)));
    }

    /// One pass, and what holds after any, also one that is cut off. Says whether more is to do.
    async fn pass(&mut self) -> bool {
        // So late that nothing is put back only after a pause.
        self.it.now = WallTime(self.it.now.0 + 3_600_000);
        let goes_on = match self.it.pass().await {
            Ok(has_written) => has_written,
            Err(trouble) => {
                assert!(matches!(trouble, Trouble::Port(_)), "{trouble:?}");
                self.it.begin_anew();
                true
            }
        };
        let ledger = self.it.stand.kernel.look(|state| state.ledger.clone());
        let mut told: Vec<(&str, Value)> = Vec::new();
        for item in &ledger {
            let one = (&*item.object.name, item.fields[0].live.clone());
            let is_true = self.set.iter().any(|it| it.0 == one.0 && it.1 == one.1);
            assert!(is_true && item.fields.len() == 1, "false drift: {item:?}");
            assert!(!told.contains(&one), "told twice: {ledger:?}");
            told.push(one);
        }
        for (standing, (name, _)) in self.standing.iter_mut().zip(SERVICES) {
            if let Some(gone) = standing.take_if(|set| !self.it.has(name, *set)) {
                let is_told = told.contains(&(name, json!(gone)));
                assert!(is_told, "{gone} of {name} was missed: {ledger:?}");
            }
        }
        goes_on
    }

    /// Passes until nothing is to do. Then git's word is in force, but for what is only reported.
    async fn rest(&mut self) {
        let mut passes = 0;
        while self.pass().await {
            passes += 1;
            assert!(passes < 60, "the loop does not come to rest");
        }
        let ([web, api], hand) = (self.committed, self.standing[1]);
        assert!(self.it.has("web", web) && self.it.has("api", hand.unwrap_or(api)));
        let ledger = self.it.stand.kernel.look(|state| state.ledger.clone());
        let open = ledger.iter().filter(|it| it.state == DriftState::Open);
        let open = open.map(|it| json!([it.fields[0].desired, it.fields[0].live]));
        let expected = Vec::from_iter(hand.map(|hand| json!([api, hand])));
        assert_eq!(open.collect::<Vec<_>>(), expected);
    }
}

async fn live_through(events: Vec<Event>) {
    let mut history = History::new().await;
    for (instances, event) in (3_u32..).zip(events) {
        match event {
            Event::Commit(which) => history.commit(which, instances),
            Event::Hand(which) => history.hand(which, instances),
            Event::Crash(passes, request, mishap) => {
                for _ in 0..passes {
                    history.pass().await;
                }
                history.it.stand.kernel.mishap(request, mishap);
                history.pass().await;
                history.it.begin_anew();
            }
            Event::Rest => history.rest().await,
        }
    }
    history.rest().await;
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn wherever_the_loop_dies_no_drift_is_false_and_none_is_missed_or_told_twice(
        events in prop::collection::vec(event(), 8..20),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(live_through(events));
    }
}
