//! Tests of how the loop drives a release: when it plans again, and for which revision.

use kelson_model::code::Code;
use kelson_model::declared::SourceSpec;
use kelson_model::object::Health;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::fake_kernel::{InjectedFailure, framework, service_key};
use super::harness::{manifest, service};
use super::stepped_loop::SteppedLoop;
use crate::observed::mirror::Mirror;
use crate::revision::target_revision::{TargetDecision, TargetSelector};
use crate::revision::tip::TipState;
use crate::source::tests::Repository;

/// A loop whose applied revision has the `onFailure` hook `alarm`.
async fn with_alarm() -> SteppedLoop {
    let mut it = SteppedLoop::new().await;
    let mut batch = framework("batch", &["Job"]);
    batch["builtIn"] = true.into();
    it.stand.kernel.put_framework("batch", batch);
    let alarm = manifest("alarm", 1, ", lifecycle: {hook: onFailure}");
    let alarm = alarm.replace("kind: Service", "kind: Job");
    let commit = it.stand.commit(&[("alarm.yaml", alarm)]);
    it.after(0).await;
    it.stand.settled(&commit).await;
    assert!(!has_run(&it));
    it
}

fn has_run(it: &SteppedLoop) -> bool {
    it.stand
        .kernel
        .inspect(|state| state.spec("alarm").is_some())
}

/// Makes `api` fail. If the kernel records revision health, the resulting update wakes the loop.
async fn fail(it: &mut SteppedLoop) {
    it.stand.kernel.set_health("api", Health::Degraded);
    it.reconciler.mark_dirty();
    it.after(0).await;
}

/// Commits a change of `web`, which the kernel refuses once.
async fn commit_refused(it: &mut SteppedLoop) {
    let refusal = InjectedFailure::Refused(Code::AgentRefused);
    it.stand.kernel.inject_failure("accept", refusal);
    it.stand.commit(&[("web.yaml", service("web", 2))]);
    it.after(0).await;
    assert_refused(it);
}

fn assert_refused(it: &SteppedLoop) {
    let source = it.stand.kernel.inspect(|state| state.source.clone());
    assert_eq!(source.observed, Some(it.stand.repository.head()));
    assert_eq!(source.errors[0].code, Code::AgentRefused);
    assert!(it.has("web", 1));
}

#[tokio::test]
async fn the_failure_hook_runs_while_a_newer_revision_is_refused() {
    let mut it = with_alarm().await;
    commit_refused(&mut it).await;
    fail(&mut it).await;
    assert!(has_run(&it));
    assert_refused(&it);
}

#[tokio::test]
async fn the_failure_hook_runs_once_the_rest_of_the_wave_has_settled() {
    let mut it = with_alarm().await;
    it.stand.kernel.set_health("web", Health::Progressing);
    fail(&mut it).await;
    assert!(!has_run(&it));
    // The revision is Degraded before and after.
    it.stand.kernel.set_health("web", Health::Healthy);
    it.after(0).await;
    assert!(has_run(&it));
}

#[tokio::test]
async fn a_refused_hook_does_not_cause_a_retry_of_the_newer_revision() {
    let mut it = with_alarm().await;
    commit_refused(&mut it).await;
    let refusal = InjectedFailure::Refused(Code::TooBig);
    it.stand.kernel.inject_failure("accept", refusal);
    fail(&mut it).await;
    assert!(!has_run(&it));
    assert_refused(&it);
}

#[tokio::test]
async fn the_failure_hook_runs_while_a_newer_revision_is_held() {
    let mut it = with_alarm().await;
    let amend = ["commit", "--quiet", "--amend", "--message", "other"];
    it.stand.repository.git(amend);
    it.after(0).await;
    it.stand.held("ForcePush").await;
    fail(&mut it).await;
    assert!(has_run(&it));
    it.stand.held("ForcePush").await;
}

#[tokio::test]
async fn the_failure_hook_runs_while_the_branch_is_missing() {
    let mut it = with_alarm().await;
    let delete = ["update-ref", "-d", "refs/heads/main"];
    it.stand.repository.git(delete);
    it.after(0).await;
    it.stand.held("BranchMissing").await;
    fail(&mut it).await;
    assert!(has_run(&it));
    it.stand.held("BranchMissing").await;
}

#[tokio::test]
async fn waiting_objects_are_reported_while_the_branch_is_missing_until_the_release_ends() {
    let mut it = SteppedLoop::new().await;
    let waits = |it: &SteppedLoop| it.stand.kernel.inspect(|state| state.source.kept.len());
    it.stand.kernel.set_health("api", Health::Progressing);
    let web = manifest("web", 2, ", lifecycle: {wave: 1}");
    let api = service("api", 2);
    it.stand.commit(&[("api.yaml", api), ("web.yaml", web)]);
    it.after(0).await;
    let delete = ["update-ref", "-d", "refs/heads/main"];
    it.stand.repository.git(delete);
    it.after(0).await;
    it.stand.held("BranchMissing").await;
    assert_eq!(waits(&it), 1);
    it.stand.kernel.set_health("api", Health::Healthy);
    it.after(0).await;
    assert!(it.has("web", 2));
    assert_eq!(waits(&it), 0);
}

#[tokio::test]
async fn a_refused_hook_is_reported_until_the_newer_revision_can_proceed() {
    let mut it = with_alarm().await;
    let applied = it.stand.repository.head();
    let amend = ["commit", "--quiet", "--amend", "--message", "other"];
    it.stand.repository.git(amend);
    it.after(0).await;
    let refusal = InjectedFailure::Refused(Code::TooBig);
    it.stand.kernel.inject_failure("accept", refusal);
    fail(&mut it).await;
    let errors = it.stand.kernel.inspect(|state| state.source.errors.clone());
    assert_eq!(errors.len(), 1);
    assert_eq!(errors[0].code, Code::TooBig);
    assert!(errors[0].message.contains(applied.short()));
    // A client that waits for the newer revision would consider it refused.
    let (kernel, (reported, meanwhile)) = (it.stand.kernel.clone(), std::sync::mpsc::channel());
    it.stand.kernel.on("accept", move || {
        reported
            .send(kernel.inspect(|state| state.source.errors.len()))
            .unwrap();
    });
    it.stand.kernel.confirm("ForcePush");
    it.after(0).await;
    assert_eq!(meanwhile.try_recv(), Ok(0));
}

#[tokio::test]
async fn frequent_commits_let_a_release_finish_and_wait_at_most_five_minutes() {
    for gets_well in [true, false] {
        let mut it = SteppedLoop::new().await;
        it.stand.kernel.set_health("api", Health::Progressing);
        // The first starts a release, three supersede one, and the last waits.
        for instances in 2..=6 {
            let web = manifest("web", instances, ", lifecycle: {wave: 1}");
            let api = service("api", instances);
            it.stand.commit(&[("api.yaml", api), ("web.yaml", web)]);
            it.after(0).await;
            assert!(it.has("api", instances.min(5)) && it.has("web", 1));
        }
        it.stand.held("Finishing").await;
        if gets_well {
            it.stand.kernel.set_health("api", Health::Healthy);
            it.after(0).await;
            let web = service_key("web");
            let generation = it
                .stand
                .kernel
                .inspect(|state| state.objects[&web].generation);
            assert_eq!(generation, 3, "it has had 1, 5 and 6 instances");
        } else {
            it.after(5 * 60_000 - 1).await;
            assert!(it.has("api", 5));
            it.after(1).await;
        }
        assert!(it.has("api", 6));
    }
}

/// Commits each of these numbers of instances for `api`, `web` and `cache`, a wave each.
async fn commit_in_waves(it: &mut SteppedLoop, numbers: std::ops::RangeInclusive<u32>) {
    for instances in numbers {
        let in_wave = |name: &str, wave: u32| {
            manifest(name, instances, &format!(", lifecycle: {{wave: {wave}}}"))
        };
        it.stand.commit(&[
            ("api.yaml", in_wave("api", 0)),
            ("web.yaml", in_wave("web", 1)),
            ("cache.yaml", in_wave("cache", 2)),
        ]);
        it.after(0).await;
    }
}

#[tokio::test]
async fn an_expired_step_timeout_doubles_for_that_wave_and_the_next() {
    const MINUTE: u64 = 60_000;
    let mut it = SteppedLoop::new().await;
    it.stand.kernel.set_health("api", Health::Progressing);
    it.stand.kernel.set_health("web", Health::Progressing);
    commit_in_waves(&mut it, 2..=6).await;
    it.after(5 * MINUTE).await;
    commit_in_waves(&mut it, 7..=9).await;
    it.after(9 * MINUTE).await;
    assert!(it.has("api", 8) && it.has("web", 1));
    it.stand.kernel.set_health("api", Health::Healthy);
    it.after(0).await;
    it.after(10 * MINUTE - 1).await;
    assert!(it.has("api", 8) && it.has("web", 8));
    // That wave never becomes healthy, and the newest commit may be the fix.
    it.after(1).await;
    assert!(it.has("api", 9));
}

#[tokio::test]
async fn a_promotion_waits_for_a_release_as_a_commit_does_and_a_pin_does_not() {
    let repository = Repository::new();
    let (applied, next) = (repository.commit(&[]), repository.commit(&[]));
    let (look, now) = (TipState::Commit(next.clone()), WallTime(1));
    let (spec, mirror) = (SourceSpec::default(), Mirror::default());
    for (order, followed) in [
        (Order::Promote(next.clone()), &applied),
        (Order::Pin(next.clone()), &next),
    ] {
        let mut aiming = TargetSelector::new(repository.open(), None);
        (0..3).for_each(|_| aiming.record_superseded());
        let record = SourceRecord {
            name: "dev".to_owned(),
            applied: Some(applied.clone()),
            overrides: vec![Override {
                order,
                by: Principal::reconciler(),
                reason: String::new(),
                at: now,
                lasts: None,
                by_team: false,
            }],
            ..SourceRecord::default()
        };
        let aim = aiming.select(&look, &record, (&spec, &mirror), now).await;
        assert!(matches!(aim, Ok(TargetDecision::Apply(target)) if target.revision == *followed));
    }
}

#[tokio::test]
async fn a_refused_rename_blocks_its_own_file_and_is_retried() {
    let mut it = SteppedLoop::new().await;
    let refusal = InjectedFailure::Refused(Code::VolumeOwned);
    it.stand.kernel.inject_failure("accept", refusal);
    let www = manifest("www", 1, ", lifecycle: {movedFrom: {name: web}}");
    let api = service("api", 2);
    it.stand.commit(&[("web.yaml", www), ("api.yaml", api)]);
    it.after(0).await;
    assert!(it.has("api", 2) && it.has("web", 1));
    assert!(it.stand.kernel.inspect(|state| state.spec("www").is_none()));
    let errors = |it: &SteppedLoop| it.stand.kernel.inspect(|state| state.source.errors.clone());
    let message = errors(&it);
    assert_eq!(message.len(), 1);
    assert_eq!(message[0].code, Code::VolumeOwned);
    assert_eq!(message[0].file, "web.yaml");
    it.reconciler.tick();
    it.after(0).await;
    assert!(it.has("www", 1) && errors(&it).is_empty());
}

#[tokio::test]
async fn a_refused_rename_blocks_a_whole_revision_that_has_a_hook() {
    let mut it = with_alarm().await;
    let refusal = InjectedFailure::Refused(Code::VolumeOwned);
    it.stand.kernel.inject_failure("accept", refusal);
    let www = manifest("www", 1, ", lifecycle: {movedFrom: {name: web}}");
    let api = service("api", 2);
    it.stand.commit(&[("web.yaml", www), ("api.yaml", api)]);
    it.after(0).await;
    assert!(it.has("api", 1));
    let message = it.stand.kernel.inspect(|state| state.source.errors.clone());
    assert_eq!(message.len(), 1);
    assert!(message[0].code == Code::VolumeOwned && message[0].file.is_empty());
}

#[tokio::test]
async fn a_pin_runs_hooks_unless_it_goes_back() {
    let mut it = with_alarm().await;
    let hook = |version| {
        let text = manifest("migrate", version, ", lifecycle: {hook: before}");
        ("migrate.yaml", text.replace("kind: Service", "kind: Job"))
    };
    let mut commits = Vec::new();
    for version in 2..=3 {
        commits.push(
            it.stand
                .commit(&[hook(version), ("web.yaml", service("web", version))]),
        );
        it.after(0).await;
    }
    commits.push(it.stand.commit(&[hook(4), ("web.yaml", service("web", 4))]));
    for (commit, web, migrate) in [(commits.first(), 2, 3), (commits.last(), 4, 4)] {
        let pin = Override {
            order: Order::Pin(commit.unwrap().clone()),
            by: Principal::reconciler(),
            reason: String::new(),
            at: it.now,
            lasts: None,
            by_team: false,
        };
        it.stand
            .kernel
            .change(|state| state.source.overrides = vec![pin]);
        it.restart();
        it.after(0).await;
        assert!(it.has("web", web) && it.has("migrate", migrate), "{web}");
    }
}
