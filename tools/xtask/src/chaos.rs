//! `cargo xtask chaos`: random faults on a cluster of real processes, for any duration.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kelson_testkit::chaos::{self, Plan, Report};

use crate::setup;

/// From this length on, in seconds, everything has to happen that can.
const STATED: u64 = 300;

/// Builds what is needed and runs a storm: `--seed N`, `--seconds S`, `--members M`, `--agents A`,
/// `--wan`.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let [mut seed, mut seconds, mut members, mut agents] = [1, STATED, 3, 3];
    let is_wan = args.contains(&"--wan");
    let mut rest = args.iter().filter(|arg| **arg != "--wan");
    while let Some(arg) = rest.next() {
        let value = match *arg {
            "--seed" => &mut seed,
            "--seconds" => &mut seconds,
            "--members" => &mut members,
            "--agents" => &mut agents,
            _ => bail!("chaos takes --seed, --seconds, --members, --agents and --wan, not {arg}"),
        };
        *value = rest
            .next()
            .and_then(|text| text.parse().ok())
            .with_context(|| format!("{arg} needs a number"))?;
    }
    if !matches!(members, 1 | 3 | 5) || !(1..=20).contains(&agents) {
        bail!("a cluster has 1, 3 or 5 members, and here 1 to 20 agents");
    }
    setup::ensure_tools(root)?;
    // A test build has the fail-points.
    let build = [
        "test",
        "--workspace",
        "--no-run",
        "--test=black_box",
        "--test=serving",
    ];
    crate::shell::run(root, crate::shell::cargo().args(build))?;
    let again = format!(
        "cargo xtask chaos --seed {seed} --seconds {seconds} --members {members} --agents {agents}{}",
        if is_wan { " --wan" } else { "" }
    );
    println!("{again}");
    let plan = Plan {
        seed,
        length: Duration::from_secs(seconds),
        members: u8::try_from(members)?,
        agents: u8::try_from(agents)?,
        is_wan,
    };
    let folder = std::env::temp_dir().join(format!("kelson-chaos-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let outcome = chaos::run_storm(plan, &folder.canonicalize()?, |line| println!("{line}"));
    let report = outcome.with_context(|| {
        format!(
            "the processes' logs and data are in {}\nto reproduce: {again}",
            folder.display()
        )
    })?;
    std::fs::remove_dir_all(&folder)?;
    print_report(&report);
    let missing = report.missing();
    let long_enough = if is_wan { 4 * STATED } else { STATED };
    if seconds >= long_enough && !missing.is_empty() {
        bail!(
            "these cases never occurred, so they are untested: {missing:?}\nto reproduce: {again}"
        );
    }
    Ok(())
}

fn print_report(report: &Report) {
    println!();
    for (name, count) in &report.happened {
        println!("{count:6}  {name}");
    }
    for (name, why) in &report.impossible {
        println!("     -  {name}: {why}");
    }
    let judged = report.calls.judged;
    println!(
        "{} calls of {} registers answered and {} open, in one order; watches without gap or repeat, {} restarted; \
         {} tasks started, none twice; everybody answered {:.1} s after the last fault",
        judged.answered,
        judged.registers,
        judged.unknown,
        report.calls.restarts,
        report.starts,
        report.live_after.as_secs_f32(),
    );
}
