//! The invariants of a cluster: at all times, and after the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::nodes::{NodeKind, Nodes};
use crate::bounds;
use crate::deadline::{Look, wait_for};
use crate::processes::{self, Process};
use crate::status;

/// How many tasks of which version each service has, by name.
pub(super) type Wanted = BTreeMap<&'static str, (u32, u32)>;

/// The timeout for converging to the last commit, on a small and busy host.
const CONVERGENCE: Duration = Duration::from_secs(180);

fn text<'v>(value: &'v Value, pointer: &str) -> Option<&'v str> {
    value.pointer(pointer).and_then(Value::as_str)
}

fn items(list: &Value) -> &[Value] {
    let items = list.get("items").and_then(Value::as_array);
    items.map(Vec::as_slice).unwrap_or_default()
}

/// Waits until the cluster has converged to the newest commit: its tasks run, each once, and
/// nothing else does.
pub(super) fn settle(nodes: &mut Nodes, wanted: &Wanted, head: &str) -> Result<()> {
    wait_for("everything is as git says", CONVERGENCE, || {
        nodes.supervise()?;
        let mut seen = "no member answers".to_owned();
        for member in nodes.of(NodeKind::Member) {
            let Ok(now) = nodes.ask(member, "/v1/status?namespace=shop") else {
                continue;
            };
            let objects = status::objects(&now);
            if !status::source_is(&now, "applied", head) || !objects.iter().all(status::is_well) {
                return Ok(Look::NotYet(now.to_string()));
            }
            let Ok(tasks) = nodes.ask(member, "/v1/tasks?namespace=shop") else {
                continue;
            };
            match differs(wanted, items(&tasks), &living(nodes.folder())) {
                None => return Ok(Look::Found(())),
                Some(difference) => seen = difference,
            }
        }
        Ok(Look::NotYet(seen))
    })
}

/// Waits until every member and every agent answers again and a write succeeds, and returns how
/// long that took. The last fault was repaired just now, so this includes restarts.
pub(super) fn revive(nodes: &mut Nodes) -> Result<Duration> {
    let cured = Instant::now();
    nodes.wake_all();
    let limit = bounds::ELECTION.read()? + bounds::RECONNECTION.read()?;
    wait_for("everybody answers again", nodes.scaled(limit), || {
        nodes.supervise()?;
        for member in nodes.of(NodeKind::Member) {
            let agents = match nodes.ask(member, "/v1/agents") {
                Ok(agents) => agents,
                Err(error) => return Ok(Look::NotYet(format!("{error:#}"))),
            };
            let ready = |agent: &&Value| text(agent, "/state") == Some("ready");
            if items(&agents).iter().filter(ready).count() < nodes.of(NodeKind::Agent).len() {
                return Ok(Look::NotYet(agents.to_string()));
            }
        }
        Ok(match write(nodes) {
            Ok(()) => Look::Found(cured.elapsed()),
            Err(error) => Look::NotYet(format!("{error:#}")),
        })
    })
}

/// Has a member change something that no client reads; asked again, it is the same request.
fn write(nodes: &Nodes) -> Result<()> {
    let members = nodes.of(NodeKind::Member);
    let member = *members.first().context("a cluster has a member")?;
    let answer = nodes.post(member, "/v1/requests", &harmless_request(nodes, member)?)?;
    if answer.status != 200 {
        bail!("no write is done: {} {}", answer.status, answer.body);
    }
    Ok(())
}

/// The body of an idempotent write.
pub(super) fn harmless_request(nodes: &Nodes, member: u8) -> Result<Value> {
    let begun = nodes.ask(member, "/v1/client")?;
    Ok(json!({
        "client": "verdict", "sequence": 1, "since": begun.get("since"),
        "principal": {"actor": "verdict", "via": "chaos"},
        "request": {"setNamespace": {"namespace": "verdict", "weight": 2}},
    }))
}

/// Checks that no agent is oversubscribed, according to the member that answers.
pub(super) fn check_use(nodes: &Nodes) -> Result<()> {
    let members = nodes.of(NodeKind::Member);
    let Some(agents) = members
        .iter()
        .find_map(|member| nodes.ask(*member, "/v1/agents?stale=true").ok())
    else {
        return Ok(());
    };
    for agent in items(&agents) {
        for resource in ["cpus", "memory"] {
            let of = |what| text(agent, &format!("/{what}/{resource}")).map_or(0.0, amount);
            if of("used") > of("resources") {
                bail!("more {resource} are in use than there are: {agent}");
            }
        }
    }
    Ok(())
}

/// Reads `0.02`, `32Mi`, `1Gi`.
fn amount(text: &str) -> f64 {
    let units = [("Ki", 1024.0), ("Mi", 1_048_576.0), ("Gi", 1_073_741_824.0)];
    let found = units
        .iter()
        .find_map(|(unit, size)| Some((text.strip_suffix(unit)?, *size)));
    let (number, size) = found.unwrap_or((text, 1.0));
    number.parse::<f64>().unwrap_or_default() * size
}

/// Waits until all members have applied the same, and compares their states.
pub(super) fn check_hashes(nodes: &mut Nodes) -> Result<()> {
    wait_for("all members have applied the same", CONVERGENCE, || {
        nodes.supervise()?;
        let members = nodes.of(NodeKind::Member);
        let mut states = BTreeSet::new();
        for member in &members {
            match nodes.ask(*member, "/v1/info") {
                Ok(info) => states.insert((
                    info.get("index").and_then(Value::as_u64),
                    text(&info, "/stateHash").map(str::to_owned),
                )),
                Err(error) => return Ok(Look::NotYet(format!("{error:#}"))),
            };
        }
        let indexes: BTreeSet<_> = states.iter().map(|(index, _)| index).collect();
        if indexes.len() > 1 {
            return Ok(Look::NotYet(format!("{states:?}")));
        }
        if states.len() > 1 {
            bail!("members differ at the same entry: {states:?}");
        }
        Ok(Look::Found(()))
    })
}

/// Checks that no task was started twice, and counts them.
pub(super) fn check_starts(file: &Path) -> Result<usize> {
    let mut count: BTreeMap<String, usize> = BTreeMap::new();
    for id in std::fs::read_to_string(file)?.lines() {
        *count.entry(id.to_owned()).or_default() += 1;
    }
    let twice: Vec<_> = count.iter().filter(|(_, starts)| **starts > 1).collect();
    if !twice.is_empty() {
        bail!("started twice under one id: {twice:?}");
    }
    Ok(count.len())
}

fn is_task(process: &Process) -> bool {
    let is = |subcommand| process.is_kelson(subcommand);
    !is("kernel") && !is("agent") && !is("shim") && !is("network-proxy")
}

/// The ids of the tasks that have a living program below this folder.
fn living(folder: &Path) -> BTreeSet<String> {
    processes::belonging_to(folder)
        .iter()
        .filter(|process| is_task(process))
        .filter_map(|process| processes::variable(process.pid, "KELSON_TASK_ID"))
        .collect()
}

/// The first difference between the running and the desired tasks.
fn differs(wanted: &Wanted, tasks: &[Value], living: &BTreeSet<String>) -> Option<String> {
    let running: Vec<&Value> = tasks
        .iter()
        .filter(|task| text(task, "/state") == Some("running"))
        .collect();
    let ids = running.iter().filter_map(|task| text(task, "/id"));
    let known: BTreeSet<String> = ids.map(str::to_owned).collect();
    if known != *living {
        return Some(format!(
            "these run and are not known: {:?}; these are said to run and do not: {:?}",
            living.difference(&known).collect::<Vec<_>>(),
            known.difference(living).collect::<Vec<_>>()
        ));
    }
    let mut names = BTreeSet::new();
    for task in running {
        let name = (text(task, "/workload/name"), text(task, "/name"));
        if !names.insert(name) {
            return Some(format!("two tasks run as {name:?}"));
        }
    }
    wanted.iter().find_map(|(service, (instances, _))| {
        let of_service = names.iter().filter(|(name, _)| *name == Some(service));
        let there = of_service.count();
        (there != *instances as usize)
            .then(|| format!("{there} tasks of {service} run, not {instances}"))
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn task(id: &str, workload: &str, name: &str) -> Value {
        json!({"id": id, "name": name, "workload": {"name": workload}, "state": "running"})
    }

    #[test]
    fn a_lost_a_doubled_and_an_unknown_task_are_seen() {
        let wanted = BTreeMap::from([("web", (1, 0))]);
        let differs = |tasks: &[Value], ids: &[&str]| {
            let ids = ids.iter().map(|id| (*id).to_owned()).collect();
            super::differs(&wanted, tasks, &ids)
        };
        let one = [task("tsk_1", "web", "web.0")];
        assert_eq!(differs(&one, &["tsk_1"]), None);
        assert!(differs(&one, &[]).unwrap().contains("tsk_1"));
        let unknown = differs(&one, &["tsk_1", "tsk_2"]).unwrap();
        assert!(unknown.contains("tsk_2"), "{unknown}");
        let two = [task("tsk_1", "web", "web.0"), task("tsk_2", "web", "web.0")];
        let doubled = differs(&two, &["tsk_1", "tsk_2"]).unwrap();
        assert!(doubled.contains("two tasks"), "{doubled}");
    }

    #[test]
    fn a_task_that_started_twice_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("starts");
        std::fs::write(&file, "tsk_1\ntsk_2\n").unwrap();
        assert_eq!(check_starts(&file).unwrap(), 2);
        std::fs::write(&file, "tsk_1\ntsk_2\ntsk_1\n").unwrap();
        let found = check_starts(&file).unwrap_err().to_string();
        assert!(
            found.contains("tsk_1") && !found.contains("tsk_2"),
            "{found}"
        );
    }

    #[test]
    fn amounts_are_compared_as_numbers() {
        assert!(amount("0.1") > amount("0.02") && amount("1Gi") > amount("992Mi"));
    }
}
