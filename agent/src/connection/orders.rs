//! Decodes the kernel's assignments into the core's orders.

use std::collections::{BTreeMap, BTreeSet};

use kelson_agent_core::{Batch, Order, TaskOrder, VolumeOrder};
use kelson_model::id::TaskId;
use kelson_model::limits::MaxLimits;
use kelson_model::quantity::Millis;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::template::TaskTemplate;
use kelson_model::volume::VolumeLabel;
use kelson_proto::ConvertError;
use kelson_proto::v1::{self, assignment};

/// Decodes orders, and collects the task IDs of a full list in progress.
#[derive(Debug, Default)]
pub(super) struct OrderReader {
    listed: Option<BTreeSet<TaskId>>,
}

impl OrderReader {
    /// Begins a full list, discarding any incomplete one.
    pub(super) fn begin_list(&mut self) {
        self.listed = Some(BTreeSet::new());
    }

    /// Decodes assignments, within a full list or outside one.
    pub(super) fn read(&mut self, assignments: v1::Assignments) -> Batch {
        if let Some(listed) = &mut self.listed {
            listed.extend(assignments.tasks.iter().map(|one| TaskId(one.task)));
            listed.extend(assignments.unchanged.iter().copied().map(TaskId));
        }
        read_batch(assignments)
    }

    /// Completes the list. Has no effect if none was begun.
    pub(super) fn end_list(&mut self) -> Batch {
        Batch {
            listed: self.listed.take(),
            orders: Vec::new(),
        }
    }
}

/// Decodes a batch. An invalid order does not affect the others.
fn read_batch(assignments: v1::Assignments) -> Batch {
    let mut previous = None;
    let orders = assignments.tasks.into_iter().filter_map(|assignment| {
        let task = TaskId(assignment.task);
        let order = match assignment.order? {
            assignment::Order::Run(spec) => {
                let spec = fill_shared_fields(spec, &mut previous);
                read_run(task, assignment.generation, spec)
            }
            assignment::Order::Stop(stop) => Order::Stop {
                reason: stop.reason,
                default_drain: stop.default_drain_millis.map(Millis),
            },
            assignment::Order::Forget(v1::Forget {}) => Order::Forget,
            assignment::Order::Keep(v1::Keep {}) => Order::Keep,
        };
        Some((task, assignment.generation, order))
    });
    Batch {
        listed: None,
        orders: orders.collect(),
    }
}

/// Fills in the fields that were omitted because the previous run order has them.
fn fill_shared_fields(spec: v1::TaskSpec, previous: &mut Option<v1::TaskSpec>) -> v1::TaskSpec {
    if !spec.workload.is_empty() {
        *previous = Some(spec.clone());
        return spec;
    }
    let Some(previous) = previous else {
        return spec;
    };
    v1::TaskSpec {
        namespace: previous.namespace.clone(),
        kind: previous.kind.clone(),
        workload: previous.workload.clone(),
        workload_generation: previous.workload_generation,
        template_json: previous.template_json.clone(),
        ..spec
    }
}

/// Decodes the order to run a task.
pub(crate) fn read_run(task: TaskId, generation: u64, spec: v1::TaskSpec) -> Order {
    let mut template: TaskTemplate = match serde_json::from_str(&spec.template_json) {
        Ok(template) => template,
        Err(error) => {
            let reason = format!("its template cannot be read: {error}");
            return Order::Invalid { reason };
        }
    };
    let granted = spec.resources.into_iter().collect();
    template.resources = template.resources.capped_at(&granted);
    template.limits = template.limits.capped_at(MaxLimits {
        memory: spec.max_memory_bytes.map(Bytes),
        cpus: spec.max_milli_cpus.map(MilliCpus),
    });
    let mut ports = BTreeMap::new();
    for (name, number) in spec.ports {
        let Ok(number) = u16::try_from(number) else {
            let reason = format!("its port '{name}' is out of range: {number}");
            return Order::Invalid { reason };
        };
        ports.insert(name, number);
    }
    let volumes: Result<Vec<VolumeOrder>, _> = spec.volumes.into_iter().map(read_volume).collect();
    let volumes = match volumes {
        Ok(volumes) => volumes,
        Err(error) => {
            let reason = format!("its volumes cannot be read: {error}");
            return Order::Invalid { reason };
        }
    };
    Order::Run(Box::new(TaskOrder {
        task,
        generation,
        name: spec.name,
        namespace: spec.namespace,
        kind: spec.kind,
        workload: spec.workload,
        workload_generation: Some(spec.workload_generation).filter(|it| *it > 0),
        template,
        ports,
        environment: spec.environment.into_iter().collect(),
        devices: spec
            .devices
            .into_iter()
            .map(|(resource, devices)| (resource, devices.ids))
            .collect(),
        enforce_drift: spec.enforce_drift,
        forbids_root: spec.forbids_root,
        task_address: spec.task_address.parse().ok(),
        priority: spec.priority.try_into().unwrap_or_default(),
        readiness_port: spec.readiness_port,
        copy_of: None,
        restart: spec.restart.map(Into::into),
        volumes,
    }))
}

fn read_volume(volume: v1::TaskVolume) -> Result<VolumeOrder, ConvertError> {
    let label = volume.volume.ok_or(ConvertError::Missing("volume"))?;
    Ok(VolumeOrder {
        label: VolumeLabel::try_from(label)?,
        is_new: volume.new,
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_invalid_order_does_not_affect_the_others() {
        let run = |task, template_json: &str, port| v1::Assignment {
            task,
            generation: 1,
            order: Some(assignment::Order::Run(v1::TaskSpec {
                template_json: template_json.to_owned(),
                ports: [("http".to_owned(), port)].into_iter().collect(),
                ..v1::TaskSpec::default()
            })),
        };
        let batch = read_batch(v1::Assignments {
            tasks: vec![
                run(1, "{}", 1),
                run(2, r#"{"run":{"command":"true"}}"#, 70_000),
                run(3, r#"{"run":{"command":"true"}}"#, 80),
            ],
            ..v1::Assignments::default()
        });
        let kinds: Vec<&str> = batch
            .orders
            .iter()
            .map(|(_, _, order)| match order {
                Order::Run(_) => "run",
                Order::Invalid { .. } => "invalid",
                Order::Stop { .. } | Order::Keep | Order::Forget => "other",
            })
            .collect();
        assert_eq!(kinds, ["invalid", "invalid", "run"]);
    }

    #[test]
    fn fields_shared_within_a_workload_are_sent_once() {
        let run = |task: u64, workload: &str, template_json: &str| v1::Assignment {
            task,
            generation: 1,
            order: Some(assignment::Order::Run(v1::TaskSpec {
                name: format!("task {task}"),
                workload: workload.to_owned(),
                template_json: template_json.to_owned(),
                ..v1::TaskSpec::default()
            })),
        };
        let (one, other) = (
            r#"{"run":{"command":"one"}}"#,
            r#"{"run":{"command":"other"}}"#,
        );
        let tasks = vec![
            run(1, "web", one),
            run(2, "", ""),
            run(3, "db", other),
            run(4, "", ""),
        ];
        let batch = read_batch(v1::Assignments {
            tasks,
            ..v1::Assignments::default()
        });
        let read = batch.orders.iter().map(|(_, _, order)| match order {
            Order::Run(order) => {
                let command = order.template.run.command.as_str();
                (order.name.as_str(), order.workload.as_str(), command)
            }
            Order::Invalid { .. } | Order::Stop { .. } | Order::Keep | Order::Forget => {
                ("", "", "")
            }
        });
        let read: Vec<_> = read.collect();
        assert_eq!(
            read,
            [
                ("task 1", "web", "one"),
                ("task 2", "web", "one"),
                ("task 3", "db", "other"),
                ("task 4", "db", "other"),
            ]
        );
    }

    fn run_order(spec: v1::TaskSpec) -> TaskOrder {
        let order = match read_run(TaskId(7), 1, spec) {
            Order::Run(order) => Some(*order),
            Order::Invalid { .. } | Order::Stop { .. } | Order::Keep | Order::Forget => None,
        };
        order.unwrap()
    }

    #[test]
    fn a_task_granted_less_than_its_template_is_limited_to_the_grant() {
        let template =
            r#"{"run":{"command":"true"},"resources":{"cpus":"2","memory":"1Gi","disk":"0"}}"#;
        let order = run_order(v1::TaskSpec {
            template_json: template.to_owned(),
            resources: [("memory".to_owned(), 64 << 20)].into(),
            ..v1::TaskSpec::default()
        });
        assert_eq!(
            (order.template.resources.cpus, order.template.memory_limit()),
            (MilliCpus(2000), Some(Bytes(64 << 20)))
        );
    }

    #[test]
    fn an_order_without_newer_features_keeps_the_original_encoding() {
        let spec = v1::TaskSpec {
            template_json: r#"{"run":{"command":"true"}}"#.to_owned(),
            slot: 2,
            ..v1::TaskSpec::default()
        };
        let order = serde_json::to_value(run_order(spec)).unwrap();
        let first = include_str!("../../golden/spec-1.json");
        let first: serde_json::Value = serde_json::from_str(first).unwrap();
        let names = |value: &serde_json::Value| -> Vec<String> {
            value.as_object().unwrap().keys().cloned().collect()
        };
        assert_eq!(names(&order), names(first.pointer("/order").unwrap()));
    }

    #[test]
    fn a_full_list_needs_both_a_begin_and_an_end() {
        let part = |task| v1::Assignments {
            tasks: vec![v1::Assignment {
                task,
                generation: 1,
                order: Some(assignment::Order::Forget(v1::Forget {})),
            }],
            ..v1::Assignments::default()
        };
        let mut reader = OrderReader::default();
        reader.read(part(1));
        assert_eq!(reader.end_list().listed, None);
        reader.begin_list();
        reader.read(part(2));
        reader.begin_list();
        for task in [3, 4] {
            assert_eq!(reader.read(part(task)).listed, None);
        }
        let listed = reader.end_list().listed.unwrap();
        assert_eq!(
            listed.into_iter().collect::<Vec<_>>(),
            [TaskId(3), TaskId(4)]
        );
        assert_eq!(reader.end_list().listed, None);
    }
}
