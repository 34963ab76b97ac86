//! Damage and refusals, and which backups they reach.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kelson_model::backup_spec::Retention;
use kelson_model::time::WallTime;
use kelson_restic::{Error, ErrorKind, Operation};
use kelson_testkit::containers;
use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::{Script, Site, assert_fails, entries, noise, series};

fn files(path: &Path) -> BTreeSet<PathBuf> {
    match path.is_dir() {
        true => entries(path).iter().flat_map(|it| files(it)).collect(),
        false => [path.to_owned()].into(),
    }
}

/// Overwrites a file with as many zeros.
fn zero(file: &Path) {
    let length = fs::read(file).unwrap().len();
    fs::remove_file(file).unwrap();
    fs::write(file, vec![0; length]).unwrap();
}

impl Site {
    /// Saves another series' dump, and returns the files that it adds to a folder.
    async fn other_backup(&self, folder: &str, content: &str) -> Vec<PathBuf> {
        let folder = self.path("store/shop_data").join(folder);
        let before = files(&folder);
        self.dump("two", content, async { Ok(()) }).await.unwrap();
        fs::remove_dir_all(self.path("work")).unwrap();
        files(&folder).difference(&before).cloned().collect()
    }

    async fn assert_round_trip(&mut self, content: &str) {
        let id = self.back_up(content).await.unwrap().id;
        let backups = self.execute(Operation::List).await.unwrap().items;
        let backup = backups.iter().find(|it| it.id.starts_with(&id)).unwrap();
        assert_eq!(self.restore(backup).await.unwrap(), content);
    }
}

#[tokio::test]
async fn a_backup_reads_neither_the_snapshot_nor_the_trees_of_another() {
    let mut site = Site::new();
    site.back_up("one").await.unwrap();
    for folder in ["data", "snapshots"] {
        site.other_backup(folder, folder)
            .await
            .iter()
            .for_each(|it| zero(it));
    }
    site.assert_round_trip("two").await;
    let expired = site.execute(Operation::Expire(series("one"), Retention::default()));
    let error = expired.await.unwrap_err().to_string();
    assert!(
        Error::tells_of_damage(&error) && error.contains("move that file"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_backups_continue_after_a_lost_pack_or_a_damaged_index() {
    let (mut site, content) = (Site::new(), noise(8));
    site.back_up(&content).await.unwrap();
    let own = files(&site.path("store/shop_data/data"));
    for pack in site.other_backup("data", "lost").await {
        fs::remove_file(pack).unwrap();
    }
    site.assert_round_trip(&content).await;

    site.other_backup("index", "unindexed")
        .await
        .iter()
        .for_each(|it| zero(it));
    let error = site.back_up(&content).await.unwrap_err();
    site.open().await.unwrap().repair(error).await.unwrap();
    site.assert_round_trip(&content).await;

    own.iter().for_each(|it| fs::remove_file(it).unwrap());
    assert_fails(site.back_up(&content).await, ErrorKind::Damaged);
    site.assert_round_trip(&content).await;
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_readers_rebuild_a_damaged_index_unless_the_store_is_read_only() {
    let mut site = Site::new();
    site.back_up("content").await.unwrap();
    let (backup, index) = (site.only_backup().await, site.path("store/shop_data/index"));
    site.other_backup("index", "dump")
        .await
        .iter()
        .for_each(|it| zero(it));
    let before = files(&index);
    assert_fails(site.restore(&backup).await, ErrorKind::Damaged);
    assert_eq!(files(&index), before);
    site.access.is_writable = true;
    assert_eq!(site.restore(&backup).await.unwrap(), "content");

    // This node has intact copies in its cache.
    files(&index).iter().for_each(|it| zero(it));
    site.execute(Operation::Scrub(0)).await.unwrap();

    // A pack of a dump is away during a rebuild, and then returns.
    let content = noise(64);
    let packs = site.other_backup("data", &content).await;
    let pack = packs
        .iter()
        .max_by_key(|it| it.metadata().unwrap().len())
        .unwrap();
    let dump = site
        .execute(Operation::List)
        .await
        .unwrap()
        .items
        .pop()
        .unwrap();
    let (repository, mut output) = (site.open().await.unwrap(), Vec::new());
    fs::rename(pack, site.path("away")).unwrap();
    assert_fails(
        repository.read_dump(&dump, &mut output, drop).await,
        ErrorKind::Damaged,
    );
    fs::rename(site.path("away"), pack).unwrap();
    output.clear();
    repository
        .read_dump(&dump, &mut output, drop)
        .await
        .unwrap();
    assert!(output == content.as_bytes());
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_a_backup_stores_altered_data_again_once_the_damage_is_known() {
    let (mut site, content) = (Site::new(), noise(64));
    site.back_up(&content).await.unwrap();
    let first = site.only_backup().await;
    let packs = files(&site.path("store/shop_data/data"));
    let pack = packs.iter().max_by_key(|it| it.metadata().unwrap().len());
    let (pack, mut bytes) = (pack.unwrap(), fs::read(pack.unwrap()).unwrap());
    *bytes.get_mut(100).unwrap() ^= 1;
    fs::remove_file(pack).unwrap();
    fs::write(pack, bytes).unwrap();
    assert_fails(site.restore(&first).await, ErrorKind::Damaged);

    site.access.has_known_damage = true;
    site.assert_round_trip("shares nothing").await;
    let error = site.back_up(&content).await.unwrap_err();
    assert!(error.message.contains("stores again"), "{error}");
    site.assert_round_trip(&content).await;
    assert_eq!(site.restore(&first).await.unwrap(), content);
}

#[tokio::test]
async fn a_dump_that_is_read_again_after_damage_repeats_no_byte() {
    let mut site = Site::new();
    site.open().await.unwrap().prepare().await.unwrap();
    site.dump("one", "complete", async { Ok(()) })
        .await
        .unwrap();
    site.access.is_writable = true;
    site.access.user = Some(Arc::new(Script(
        r#"case "$*" in *" dump "*) [ -e failed ] || {
            : >failed; printf comp; echo "id 1f not found in repository" >&2; exit 1; };; esac
        exec "$@""#,
    )));
    let (backup, mut output) = (site.only_backup().await, Vec::new());
    let repository = site.open().await.unwrap();
    repository
        .read_dump(&backup, &mut output, drop)
        .await
        .unwrap();
    assert_eq!(output, b"complete");
}

#[tokio::test]
async fn a_snapshot_has_the_leaders_time_and_outlasts_an_outage_during_its_check() {
    let mut site = Site::new();
    site.access.time = Some(WallTime(1_700_000_000_000));
    site.access.user = Some(Arc::new(Script(
        r#"case "$*" in *" check "*) echo "dial tcp: refused" >&2; exit 1;; esac; exec "$@""#,
    )));
    let error = site.back_up("one").await.unwrap_err();
    assert!(
        error.kind == ErrorKind::Unreachable && error.message.contains("unverified"),
        "{error}"
    );
    assert_eq!(site.only_backup().await.time.0 / 1_000_000, 1_700_000);
}

#[tokio::test]
async fn a_refused_deletion_is_an_error_whatever_restic_exits_with() {
    let mut site = Site::new();
    site.open().await.unwrap().prepare().await.unwrap();
    site.dump("one", "old", async { Ok(()) }).await.unwrap();
    let summary = site.dump("one", "new", async { Ok(()) }).await.unwrap();
    let snapshots = site.path("store/shop_data/snapshots");
    fs::set_permissions(&snapshots, fs::Permissions::from_mode(0o500)).unwrap();
    if containers::is_root() {
        let script = r#"exec /usr/bin/setpriv --bounding-set=-all --inh-caps=-all "$@""#;
        site.access.user = Some(Arc::new(Script(script)));
    }
    let expired = site.execute(Operation::Expire(series("one"), Retention::default()));
    assert_fails(expired.await, ErrorKind::Denied);
    let repository = site.open().await.unwrap();
    let error = repository.discard(&summary, Error::failed("exit 1")).await;
    assert!(error.message.contains("its snapshot remains"), "{error}");
    fs::set_permissions(&snapshots, fs::Permissions::from_mode(0o700)).unwrap();
}

#[tokio::test]
async fn a_restore_in_a_user_namespace_leaves_out_security_labels() {
    if !containers::enter() {
        return;
    }
    let mut site = Site::new();
    // Revision 2 of a file capability, with CAP_NET_BIND_SERVICE.
    let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0]
        .map(u32::to_le_bytes)
        .concat();
    let labelled = site.path("volume/data/labelled");
    let program = site.path("volume/data/program");
    for (path, name, value) in [
        (&labelled, "security.ima", &b"label"[..]),
        (&program, "security.capability", &capability),
    ] {
        fs::write(path, "content").unwrap();
        setxattr(path, name, value, XattrFlags::empty()).unwrap();
    }
    site.access.user = Some(Arc::new(Script(r#"exec /usr/bin/unshare -r "$@""#)));
    site.assert_round_trip("one").await;
    let get = |name: &str, attribute: &str| {
        getxattr(
            site.path("target/data").join(name),
            attribute,
            &mut [0_u8; 64],
        )
        .is_ok()
    };
    assert!(get("program", "security.capability") && !get("labelled", "security.ima"));
}
