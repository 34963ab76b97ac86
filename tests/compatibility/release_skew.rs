//! An upgrade from a release before the last one. A restamped copy of this build plays it.

use anyhow::Result;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Cli, Members, TestRepo, programs};

const STEP: &str = "upgrade all members and agents to 0.2.0 first";

#[test]
fn a_rolling_upgrade_that_skips_a_release_is_refused_and_a_stopped_cluster_starts() -> Result<()> {
    let (folder, current) = (tempfile::tempdir()?, programs::kelson()?);
    let old = folder.path().join("kelson");
    std::fs::copy(&current, &old)?;
    programs::restamp(&old, "0.1.0")?;
    let repo = TestRepo::init()?;
    repo.commit_file("README.md", "", "begin")?;
    let mut members = Members::of_binary(&old, repo.path(), 3)?;
    members.settle()?;

    members.install(&current);
    let path = repo.path().to_str().unwrap();
    let plan = members.cli().run(&["plan", path])?;
    assert!(plan.stderr.contains(STEP), "{plan}");
    let stop = |members: &mut Members, member| {
        members.signal(member, Signal::TERM)?;
        members.wait_ended(member)
    };
    stop(&mut members, 0)?;
    members.run_with(0, &[])?;
    assert_eq!(members.wait_ended(0)?.code(), Some(5));
    assert!(
        members.log_output(0).contains(STEP),
        "{}",
        members.log_output(0)
    );

    stop(&mut members, 1)?;
    stop(&mut members, 2)?;
    (0..3).try_for_each(|member| members.run(member))?;
    members.settle().map(drop)
}

#[test]
fn an_upgrade_through_git_needs_the_cluster_version_of_the_last_release() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let cli = Cli::new(programs::kelson()?, None, folder.path());
    let answer = cli.ok(&["cluster", "try", "--", "kelson", "version"])?;
    let answer: serde_json::Value = serde_json::from_str(&answer)?;
    assert_eq!(answer["supports"]["oldest"], 4);
    Ok(())
}
