//! The multi-node act, on a cluster of its own: members and agents, each a process.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Look, Members, TestRepo, Visitor, status, wait_for};
use serde_json::Value;

use super::stage::{PATIENCE, Stage, WEB, WEB_FILE, all_answered, short};

/// How many members there are: one may be away.
const MEMBERS: usize = 3;
/// How many agents there are.
const AGENTS: usize = 2;

/// The leader killed among requests and a commit → another one takes over.
pub(crate) fn fail_over(stage: &mut Stage) -> Result<()> {
    let repo = TestRepo::init()?;
    let web = |text: &str| service("web").instances(3).text(text).yaml();
    println!("   $ kelson kernel init …; kelson kernel --repo … …");
    println!("   $ kelson kernel join … --token $(kelson token create --role member) …   # twice");
    let mut members = Members::following(repo.path(), MEMBERS)?;
    println!("   $ kelson agent join … --token $(kelson token create --role agent) …     # twice");
    for _ in 0..AGENTS {
        members.join_agent(&[])?;
    }
    wait_for_agents(&members.cli())?;
    stage.saw("three members and two agents, each a process, form a cluster");
    let first = repo.commit_file(WEB_FILE, web("version 1"), "web")?;
    wait_until(&members.cli(), |now| status::is_settled(now, &first))?;

    let leader = members.settle()?;
    // Its clients are those of another member: what they notice is the wait, and nothing else.
    let cli = members.cli_of((leader + 1) % MEMBERS)?;
    let visitor = Visitor::start(cli.clone(), WEB, "http", "/");
    let baseline = change(&cli)?;
    let commit = repo.commit_file(WEB_FILE, web("version 2"), "web: version 2")?;
    println!(
        "   $ git commit -am \"web: version 2\"      # {}",
        short(&commit)
    );
    wait_until(&cli, |now| status::source_is(now, "applied", &commit))?;
    let pid = members.pid(leader).context("the leader has exited")?;
    println!("   $ kill -9 {pid}      # the leader");
    members.kill(leader)?;
    let waited = change(&cli)?;
    stage.saw(&format!(
        "the next change took {:.1} s under a new leader; normally it takes {:.1} s",
        waited.as_secs_f32(),
        baseline.as_secs_f32()
    ));
    wait_until(&cli, |now| status::is_settled(now, &commit))?;
    if members.settle()? == leader {
        bail!("the killed member is still the leader");
    }
    stage.saw("the commit has rolled out, and all is synced and healthy");
    let visits = all_answered(visitor)?;
    stage.saw(&format!(
        "a client sent {} requests to web, and none failed",
        visits.answered()
    ));
    Ok(())
}

/// Has something changed that is so already, and gives how long the answer took.
fn change(cli: &Cli) -> Result<Duration> {
    let begun = Instant::now();
    cli.ok(&["agents", "limit", "25"])?;
    Ok(begun.elapsed())
}

fn wait_for_agents(cli: &Cli) -> Result<()> {
    wait_for("all agents are ready", PATIENCE, || {
        let list = cli.json(&["agents"])?;
        let items = list.get("items").and_then(Value::as_array);
        let is_ready = |agent: &&Value| agent.get("state").is_some_and(|state| state == "ready");
        let ready = items.into_iter().flatten().filter(is_ready).count();
        Ok(match ready {
            AGENTS => Look::Found(()),
            _ => Look::NotYet(list.to_string()),
        })
    })
}

fn wait_until(cli: &Cli, is_so: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for("the cluster matches git", PATIENCE, || {
        let now = cli.status()?;
        Ok(match is_so(&now) {
            true => Look::Found(()),
            false => Look::NotYet(now.to_string()),
        })
    })
}
