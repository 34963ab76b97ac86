//! `languages`: cold start and `boundary` of the scheduler that `kelson framework new` writes, in
//! each language. The SDK's work counts: it is what an author pays.
//!
//! In this process, without a kernel's shell. The reference, in the same run: Rust.

use crate::{Crowd, Keeper, LANGUAGES, Measure, Options, Report, Series, timed};
use anyhow::{Context as _, Result, bail};
use kelson_model::id::{AgentId, Digest};
use kelson_model::object::Namespace;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_scheduler_api::{Offer, Op, SchedulerHost, TurnRequest};
use kelson_scheduling::round::{RoundMemory, plan_query, plan_round};

/// Workloads, and tasks of each: there are as many agents, and so offers, as tasks.
const SIZES: [(u64, u64); 4] = [(1, 1), (1, 100), (1, 1_000), (5, 1_000)];
/// Offers of one turn.
const SHOWN: [u64; 5] = [0, 1, 100, 1_000, 5_000];
/// The endings of the measures that the manual shows.
const HEADLINES: [&str; 3] = ["compiled", "accepting 5000 offers", "5000 tasks"];
/// Rounds after which all tasks must be launched.
const ROUNDS: usize = 100;

pub(super) fn main() -> Result<()> {
    let (options, [samples]) = Options::with_sizes([("samples", 9, 2)])?;
    let what = "the scheduler of `kelson framework new` in each language, with its SDK, in the sandbox; no kernel";
    let mut report = Report::new("languages", what, options);
    let mut of_rust: Option<Vec<Measure>> = None;
    // Not in `LANGUAGES`, which `density` also uses: each Java seat has a fixed heap of 32 MiB.
    for language in LANGUAGES.into_iter().chain(["java"]) {
        let keeper = Keeper::build(options, language, 0)?;
        report.note(format!("{language}: {} bytes", keeper.component.len()));
        let named = |(name, times)| Measure::of(format!("{language}: {name}"), &times);
        let own = measure(options, &keeper, samples)?.into_iter().map(named);
        let own: Vec<Measure> = own.collect();
        let both = of_rust.get_or_insert(own.clone()).iter().zip(own);
        for measure in both.map(|(rust, own)| own.against(rust)) {
            match HEADLINES.iter().any(|it| measure.name.ends_with(it)) {
                true => report.measures.push(measure),
                false => report.breakdown.push(measure),
            }
        }
    }
    report.publish_times()
}

fn measure(options: Options, keeper: &Keeper, samples: usize) -> Result<Vec<(String, Series)>> {
    let cache = tempfile::tempdir_in(options.scratch()?)?;
    let host = WasmHost::new(HostConfig::new(cache.path()).with_relaxed_cpu_limits())?;
    let digest = Digest::of(&keeper.component);
    let load = || host.load(&digest, &keeper.component, &Crowd::limits());
    let mut all = Vec::new();
    for (name, samples) in [("compiled", 1), ("loaded from disk", samples)] {
        let mut times = Series::default();
        for _ in 0..samples {
            host.unload(&digest);
            let (loaded, took, _) = timed(load);
            loaded?;
            times.push(took);
        }
        all.push((name.to_owned(), times));
    }
    for (workloads, tasks) in SIZES {
        let home = Namespace::default_namespace;
        let objects = (0..workloads).map(|it| keeper.workload(home(), &format!("w{it}"), tasks));
        let (objects, offers): (Vec<_>, _) = (objects.collect(), workloads * tasks);
        let [mut first, mut taking, mut restored] = <[Series; 3]>::default();
        for sample in 0..samples {
            let crowd = Crowd::of(offers, &objects, digest.clone(), load()?)?;
            let (turns, after, offer) = launch(&host, crowd, offers)?;
            host.drop_instance(&after.seat);
            let (outcome, took, _) = timed(|| host.turn(&after));
            outcome?;
            restored.push(took);
            if (offers, sample) == (1, 0) {
                all.extend(show(&host, after.clone(), &offer, 5 * samples)?);
            }
            host.drop_instance(&after.seat);
            let mut turns = turns.values().iter().copied();
            first.push_value(turns.next().unwrap_or_default());
            taking.push_value(turns.sum());
        }
        if offers == 1 {
            all.push(("a new instance and its first turn".to_owned(), first));
        }
        all.push((format!("accepting {offers} offers"), taking));
        all.push((format!("a restore and its turn, {offers} tasks"), restored));
    }
    Ok(all)
}

/// Turns of the warm instance that has just taken `turn`, which reads offers and needs none.
fn show(
    host: &WasmHost,
    mut turn: TurnRequest,
    offer: &Offer,
    samples: usize,
) -> Result<Vec<(String, Series)>> {
    let mut all = Vec::new();
    for offers in SHOWN {
        let agents = (1..=offers).map(AgentId);
        turn.offers = agents.map(|agent| Offer { agent, ..*offer }).collect();
        let mut times = Series::default();
        for _ in 0..samples {
            turn.turn_no += 1;
            let (outcome, took, _) = timed(|| host.turn(&turn));
            outcome?;
            times.push(took);
        }
        all.push((format!("a turn that declines {offers} offers"), times));
    }
    Ok(all)
}

/// The time of each turn, from that of a new instance until so many tasks are launched; a turn
/// that could follow, and one of the offers.
fn launch(host: &WasmHost, mut crowd: Crowd, tasks: u64) -> Result<(Series, TurnRequest, Offer)> {
    let (mut memory, mut times) = (RoundMemory::unpaced(), Series::default());
    let mut launched = 0;
    for _ in 0..ROUNDS {
        for turn in plan_round(&crowd.state, &mut memory, crowd.state.time).turns {
            let request: &TurnRequest = &turn.request;
            let (outcome, took, _) = timed(|| host.turn(request));
            let outcome = outcome?;
            times.push(took);
            let all = outcome.operations.iter();
            launched += all.filter(|it| matches!(it.op, Op::Launch { .. })).count() as u64;
            memory.record_outcome(&turn, &outcome);
            crowd.put(turn.commit(outcome, &memory))?;
            memory.turn_succeeded(&turn, &crowd.state);
            if let Some(offer) = request.offers.first().filter(|_| launched >= tasks) {
                let mut after = plan_query(&crowd.state, &request.seat, crowd.state.time)
                    .context("the seat is gone")?;
                after.is_throw_away = false;
                return Ok((times, after, offer.clone()));
            }
        }
    }
    bail!("only {launched} of {tasks} tasks are launched")
}
