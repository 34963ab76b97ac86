//! Playing the acts one after another.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use kelson_testkit::programs;

use super::stage::{Stage, Unavailable};
use super::{acts, stay};
use crate::setup;

/// Plays the acts. `--check` ends after the last one; `--act NAME` plays the first and that one
/// only, and may be repeated; `--built` builds nothing that is there.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let (mut is_check, mut is_built) = (false, false);
    let mut wanted: Vec<&str> = Vec::new();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        match *arg {
            "--check" => is_check = true,
            "--built" => is_built = true,
            "--act" => wanted.push(rest.next().context("--act needs a name")?),
            _ => bail!("demo takes --check, --act NAME and --built, not {arg}"),
        }
    }
    if let Some(unknown) = wanted
        .iter()
        .find(|name| !acts::ACTS.iter().any(|act| act.name == **name))
    {
        let names: Vec<&str> = acts::ACTS.iter().map(|act| act.name).collect();
        bail!("unknown act {unknown}; choose from: {}", names.join(", "));
    }
    setup::ensure_tools(root)?;
    crate::packages::ensure_container_tools(root)?;
    if is_built {
        programs::example_http()?;
    } else {
        setup::build_programs(root)?;
    }

    if is_check && kelson_testkit::is_ci() {
        // Keeps virtual IPs and firewall rules off a shared host.
        kelson_testkit::containers::isolate_process()?;
    }

    let started = Instant::now();
    let mut stage = Stage::raise(root)?;
    println!("The web UI is at {}/ui/", stage.dev.address());
    let (mut passed, mut skipped) = (0, 0);
    for (number, act) in acts::ACTS.iter().enumerate() {
        // The first act raises what the others play with.
        let is_played = if wanted.is_empty() {
            act.is_played
        } else {
            number == 0 || wanted.contains(&act.name)
        };
        if !is_played {
            continue;
        }
        let began = Instant::now();
        println!("\n── {} ─ {}", act.name, act.title);
        match (act.play)(&mut stage) {
            Ok(()) => {
                println!("   passed in {:.1} s", began.elapsed().as_secs_f32());
                passed += 1;
            }
            Err(error) if error.is::<Unavailable>() && !kelson_testkit::is_ci() => {
                println!("   skipped: {error:#}");
                skipped += 1;
            }
            Err(error) => return Err(error.context(format!("the act {:?} failed", act.name))),
        }
    }
    println!(
        "\ndemo: {passed} acts passed and {skipped} were skipped, in {:.1} s",
        started.elapsed().as_secs_f32()
    );
    if !is_check {
        stay::run_until_ended(&mut stage)?;
    }
    Ok(())
}
