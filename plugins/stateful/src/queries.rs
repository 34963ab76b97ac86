//! The read-only commands `members` and `plans`.

use kelson_sdk::serde_json::{Map, Value, json};
use kelson_sdk::{Reads, Workload};

use crate::election::reports;
use crate::ledger::{Ledger, Member, Run};
use crate::plans::{self, Phase, Plan, Role};
use crate::spec::Stateful;

pub(crate) fn query(row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
    let (ledger, spec) = Ledger::read(read, row)?;
    let reports = reports(read, row.id);
    let items: Vec<Value> = match verb {
        "members" => (ledger.members.iter())
            .map(|(slot, it)| {
                let mut item = member(&ledger, &spec, read, *slot, it);
                let report = ledger
                    .server(&spec, *slot)
                    .and_then(|it| reports.get(&it.task?));
                if let Some((item, report)) = item.as_object_mut().zip(report) {
                    item.insert("epoch".to_owned(), report.epoch.into());
                }
                item
            })
            .collect(),
        "plans" => (plans::all(&spec).iter())
            .map(|it| plan(&ledger, &spec, it))
            .collect(),
        other => {
            return Err(format!(
                "unknown command '{other}': expected members or plans"
            ));
        }
    };
    Ok(json!({"items": items}))
}

fn member(ledger: &Ledger, spec: &Stateful, read: Reads<'_>, slot: u32, it: &Member) -> Value {
    let (mut tasks, mut endpoints) = (Map::new(), Map::new());
    for (name, record) in &it.tasks {
        let Some(task) = record.launched.as_ref().and_then(|it| it.task) else {
            continue;
        };
        tasks.insert(name.clone(), format!("tsk_{task}").into());
        for endpoint in read
            .endpoints(&[task])
            .into_iter()
            .filter(|it| it.port != 0)
        {
            let address = format!("{}:{}", endpoint.address, endpoint.port);
            endpoints.insert(endpoint.name, address.into());
        }
    }
    let group = spec
        .group_of(slot)
        .filter(|it| spec.is_self_electing(&it.name));
    let is_vacant = group
        .and_then(|it| ledger.leads.get(&it.name))
        .is_some_and(|it| it.claim.is_none());
    let role = ledger
        .role(spec, slot)
        .map(|it| if is_vacant { Role::Follower } else { it });
    json!({
        "name": spec.member(slot),
        "slot": slot,
        "state": it.hold.map_or(json!(it.stage), |hold| json!(hold)),
        "role": role.map(Role::as_str),
        "inSync": (role == Some(Role::Follower)).then_some(it.is_in_sync),
        "tasks": tasks,
        "endpoints": endpoints,
    })
}

fn plan(ledger: &Ledger, spec: &Stateful, plan: &Plan) -> Value {
    let never = Run::default();
    let run = ledger.runs.get(&plan.name).unwrap_or(&never);
    let phase = |phase: &Phase| {
        let steps = ledger.steps(spec, plan, phase).into_iter();
        let steps = steps.filter(|_| run.is_in_progress()).map(|slot| {
            let state = if (ledger.members.get(&slot)).is_some_and(|it| it.is_in(plan, phase)) {
                "underWay"
            } else if run.is_done(phase, slot) {
                "complete"
            } else {
                "pending"
            };
            json!({"member": spec.member(slot), "state": state})
        });
        json!({
            "name": phase.name,
            "tasks": phase.tasks,
            "atGate": run.phases.get(&phase.name).is_some_and(|it| it.is_at_gate),
            "steps": steps.collect::<Vec<Value>>(),
        })
    };
    let mut item = json!({
        "name": plan.name,
        "state": run.state,
        "paused": run.is_paused,
        "phases": plan.phases.iter().map(phase).collect::<Vec<Value>>(),
    });
    if let Some((item, failure)) = item.as_object_mut().zip(run.failure.clone()) {
        item.insert("failure".to_owned(), failure.into());
    }
    item
}
