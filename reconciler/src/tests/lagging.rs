//! Tests of a remote repository that is behind the applied revision, also after a leader change.

use std::sync::Arc;

use kelson_model::declared::{Git, Verify};
use kelson_model::id::Revision;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;

use super::harness::service;
use super::stepped_loop::SteppedLoop;
use crate::config::{ReconcilerConfig, ReconcilerHooks};
use crate::remote::{Remote, RemoteDirectories, TRACKING_BRANCH};
use crate::revision::target_revision::Upstream;
use crate::revision::tip::ChangeSignal;
use crate::source::tests::Repository;
use crate::sync::fetcher::FetchStatus;
use crate::sync::pass::Reconciler;

/// A leader's mirror of the repository.
struct Leader {
    remote: Arc<Remote>,
    news: watch::Sender<FetchStatus>,
    _folder: TempDir,
}

impl Leader {
    /// Takes the loop over with an empty mirror, and fetches by these fields of `spec.git`.
    async fn new(it: &mut SteppedLoop, fields: Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let home = RemoteDirectories {
            mirrors: folder.path().join("sources"),
            credentials: folder.path().join("credentials").into(),
            secrets: None,
        };
        let mut git: Git = serde_json::from_value(fields).unwrap();
        git.url = format!("file://{}", it.stand.repository.path.display());
        let remote = Arc::new(Remote::open(&home, "dev", &git).await.unwrap());
        let (news, heard) = watch::channel(FetchStatus {
            remote: Some(Arc::clone(&remote)),
            ..FetchStatus::default()
        });
        let upstream = Upstream {
            fetch_status: heard.clone(),
            verify: Verify::default(),
            is_branch: git.branch.is_some(),
        };
        let config = ReconcilerConfig {
            branch: Some(TRACKING_BRANCH.to_owned()),
            ..ReconcilerConfig::dev(remote.path().to_owned())
        };
        let kernel = it.stand.kernel.clone();
        let hooks = ReconcilerHooks {
            has_applied: Arc::new(move |revision: &Revision| {
                kernel.inspect(|state| state.accepted.contains(revision))
            }),
            ..ReconcilerHooks::default()
        };
        it.reconciler = Reconciler::new(
            &config,
            (Arc::new(config.open().unwrap()), Some(upstream)),
            Arc::new(it.stand.kernel.clone()),
            &hooks,
            ChangeSignal::Fetches(heard),
        );
        let leader = Self {
            remote,
            news,
            _folder: folder,
        };
        leader.fetch(it).await;
        leader
    }

    async fn fetch(&self, it: &mut SteppedLoop) {
        let fetched = Some(Ok(self.remote.fetch().await.unwrap()));
        self.news.send_modify(|news| news.fetched = fetched);
        it.reconciler.on_fetch_update();
        it.after(0).await;
    }
}

fn git(it: &SteppedLoop, line: &str) {
    it.stand.repository.git(line.split(' '));
}

fn assert_at(it: &SteppedLoop, applied: &Revision, held: Option<&str>) {
    let source = it.stand.kernel.inspect(|state| state.source.clone());
    let reason = source.held.as_ref().map(|held| held.reason.word());
    assert_eq!((source.applied.as_ref(), reason), (Some(applied), held));
}

#[tokio::test]
async fn a_range_moves_back_when_it_is_edited_but_not_when_its_highest_tag_is_deleted() {
    let mut it = SteppedLoop::new().await;
    git(&it, "tag v1.2.0");
    let leader = Leader::new(&mut it, json!({"semver": "^1"})).await;
    let newer = it.stand.commit(&[("new.yaml", service("new", 1))]);
    git(&it, "tag v1.3.0");
    leader.fetch(&mut it).await;
    assert_at(&it, &newer, None);
    git(&it, "tag -d v1.3.0");
    leader.fetch(&mut it).await;
    assert_at(&it, &newer, Some("Behind"));
    // A lower version on a branch of its own, which was never applied.
    git(&it, "checkout --quiet v1.2.0");
    let mend = it.stand.commit(&[("web.yaml", service("web", 2))]);
    git(&it, "tag v1.2.1");
    Leader::new(&mut it, json!({"semver": "^1"})).await;
    assert_at(&it, &newer, Some("Behind"));
    Leader::new(&mut it, json!({"semver": "~1.2"})).await;
    assert_at(&it, &mend, None);
}

#[tokio::test]
async fn a_range_that_decreases_during_a_suspension_needs_confirmation_afterwards() {
    let mut it = SteppedLoop::new().await;
    let newer = it.stand.commit(&[("new.yaml", service("new", 1))]);
    git(&it, "tag v1.3.0");
    let leader = Leader::new(&mut it, json!({"semver": "^1"})).await;
    git(&it, "tag -d v1.3.0");
    git(&it, "checkout --quiet HEAD~1");
    it.stand.commit(&[("web.yaml", service("web", 2))]);
    git(&it, "tag v1.2.1");
    let suspension = Override {
        order: Order::Suspend(None),
        by: Principal::new("alice", "cli"),
        reason: String::new(),
        at: it.now,
        lasts: None,
        by_team: false,
    };
    for (overrides, held) in [(vec![suspension], "Suspended"), (Vec::new(), "Behind")] {
        it.stand.kernel.change(|state| {
            state.index += 1;
            state.source.overrides = overrides;
            state.publish_source();
        });
        leader.fetch(&mut it).await;
        assert_at(&it, &newer, Some(held));
    }
}

#[tokio::test]
async fn a_new_leader_tracks_a_tag_forward_but_not_back_to_an_unapplied_commit() {
    let mut it = SteppedLoop::new().await;
    it.stand.commit(&[("web.yaml", service("web", 2))]);
    let third = it.stand.commit(&[("web.yaml", service("web", 3))]);
    git(&it, "tag prod");
    Leader::new(&mut it, json!({"tag": "prod"})).await;
    git(&it, "tag -f prod HEAD~1");
    Leader::new(&mut it, json!({"tag": "prod"})).await;
    assert_at(&it, &third, Some("Behind"));
    let fourth = it.stand.commit(&[("web.yaml", service("web", 4))]);
    git(&it, "tag -f prod");
    Leader::new(&mut it, json!({"tag": "prod"})).await;
    assert_at(&it, &fourth, None);
    // The applied commit is gone permanently.
    git(&it, "reset --quiet --hard HEAD~2");
    git(&it, "tag -f prod");
    git(&it, "reflog expire --expire=now --all");
    git(&it, "prune");
    Leader::new(&mut it, json!({"tag": "prod"})).await;
    assert_at(&it, &fourth, Some("ForcePush"));
}

#[tokio::test]
async fn a_tag_moved_back_needs_confirmation_and_one_moved_sideways_does_not() {
    let mut it = SteppedLoop::new().await;
    let first = it.stand.repository.head();
    git(&it, "tag prod");
    let leader = Leader::new(&mut it, json!({"tag": "prod"})).await;
    it.stand.commit(&[("web.yaml", service("web", 2))]);
    git(&it, "tag -f prod");
    leader.fetch(&mut it).await;
    git(&it, "checkout --quiet HEAD~1");
    let aside = it.stand.commit(&[("web.yaml", service("web", 3))]);
    git(&it, "tag -f prod");
    leader.fetch(&mut it).await;
    assert_at(&it, &aside, None);
    git(&it, "tag -f prod HEAD~1");
    leader.fetch(&mut it).await;
    assert_at(&it, &aside, Some("Behind"));
    it.stand.kernel.confirm("Behind");
    it.after(0).await;
    assert_at(&it, &first, None);
}

#[tokio::test]
async fn a_new_leader_retains_the_applied_commit_and_detects_a_lagging_replica_without_it() {
    let mut it = SteppedLoop::new().await;
    let second = it.stand.commit(&[("web.yaml", service("web", 2))]);
    it.after(0).await;
    let leader = Leader::new(&mut it, json!({"branch": "main"})).await;
    let mirror = Repository::at(leader.remote.path().to_owned());
    let kept = mirror.git(["for-each-ref", "--format=%(objectname)", "refs/keep"]);
    assert_eq!(kept, second.as_str());

    git(&it, "reset --quiet --hard HEAD~1");
    let leader = Leader::new(&mut it, json!({"branch": "main"})).await;
    assert_at(&it, &second, Some("Behind"));
    it.stand.commit(&[("web.yaml", service("web", 3))]);
    leader.fetch(&mut it).await;
    assert_at(&it, &second, Some("ForcePush"));
}
