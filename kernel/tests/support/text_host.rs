//! A fake sandbox whose components are text, and frameworks made of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use kelson_kernel::Kernel;
use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{Digest, Revision, WorkloadId};
use kelson_model::object::{DesiredObject, Lifecycle, ObjectKey, Origin};
use kelson_model::principal::Principal;
use kelson_model::request::{Accept, Request, Stage, Submission};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{
    ComponentLoadError, Demand, ForkTurns, Offer, Op, Operation, Placement, Problem, SchedulerHost,
    SeatId, TurnError, TurnOutcome, TurnRequest,
};
use kelson_state::Reply;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::NoFork;

/// A sandbox whose components are text: `describe NAME BYTES` defines a kind with a schema of that
/// size, `fail NAME BYTES` cannot be loaded, and `hang NAME BYTES` compiles until the test releases
/// it, if the test blocks it at all. Their schedulers demand one task of each workload, and launch
/// it on the first offer. `autoscale NAME BYTES` defines a kind that can be autoscaled, whose
/// workloads get no task while `instances` is 0.
#[derive(Default)]
pub(crate) struct TextHost {
    pub(crate) hanging: Mutex<Option<Receiver<()>>>,
    /// The components that are loaded.
    pub(crate) loaded: Mutex<BTreeSet<Digest>>,
    /// Whether all turns abort.
    pub(crate) is_broken: AtomicBool,
    /// Whether it takes turns on forks as it does others; else they do nothing.
    pub(crate) has_forks: bool,
    /// Whose turns there were, and the workloads that each was shown as changed.
    pub(crate) turns: Mutex<Vec<(SeatId, Vec<WorkloadId>)>>,
}

impl SchedulerHost for TextHost {
    fn load(
        &self,
        digest: &Digest,
        content: &[u8],
        _: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        let words = String::from_utf8(content.to_vec()).unwrap();
        let mut words = words.split(' ');
        let (verb, name) = (words.next().unwrap(), words.next().unwrap());
        let text = "x".repeat(words.next().unwrap().parse().unwrap());
        if verb == "hang" {
            let hanging = self.hanging.lock().take();
            let _ = hanging.map(|hanging| hanging.recv());
        }
        if verb == "fail" {
            return Err(ComponentLoadError::BadDescription(text));
        }
        self.loaded.lock().insert(digest.clone());
        Ok(Description {
            name: name.to_lowercase(),
            version: "1".to_owned(),
            kinds: vec![KindDescription {
                kind: name.to_owned(),
                schema: match verb {
                    "autoscale" => json!({"x-kelson-autoscale": true}),
                    _ => json!({"description": text}),
                },
                templates: vec![String::new()],
                count: (verb == "autoscale").then(|| "/instances".to_owned()),
            }],
            config_schema: None,
        })
    }
    fn unload(&self, component: &Digest) {
        self.loaded.lock().remove(component);
    }
    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnError> {
        Ok(Vec::new())
    }
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        if self.is_broken.load(Ordering::Relaxed) {
            let message = "it is broken".to_owned();
            return Err(TurnError::Failed {
                call: "turn",
                message,
            });
        }
        let changed = request.changed.workloads.iter();
        let turn = (request.seat.clone(), changed.map(|row| row.id).collect());
        self.turns.lock().push(turn);
        let rows = request.view.all_rows();
        let launch = |offer: &Offer| Operation {
            group: 0,
            op: Op::Launch {
                workload: offer.workload,
                generation: offer.generation,
                template: offer.template,
                slot: 0,
                agent: offer.agent,
                environment: BTreeMap::new(),
                resources: BTreeMap::new(),
            },
        };
        let offered = request.offers.iter().map(|offer| offer.workload);
        let served = rows.tasks.iter().map(|task| task.workload).chain(offered);
        let served: BTreeSet<WorkloadId> = served.collect();
        let wanting = rows
            .workloads
            .iter()
            .filter(|row| !served.contains(&row.id))
            .filter(|row| {
                !request
                    .view
                    .spec(row.id, row.generation)
                    .is_some_and(|it| it.contains("\"instances\":0"))
            });
        let demand = wanting.map(|row| Demand {
            key: row.id.0,
            workload: row.id,
            generation: row.generation,
            template: 0,
            count: 1,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: false,
        });
        Ok(TurnOutcome {
            operations: request.offers.iter().map(launch).collect(),
            demand: Some(demand.collect()),
            ..TurnOutcome::default()
        })
    }
    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnError> {
        Ok(String::new())
    }
    fn drop_instance(&self, _: &SeatId) {}
    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        match self.has_forks {
            true => Box::new(Fork(self)),
            false => Box::new(NoFork),
        }
    }
}

struct Fork<'a>(&'a TextHost);

impl ForkTurns for Fork<'_> {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        self.0.turn(request)
    }
}

/// A Framework object whose component is this text.
pub(crate) async fn framework(
    kernel: &Kernel,
    name: &str,
    component: &str,
    config: Value,
) -> DesiredObject {
    let digest = kernel.put_blob(component.into()).await.unwrap();
    let spec = json!({"component": {"path": "x.wasm"}, "digest": digest, "config": config});
    desired(key("Framework", name), spec)
}

/// An object of a kind that such a framework brings.
pub(crate) fn workload(key: ObjectKey) -> DesiredObject {
    let resources = json!({"cpus": "0.001", "memory": "1Ki", "disk": "0"});
    let spec = json!({"run": {"command": "true"}, "resources": resources});
    desired(key, spec)
}

/// Names an object beside those frameworks.
pub(crate) fn key(kind: &str, name: &str) -> ObjectKey {
    ObjectKey::new(kind, "data".parse().unwrap(), name)
}

fn desired(key: ObjectKey, spec: Value) -> DesiredObject {
    let origin = Origin {
        file: format!("{}.yaml", key.name),
        line: 1,
        column: None,
    };
    DesiredObject {
        key,
        labels: Default::default(),
        lifecycle: Lifecycle::default(),
        spec: spec.into(),
        origin,
        written: None,
        commits: Vec::new(),
    }
}

/// Accepts each as a part of its own.
pub(crate) async fn accept(kernel: &Kernel, objects: Vec<DesiredObject>) {
    accept_in_parts(kernel, objects, 1).await;
}

/// Accepts a revision whose parts have `size` objects.
pub(crate) async fn accept_in_parts(kernel: &Kernel, objects: Vec<DesiredObject>, size: usize) {
    let state = kernel.state();
    let revision: Revision = format!("{:040x}", state.index.0).parse().unwrap();
    let source = state.sources.get("dev");
    let count = u32::try_from(objects.len()).unwrap();
    let mut requests: Vec<Request> = (0..)
        .zip(objects.chunks(size))
        .map(|(part, objects)| {
            Request::Stage(Stage {
                source: "dev".to_owned(),
                revision: revision.clone(),
                part,
                objects: objects.to_vec(),
                prune: Vec::new(),
            })
        })
        .collect();
    requests.push(Request::Accept(Accept {
        source: "dev".to_owned(),
        revision: revision.clone(),
        previous: source.and_then(|source| source.applied.clone()),
        parts: u32::try_from(objects.len().div_ceil(size)).unwrap(),
        prune: Vec::new(),
        going: 0,
        released: Vec::new(),
        hands: None,
        consent: None,
        transfers: 0,
        unfinished: None,
        objects: count,
    }));
    for (sequence, request) in (1..).zip(requests) {
        let reply = kernel
            .submit(Submission {
                client: format!("test-{}", state.index),
                sequence,
                since: ClusterTime(0),
                principal: Principal::new("somebody", "test"),
                request,
            })
            .await
            .unwrap();
        assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    }
}
