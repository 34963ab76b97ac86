//! What comes into a mirror, and what stays there whatever happens to the repository.

use kelson_model::declared::{Git, Verify};
use kelson_model::id::{Digest, Revision};
use kelson_model::quantity::Bytes;
use kelson_model::reason::HoldReason;
use kelson_reconciler::remote::{
    FetchLimits, Remote, RemoteError, TRACKING_BRANCH, Verified, remove_unused_mirrors,
};
use kelson_reconciler::source::{GitSource, Tip, TreeErrorKind};
use serde_json::json;

use crate::origin::{Origin, SOURCE, git_at, of_url, run, tip};

fn in_mirror(remote: &Remote, line: &str) -> String {
    run(git_at(remote.path()).args(line.split(' ')), b"")
}

#[tokio::test]
async fn each_selector_leads_to_its_commit_with_all_of_its_history() {
    let origin = Origin::new();
    let first = origin.commit("1");
    origin.git("tag v1.9.0");
    let second = origin.commit("2");
    origin.git("tag -a -m ten v1.10.0");
    origin.git("branch next");
    let third = origin.commit("3");
    origin.git("tag v1.11.0-rc.1");
    origin.git("tag 2.0.0");
    origin.git("tag next v1.9.0");
    for (field, value, revision, label, commits) in [
        ("path", "x", &third, "main", "3"),
        ("branch", "main", &third, "main", "3"),
        ("branch", "next", &second, "next", "2"),
        ("tag", "next", &first, "next", "1"),
        ("semver", "^1.2", &second, "v1.10.0", "2"),
        ("commit", first.as_str(), &first, first.short(), "1"),
    ] {
        remove_unused_mirrors(&origin.home(), &[]);
        let git = json!({"url": origin.by_file().url, field: value});
        let remote = origin.open(&serde_json::from_value(git).unwrap()).await;
        let fetched = remote.fetch().await.unwrap();
        assert_eq!((&fetched.revision, &*fetched.label), (revision, label));
        assert_eq!(tip(&remote), Tip::Commit(revision.clone()));
        assert_eq!(in_mirror(&remote, "rev-list --count followed"), commits);
    }
}

#[tokio::test]
async fn an_empty_repository_is_waited_for_and_a_deleted_one_takes_nothing_away() {
    let origin = Origin::new();
    let branch = Some("main".to_owned());
    let git = Git {
        branch,
        ..origin.by_file()
    };
    let remote = origin.open(&git).await;
    assert_eq!(remote.fetch().await, Err(RemoteError::Unborn));
    assert_eq!(tip(&remote), Tip::Unborn);
    let first = origin.commit("1");
    remote.fetch().await.unwrap();

    origin.git("update-ref -d refs/heads/main");
    let error = remote.fetch().await.unwrap_err();
    assert_eq!(error.to_string(), "the repository has no branch main");
    assert_eq!(error.reason(), HoldReason::BranchMissing);
    std::fs::remove_dir_all(origin.path("shop")).unwrap();
    let error = remote.fetch().await.unwrap_err();
    assert_eq!(error.reason(), HoldReason::Unreachable);
    assert_eq!(tip(&remote), Tip::Commit(first));
}

#[tokio::test]
async fn a_rewritten_branch_is_tracked_and_retained_commits_outlive_it() {
    let origin = Origin::new();
    let (first, applied) = (origin.commit("1"), origin.commit("2"));
    let remote = origin.open(&origin.by_file()).await;
    remote.fetch().await.unwrap();
    remote.keep(&applied).await.unwrap();
    origin.git("reset --hard HEAD~");
    remote.fetch().await.unwrap();
    assert_eq!(tip(&remote), Tip::Commit(first));
    let other = origin.commit("other");
    remote.fetch().await.unwrap();

    std::fs::remove_dir_all(origin.path("shop")).unwrap();
    in_mirror(&remote, "repack -a -d");
    remote.ensure(&applied).await.unwrap();
    let source = GitSource::open(remote.path(), Some(TRACKING_BRANCH), None).unwrap();
    assert!(source.tree(&applied).is_ok());
    assert!(!source.is_ancestor(&applied, &other).unwrap());
}

#[tokio::test]
async fn the_last_hundred_are_kept_and_packs_do_not_pile_up() {
    let origin = Origin::new();
    let commit = "commit refs/heads/main\ncommitter A <a@b> 1 +0000\ndata 0\n";
    origin.git_with("fast-import", commit.repeat(102).as_bytes());
    let all = origin.git("rev-list --reverse main");
    let all: Vec<Revision> = all.lines().map(|it| it.parse().unwrap()).collect();
    let remote = origin.open(&origin.by_file()).await;
    // What many fetches leave, at the cost of one.
    let blobs = (10..61).map(|number| format!("blob\ndata 2\n{number}\ncheckpoint\n"));
    let import = ["-c", "fastimport.unpackLimit=0", "fast-import"];
    run(
        git_at(remote.path()).args(import),
        blobs.collect::<String>().as_bytes(),
    );
    assert!(in_mirror(&remote, "count-objects -v").contains("packs: 51\n"));
    remote.fetch().await.unwrap();
    assert!(in_mirror(&remote, "count-objects -v").contains("packs: 1\n"));
    let earlier = all.iter().take(99).enumerate();
    let earlier = earlier.map(|(number, id)| format!("create refs/keep/{number:012} {id}\n"));
    run(
        git_at(remote.path()).args(["update-ref", "--stdin"]),
        earlier.collect::<String>().as_bytes(),
    );
    for revision in all.iter().skip(99).chain(all.get(2)) {
        remote.keep(revision).await.unwrap();
    }
    let kept = in_mirror(&remote, "for-each-ref --format=%(objectname) refs/keep");
    let wanted = all.iter().skip(3).chain(all.get(2)).map(Revision::as_str);
    assert_eq!(kept.lines().collect::<Vec<_>>(), wanted.collect::<Vec<_>>());

    let unknown = Revision::from_bytes(&[7; 20]);
    let error = RemoteError::NoSuchCommit(unknown.clone());
    assert_eq!(remote.ensure(&unknown).await, Err(error));
}

#[tokio::test]
async fn a_huge_commit_is_refused_with_the_number_and_leaves_nothing_behind() {
    let origin = Origin::new();
    let small = origin.commit("1");
    let bounds = FetchLimits {
        bytes: Bytes(64 << 10),
        ..FetchLimits::default()
    };
    let (home, git) = (origin.home(), origin.by_file());
    let remote = Remote::open_with(&home, SOURCE, &git, bounds).await;
    let remote = remote.unwrap();
    remote.fetch().await.unwrap();
    let noise = (0..4096_u32).flat_map(|it| Digest::of(&it.to_be_bytes()).to_bytes());
    origin.commit(noise.collect::<Vec<u8>>());
    for _ in 0..2 {
        let error = remote.fetch().await.unwrap_err().to_string();
        assert_eq!(error, "the repository with its history is larger than 64Ki");
    }
    assert_eq!(tip(&remote), Tip::Commit(small));
    assert!(!remote.path().with_file_name("incoming").exists());
    origin.git("reset --hard HEAD~");
    let mended = origin.commit("2");
    assert_eq!(remote.fetch().await.unwrap().revision, mended);
}

#[tokio::test]
async fn a_malformed_or_shallow_commit_or_another_object_is_rejected() {
    let origin = Origin::new();
    origin.commit("1");
    let good = origin.commit("2");
    origin.git(&format!("clone --depth 1 {} ../cut", origin.by_file().url));
    let cut = of_url(format!("file://{}", origin.path("cut").display()));
    let remote = origin.open(&cut).await;
    let error = remote.fetch().await.unwrap_err();
    assert_eq!(error.reason(), HoldReason::Unreachable, "{error}");
    assert_eq!(tip(&remote), Tip::Unborn);

    origin.git("tag file HEAD:web.yaml");
    let tag = Some("file".to_owned());
    let git = Git {
        tag,
        ..origin.by_file()
    };
    let error = origin.open(&git).await.fetch().await.unwrap_err();
    assert!(matches!(error, RemoteError::Unusable(_)), "{error}");

    let remote = origin.open(&origin.by_file()).await;
    remote.fetch().await.unwrap();
    let blob = origin.git("rev-parse HEAD:web.yaml");
    let tree = origin.git_with("mktree", format!("100644 blob {blob}\t..\n").as_bytes());
    let bad = origin.git(&format!("commit-tree -m bad -p HEAD {tree}"));
    origin.git(&format!("update-ref refs/heads/main {bad}"));
    let error = remote.fetch().await.unwrap_err();
    assert!(error.to_string().contains("hasDotdot"), "{error}");
    assert_eq!(remote.fetch().await, Err(error));
    assert_eq!(tip(&remote), Tip::Commit(good));
}

#[tokio::test]
async fn submodules_links_and_lfs_pointers_arrive_as_they_are_and_are_not_followed() {
    let origin = Origin::new();
    let first = origin.commit("1");
    std::os::unix::fs::symlink("/etc/passwd", origin.path("shop/link.yaml")).unwrap();
    let modules = "[submodule \"lib\"]\npath = lib\nurl = https://nowhere.invalid/lib\n";
    std::fs::write(origin.path("shop/.gitmodules"), modules).unwrap();
    origin.commit("version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 5\n");
    origin.git(&format!(
        "update-index --add --cacheinfo 160000,{first},lib"
    ));
    origin.git("commit -m lib");
    let remote = origin.open(&origin.by_file()).await;
    let revision = remote.fetch().await.unwrap().revision;
    let source = GitSource::open(remote.path(), Some(TRACKING_BRANCH), None).unwrap();
    let listing = source.tree(&revision).unwrap();
    let causes: Vec<_> = listing.errors.iter().map(|it| it.cause.clone()).collect();
    assert_eq!(
        causes,
        [TreeErrorKind::OtherRepository, TreeErrorKind::Symlink]
    );
    let error = source.blob_at(&revision, "web.yaml").unwrap_err();
    assert!(error.to_string().contains("Git LFS"), "{error}");
}

#[tokio::test]
async fn a_mirror_heals_from_what_a_crash_or_a_hand_leaves() {
    let origin = Origin::new();
    origin.commit("1");
    let remote = origin.open(&origin.by_file()).await;
    remote.fetch().await.unwrap();
    for left in ["refs/heads/followed.lock", "refs/heads/followed"] {
        std::fs::write(remote.path().join(left), "").unwrap();
    }
    std::fs::create_dir_all(remote.path().with_file_name("incoming").join("ab")).unwrap();
    let second = origin.commit("2");
    assert_eq!(remote.fetch().await.unwrap().revision, second);

    std::fs::remove_file(remote.path().join("HEAD")).unwrap();
    std::fs::create_dir(remote.path().with_file_name("new")).unwrap();
    assert_eq!(tip(&origin.open(&origin.by_file()).await), Tip::Unborn);
    std::fs::remove_dir_all(origin.home().mirrors).unwrap();
    let (one, other) = tokio::join!(remote.fetch(), remote.fetch());
    assert_eq!(one.unwrap(), other.unwrap());
    assert_eq!(tip(&remote), Tip::Commit(second));
}

#[tokio::test]
async fn a_mirror_is_one_sources_own_and_goes_with_it() {
    let origin = Origin::new();
    let (home, git) = (origin.home(), origin.by_file());
    let web = origin.open(&git).await;
    let other = Remote::open(&home, "Source/shop-web", &git).await.unwrap();
    remove_unused_mirrors(&home, &[(SOURCE.to_owned(), git)]);
    assert!(web.path().exists() && !other.path().exists());

    std::os::unix::fs::symlink(web.path(), origin.path("peek")).unwrap();
    let peek = of_url(format!("file://{}", origin.path("peek").display()));
    let error = origin.open(&peek).await.fetch().await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("points into this member's mirrors"),
        "{error}"
    );
}

#[tokio::test]
async fn a_source_can_be_followed_in_a_task_of_its_own() {
    let origin = Origin::new();
    origin.commit("1");
    let (home, git) = (origin.home(), origin.by_file());
    let followed = tokio::spawn(async move {
        let remote = Remote::open(&home, SOURCE, &git).await?;
        let revision = remote.fetch().await?.revision;
        remote.ensure(&revision).await?;
        remote.verify(&Verify::default(), &revision, None).await
    });
    assert_eq!(followed.await.unwrap(), Ok(Verified::Off));
}

#[tokio::test]
async fn of_tags_that_differ_in_build_metadata_the_latest_commit_is_followed() {
    let origin = Origin::new();
    let git = Git {
        semver: Some("1.x".to_owned()),
        ..origin.by_file()
    };
    let remote = origin.open(&git).await;
    let tag = |branch: &str, time: u32, build: &str| {
        let parent = if build == "a" {
            "from v1.0.0+f^0\n"
        } else {
            ""
        };
        let commit =
            format!("commit refs/heads/{branch}\ncommitter A <a@b> {time} +0000\ndata 0\n{parent}");
        origin.git_with("fast-import", commit.as_bytes());
        origin.git(&format!("tag -a -m build v1.0.0+{build} {branch}"));
    };
    // A descendant wins even with an earlier date; between unrelated commits the date decides.
    tag("parent", 20, "f");
    for (branch, time, build, winner) in [
        ("child", 10, "a", "a"),
        ("old", 5, "z", "a"),
        ("new", 30, "b", "b"),
    ] {
        tag(branch, time, build);
        assert_eq!(
            remote.fetch().await.unwrap().label,
            format!("v1.0.0+{winner}")
        );
    }
}

#[tokio::test]
async fn an_unreadable_format_names_its_remedy_and_such_a_mirror_is_recreated() {
    let origin = Origin::new();
    let commit = origin.commit("1");
    let remote = origin.open(&origin.by_file()).await;
    for (extension, remedy) in [
        ("refstorage reftable", "git refs migrate"),
        ("objectformat sha256", "git fast-export"),
    ] {
        in_mirror(&remote, "config core.repositoryformatversion 1");
        in_mirror(&remote, &format!("config extensions.{extension}"));
        let error = GitSource::open(remote.path(), None, None).unwrap_err();
        assert!(error.to_string().contains(remedy), "{error}");
        remote.fetch().await.unwrap();
        assert_eq!(tip(&remote), Tip::Commit(commit.clone()));
    }
}

#[tokio::test]
async fn a_local_repository_is_fetched_by_any_spelling_and_a_mirror_by_none() {
    let origin = Origin::new();
    let commit = origin.commit("1");
    let mirror = origin.open(&origin.by_file()).await;
    std::os::unix::fs::symlink(origin.path("shop"), origin.path("é shop")).unwrap();
    std::os::unix::fs::symlink(mirror.path(), origin.path("é mirror")).unwrap();
    for (scheme, name) in [
        ("", "é "),
        ("file://", "%C3%A9%20"),
        ("file://localhost", "é "),
    ] {
        let fetch = async |rest: &str| {
            let git = of_url(format!("{scheme}{}{rest}", origin.path(name).display()));
            origin.open(&git).await.fetch().await
        };
        assert_eq!(fetch("shop").await.unwrap().revision, commit);
        assert!(matches!(
            fetch("mirror").await,
            Err(RemoteError::InvalidDeclaration { .. })
        ));
    }
}

#[tokio::test]
async fn a_sha256_remote_is_rejected_with_the_commands_that_convert_it() {
    let origin = Origin::new();
    std::fs::remove_dir_all(origin.path("shop/.git")).unwrap();
    origin.git("init --object-format=sha256 -b main");
    origin.git("commit --allow-empty -m first");
    let remote = origin.open(&origin.by_file()).await;
    let error = remote.fetch().await.unwrap_err();
    assert_eq!(error, RemoteError::Sha256);
    assert!(error.hint().contains("git fast-export"));
}
