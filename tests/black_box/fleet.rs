//! Nodes that join and leave: a kernel and agents as separate processes, under client load.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kelson_testkit::manifest::{Service, service};
use kelson_testkit::processes::{Signal, belonging_to, is_alive, kill_all, signal};
use kelson_testkit::{Cli, Look, PortRange, TestRepo, Visitor, programs, wait_for};
use serde_json::Value;

use crate::cluster::{DEADLINE, file, pid, text};
use crate::images::manifest;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kelson");
/// Longer than a lease, what all wait before a task is lost, and what follows.
const LONG: Duration = Duration::from_secs(180);

/// A kernel that follows a repository, and agents.
struct Machines {
    repo: TestRepo,
    cli: Cli,
    kernel: Child,
    agents: BTreeMap<&'static str, Child>,
    ports: BTreeMap<&'static str, PortRange>,
    folder: tempfile::TempDir,
}

impl Drop for Machines {
    fn drop(&mut self) {
        for process in self.agents.values_mut().chain([&mut self.kernel]) {
            // It may have ended.
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = kill_all(self.folder.path(), DEADLINE);
    }
}

impl Machines {
    /// With one Service, which is healthy.
    fn with(agents: &[&'static str], web: &Service) -> Machines {
        let repo = TestRepo::init().unwrap();
        repo.commit_file(&file("web"), web.yaml(), "web").unwrap();
        let folder = tempfile::tempdir().unwrap();
        programs::example_http().unwrap();
        let here = Cli::new(PROGRAM, None, repo.path());
        let data = folder.path().join("kernel");
        kelson_testkit::compiled::share(&data).unwrap();
        let path = repo.path().to_str().unwrap();
        let words = ["kernel", "--dev", "--listen", "127.0.0.1:0", "--repo", path];
        let more = ["--branch", "main", "--data-dir", data.to_str().unwrap()];
        let mut kernel = quiet(&mut here.command(&[&words[..], &more].concat()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut stdout = BufReader::new(kernel.stdout.take().unwrap());
        stdout.read_line(&mut line).unwrap();
        let reported: Value = serde_json::from_str(&line).unwrap();
        let address = text(&reported, "/address").to_owned();
        let mut machines = Machines {
            cli: Cli::new(PROGRAM, Some(address), repo.path()),
            repo,
            kernel,
            agents: BTreeMap::new(),
            ports: BTreeMap::new(),
            folder,
        };
        for agent in agents {
            machines.start(agent);
        }
        machines.wait_for_tasks("all run", |tasks| {
            let wanted = web.yaml().contains(&format!("instances: {}", tasks.len()));
            wanted && tasks.iter().all(|task| text(task, "/health") == "healthy")
        });
        machines
    }

    fn data(&self, agent: &str) -> PathBuf {
        self.folder.path().join(agent)
    }

    fn address(&self) -> String {
        let command = self.cli.command(&[]);
        let address = command.get_envs().find(|(name, _)| *name == "KELSON_ADDR");
        address.unwrap().1.unwrap().to_str().unwrap().to_owned()
    }

    fn start(&mut self, agent: &'static str) {
        self.start_with(agent, &[]);
    }

    fn start_with(&mut self, agent: &'static str, flags: &[&str]) {
        // All are on one host, and must not take each other's ports.
        let ports = self.ports.entry(agent);
        let ports = ports
            .or_insert_with(|| PortRange::take().unwrap())
            .argument();
        let data = self.data(agent);
        let address = self.address();
        let words = ["agent", "--name", agent, "--kernel", &address];
        let more = ["--port-range", &ports, "--cpus", "1", "--memory", "1Gi"];
        let data = ["--data-dir", data.to_str().unwrap()];
        let mut command = self
            .cli
            .command(&[&words[..], &more, &data, flags].concat());
        command.env("PATH", programs::path().unwrap());
        let process = quiet(&mut command).stdout(Stdio::null()).spawn().unwrap();
        self.agents.insert(agent, process);
    }

    /// Ends an agent by a signal, and leaves what it runs.
    fn end(&mut self, agent: &str, how: Signal) {
        let process = self.agents.get_mut(agent).unwrap();
        assert!(signal(process.id(), how));
        process.wait().unwrap();
    }

    fn id(&self, agent: &str) -> String {
        let list = self.cli.json(&["agents"]).unwrap();
        let items = list["items"].as_array().unwrap();
        let found = items.iter().find(|item| text(item, "/name") == agent);
        text(found.unwrap(), "/id").to_owned()
    }

    fn wait_for_agent(&self, agent: &str, what: &str, is_so: impl Fn(&Value) -> bool) {
        wait_for(what, LONG, || {
            let list = self.cli.json(&["agents"])?;
            let mut items = list["items"].as_array().unwrap().iter();
            Ok(match items.any(|it| it["name"] == agent && is_so(it)) {
                true => Look::Found(()),
                false => Look::NotYet(list.to_string()),
            })
        })
        .unwrap();
    }

    /// Of two agents the one that does not run this task, and the one that does.
    fn around(&self, task: &Value) -> (&'static str, &'static str) {
        if self.id("one") == text(task, "/agent") {
            ("two", "one")
        } else {
            ("one", "two")
        }
    }

    /// Waits until the running tasks of the Service satisfy a condition, and returns them.
    fn wait_for_tasks(&self, what: &str, is_so: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        wait_for(what, LONG, || {
            let tasks = self.cli.running("Service/web")?;
            Ok(if is_so(&tasks) {
                Look::Found(tasks)
            } else {
                let why = self.cli.run(&["why", "web", "-n", "shop"])?;
                Look::NotYet(format!("{tasks:?}\n{why}"))
            })
        })
        .unwrap()
    }

    fn visitor(&self) -> Visitor {
        Visitor::start(self.cli.clone(), "Service/web", "http", "/")
    }
}

fn quiet(command: &mut Command) -> &mut Command {
    command.stdin(Stdio::null()).stderr(Stdio::null())
}

fn are_on(tasks: &[Value], agent: &str, count: usize) -> bool {
    let there = |task: &&Value| text(task, "/agent") == agent && text(task, "/health") == "healthy";
    tasks.len() == count && tasks.iter().filter(there).count() == count
}

#[test]
fn a_node_is_drained_without_a_failed_request_and_takes_tasks_again() {
    let machines = Machines::with(&["one", "two"], &service("web").instances(3));
    let (one, two) = (machines.id("one"), machines.id("two"));
    let visitor = machines.visitor();
    let drain = ["agents", "drain", "one", "--reason", "new disk", "--wait"];
    machines.cli.ok(&drain).unwrap();
    let tasks = machines.cli.running("Service/web").unwrap();
    assert!(are_on(&tasks, &two, 3), "{tasks:?}");
    let list = machines.cli.ok(&["agents"]).unwrap();
    assert!(
        list.contains("drained") && list.contains("new disk"),
        "{list}"
    );
    machines.cli.ok(&["agents", "resume", &one]).unwrap();
    machines
        .cli
        .ok(&["agents", "drain", "two", "--wait"])
        .unwrap();
    let tasks = machines.cli.running("Service/web").unwrap();
    assert!(are_on(&tasks, &one, 3), "{tasks:?}");
    let visits = visitor.finish().unwrap();
    assert_eq!(visits.failures, Vec::<String>::new());
    assert!(visits.answered() > 0);
}

#[test]
fn an_ephemeral_agent_keeps_its_tasks_through_a_restart_and_leaves_at_shutdown() {
    let mut machines = Machines::with(&["one"], &service("web").instances(2));
    let before = pids(&machines.cli.running("Service/web").unwrap());
    machines.end("one", Signal::TERM);
    machines.start_with("one", &["--ephemeral"]);
    machines.wait_for_agent("one", "it is ephemeral", |it| {
        it["attributes"]["kelson.ephemeral"] == "true"
    });
    machines.end("one", Signal::USR1);
    machines.start("one");
    let process = machines.agents["one"].id();
    machines.wait_for_agent("one", "it is back", |it| it["pid"] == process);
    assert_eq!(pids(&machines.cli.running("Service/web").unwrap()), before);

    machines.start("two");
    machines.wait_for_agent("two", "it is ready", |it| it["state"] == "ready");
    let (visitor, two) = (machines.visitor(), machines.id("two"));
    machines.end("one", Signal::TERM);
    let tasks = machines.cli.running("Service/web").unwrap();
    assert!(are_on(&tasks, &two, 2), "{tasks:?}");
    assert_eq!(visitor.finish().unwrap().failures, Vec::<String>::new());
    machines.wait_for_agent("one", "it has left", |it| it["state"] == "gone");
    let events = machines.cli.ok(&["events", "-A"]).unwrap();
    assert!(events.contains("left the cluster; 0 tasks"), "{events}");

    // After a reboot it takes tasks again.
    machines.start("one");
    machines.wait_for_agent("one", "it is ready", |it| it["state"] == "ready");
    let drain = ["agents", "drain", "two", "--wait"];
    machines.cli.ok(&drain).unwrap();
}

#[test]
fn the_last_ephemeral_agent_stops_its_tasks_at_the_timeout() {
    let mut machines = Machines::with(&["one"], &service("web").instances(1));
    let task = pid(&machines.cli.running("Service/web").unwrap()[0]);
    machines.end("one", Signal::TERM);
    machines.start_with("one", &["--ephemeral", "--drain-timeout", "1s"]);
    let process = machines.agents["one"].id();
    machines.wait_for_agent("one", "it is back", |it| it["pid"] == process);
    machines.end("one", Signal::TERM);
    assert!(!is_alive(task));
    machines.wait_for_agent("one", "it has left", |it| it["state"] == "gone");
}

#[test]
fn the_metrics_and_the_cli_report_the_nodes_that_a_pool_needs() {
    let machines = Machines::with(&["one"], &service("web").instances(1));
    let large = "instances: 3, run: {command: sleep, args: ['3600']}, resources: {cpus: 0.6}";
    let objects = manifest("AgentPool", "all", "") + &manifest("Service", "large", large);
    let repo = &machines.repo;
    repo.commit_file(&file("pool"), objects, "a pool").unwrap();
    wait_for("the pool needs three nodes", DEADLINE, || {
        let list = machines.cli.json(&["agents", "pools"])?;
        Ok(match list.pointer("/items/0/needed") == Some(&3.into()) {
            true => Look::Found(()),
            false => Look::NotYet(list.to_string()),
        })
    })
    .unwrap();
    let described = machines.cli.ok(&["describe", "AgentPool/all"]).unwrap();
    let line = "needs 3 nodes, and has 1 ready; new nodes would run 2 pending tasks";
    assert!(described.contains(line), "{described}");
    let url = format!("{}/metrics", machines.address());
    let page = kelson_testkit::http::get(&url, DEADLINE).unwrap().body;
    let sample = "kelson_pool_needed_nodes{namespace=\"default\",pool=\"all\"} 3\n";
    assert!(page.contains(sample), "{page}");
}

#[test]
fn a_rebalance_moves_a_task_to_a_new_node_and_no_request_fails() {
    let even = "placement: {constraints: [{attribute: machine, groupBy: 1}]}";
    let web = service("web").instances(3).spec_line(even);
    let mut machines = Machines::with(&["one"], &web);
    machines.start("two");
    let plan = ["rebalance", "--plan", "--exit-code"];
    wait_for("there is something to move", DEADLINE, || {
        let outcome = machines.cli.run(&plan)?;
        Ok(if outcome.code == Some(1) {
            Look::Found(())
        } else {
            Look::NotYet(outcome.to_string())
        })
    })
    .unwrap();
    let visitor = machines.visitor();
    let moved = machines.cli.json(&["rebalance"]).unwrap();
    assert_eq!(moved["items"].as_array().unwrap().len(), 1, "{moved}");
    let two = machines.id("two");
    machines.wait_for_tasks("one has moved", |tasks| {
        let there = tasks.iter().filter(|task| text(task, "/agent") == two);
        tasks.len() == 3 && there.count() == 1
    });
    let outcome = machines.cli.run(&plan).unwrap();
    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert_eq!(visitor.finish().unwrap().failures, Vec::<String>::new());
}

#[test]
fn an_agent_is_started_again_under_its_tasks() {
    let mut machines = Machines::with(&["one"], &service("web").instances(2));
    let before: Vec<u32> = pids(&machines.cli.running("Service/web").unwrap());
    let visitor = machines.visitor();
    machines.end("one", Signal::TERM);
    assert!(before.iter().all(|pid| is_alive(*pid)));
    machines.start("one");
    wait_for("the agent is back", DEADLINE, || {
        let list = machines.cli.json(&["agents"])?;
        let is_back = list["items"][0]["incarnation"] == 2;
        Ok(if is_back {
            Look::Found(())
        } else {
            Look::NotYet(list.to_string())
        })
    })
    .unwrap();
    assert_eq!(pids(&machines.cli.running("Service/web").unwrap()), before);
    assert_eq!(visitor.finish().unwrap().failures, Vec::<String>::new());
}

fn pids(tasks: &[Value]) -> Vec<u32> {
    let mut pids: Vec<u32> = tasks.iter().map(pid).collect();
    pids.sort_unstable();
    pids
}

#[test]
fn the_tasks_of_an_unreachable_agent_are_replaced_in_time_and_stop_when_it_returns() {
    let web = service("web").spec_line("unreachable: {replaceAfter: 10s}");
    let mut machines = Machines::with(&["one", "two"], &web);
    let old = machines.cli.running("Service/web").unwrap();
    let (home, away) = machines.around(&old[0]);
    machines.end(away, Signal::KILL);
    let new = machines.id(home);
    machines.wait_for_tasks("it runs elsewhere", |tasks| are_on(tasks, &new, 1));
    assert!(is_alive(pid(&old[0])), "nobody could end it yet");
    machines.start(away);
    wait_for("the old task has ended", LONG, || {
        let left = belonging_to(&machines.data(away));
        let left = left.iter().filter(|it| !it.is_kelson("network-proxy"));
        // The holder of the node's port filter runs as long as the agent.
        let is_filter = |word: &String| word.starts_with("kelson_ports_");
        let left = left.filter(|it| !it.command.iter().any(is_filter));
        let left: Vec<_> = left.filter(|it| !it.is_kelson("agent")).collect();
        Ok(if left.is_empty() {
            Look::Found(())
        } else {
            Look::NotYet(format!("{left:?}"))
        })
    })
    .unwrap();
    let tasks = machines.cli.running("Service/web").unwrap();
    assert!(are_on(&tasks, &new, 1), "{tasks:?}");
    let _kept_until_here = &machines.repo;
}

#[test]
fn a_fenced_task_has_stopped_on_an_unreachable_node_before_it_runs_elsewhere() {
    let web = service("web").spec_line("unreachable: {replaceAfter: 10s, tasks: fence}");
    let machines = Machines::with(&["one", "two"], &web);
    let old = machines.cli.running("Service/web").unwrap();
    let (home, away) = machines.around(&old[0]);
    let (new, agent) = (machines.id(home), machines.agents[away].id());
    // Its agent is there and does nothing.
    assert!(signal(agent, Signal::STOP));
    machines.wait_for_tasks("it runs elsewhere", |tasks| {
        tasks.iter().any(|task| text(task, "/agent") == new)
    });
    assert!(!is_alive(pid(&old[0])), "it runs twice");
    let tasks = machines.cli.tasks().unwrap();
    let it = tasks.iter().find(|task| task["id"] == old[0]["id"]);
    let reason = text(it.unwrap(), "/exit/reason");
    assert!(reason.contains("fenced"), "{reason}");
    assert!(signal(agent, Signal::CONT));
    wait_for("the agent is back", DEADLINE, || {
        let list = machines.cli.json(&["agents"])?;
        Ok(if list.to_string().contains("unreachable") {
            Look::NotYet(list.to_string())
        } else {
            Look::Found(())
        })
    })
    .unwrap();
    machines.wait_for_tasks("it runs there only", |tasks| are_on(tasks, &new, 1));
}
