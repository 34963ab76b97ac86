//! Tests of steps with an analysis. The tests play the leader.

use super::*;
use crate::analysis_run::ANALYSIS;

fn steps() -> Value {
    json!([{"share": "50%", "analysis": {}}])
}

fn request(world: &World) -> Option<Value> {
    let bytes = world.stage.pair(&format!("of/1/{ANALYSIS}"))?;
    Some(kelson_sdk::serde_json::from_slice(&bytes).unwrap())
}

fn report(world: &mut World, request: &Value, verdict: &str) -> bool {
    let report =
        json!({"verdict": verdict, "cause": verdict, "evidence": "7 of 100", "requests": 100});
    let answer = world.call(ANALYSIS, json!({"id": request["id"], "report": report}));
    world.run();
    answer.is_ok()
}

fn conclude(world: &mut World, verdict: &str) {
    world.run();
    world.forget_instance();
    let request = request(world).unwrap();
    assert!(report(world, &request, verdict));
}

#[test]
fn the_verdict_promotes_or_rolls_back_and_leaves_its_evidence() {
    for (verdict, version, state) in [("passed", 200, HEALTHY), ("failed", 100, ROLLED_BACK)] {
        let mut world = begun(&steps());
        conclude(&mut world, verdict);
        assert_eq!(
            (versions(&world), status(&world)),
            (vec![version; 4], state)
        );
        assert!(world.notes.concat().contains("7 of 100"));
        assert_eq!(
            world.reported().message.contains("7 of 100"),
            verdict == "failed"
        );
        assert_eq!(request(&world), None);
    }
}

#[test]
fn an_inconclusive_analysis_has_no_deadline_and_can_be_overridden() {
    let mut world = begun(&steps());
    conclude(&mut world, "inconclusive");
    world.now += 86_400_000;
    world.forget_instance();
    world.run();
    assert_eq!(
        (&*world.reported().reason, status(&world)),
        ("AnalysisInconclusive", WAITS)
    );
    call(&mut world, "promote").unwrap();
    world.run();
    assert_eq!(versions(&world), [200; 4]);
}

#[test]
fn a_report_counts_neither_for_another_step_or_version_nor_before_the_soak_ends() {
    let twice = json!([steps()[0], steps()[0]]);
    let mut world = begun(&twice);
    world.run_until(world.now + 30_000);
    let first = request(&world).unwrap();
    report(&mut world, &first, "passed");
    assert!(world.reported().message.starts_with("step 1"));
    assert!(report(&mut world, &first, "passed"));
    assert!(!report(&mut world, &first, "passed"));
    world.commit(300, &stepped(4, &twice));
    world.run();
    assert!(!report(&mut world, &first, "failed"));
    assert_eq!(versions(&world), [300, 300, 100, 100]);
}

#[test]
fn with_on_failure_pause_resume_starts_a_new_analysis() {
    let mut world = begun(&steps());
    world.commit(200, &stepped(4, &steps()).replace("rollback", "pause"));
    conclude(&mut world, "failed");
    assert_eq!(world.reported().reason, "AnalysisFailed");
    call(&mut world, "resume").unwrap();
    conclude(&mut world, "passed");
    assert_eq!(versions(&world), [200; 4]);
}

#[test]
fn scaling_keeps_the_run_and_both_versions() {
    let mut world = begun(&steps());
    world.run();
    let id = request(&world).unwrap()["id"].take();
    for (instances, each) in [(8, 4), (4, 2), (1, 1)] {
        world.commit(200, &stepped(instances, &steps()));
        world.run();
        let mut running = versions(&world);
        running.sort_unstable();
        assert_eq!(running, [vec![100; each], vec![200; each]].concat());
    }
    let last = request(&world).unwrap();
    assert_eq!((&last["id"], &last["canary"]), (&id, &json!([2, 3])));
    conclude(&mut world, "passed");
    assert_eq!((versions(&world), status(&world)), (vec![200], HEALTHY));
}

#[test]
fn of_a_single_instance_the_winning_task_stays() {
    let mut world = World::new(&[20, 20]);
    world.commit(100, &stepped(1, &steps()));
    world.run();
    for (version, verdict, winner) in [(200, "failed", 100), (300, "passed", 300)] {
        world.commit(version, &stepped(1, &steps()));
        world.run();
        let launched = world.launched;
        conclude(&mut world, verdict);
        assert_eq!((versions(&world), world.launched), (vec![winner], launched));
    }
}

#[test]
fn with_keep_old_a_lost_baseline_is_replaced() {
    let mut world = begun(&json!([{"share": "100%", "keepOld": true, "analysis": {}}]));
    world.run();
    assert_eq!(versions(&world), [100, 200].repeat(4));
    (0..4).for_each(|slot| crash(&mut world, slot));
    world.run();
    assert_eq!(versions(&world), [200, 200, 200, 100, 200]);
    conclude(&mut world, "passed");
    assert_eq!(versions(&world), [200; 4]);
}

#[test]
fn a_step_with_nothing_to_compare_is_rejected() {
    for (step, surge, expected) in [
        (
            json!({"share": 1, "analysis": {"maxErrorRateIncrease": "0.25%"}}),
            1,
            "",
        ),
        (
            json!({"share": "100%", "keepOld": true, "analysis": {}}),
            1,
            "",
        ),
        (json!({"share": "100%", "analysis": {}}), 1, "no old task"),
        (
            json!({"share": "100%", "keepOld": true, "holdTraffic": true, "analysis": {}}),
            1,
            "holdTraffic",
        ),
        (json!({"share": 0, "analysis": {}}), 1, "no new task"),
        (json!({"share": 1, "analysis": {}}), 0, "one instance"),
        (
            json!({"share": 1, "analysis": {"maxLatencyIncrease": "0%"}}),
            1,
            "percentage",
        ),
    ] {
        let mut spec: Value = from_str(&spec(1, surge, 1)).unwrap();
        spec["ports"] = json!([{"name": "http"}]);
        spec["update"]["steps"] = json!([step]);
        let problems = crate::validate::problems(&spec);
        let found: String = problems.into_iter().map(|it| it.message).collect();
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{step}: {found}"
        );
    }
}

#[test]
fn a_canary_needs_an_autoscale_max_of_two() {
    for (step, needs_two) in [
        (json!({"share": 1}), true),
        (json!({"share": "50%", "analysis": {}}), true),
        (
            json!({"share": "100%", "keepOld": true, "analysis": {}}),
            true,
        ),
        (json!({"share": 1, "keepOld": true}), false),
        (json!({"share": "100%"}), false),
    ] {
        for max in [1, 2] {
            let mut spec: Value = from_str(&spec(1, 1, 0)).unwrap();
            spec["ports"] = json!([{"name": "http"}]);
            spec["autoscale"] = json!({"max": max});
            spec["update"]["steps"] = json!([step]);
            let problems = crate::validate::problems(&spec);
            assert_eq!(problems.len(), usize::from(needs_two && max == 1), "{step}");
            assert!(problems.iter().all(|it| it.message.contains("raise max")));
        }
    }
}
