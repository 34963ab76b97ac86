//! A repository for each volume.

use std::fs;
use std::path::PathBuf;

use kelson_model::backup_spec::Retention;
use kelson_model::backup_status::BackupMethod;
use kelson_restic::{Error, ErrorKind, Operation, Repository, Series, Summary, names_volume};
use kelson_testkit::{S3Store, command};
use tokio::sync::watch::Sender;

use crate::s3::site_in;
use crate::{Site, assert_fails, entries, series};

fn named(volume: &str) -> Series {
    Series {
        volume: volume.to_owned(),
        ..series("one")
    }
}

fn separating(mut site: Site) -> Site {
    (site.access.separates_volumes, site.access.is_writable) = (true, true);
    site
}

impl Site {
    async fn save(&mut self, volume: &str, content: &str) -> Result<Summary, Error> {
        fs::write(self.path("volume/data/file"), content).unwrap();
        let (series, launcher) = (named(volume), self.launcher("volume"));
        let repository = Repository::for_series(&self.access, &self.path("work"), &series).await?;
        let (tags, progress) = ((&series, BackupMethod::Live), Sender::default());
        let saved = repository.save_files(&launcher, &["data"], &[], tags, &progress);
        let summary = repository.verify(saved.await?).await?;
        self.access.is_used = true;
        self.access.expected.id = Some(summary.repository.clone());
        Ok(summary)
    }

    fn folder(&self, volume: &str) -> PathBuf {
        self.path(&format!("store/shop_data/volumes/Service.db.{volume}.2"))
    }

    /// The volume and the content of each backup, oldest first.
    async fn contents(&self) -> Vec<String> {
        let (list, mut all) = (self.execute(Operation::List).await.unwrap(), Vec::new());
        assert_eq!(list.errors, [""; 0]);
        for backup in list.items {
            let content = self.restore(&backup).await.unwrap();
            all.push(format!("{} {content}", backup.volume));
        }
        all
    }

    /// Runs plain restic on the namespace's repository, with the current password.
    fn restic(&self, arguments: &[&str]) -> String {
        let mut restic = command("restic");
        restic
            .env("RESTIC_PASSWORD", self.access.password.trim())
            .env("AWS_ACCESS_KEY_ID", &self.access.access_key)
            .env("AWS_SECRET_ACCESS_KEY", &self.access.secret_key)
            .args(["--no-cache", "-r", &self.access.repository()]);
        let output = restic.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn expire(&self, volume: &str) {
        let none =
            r#"{"last": 1, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0, "yearly": 0}"#;
        let keep: Retention = serde_json::from_str(none).unwrap();
        let operation = Operation::Expire(named(volume), keep);
        self.execute(operation).await.unwrap();
    }
}

#[tokio::test]
async fn a_backup_reads_no_index_or_pack_of_another_volume() {
    let mut site = separating(Site::new());
    site.save("large", "other").await.unwrap();
    let unreadable = ["index", "data"].map(|it| site.folder("large").join(it));
    for folder in &unreadable {
        fs::rename(folder, folder.with_extension("away")).unwrap();
        fs::write(folder, "no folder").unwrap();
    }
    site.save("small", "one").await.unwrap();
    site.save("small", "two").await.unwrap();
    site.expire("small").await;
    for folder in &unreadable {
        fs::remove_file(folder).unwrap();
        fs::rename(folder.with_extension("away"), folder).unwrap();
    }
    assert!(entries(&site.path("store/shop_data/index")).is_empty());
    assert_eq!(site.contents().await, ["large other", "small two"]);
}

#[tokio::test]
async fn a_volume_with_backups_in_the_namespaces_repository_stays_there() {
    let mut site = Site::new();
    site.save("old", "one").await.unwrap();
    assert!(!site.path("store/shop_data/volumes").exists());
    let mut site = separating(site);
    site.save("new", "two").await.unwrap();
    site.save("old", "three").await.unwrap();
    site.expire("old").await;
    assert_eq!(site.contents().await, ["new two", "old three"]);
    assert!(site.folder("new").exists() && !site.folder("old").exists());
}

#[tokio::test]
async fn a_lost_or_replaced_repository_of_a_volume_is_not_created_again_and_stops_no_other() {
    let mut site = separating(Site::new());
    site.save("lost", "one").await.unwrap();
    let (folder, away) = (site.folder("lost"), site.path("away"));
    fs::rename(folder.join("config"), &away).unwrap();
    assert_fails(site.save("lost", "new").await, ErrorKind::Damaged);
    fs::write(folder.join("config"), "another").unwrap();
    assert_fails(site.save("lost", "new").await, ErrorKind::Unexpected);
    fs::remove_dir_all(&folder).unwrap();
    assert_fails(site.save("lost", "new").await, ErrorKind::Unexpected);
    let scrub = site.execute(Operation::Scrub(0)).await;
    assert_fails(scrub, ErrorKind::Unexpected);
    assert!(!folder.exists());

    site.save("kept", "two").await.unwrap();
    let list = site.execute(Operation::List).await.unwrap();
    let [error] = list.errors.try_into().unwrap();
    assert!(error.contains("Service.db.lost.2 is missing"), "{error}");
    assert_eq!(list.items.len(), 1);

    // The acceptance ends with the backup of any volume.
    site.access.expected.is_accepted = true;
    site.save("kept", "three").await.unwrap();
    site.access.expected.is_accepted = false;
    site.save("lost", "four").await.unwrap();
}

#[tokio::test]
async fn a_copied_renamed_or_missing_folder_hides_no_backup_without_an_error() {
    let mut site = separating(Site::new());
    site.save("data", "one").await.unwrap();
    let (folder, copy) = (
        site.folder("data"),
        site.folder("data").with_extension("2-copy"),
    );
    let copied = command("cp").arg("-a").args([&folder, &copy]).status();
    assert!(copied.unwrap().success());
    assert_eq!(site.contents().await, ["data one"]);

    fs::remove_dir_all(&folder).unwrap();
    let list = site.execute(Operation::List).await.unwrap();
    let is_named = |it: &String| names_volume(it, &series("").object, "data");
    assert!(list.errors.iter().all(is_named), "{list:?}");
    assert_eq!((list.items.len(), list.errors.len()), (0, 2));

    for name in ["volumes", "created"] {
        fs::remove_dir_all(site.path("store/shop_data").join(name)).unwrap();
        assert_fails(site.save("data", "new").await, ErrorKind::Unexpected);
    }
    assert_fails(site.execute(Operation::List).await, ErrorKind::Unexpected);
}

#[tokio::test]
async fn a_damaged_snapshot_and_a_missing_pack_are_reported_with_their_volume() {
    let mut site = separating(Site::new());
    site.save("data", "one").await.unwrap();
    let id = site.only_backup().await.id;
    site.save("log", "two").await.unwrap();
    let snapshot = site.folder("data").join("snapshots").join(&id);
    fs::rename(&snapshot, site.path("away")).unwrap();
    fs::write(&snapshot, [0; 200]).unwrap();
    let list = site.execute(Operation::List).await.unwrap();
    let [error] = list.errors.try_into().unwrap();
    assert!(Error::tells_of_damage(&error), "{error}");
    assert!(error.contains(&format!("data.2/snapshots/{id}")), "{error}");
    assert_eq!(list.items.len(), 1);

    fs::rename(site.path("away"), &snapshot).unwrap();
    let packs = entries(&site.folder("log").join("data"));
    fs::remove_dir_all(packs.first().unwrap()).unwrap();
    let error = site.execute(Operation::Scrub(0)).await.unwrap_err();
    assert!(error.message.contains("Service.db.log.2"), "{error}");
}

/// Follows the manual, which names only the namespace's repository.
async fn change_password(mut site: Site) {
    site.save("data", "one").await.unwrap();
    let old = site.restic(&["list", "keys", "--quiet", "--no-lock"]);
    let file = site.path("password");
    fs::write(&file, "new password").unwrap();
    site.restic(&["key", "add", "--new-password-file", file.to_str().unwrap()]);
    let former = std::mem::replace(&mut site.access.password, "new password".to_owned());
    site.restic(&["key", "remove", old.trim()]);
    site.execute(Operation::Probe).await.unwrap();

    site.access.is_writable = false;
    assert_eq!(site.contents().await, ["data one"]);
    let backup = site.only_backup().await;
    site.access.password = former;
    assert_fails(site.restore(&backup).await, ErrorKind::WrongKey);
}

#[tokio::test]
async fn a_change_of_the_password_reaches_every_volume() {
    change_password(separating(Site::new())).await;
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_s3_volumes_are_listed_over_several_pages_and_follow_the_password() {
    let store = S3Store::start().unwrap();
    let site = separating(site_in(&store, "a=1/prod"));
    // These names sort before the volume's.
    let mut curl = command("curl");
    curl.args(["-fsS", "--noproxy", "*", "-XPUT", "-dx"])
        .args(["--aws-sigv4", "aws:amz:us-east-1:s3"])
        .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
        .args(["-H", "content-type: text/plain"])
        .arg(format!("-u{}:{}", store.access_key, store.secret_key))
        .arg(format!(
            "{}/{}/a%3D1/prod/shop_data/volumes/A[1-1100]",
            store.endpoint, store.bucket
        ));
    site.open().await.unwrap().prepare().await.unwrap();
    let output = curl.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    change_password(site).await;
}
