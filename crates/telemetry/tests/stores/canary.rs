//! The verdicts of canary analysis on seeded traffic.

use std::hash::Hasher as _;

use kelson_telemetry::canary::{Comparison, Finding, Tolerances, Traffic, TrafficQuery};
use kelson_telemetry::history::{Series, Store};
use kelson_telemetry::{Outcome, Requests, latency_bucket};
use siphasher::sip::SipHasher13;

use super::{START, key};

const DEFAULTS: Tolerances = Tolerances {
    error_rate_ppm: 10_000,
    latency_ppm: 500_000,
    min_requests: 100,
};
const RUNS: u64 = 100;

/// The requests of one interval, their error rate, and their mean latency in milliseconds.
type Load = (u64, f64, f64);

fn draw(random: &mut SipHasher13, (count, error_rate, millis): Load) -> Requests {
    let mut uniform = || {
        random.write_u8(0);
        random.finish() as f64 / u64::MAX as f64
    };
    let mut requests = Requests {
        outcomes: vec![0; 8],
        latencies: vec![0; 16],
        ..Requests::default()
    };
    for _ in 0..count {
        let outcome = if uniform() < error_rate {
            Outcome::ServerError
        } else {
            Outcome::Ok
        };
        let micros = (-uniform().ln() * millis * 1e3) as u64;
        requests.outcomes[outcome as usize] += 1;
        requests.latencies[latency_bucket(micros)] += 1;
        requests.latency_micros += micros;
    }
    requests
}

/// Looks after every interval of 10 s, for up to 20 minutes. `soak` counts intervals.
fn verdict(seed: u64, soak: u64, load: &impl Fn(u64) -> [Load; 2]) -> Finding {
    let (mut random, mut traffic) = (SipHasher13::new_with_keys(seed, 0), Traffic::default());
    let mut finding = Finding::Undecided;
    for interval in 1..=120 {
        traffic
            .0
            .insert(interval, load(interval).map(|it| draw(&mut random, it)));
        finding = Comparison::new(&traffic).finding(DEFAULTS, interval * 10);
        let has_failed = matches!(finding, Finding::MoreErrors | Finding::Slower);
        if has_failed || finding == Finding::Acceptable && interval >= soak {
            break;
        }
    }
    finding
}

#[track_caller]
fn nearly_always(expected: Finding, soak: u64, load: impl Fn(u64) -> [Load; 2]) {
    let verdicts = (0..RUNS).map(|seed| verdict(seed, soak, &load));
    let wrong = Vec::from_iter(verdicts.filter(|it| *it != expected));
    assert!(wrong.len() <= 1, "{wrong:?}");
}

#[test]
fn five_percent_more_errors_fail() {
    for (count, baseline) in [(100, 0.0), (5, 0.0), (100, 0.05)] {
        nearly_always(Finding::MoreErrors, 1, |_| {
            [(count, baseline + 0.05, 20.0), (3 * count, baseline, 20.0)]
        });
    }
}

#[test]
fn an_equal_canary_passes_despite_noise_and_repeated_looks() {
    for (rate, soak) in [(0.0, 1), (0.01, 60), (0.05, 6)] {
        nearly_always(Finding::Acceptable, soak, |_| {
            [(100, rate, 20.0), (200, rate, 20.0)]
        });
    }
}

#[test]
fn a_cold_start_or_one_burst_does_not_fail() {
    let normal = (100, 0.0, 20.0);
    nearly_always(Finding::Acceptable, 6, |at| {
        [if at <= 3 { (100, 0.0, 150.0) } else { normal }, normal]
    });
    nearly_always(Finding::Acceptable, 6, |at| {
        [if at == 4 { (100, 0.3, 20.0) } else { normal }, normal]
    });
}

#[test]
fn a_shared_outage_cancels_out_although_the_shares_change() {
    nearly_always(Finding::Acceptable, 6, |at| match at {
        3..=5 => [(300, 0.2, 20.0), (100, 0.2, 20.0)],
        _ => [(100, 0.0, 20.0), (300, 0.0, 20.0)],
    });
}

#[test]
fn a_regression_at_the_end_of_a_long_soak_fails() {
    nearly_always(Finding::MoreErrors, 30, |at| {
        [
            (50, if at < 30 { 0.0 } else { 0.3 }, 20.0),
            (200, 0.0, 20.0),
        ]
    });
}

#[test]
fn tripled_latency_fails_unless_the_increase_is_tiny() {
    for (millis, expected) in [(20.0, Finding::Slower), (1.0, Finding::Acceptable)] {
        nearly_always(expected, 1, |_| {
            [(100, 0.0, 3.0 * millis), (100, 0.0, millis)]
        });
    }
}

#[test]
fn without_requests_to_both_versions_there_is_no_verdict() {
    for (canary, baseline) in [(0, 0), (50, 0), (0, 50)] {
        let load = |_| [(canary, 1.0, 1.0), (baseline, 0.0, 1.0)];
        assert_eq!(verdict(0, 1, &load), Finding::TooFewRequests);
    }
}

/// Requests that all end alike.
fn constant(count: u64, outcome: Outcome, millis: u64) -> Requests {
    let mut requests = draw(&mut SipHasher13::new(), (0, 0.0, 0.0));
    requests.outcomes[outcome as usize] = count;
    requests.latencies[latency_bucket(millis * 1000)] = count;
    requests.latency_micros = count * millis * 1000;
    requests
}

#[test]
fn only_a_severe_and_sustained_regression_fails_below_the_minimum() {
    for (minutes, clients, outcome, millis, expected) in [
        (3, 4, Outcome::ServerError, 60_000, Finding::MoreErrors),
        (6, 1, Outcome::Canceled, 60_000, Finding::MoreErrors),
        (5, 1, Outcome::Canceled, 60_000, Finding::TooFewRequests),
        (1, 12, Outcome::ServerError, 1, Finding::TooFewRequests),
        (5, 4, Outcome::Ok, 50_000, Finding::Slower),
        (20, 4, Outcome::Ok, 500, Finding::TooFewRequests),
    ] {
        let pair = [
            constant(clients, outcome, millis),
            constant(clients, Outcome::Ok, 1),
        ];
        let traffic = Traffic((0..minutes).map(|it| (6 * it, pair.clone())).collect());
        let comparison = Comparison::new(&traffic);
        assert_eq!(
            comparison.finding(DEFAULTS, 60 * minutes),
            expected,
            "{comparison}"
        );
    }
}

#[test]
fn equal_versions_with_little_traffic_stay_inconclusive() {
    for (canary, baseline, rate) in [(4, 4, 0.05), (4, 4, 0.5), (1, 9, 0.2), (4, 1, 0.8)] {
        let has_verdict = |seed: &u64| {
            let mut random = SipHasher13::new_with_keys(*seed, 0);
            let mut traffic = Traffic::default();
            (1..25).any(|minute| {
                let pair = [canary, baseline].map(|it| draw(&mut random, (it, rate, 10_000.0)));
                traffic.0.insert(minute, pair);
                Comparison::new(&traffic).finding(DEFAULTS, 60 * minute) != Finding::TooFewRequests
            })
        };
        let verdicts = (0..RUNS).filter(has_verdict).count();
        assert!(verdicts <= 1, "{verdicts} of {RUNS} at {rate}");
    }
}

#[test]
fn percentiles_are_shown_as_bounds() {
    let pair = [503, 61_000].map(|it| constant(10, Outcome::Ok, it));
    let text = Comparison::new(&Traffic([(0, pair)].into())).to_string();
    assert!(
        text.contains("mean 503.0 ms, p50 500-1000 ms, p99 500-1000 ms"),
        "{text}"
    );
    assert!(text.ends_with("p99 over 60000 ms"), "{text}");
}

#[test]
fn a_node_adds_up_the_generations_of_a_version_within_the_period() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::of(directory.path());
    let requests = draw(&mut SipHasher13::new(), (1, 0.0, 1.0));
    for namespace in ["shop", "other"] {
        for (generation, step) in (1..=4).flat_map(|it| (0..4).map(move |step| (it, step))) {
            let series = Series::Requests(None, Some(key("Service", namespace)), Some(generation));
            store
                .append(START + 10 * step, &[(series, requests.clone().into())])
                .unwrap();
        }
    }
    let query = TrafficQuery {
        workload: key("Service", "shop"),
        canary: [3, 4].into(),
        baseline: [1].into(),
        period: START + 10..START + 30,
    };
    let traffic = Traffic::read(&store, &[query]).unwrap().remove(0);
    let totals = traffic
        .0
        .values()
        .map(|it| it.each_ref().map(Requests::total));
    assert_eq!(Vec::from_iter(totals), [[2, 1]; 2]);
}
