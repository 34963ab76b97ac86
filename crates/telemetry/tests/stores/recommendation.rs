//! The rules that propose requests.

use kelson_model::template::TaskTemplate;
use kelson_telemetry::Usage;
use kelson_telemetry::history::Profile;
use kelson_telemetry::recommendation::{Constraints, advise};
use serde_json::{Value, json};

/// The proposed millicores and MiB for a request of 1 CPU and 512Mi, and the notes. The history is
/// an hour at 200m and 10Mi, with one spike to 4 CPUs and `peak` MiB.
fn advice(peak: u64, limits: Value, adjust: fn(&mut Constraints)) -> ([Option<u64>; 2], String) {
    let spec = json!({"run": {"command": "x"}, "resources": {"cpus": "1", "memory": "512Mi"}, "limits": limits});
    let (mut profile, mut constraints) = (Profile::default(), Constraints::default());
    for step in 0..360 {
        let (cpu, memory) = if step == 7 { (4000, peak) } else { (200, 10) };
        profile.record(step * 10, &Usage::from([2, 2000 * cpu, 0, memory << 20, 0]));
    }
    adjust(&mut constraints);
    let template = TaskTemplate::from_spec(&spec, "").unwrap();
    let ([cpu, memory], notes) = advise(&template, &profile, constraints);
    (
        [cpu.recommended, memory.recommended.map(|it| it >> 20)],
        notes.concat(),
    )
}

#[test]
fn cpu_follows_the_95th_percentile_and_memory_the_peak() {
    for (peak, memory) in [
        (10, Some(32)),
        (100, Some(128)),
        (400, None),
        (510, Some(640)),
    ] {
        assert_eq!(advice(peak, json!({}), |_| {}).0, [Some(230), memory]);
    }
}

#[test]
fn each_exception_is_explained() {
    let check = |adjust: fn(&mut Constraints), expected, note: &str| {
        let (proposed, notes) = advice(100, json!({}), adjust);
        assert!(
            proposed == expected && notes.contains(note),
            "{proposed:?}: {notes}"
        );
    };
    check(|it| it.min_seconds = 3610, [None, None], "too short");
    check(|it| it.is_partial = true, [None, None], "missing");
    check(
        |it| it.scales_on_cpu = true,
        [None, Some(128)],
        "autoscale.cpu",
    );
    check(
        |it| it.hidden_peak = Some("init"),
        [Some(230), None],
        "init",
    );
    check(
        |it| it.oom_limit = Some(512 << 20),
        [Some(230), Some(768)],
        "at 512Mi",
    );
    check(
        |it| it.oom_limit = Some(64 << 20),
        [Some(230), None],
        "at 64Mi",
    );
}

#[test]
fn a_request_never_exceeds_an_explicit_limit() {
    let ([_, memory], notes) = advice(1024, json!({"memory": "1Gi"}), |_| {});
    assert_eq!(
        (memory, &*notes),
        (None, "raise limits.memory to at least 1280Mi")
    );
}
