//! Simulated agents: a cluster places tasks on them as on any other, and continues without them.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::{Child, Command, Stdio};

use kelson_testkit::manifest::service;
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Cli, Dev, Look, Members, TestRepo, http, programs, status, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{DEADLINE, file, text};

/// A `kelson simulate` that runs.
struct Simulation {
    child: Child,
    folder: TempDir,
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Simulation {
    fn start(mut command: Command) -> Simulation {
        let folder = tempfile::tempdir().unwrap();
        let output = |name: &str| File::create(folder.path().join(name)).unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(output("stdout"))
            .stderr(output("stderr"))
            .env("TMPDIR", folder.path())
            .spawn()
            .unwrap();
        Simulation { child, folder }
    }

    fn log_output(&self, stream: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(stream)).unwrap()
    }

    /// The line that reports that all agents are attached.
    fn ready(&mut self) -> Value {
        let line = wait_for("all agents are attached", DEADLINE, || {
            assert!(
                self.child.try_wait()?.is_none(),
                "{}",
                self.log_output("stderr")
            );
            let stdout = self.log_output("stdout");
            let line = stdout.split_once('\n').map(|(line, _)| line.to_owned());
            Ok(line.map_or(Look::NotYet(self.log_output("stderr")), Look::Found))
        });
        serde_json::from_str(&line.unwrap()).unwrap()
    }

    /// Stops it as Ctrl-C does, and returns its exit code.
    fn end(&mut self) -> Option<i32> {
        assert!(processes::signal(self.child.id(), Signal::INT));
        let status = wait_for("it has ended", DEADLINE, || {
            let ended = self.child.try_wait()?;
            Ok(ended.map_or(Look::NotYet(self.log_output("stderr")), Look::Found))
        });
        status.unwrap().code()
    }
}

/// The agents that run the tasks of the service `web`, once there are so many.
fn agents_of_web(cli: &Cli, tasks: usize) -> BTreeSet<String> {
    wait_for("all tasks run", DEADLINE, || {
        let running = cli.running("Service/web")?;
        let agents = running.iter().map(|task| text(task, "/agent").to_owned());
        Ok(if running.len() == tasks {
            Look::Found(agents.collect())
        } else {
            Look::NotYet(format!("{} run", running.len()))
        })
    })
    .unwrap()
}

/// How many agents are in this state.
fn agents(cli: &Cli, state: &str) -> usize {
    let list = cli.json(&["agents"]).unwrap();
    let items = list["items"].as_array().unwrap().iter();
    items.filter(|agent| agent["state"] == state).count()
}

#[test]
fn a_cluster_of_its_own_places_the_tasks_of_a_repository_on_fifty_simulated_agents() {
    let repo = TestRepo::init().unwrap();
    let web = service("web").instances(200).yaml();
    let commit = repo.commit_file(&file("web"), web, "two hundred").unwrap();
    let program = programs::kelson().unwrap();
    let here = Cli::new(&program, None, repo.path());
    let typed = ["simulate", ".", "--agents", "50", "--cpus", "0.1"];
    let script = ["--start", "10ms..50ms", "--latency", "1ms..20ms"];
    let typed = [&typed[..], &script[..], &["-o", "json"]].concat();
    let mut simulation = Simulation::start(here.command(&typed));
    let ready = simulation.ready();
    assert_eq!(ready["agents"], 50);

    let address = text(&ready, "/address").to_owned();
    let cli = Cli::new(&program, Some(address), repo.path());
    // Each fits five of them.
    assert!(agents_of_web(&cli, 200).len() >= 40);
    assert_eq!(agents(&cli, "ready"), 50);
    let typed = ["timeline", "--agent", "simulated-7"];
    let timeline = cli.json(&typed).unwrap();
    assert_eq!(timeline["metrics"]["missing"], json!([]), "{timeline}");
    wait_for("all is as git says", DEADLINE, || {
        let now = cli.status()?;
        Ok(if status::is_settled(&now, &commit) {
            Look::Found(())
        } else {
            Look::NotYet(now.to_string())
        })
    })
    .unwrap();

    assert_eq!(simulation.end(), Some(0));
    assert_eq!(cli.run(&["status"]).unwrap().code, Some(3));
    let left = std::fs::read_dir(simulation.folder.path()).unwrap();
    let left = left.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let left: BTreeSet<String> = left.collect();
    assert_eq!(
        left,
        BTreeSet::from(["stderr", "stdout"].map(str::to_owned))
    );
}

#[test]
fn simulated_agents_join_a_running_dev_are_gone_when_they_leave_and_may_die() {
    let repo = TestRepo::init().unwrap();
    // Its own agent fits no task.
    let dev = Dev::builder()
        .repo(repo.path())
        .args(["--agent-cpus", "0.01"])
        .start()
        .unwrap();
    let web = service("web").instances(5).yaml();
    repo.commit_file(&file("web"), web, "five").unwrap();
    let mut idle = Simulation::start(dev.command(&["simulate", "--agents", "2", "-o", "json"]));
    idle.ready();
    assert_eq!(
        dev.ok(&["agents"]).unwrap().matches(" cordoned ").count(),
        2
    );
    assert_eq!(idle.end(), Some(0), "{}", idle.log_output("stdout"));

    let typed = ["simulate", "--take-tasks", "--agents", "50", "-o", "json"];
    let mut simulation = Simulation::start(dev.command(&typed));
    assert_eq!(text(&simulation.ready(), "/address"), dev.address());
    let own = text(dev.ready(), "/agent");
    assert!(!agents_of_web(&dev, 5).contains(own));

    let lose = |selector| {
        dev.run(&["plan", "--lose", selector, "--exit-code", "-o", "json"])
            .unwrap()
    };
    // The first agent to attach can get all five tasks, and losing that one is an outage.
    let codes = ["machine=simulated-0", "machine=simulated-1"].map(|it| lose(it).code);
    assert!(codes.contains(&Some(0)), "{codes:?}");
    let all = lose("kelson.simulated=take-tasks");
    assert_eq!(all.code, Some(1));
    assert_eq!(
        all.json().unwrap().pointer("/workloads/0/unplaced"),
        Some(&5.into())
    );
    assert!(
        lose("node=simulated-7")
            .to_string()
            .contains("try machine=simulated-7")
    );

    assert_eq!(
        simulation.end(),
        Some(0),
        "{}",
        simulation.log_output("stdout")
    );
    assert_eq!((agents(&dev, "gone"), agents(&dev, "ready")), (50, 1));
    assert!(dev.running("Service/web").unwrap().is_empty());

    // One of them again, which dies: it comes back without its tasks, and gets others.
    let typed = [
        "simulate",
        "--take-tasks",
        "--agents",
        "1",
        "--up",
        "2s",
        "--down",
        "1s",
    ];
    let _mortal = Simulation::start(dev.command(&typed));
    let mut seen = BTreeSet::new();
    wait_for("more tasks have run than are wanted", DEADLINE, || {
        let running = dev.running("Service/web")?;
        seen.extend(running.iter().map(|task| text(task, "/id").to_owned()));
        Ok(if seen.len() > 5 {
            Look::Found(())
        } else {
            Look::NotYet(format!("{seen:?}"))
        })
    })
    .unwrap();
}

#[test]
fn agents_of_one_member_spread_over_those_that_join_and_none_is_missed_meanwhile() {
    let mut members = Members::raise(1).unwrap();
    let cli = members.cli();
    let typed = ["simulate", "--agents", "120", "-o", "json"];
    let mut simulation = Simulation::start(cli.command(&typed));
    simulation.ready();
    members.join().unwrap();
    members.join().unwrap();
    let client = http::Client::with_credentials(&members.credentials()).unwrap();
    let sessions = |member| {
        let address = members.address(member)?;
        let page = client.get(&format!("https://{address}/metrics"), DEADLINE)?;
        let mut lines = page.body.lines();
        let count = lines.find_map(|line| line.strip_prefix("kelson_agent_sessions "));
        anyhow::Ok(count.unwrap().parse::<usize>()?)
    };
    wait_for("each member has a third", DEADLINE, || {
        let counts = [sessions(0)?, sessions(1)?, sessions(2)?];
        Ok(match counts {
            [40, 40, 40] => Look::Found(()),
            _ => Look::NotYet(format!("{counts:?}")),
        })
    })
    .unwrap();
    assert_eq!(agents(&cli, "ready"), 120);
    let url = format!("https://{}/metrics", members.address(0).unwrap());
    let page = client.get(&url, DEADLINE).unwrap().body;
    assert!(page.contains("kelson.v1.Discovery/"), "{page}");
    let events = cli.json(&["events", "-A"]).unwrap().to_string();
    assert!(events.contains("AgentAttached") && !events.contains("AgentUnreachable"));
}
