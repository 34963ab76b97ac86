//! Tracks task assignments and discards duplicate or stale orders from the kernel.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;

use crate::launch::TaskOrder;

/// Maximum number of tombstones. They keep a late order from restarting a forgotten task.
const MAX_TOMBSTONES: usize = 4096;

/// The desired state of one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Run the task.
    Run(Box<TaskOrder>),
    /// Keep the task if it exists, but never start it.
    Keep,
    /// Stop the task.
    Stop {
        /// The protocol's keyword for the stop reason.
        reason: String,
        /// Replaces the default of `stop.drain`.
        default_drain: Option<Millis>,
    },
    /// The kernel has recorded the exit, so the task's files may be deleted.
    Forget,
    /// An order to run that could not be decoded.
    Invalid {
        /// The decoding error.
        reason: String,
    },
}

/// A batch of orders from the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// All assigned tasks, if this batch completes a full list.
    pub listed: Option<BTreeSet<TaskId>>,
    /// Task, generation, order.
    pub orders: Vec<(TaskId, u64, Order)>,
}

/// The action that a batch requires for one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Start it: it was never started before.
    Start(Box<TaskOrder>),
    /// Keep it running under a newer order.
    Update(Box<TaskOrder>),
    /// Stop it.
    Stop {
        /// The task.
        task: TaskId,
        /// The stop reason.
        reason: String,
        /// Replaces the default of `stop.drain`.
        default_drain: Option<Millis>,
    },
    /// Report it as failed, because its order is invalid.
    Refuse {
        /// The task.
        task: TaskId,
        /// What is wrong with the order.
        reason: String,
    },
    /// Report it as lost, because this agent does not have it.
    Unknown {
        /// The task.
        task: TaskId,
    },
    /// Kill it if it is still running, then delete its files.
    Forget {
        /// The task.
        task: TaskId,
    },
    /// The kernel no longer lists it: stop it, and delete its files once the exit is acknowledged.
    Omitted {
        /// The task.
        task: TaskId,
    },
}

/// The tasks assigned to this agent, with their generations.
///
/// *Guarantees*: a task is started at most once, even if orders are duplicated, reordered or
/// replayed; an order with a stale generation is ignored; after a full list, only the tasks in it
/// may run.
#[derive(Debug, Clone, Default)]
pub struct Assignments {
    generations: BTreeMap<TaskId, u64>,
    forgotten: BTreeSet<TaskId>,
    forgotten_order: VecDeque<TaskId>,
}

impl Assignments {
    /// Creates an empty set of assignments.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adopts a task from a previous run of the agent.
    pub fn adopt(&mut self, task: TaskId, generation: u64) {
        self.generations.insert(task, generation);
    }

    /// Whether the task is assigned to this agent.
    pub fn contains(&self, task: TaskId) -> bool {
        self.generations.contains_key(&task)
    }

    /// Applies a batch and returns the decisions in batch order.
    pub fn apply(&mut self, batch: Batch) -> Vec<Decision> {
        let mut decisions = Vec::new();
        for (task, generation, order) in batch.orders {
            if let Some(decision) = self.decide(task, generation, order) {
                decisions.push(decision);
            }
        }
        if let Some(listed) = batch.listed {
            let omitted = self
                .generations
                .keys()
                .filter(|task| !listed.contains(*task));
            decisions.extend(omitted.map(|task| Decision::Omitted { task: *task }));
        }
        decisions
    }

    fn decide(&mut self, task: TaskId, generation: u64, order: Order) -> Option<Decision> {
        let held = self.generations.get(&task).copied();
        if held.is_some_and(|held| generation < held) || self.forgotten.contains(&task) {
            return None;
        }
        match (order, held) {
            (Order::Run(order), None) => {
                self.generations.insert(task, generation);
                Some(Decision::Start(order))
            }
            (Order::Run(order), Some(held)) => {
                self.generations.insert(task, generation);
                (generation > held).then_some(Decision::Update(order))
            }
            (Order::Invalid { reason }, None) => {
                self.generations.insert(task, generation);
                Some(Decision::Refuse { task, reason })
            }
            (Order::Invalid { .. } | Order::Keep, Some(_)) => None,
            (
                Order::Stop {
                    reason,
                    default_drain,
                },
                Some(_),
            ) => {
                self.generations.insert(task, generation);
                Some(Decision::Stop {
                    task,
                    reason,
                    default_drain,
                })
            }
            (Order::Stop { .. } | Order::Keep, None) => Some(Decision::Unknown { task }),
            (Order::Forget, Some(_)) => {
                self.forget(task);
                Some(Decision::Forget { task })
            }
            (Order::Forget, None) => None,
        }
    }

    /// Drops a task whose exit the kernel has recorded.
    pub fn forget(&mut self, task: TaskId) {
        self.generations.remove(&task);
        if self.forgotten.insert(task) {
            self.forgotten_order.push_back(task);
        }
        if self.forgotten_order.len() > MAX_TOMBSTONES
            && let Some(oldest) = self.forgotten_order.pop_front()
        {
            self.forgotten.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::template::TaskTemplate;
    use proptest::prelude::*;

    fn run(task: u64, generation: u64) -> (TaskId, u64, Order) {
        let template =
            TaskTemplate::from_spec(&serde_json::json!({"run": {"command": "true"}}), "").unwrap();
        let order = TaskOrder {
            task: TaskId(task),
            generation,
            name: String::new(),
            namespace: "default".to_owned(),
            kind: "Service".to_owned(),
            workload: "web".to_owned(),
            template,
            ports: BTreeMap::new(),
            environment: BTreeMap::new(),
            devices: BTreeMap::new(),
            enforce_drift: true,
            forbids_root: false,
            workload_generation: None,
            task_address: None,
            readiness_port: None,
            copy_of: None,
            priority: Default::default(),
            restart: None,
            volumes: Vec::new(),
        };
        (TaskId(task), generation, Order::Run(Box::new(order)))
    }

    fn stop(task: u64, generation: u64) -> (TaskId, u64, Order) {
        (
            TaskId(task),
            generation,
            Order::Stop {
                reason: "byHand".to_owned(),
                default_drain: None,
            },
        )
    }

    fn batch(is_full: bool, orders: Vec<(TaskId, u64, Order)>) -> Batch {
        let all = orders.iter().map(|(task, ..)| *task).collect();
        Batch {
            listed: is_full.then_some(all),
            orders,
        }
    }

    #[test]
    fn a_repeated_order_starts_nothing() {
        let mut held = Assignments::new();
        assert!(matches!(
            held.apply(batch(true, vec![run(1, 1)])).as_slice(),
            [Decision::Start(_)]
        ));
        assert!(held.apply(batch(true, vec![run(1, 1)])).is_empty());
        assert!(matches!(
            held.apply(batch(false, vec![run(1, 2)])).as_slice(),
            [Decision::Update(_)]
        ));
    }

    #[test]
    fn an_older_generation_is_ignored() {
        let mut held = Assignments::new();
        held.apply(batch(true, vec![run(1, 5)]));
        assert!(held.apply(batch(false, vec![stop(1, 4)])).is_empty());
        assert!(matches!(
            held.apply(batch(false, vec![stop(1, 6)])).as_slice(),
            [Decision::Stop { .. }]
        ));
    }

    #[test]
    fn only_a_full_batch_stops_omitted_tasks() {
        let mut held = Assignments::new();
        held.adopt(TaskId(1), 1);
        held.adopt(TaskId(2), 1);
        assert!(held.apply(batch(false, vec![run(1, 1)])).is_empty());
        assert_eq!(
            held.apply(batch(true, vec![run(1, 1)])),
            [Decision::Omitted { task: TaskId(2) }]
        );
    }

    #[test]
    fn a_forgotten_task_never_comes_back() {
        let mut held = Assignments::new();
        held.apply(batch(true, vec![run(1, 1)]));
        assert_eq!(
            held.apply(batch(false, vec![(TaskId(1), 2, Order::Forget)])),
            [Decision::Forget { task: TaskId(1) }]
        );
        assert!(held.apply(batch(false, vec![run(1, 3)])).is_empty());
        assert_eq!(
            held.apply(batch(false, vec![stop(9, 1)])),
            [Decision::Unknown { task: TaskId(9) }]
        );
    }

    proptest! {
        #[test]
        fn no_task_is_started_twice(steps in prop::collection::vec((0u64..4, 0u64..4, 0u8..3, any::<bool>()), 0..60)) {
            let mut held = Assignments::new();
            let mut started = BTreeSet::new();
            for (task, generation, kind, is_full) in steps {
                let order = match kind {
                    0 => run(task, generation),
                    1 => stop(task, generation),
                    _ => (TaskId(task), generation, Order::Forget),
                };
                for decision in held.apply(batch(is_full, vec![order])) {
                    if let Decision::Start(order) = decision {
                        prop_assert!(started.insert(order.task));
                    }
                }
            }
        }
    }
}
