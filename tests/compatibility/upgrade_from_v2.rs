//! A rolling upgrade from the release with cluster version 2 to the current build.

use std::collections::BTreeMap;

use kelson_testkit::processes::{Signal, is_alive};
use kelson_testkit::{Cli, Look, Members, TestRepo, programs, status, wait_for};

use crate::releases::DEADLINE;

/// One workload for each built-in scheduler; five tasks on two agents.
const WORKLOADS: &str = "tests/compatibility/sample/upgrade.yaml";

/// Waits until a commit is applied and `count` tasks run; returns their pids by task id.
fn running(cli: &Cli, commit: &str, count: usize) -> BTreeMap<String, u32> {
    wait_for("the commit is applied and its tasks run", DEADLINE, || {
        let (now, mut tasks) = (cli.status()?, cli.tasks()?);
        tasks.retain(|it| it["workload"]["name"] != "new" || it["state"] != "finished");
        let is_applied = status::source_is(&now, "applied", commit);
        // Ended tasks are listed too, so a restart cannot satisfy this.
        if !is_applied || tasks.len() != count || tasks.iter().any(|it| it["state"] != "running") {
            return Ok(Look::NotYet(format!("{now} {tasks:?}")));
        }
        let pids = tasks.iter().map(|task| {
            let pid = u32::try_from(task["pid"].as_u64().unwrap()).unwrap();
            (task["id"].to_string(), pid)
        });
        Ok(Look::Found(pids.collect()))
    })
    .unwrap()
}

#[test]
#[ignore = "slow suite: release"]
fn slow_upgrade_from_release_replaces_three_members_and_two_agents_without_restarting_a_task() {
    let released = programs::released("KELSON_V2_BINARY").unwrap();
    let repo = TestRepo::init().unwrap();
    let workloads = std::fs::read(crate::releases::root().join(WORKLOADS)).unwrap();
    let commit = repo
        .commit_file("kelson/all.yaml", workloads, "workloads")
        .unwrap();
    let mut members = Members::of_binary(&released, repo.path(), 3).unwrap();
    let agents = [(); 2].map(|()| members.join_agent(&[]).unwrap());
    // The client stays on the release throughout.
    let cli = members.cli();
    let mut tasks = running(&cli, &commit, 5);

    // Each step proves that the cluster still schedules, and that every earlier task survives.
    let mut instances = 1;
    let mut scale_up = || {
        let [from, to] = [instances, instances + 1].map(|it| format!("instances: {it}"));
        instances += 1;
        let commit = repo.commit_edit("kelson/all.yaml", &from, &to, "scale up");
        let now = running(&cli, &commit.unwrap(), tasks.len() + 1);
        for (id, pid) in &tasks {
            assert!(
                now.get(id) == Some(pid) && is_alive(*pid),
                "{id} was restarted: {now:?}"
            );
        }
        tasks = now;
    };

    members.install(&programs::kelson().unwrap());
    for member in 0..3 {
        members.signal(member, Signal::TERM).unwrap();
        members.wait_ended(member).unwrap();
        members.run(member).unwrap();
        // The upgraded member leads, then the next one, which runs the release until the last step.
        for leader in [member, (member + 1) % 3] {
            members.lead(leader).unwrap();
            scale_up();
        }
    }
    // Released agents get no task with a field of cluster version 3.
    let job = "apiVersion: kelson/v1\nkind: Job\nmetadata: {name: new}\nspec:\n  \
               run: {command: printenv, args: [A], env: {A: {template: '${HOST}'}}}\n";
    repo.commit_file("kelson/new.yaml", job, "a new field")
        .unwrap();
    wait_for("`why` asks for newer agents", DEADLINE, || {
        let why = cli.run(&["why", "Job/new"])?;
        Ok(match why.stdout.contains("upgrade the agents") {
            true => Look::Found(()),
            false => Look::NotYet(why.to_string()),
        })
    })
    .unwrap();
    scale_up();
    let current = members.cli();
    let exec = ["exec", "tsk_1", "--", "true"];
    let timestamps = ["logs", "tsk_1", "--timestamps"];
    for command in [&exec[..], &timestamps, &["top"]] {
        // The agent may still be reconnecting after its member's restart.
        wait_for("the released agent is reported", DEADLINE, || {
            let refused = current.run(command)?;
            Ok(match refused.stderr.contains("older version") {
                true => Look::Found(()),
                false => Look::NotYet(refused.to_string()),
            })
        })
        .unwrap();
    }
    for agent in agents {
        members.kill_agent(agent).unwrap();
        members.run_agent(agent).unwrap();
        wait_for("the agent has reconnected", DEADLINE, || {
            let list = cli.json(&["agents"])?;
            let all = list["items"].as_array().unwrap().iter();
            let upgraded = all.filter(|it| it["incarnation"] == 2 && it["state"] == "ready");
            Ok(match upgraded.count() > agent {
                true => Look::Found(()),
                false => Look::NotYet(list.to_string()),
            })
        })
        .unwrap();
        scale_up();
    }
    // The task still has the released shim.
    current.ok(&exec).unwrap();
    cli.ok(&["wait", "Job/new", "--timeout", "60s"]).unwrap();
    assert_eq!(cli.ok(&["logs", "new.0"]).unwrap().trim(), "127.0.0.1");
    members.settle().unwrap();
}
