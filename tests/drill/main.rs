//! The failure drill: what an outside client sees while a production-like cluster fails.
//!
//! `schedule.rs` turns a seed into episodes, and `episode.rs` plays one with the faults of
//! `faults.rs`. `cluster.rs` and `application.rs` are what it happens to. `client.rs`
//! and `status_log.rs` record what is seen, and `verdict.rs` compares the records with the bounds
//! in `docs/operate/failures.md`. The seeded drills add `databases.rs`, which `database_log.rs`
//! judges, receive alerts in `pager.rs`, and end with `total_loss.rs`.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod application;
mod client;
mod cluster;
mod database_log;
mod databases;
mod episode;
mod faults;
mod pager;
mod prediction;
mod schedule;
mod software;
mod status_log;
mod total_loss;
mod upgrade;
mod verdict;

use std::path::Path;

use anyhow::Result;
use kelson_testkit::containers;

fn drill(seed: u64, episodes: Vec<schedule::Episode>, psql: Option<&Path>) -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let chosen = std::env::var("KELSON_DRILL").ok();
    let episodes = chosen.map_or(Ok(episodes), |it| schedule::parse(&it))?;
    episode::play_all(seed, &episodes, psql)
}

fn seeded(offset: u64) -> Result<()> {
    let first = std::env::var("KELSON_DRILL_SEED").map_or(Ok(1), |it| it.parse::<u64>())?;
    if !containers::is_root() {
        kelson_testkit::skip("the drill needs root");
        return Ok(());
    }
    let holder = tempfile::tempdir()?;
    let psql = software::install(holder.path())?;
    drill(
        first + offset,
        schedule::sample(first + offset),
        Some(&psql),
    )
}

#[test]
fn short_drill_keeps_serving_without_a_control_plane() -> Result<()> {
    let episodes = "BriefQuorumLoss+DatabaseCrash+NodeLoss";
    drill(0, schedule::parse(episodes)?, None)
}

#[test]
#[ignore = "slow: cargo xtask test --suite drill"]
fn slow_drill_with_the_first_seed() -> Result<()> {
    seeded(0)
}

#[test]
#[ignore = "slow: cargo xtask test --suite drill"]
fn slow_drill_with_the_second_seed() -> Result<()> {
    seeded(1)
}

#[test]
#[ignore = "slow: cargo xtask test --suite drill"]
fn slow_drill_with_the_third_seed() -> Result<()> {
    seeded(2)
}

#[test]
#[ignore = "slow: cargo xtask test --suite drill"]
fn slow_drill_through_an_upgrade_from_the_last_release() -> Result<()> {
    let episodes = "Upgrade,FirewallFlush+WebCrash,Rollout,NodeLoss+DatabaseCrash,PowerLoss";
    drill(0, schedule::parse(episodes)?, None)
}
