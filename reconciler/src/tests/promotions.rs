//! Tests of soaks and promotions between environments, also after a leader change.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{Git, SourceSpec, Verify};
use kelson_model::id::{Digest, Index, Revision};
use kelson_model::object::Health;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::soak::{ChangeSet, Soak, SoakClock, Version};
use kelson_model::source::{RevisionHealth, SourceRecord};
use kelson_model::time::{ClusterTime, WallTime};
use serde_json::json;
use tempfile::TempDir;
use tokio::sync::watch;

use super::stepped_loop::SteppedLoop;
use crate::client::system_time;
use crate::client::{Batch, Row, RowKind};
use crate::observed::mirror::Mirror;
use crate::remote::{Remote, RemoteDirectories, TRACKING_BRANCH};
use crate::revision::target_revision::{TargetSelector, Upstream};
use crate::source::GitSource;
use crate::source::tests::Repository;
use crate::sync::fetcher::FetchStatus;

/// The target selector of prod, with an initially empty mirror.
struct Leader {
    aiming: TargetSelector,
    remote: Arc<Remote>,
    news: watch::Sender<FetchStatus>,
    _folder: TempDir,
}

impl Leader {
    async fn new(origin: &Repository) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let home = RemoteDirectories {
            mirrors: folder.path().join("sources"),
            credentials: folder.path().join("credentials").into(),
            secrets: None,
        };
        let git = Git {
            url: format!("file://{}", origin.path.display()),
            ..Git::default()
        };
        let remote = Arc::new(Remote::open(&home, "Source/shop", &git).await.unwrap());
        let (news, heard) = watch::channel(FetchStatus {
            remote: Some(Arc::clone(&remote)),
            ..FetchStatus::default()
        });
        let upstream = Upstream {
            fetch_status: heard,
            verify: Verify::default(),
            is_branch: true,
        };
        let mirror = GitSource::open(remote.path(), Some(TRACKING_BRANCH), None).unwrap();
        Self {
            aiming: TargetSelector::new(Arc::new(mirror), Some(upstream)),
            remote,
            news,
            _folder: folder,
        }
    }

    async fn fetch(&mut self) {
        let fetched = Some(Ok(self.remote.fetch().await.unwrap()));
        self.news.send_modify(|news| news.fetched = fetched);
        self.aiming.clear_failures();
    }

    /// Whether the revision that soaked in staging is promoted, given that `last` was promoted at
    /// `at`.
    async fn promotes(&mut self, soaked: &Revision, last: &Revision, at: WallTime) -> bool {
        let staging = SourceRecord {
            name: "Environment/staging".to_owned(),
            applied: Some(soaked.clone()),
            fate: Some(RevisionHealth {
                health: Health::Healthy,
                since: WallTime(0),
                settled: Health::Healthy,
            }),
            ..SourceRecord::default()
        };
        self.next(staging, last, at).await.is_some()
    }

    /// The revision that is promoted from `staging` with a soak of one second.
    async fn next(
        &mut self,
        staging: SourceRecord,
        last: &Revision,
        at: WallTime,
    ) -> Option<Order> {
        let row = Row {
            kind: RowKind::Source,
            key: staging.name.clone(),
            json: Some(json!(staging).to_string()),
        };
        let batch = Batch {
            index: Index(1),
            is_restart: true,
            is_current: true,
            rows: vec![row],
        };
        let mut rows = Mirror::default();
        rows.apply_batch(batch, at);
        let prod = SourceRecord {
            name: "Environment/prod".to_owned(),
            overrides: vec![Override {
                order: Order::Promote(last.clone()),
                by: Principal::reconciler(),
                reason: String::new(),
                at,
                lasts: None,
                by_team: false,
            }],
            ..SourceRecord::default()
        };
        let spec = SourceSpec {
            after: Some("staging".to_owned()),
            soak: staging.soak.is_some().then_some(Millis(1000)),
            ..SourceSpec::default()
        };
        let due = self.aiming.promotion(&prod, &spec, &rows, at).await;
        due.map(|it| it.order)
    }

    fn warning(&self) -> &str {
        let warning = self.aiming.skipped_promotion.as_ref().unwrap();
        assert_eq!(warning.code, Code::OlderNotPromoted);
        &warning.message
    }
}

/// Before any commit of these tests.
const EARLY: WallTime = WallTime(1);

/// After all of them.
fn late() -> WallTime {
    WallTime(system_time().0 + 3_600_000)
}

#[tokio::test]
async fn a_new_leader_promotes_no_older_commit_before_its_first_fetch_or_after() {
    let origin = Repository::new();
    let (older, last) = (origin.commit(&[]), origin.commit(&[]));
    origin.git(["branch", "aside"]);
    origin.git(["reset", "--quiet", "--hard", older.as_str()]);
    let mut leader = Leader::new(&origin).await;
    assert!(!leader.promotes(&older, &last, EARLY).await);
    // This fetches the branch, which no longer contains the last promoted commit.
    leader.fetch().await;
    assert!(!leader.promotes(&older, &last, EARLY).await);
    assert!(leader.warning().contains("is older than"));
    // A commit that the mirror lacks is fetched.
    let newer = origin.commit(&[("a.txt", "a")]);
    assert!(leader.promotes(&newer, &last, EARLY).await);
}

#[tokio::test]
async fn if_the_last_promoted_commit_is_gone_only_a_later_one_is_promoted() {
    let origin = Repository::new();
    let next = origin.commit(&[]);
    let gone: Revision = "f".repeat(40).parse().unwrap();
    let mut leader = Leader::new(&origin).await;
    leader.fetch().await;
    assert!(!leader.promotes(&next, &gone, late()).await);
    assert!(leader.warning().contains("may be older than"));
    assert!(leader.promotes(&next, &gone, EARLY).await);
    assert!(!leader.promotes(&gone, &next, EARLY).await);
    assert!(leader.warning().contains("is not in the repository"));
    // It is not requested again until the next fetch update. A failure then does not count as proof
    // that it is absent.
    std::fs::remove_dir_all(&origin.path).unwrap();
    leader.aiming.tick();
    assert!(!leader.promotes(&gone, &next, EARLY).await);
    assert!(leader.warning().contains("is not in the repository"));
    leader.aiming.clear_failures();
    assert!(!leader.promotes(&gone, &next, EARLY).await);
    assert!(leader.warning().contains("cannot be looked up"));
}

#[tokio::test]
async fn the_newest_soaked_version_is_promoted_if_it_is_on_the_branch_and_newer() {
    let origin = Repository::new();
    let first = origin.commit(&[]);
    let withdrawn = origin.commit(&[("a.txt", "withdrawn")]);
    origin.git(["branch", "aside"]);
    origin.git(["reset", "--quiet", "--hard", first.as_str()]);
    let [second, third, fourth] = ["2", "3", "4"].map(|it| origin.commit(&[("a.txt", it)]));
    let staging = |versions: &[(&Revision, u64)]| {
        let version = |(revision, soaked): &(&Revision, u64)| Version {
            revision: (*revision).clone(),
            soaked: Some(Millis(*soaked)),
            changes: ChangeSet::default(),
        };
        SourceRecord {
            name: "Environment/staging".to_owned(),
            applied: Some(fourth.clone()),
            soak: Some(Soak {
                versions: versions.iter().map(version).collect(),
                clock: Some(SoakClock {
                    wall: EARLY,
                    cluster: ClusterTime(0),
                }),
                ..Soak::default()
            }),
            ..SourceRecord::default()
        }
    };
    let mut leader = Leader::new(&origin).await;
    leader.fetch().await;
    let busy = staging(&[(&second, 2000), (&third, 1000), (&fourth, 300)]);
    let next = leader.next(busy.clone(), &first, EARLY).await;
    assert_eq!(next, Some(Order::Promote(third)));
    assert_eq!(leader.aiming.wake, Some(WallTime(EARLY.0 + 700)));
    // A user has promoted the newest version ahead of its soak.
    assert_eq!(leader.next(busy, &fourth, EARLY).await, None);
    assert_eq!(leader.aiming.skipped_promotion, None);
    let rewritten = staging(&[(&withdrawn, 2000), (&fourth, 300)]);
    assert_eq!(leader.next(rewritten, &first, EARLY).await, None);
}

#[tokio::test]
async fn a_soak_pauses_when_its_commit_leaves_the_branch_but_not_when_the_branch_is_unavailable() {
    let mut it = SteppedLoop::for_environment().await;
    let soaks = |it: &SteppedLoop| it.stand.kernel.inspect(|it| it.source.healthy().is_some());
    let applied = it.stand.repository.head();
    let revert = ["update-ref", "refs/heads/main", applied.as_str()];
    assert!(soaks(&it));
    it.stand
        .repository
        .git(["update-ref", "-d", "refs/heads/main"]);
    it.after(0).await;
    assert!(soaks(&it));
    it.stand.repository.git(revert);
    let amend = ["commit", "--quiet", "--amend", "--message", "other"];
    it.stand.repository.git(amend);
    it.after(0).await;
    it.stand.held("ForcePush").await;
    assert!(!soaks(&it));
    it.stand.repository.git(revert);
    it.after(0).await;
    assert!(soaks(&it));
}

#[tokio::test]
async fn a_promoted_commit_soaks_only_while_it_is_on_the_branch() {
    let mut it = SteppedLoop::for_environment().await;
    let soaks = |it: &SteppedLoop| it.stand.kernel.inspect(|it| it.source.healthy().is_some());
    let promoted = it.stand.repository.head();
    it.stand.kernel.put_after("staging", "test");
    let newer = it.stand.repository.commit(&[("a.txt", "a")]);
    it.after(0).await;
    assert!(soaks(&it));
    let back = ["reset", "--quiet", "--hard", promoted.as_str()];
    it.stand.repository.git(back);
    let amend = ["commit", "--quiet", "--amend", "--message", "other"];
    it.stand.repository.git(amend);
    it.after(0).await;
    assert!(!soaks(&it));
    let revert = ["update-ref", "refs/heads/main", newer.as_str()];
    it.stand.repository.git(revert);
    it.after(0).await;
    assert!(soaks(&it));
}

#[tokio::test]
async fn an_environment_whose_promotion_has_ended_reports_its_revision() {
    let mut it = SteppedLoop::for_environment().await;
    let promoted = it.stand.repository.head();
    it.stand.kernel.put_after("staging", "test");
    it.stand.kernel.change(|state| {
        state.index += 1;
        state.source.overrides[0].lasts = Some(Millis(1000));
        state.publish_source();
    });
    it.after(0).await;
    let held = it.stand.kernel.inspect(|state| state.source.held.clone());
    let message = held.unwrap().message;
    let stays = format!("it stays at {}", promoted.short());
    assert!(message.contains(&stays), "{message}");
}

#[tokio::test]
async fn nothing_soaks_while_an_environment_is_suspended() {
    let mut it = SteppedLoop::for_environment().await;
    let suspension = Override {
        order: Order::Suspend(None),
        by: Principal::new("alice", "cli"),
        reason: String::new(),
        at: it.now,
        lasts: Some(Millis(1000)),
        by_team: false,
    };
    it.stand.kernel.change(|state| {
        state.index += 1;
        state.source.overrides = vec![suspension];
        state.publish_source();
    });
    it.after(999).await;
    let record = it.stand.kernel.inspect(|state| state.source.clone());
    assert!(record.deviates_from_branch());
    assert_eq!(
        SourceRecord::deviation_reason(&record.overrides),
        "is suspended"
    );
    it.after(1).await;
    assert!(it.stand.kernel.inspect(|it| it.source.healthy().is_some()));
}

#[tokio::test]
async fn an_expired_override_is_reported_even_without_other_changes() {
    let mut it = SteppedLoop::new().await;
    let approval = Override {
        order: Order::Approve(Digest::of(b"plan")),
        by: Principal::new("alice", "cli"),
        reason: String::new(),
        at: it.now,
        lasts: Some(Millis(1000)),
        by_team: false,
    };
    it.stand.kernel.change(|state| {
        state.index += 1;
        state.source.overrides = vec![approval];
        state.publish_source();
    });
    it.after(999).await;
    let before = it.stand.kernel.inspect(|state| state.count("report"));
    it.after(1).await;
    assert!(it.stand.kernel.inspect(|state| state.count("report")) > before);
}
