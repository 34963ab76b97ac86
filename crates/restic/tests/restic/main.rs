//! The wrapper against the restic on PATH, mostly on bad days.
#![expect(clippy::unwrap_used, reason = "tests")]

mod damage;
mod identity;
mod s3;
mod versions;
mod volumes;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_model::backup_spec::Retention;
use kelson_model::backup_status::{Backup, BackupList, BackupMethod};
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_restic::{
    Access, Error, ErrorKind, Launcher, Operation, Repository, SCRUB_PARTS, Series, Summary, User,
};
use kelson_testkit::{command, containers};
use tempfile::TempDir;
use tokio::sync::watch::Sender;

/// A volume, a store and a place to restore to.
struct Site {
    root: TempDir,
    access: Access,
}

fn series(cluster: &str) -> Series {
    let object = ObjectKey::new("Service", "shop/data".parse().unwrap(), "db");
    Series {
        cluster: cluster.to_owned(),
        object,
        volume: "data".to_owned(),
        slot: 2,
        role: None,
    }
}

/// Text that compresses to half of its size.
fn noise(kibibytes: u32) -> String {
    (0..kibibytes * 16)
        .map(|it| Digest::of(&it.to_le_bytes()).hex().to_owned())
        .collect()
}

impl Site {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        for name in ["volume/data", "store", "target"] {
            fs::create_dir_all(root.path().join(name)).unwrap();
        }
        let location = format!("file://{}/store", root.path().display());
        Self {
            access: Access::new(
                series("").object.namespace,
                location,
                "password\n".to_owned(),
            ),
            root,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn launcher(&self, name: &str) -> Launcher {
        Launcher {
            directory: self.path(name),
            ..Launcher::default()
        }
    }

    async fn open(&self) -> Result<Repository, Error> {
        Repository::open(&self.access, &self.path("work")).await
    }

    async fn execute(&self, operation: Operation) -> Result<BackupList, Error> {
        Repository::execute(&self.access, &self.path("work"), &operation).await
    }

    async fn back_up(&mut self, content: &str) -> Result<Summary, Error> {
        fs::write(self.path("volume/data/file"), content).unwrap();
        let repository = self.open().await?;
        repository.prepare().await?;
        self.access.is_used = true;
        let (launcher, tags) = (
            self.launcher("volume"),
            (&series("one"), BackupMethod::Live),
        );
        let summary = repository
            .save_files(&launcher, &["data"], &[], tags, &Sender::default())
            .await?;
        let summary = repository.verify(summary).await?;
        self.access.expected.id = Some(summary.repository.clone());
        Ok(summary)
    }

    async fn dump(
        &self,
        cluster: &str,
        content: &str,
        exit: impl Future<Output = Result<(), Error>>,
    ) -> Result<Summary, Error> {
        let (launcher, tags) = (
            self.launcher("volume"),
            (&series(cluster), BackupMethod::Dump),
        );
        self.open()
            .await?
            .save_stream(
                &launcher,
                ("dump", content.as_bytes()),
                exit,
                tags,
                &Sender::default(),
            )
            .await
    }

    async fn only_backup(&self) -> Backup {
        let [only] = self
            .execute(Operation::List)
            .await
            .unwrap()
            .items
            .try_into()
            .unwrap();
        only
    }

    async fn restore(&self, backup: &Backup) -> Result<String, Error> {
        drop(fs::remove_dir_all(self.path("target/data")));
        self.open()
            .await?
            .restore(&self.launcher("target"), backup, ".", &Sender::default())
            .await?;
        Ok(fs::read_to_string(self.path("target/data/file")).unwrap())
    }
}

/// Runs restic through a shell script, which has its command line as `"$@"`.
#[derive(Debug)]
struct Script(&'static str);

impl User for Script {
    fn wrapper(&self, _: &Path) -> Vec<OsString> {
        ["/bin/sh", "-c", self.0, "sh"].map(Into::into).to_vec()
    }

    fn inspect(&self, check: &dyn Fn() -> Result<bool, Error>) -> Result<bool, Error> {
        check()
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().path())
        .collect()
}

#[track_caller]
fn assert_fails<T>(result: Result<T, Error>, kind: ErrorKind) {
    let error = result.map(drop).unwrap_err();
    assert_eq!(error.kind, kind, "{error}");
}

#[tokio::test]
async fn a_wrong_key_a_missing_mount_and_damage_are_distinguished_and_add_no_backup() {
    let (mut site, content) = (Site::new(), noise(64));
    assert_eq!(
        site.execute(Operation::List).await,
        Ok(BackupList::default())
    );
    assert_eq!(site.back_up(&content).await.unwrap().size, 64 << 10);

    site.access.password = "another".to_owned();
    assert_fails(site.back_up("new").await, ErrorKind::WrongKey);
    site.access.password = "password".to_owned();

    let repository = site.path("store/shop_data");
    for (path, kind) in [
        (repository.clone(), ErrorKind::Unexpected),
        (repository.join("config"), ErrorKind::Damaged),
    ] {
        fs::rename(&path, site.path("away")).unwrap();
        assert_fails(site.back_up("new").await, kind);
        assert_fails(site.execute(Operation::List).await, kind);
        assert!(!path.exists());
        fs::rename(site.path("away"), &path).unwrap();
    }
    let backup = site.only_backup().await;
    assert_eq!(
        (&backup.object, backup.slot, backup.method),
        (&series("").object, 2, BackupMethod::Live)
    );
    assert_eq!(site.restore(&backup).await.unwrap(), content);

    let packs = entries(&repository.join("data"))
        .into_iter()
        .flat_map(|it| entries(&it));
    let pack = packs.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    fs::remove_file(&pack).unwrap();
    *bytes.get_mut(100).unwrap() ^= 1;
    fs::write(&pack, bytes).unwrap();
    assert_fails(site.restore(&backup).await, ErrorKind::Damaged);
    let first_byte = pack
        .parent()
        .unwrap()
        .file_name()
        .unwrap()
        .to_str()
        .unwrap();
    let part = u32::from_str_radix(first_byte, 16).unwrap() % SCRUB_PARTS;
    assert_fails(
        site.execute(Operation::Scrub(part)).await,
        ErrorKind::Damaged,
    );

    fs::remove_file(&pack).unwrap();
    // restic would deduplicate against the lost data, and report success.
    assert_fails(site.back_up(&content).await, ErrorKind::Damaged);
    assert_eq!(entries(&repository.join("snapshots")).len(), 1);
    assert_fails(site.restore(&backup).await, ErrorKind::Damaged);

    // On a new node, an unreadable backup must not look like none.
    let snapshot = repository.join("snapshots").join(&backup.id);
    fs::remove_file(&snapshot).unwrap();
    fs::write(snapshot, noise(1)).unwrap();
    fs::remove_dir_all(site.path("work")).unwrap();
    let listed = site.execute(Operation::List).await.unwrap();
    assert!(listed.errors.concat().contains("damaged"), "{listed:?}");
}

#[tokio::test]
async fn an_unmounted_file_system_of_fstab_is_not_taken_for_a_new_store() {
    if !containers::enter() {
        return;
    }
    let mut site = Site::new();
    let run = |words: &[&str]| {
        let (program, arguments) = words.split_first().unwrap();
        let mut command = command(program);
        let status = command.args(arguments).current_dir(site.path("")).status();
        assert!(status.unwrap().success(), "{words:?}");
    };
    let root = site.root.path().display();
    let table = format!(
        "#nas:/old {root}/store/shop_data nfs defaults\n\
         /dev/sdb none swap sw\n\
         nas:/other {root}/sto nfs defaults\n\
         nas:/backup\t{root}/store/  nfs nofail 0 0\n"
    );
    fs::write(site.path("fstab"), table).unwrap();
    run(&["mount", "--bind", "fstab", "/etc/fstab"]);

    assert_fails(site.execute(Operation::List).await, ErrorKind::Unreachable);
    let error = site.open().await.unwrap_err().to_string();
    assert!(error.contains("store/ is in /etc/fstab"), "{error}");

    // A bind mount has the device number of its parent.
    run(&["mount", "--bind", "target", "store"]);
    site.back_up("content").await.unwrap();
    assert!(site.path("target/shop_data/config").exists());
    for point in [site.path("store"), "/etc/fstab".into()] {
        assert!(command("umount").arg(point).status().unwrap().success());
    }
}

#[tokio::test]
async fn a_full_store_and_a_full_target_leave_the_last_backup_intact() {
    if !containers::enter() {
        return;
    }
    let (mut site, content) = (Site::new(), noise(256));
    let mount = |path: PathBuf, size: &str| {
        assert!(
            command("mount")
                .args(["-t", "tmpfs", "-o", size, "none"])
                .arg(path)
                .status()
                .unwrap()
                .success()
        );
    };
    let unmount = |path: PathBuf| {
        assert!(
            command("umount")
                .arg("-l")
                .arg(path)
                .status()
                .unwrap()
                .success()
        )
    };
    mount(site.path("store"), "size=300k");
    mount(site.path("target"), "size=64k");
    site.back_up(&content).await.unwrap();
    assert_fails(site.back_up(&noise(1024)).await, ErrorKind::Full);
    // Not even a lock fits now.
    fs::write(site.path("store/filler"), vec![1; 1 << 20]).unwrap_err();
    assert_fails(site.back_up("small").await, ErrorKind::Full);
    let backup = site.only_backup().await;
    assert_fails(site.restore(&backup).await, ErrorKind::TargetFull);
    unmount(site.path("target"));
    assert_eq!(site.restore(&backup).await.unwrap(), content);
    unmount(site.path("store"));
}

#[tokio::test]
async fn a_failed_dump_is_no_backup_and_retention_spares_other_clusters() {
    let site = Site::new();
    site.open().await.unwrap().prepare().await.unwrap();
    let mut ids = Vec::new();
    for cluster in ["two", "one", "one"] {
        ids.push(
            site.dump(cluster, "complete", async { Ok(()) })
                .await
                .unwrap()
                .id,
        );
    }
    let locks = site.path("store/shop_data/locks");
    let fails_later = async {
        // A lock's temporary file has a longer name.
        while entries(&locks)
            .iter()
            .all(|it| it.file_name().unwrap().len() != 64)
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(Error::failed("exit 1"))
    };
    assert_eq!(
        site.dump("one", "trunc", fails_later).await,
        Err(Error::failed("exit 1"))
    );
    assert_fails(
        site.dump("one", "", async { Ok(()) }).await,
        ErrorKind::Failed,
    );
    assert_eq!(entries(&locks).len(), 1, "the killed process left its lock");

    site.execute(Operation::Expire(series("one"), Retention::default()))
        .await
        .unwrap();
    site.execute(Operation::Scrub(0)).await.unwrap();
    let kept = site.execute(Operation::List).await.unwrap().items;
    let is_kept = ids
        .iter()
        .map(|id| kept.iter().any(|it| it.id.starts_with(id)));
    assert_eq!(
        (kept.len(), Vec::from_iter(is_kept)),
        (2, vec![true, false, true])
    );
}
