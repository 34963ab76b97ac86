//! Where kernels cache compiled schedulers, and startup while the cache is empty.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use kelson_testkit::manifest::service;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Dev, TestRepo};

use crate::releases::DEADLINE;

/// Starts `kelson dev` on an empty data directory, without the test kit's link to its own cache.
fn start(repo: &TestRepo, cache_home: &Path) -> Dev {
    let builder = Dev::builder().repo(repo.path());
    let builder = builder.env("XDG_CACHE_HOME", cache_home.to_str().unwrap());
    let mut dev = builder.start().unwrap();
    dev.stop(Signal::INT, DEADLINE).unwrap();
    for part in ["kernel", "agent"] {
        fs::remove_dir_all(dev.data_dir().join(part)).unwrap();
    }
    dev.start().unwrap();
    dev
}

/// The compiled components with their inodes, which a second compilation would change.
fn entries(cache_home: &Path) -> Vec<(PathBuf, u64)> {
    let all = fs::read_dir(cache_home.join("kelson/components")).unwrap();
    all.map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "cwasm"))
        .map(|path| (path.clone(), fs::metadata(path).unwrap().ino()))
        .collect()
}

#[test]
fn a_service_starts_from_an_empty_cache_and_a_second_cluster_reuses_the_compiled_scheduler() {
    let cache = tempfile::tempdir().unwrap();
    let run_service = || {
        let repo = TestRepo::init().unwrap();
        let dev = start(&repo, cache.path());
        let commit = repo.commit_file("kelson/web.yaml", service("web").yaml(), "web");
        dev.settle(&commit.unwrap()).unwrap();
        assert!(!dev.data_dir().join("kernel/components").exists());
        entries(cache.path())
    };
    let (first, second) = (run_service(), run_service());
    assert!(!first.is_empty());
    assert!(
        first.iter().any(|it| second.contains(it)),
        "{first:?} {second:?}"
    );
}

#[test]
fn a_cache_that_other_users_can_write_to_is_replaced_by_the_data_directory() {
    let (cache, repo) = (tempfile::tempdir().unwrap(), TestRepo::init().unwrap());
    fs::set_permissions(cache.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let dev = start(&repo, cache.path());
    assert!(dev.data_dir().join("kernel/components").is_dir());
    assert_eq!(fs::read_dir(cache.path()).unwrap().count(), 0);
}
