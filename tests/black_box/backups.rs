//! Backups of volumes and of the control plane, with the real restic.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use kelson_testkit::containers::{ImageBuilder, Registry};
use kelson_testkit::{Cli, Dev, DevBuilder, Look, TestRepo, containers, http, processes, programs};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::DEADLINE;
use crate::volume_setup::{commit_store, create_secret, shell, volume_data};

const REPOSITORY: &str = "store/default/volumes/Service.db.data.0";
const DB: &str = "apiVersion: kelson/v1
kind: Service
metadata: {name: db}
spec:
  run: {command: sleep, args: ['86400'], env: {KEY: {secretRef: store-key}}}
  resources: {cpus: 0.1, memory: 64Mi}
  update: {minHealthyTime: 100ms}
  volumes: [{name: data, size: 1Gi, path: data, backup: {BACKUP}}]
";
const CONTROL_PLANE: &str = "{apiVersion: kelson/v1, kind: Cluster, metadata: {name: backup},
  spec: {backup: {store: offsite, schedule: '@yearly', password: {secretRef: cluster-key}}}}";

struct Site {
    dev: Dev,
    repo: TestRepo,
    outside: TempDir,
}

impl Site {
    /// A cluster with a store, and a Service whose backups are off.
    fn start(program: PathBuf) -> Result<Self> {
        Self::start_with(Dev::builder().program(program))
    }

    fn start_with(dev: DevBuilder) -> Result<Self> {
        let (repo, outside) = (TestRepo::init()?, TempDir::new()?);
        repo.commit_file("kelson/README.md", "", "first")?;
        let dev = dev.repo(repo.path()).start()?;
        shell(outside.path(), "chmod 777 .")?;
        for name in ["store-key", "cluster-key"] {
            create_secret(&dev, outside.path(), name)?;
        }
        commit_store(&repo, &outside.path().join("store"), "store-key")?;
        let site = Self { dev, repo, outside };
        site.set_backup("store: ''")?;
        Ok(site)
    }

    fn url(&self) -> String {
        format!("file://{}/store", self.outside.path().display())
    }

    /// Backups are taken only on request, unless the fields have a schedule.
    fn set_backup(&self, fields: &str) -> Result<()> {
        let manual = if fields.contains("schedule") {
            ""
        } else {
            ", schedule: manual"
        };
        let manifest = DB.replace("BACKUP", &format!("{fields}{manual}"));
        let commit = self
            .repo
            .commit_file("kelson/db.yaml", manifest, "backup")?;
        self.dev.cli().confirm_if_destructive(&commit)?;
        self.dev.ok(&["wait", "db", "--revision", "HEAD"]).map(drop)
    }

    /// The data of the volume in use.
    fn data(&self) -> Result<PathBuf> {
        let data = volume_data(&self.dev, |it| it["task"].is_string())?;
        Ok(self.dev.data_dir().join("agent").join(data))
    }

    fn until(&self, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
        self.dev.wait_for(what, DEADLINE, |cli| match holds()? {
            true => Ok(Look::Found(())),
            false => Ok(Look::NotYet(cli.run(&["backup", "status"])?.to_string())),
        })
    }

    fn restic(&self, arguments: &str) -> Result<String> {
        shell(
            self.outside.path(),
            &format!("restic --no-cache --no-lock -r {REPOSITORY} -p store-key {arguments}"),
        )
    }
}

#[test]
fn plain_restic_restores_a_quiesced_backup_and_a_failed_dump_is_reported() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let (dev, data) = (&site.dev, site.data()?);
    let task = dev.tasks()?[0]["pid"].clone();
    shell(
        &data,
        "echo one >file; mkdir -p tmp sub/cache cache; ln -s /etc link",
    )?;
    let hooks = "store: offsite, before: {command: touch, args: [data/quiet]}, after: {command: rm, args: [data/quiet]}";
    site.set_backup(&format!("{hooks}, exclude: [tmp, /cache]"))?;
    let created = dev.json(&["backup", "create", "db", "--wait"])?;
    assert_eq!(created["items"][0]["last"]["method"], "quiesced");
    let restored = site
        .restic("restore latest -t out >&2; cd out/data; cat file; readlink link; find * | sort")?;
    assert_eq!(restored, "one\n/etc\nfile\nlink\nquiet\nsub\nsub/cache\n");

    site.set_backup(&format!("{hooks}, dump: {{command: sh, args: [-c, 'echo half; echo broken $KEY >&2; exit 3'], file: sql}}"))?;
    let failed = dev.run(&["backup", "create", "db", "--wait"])?;
    assert!(
        failed.code == Some(1) && failed.stderr.contains("status 3: broken"),
        "{failed}"
    );
    assert!(
        !failed.stderr.contains("value-of") && !data.join("quiet").exists(),
        "{failed}"
    );
    assert!(dev.run(&["why", "db"])?.stdout.contains("status 3: broken"));
    let metrics = http::get(&format!("{}/metrics", dev.address()), DEADLINE)?.body;
    assert!(metrics.contains(
        r#"backup_failed{namespace="default",kind="Service",name="db",volume="data",slot="0"} 1"#
    ));
    assert_eq!(
        dev.json(&["backup", "list"])?["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(dev.tasks()?[0]["pid"], task);

    let warning = dev.run(&["volumes", "delete", "vol_1"])?.stderr;
    assert!(
        warning.contains(" ago), and the slot waits for"),
        "{warning}"
    );
    site.repo
        .edit("kelson/db.yaml", "name: data", "name: renamed")?;
    assert!(dev.ok(&["plan"])?.contains("volume 'data' (last backup "));
    Ok(())
}

#[test]
fn a_confined_program_sees_links_but_cannot_follow_them() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let volume = TempDir::new()?;
    let confined = "readlink link; ! cat link/passwd && ! cat $PWD/link/passwd && ! touch new";
    let script = format!(
        "ln -s /etc link; {:?} ns-confine '' ro sh -c '{confined}'",
        programs::kelson()?
    );
    assert_eq!(shell(volume.path(), &script)?, "/etc\n");
    Ok(())
}

#[test]
fn the_task_user_accesses_the_store_and_a_restore_keeps_all_owners() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::share_checkout()?;
    let site = Site::start_with(Dev::builder().env("KELSON_TASK_USER", "4321"))?;
    let (dev, outside, original) = (&site.dev, site.outside.path(), site.data()?);
    let create = "for id in 0 999 4321 2147483647; do
        mkdir -m 700 $id; echo $id >$id/file; chmod 600 $id/file; ln -s /etc $id/link
        chown -hR $id:$id $id; done";
    let describe = "stat -c '%N %u:%g %a' * */*; cat */file";
    let before = shell(&original, &format!("{create}; {describe}"))?;
    site.set_backup("store: offsite")?;
    dev.ok(&["backup", "create", "db", "--wait"])?;
    let owners = shell(outside, "stat -c %u:%g $(find store/default) | uniq")?;
    assert_eq!(owners, "4321:4321\n");
    let listed = site.restic("ls --json latest /data/999/file")?;
    assert!(listed.contains(r#""uid":999,"gid":999"#), "{listed}");
    dev.ok(&["backup", "restore", "db", "--yes", "--wait"])?;
    dev.ok(&["wait", "db"])?;
    assert_ne!(site.data()?, original);
    assert_eq!(shell(&site.data()?, describe)?, before);

    shell(
        outside,
        &format!("cd {REPOSITORY}; chown 0:0 data data/*; chmod 770 data"),
    )?;
    let refused = dev.run(&["backup", "restore", "db", "--yes", "--wait"])?;
    assert!(refused.stderr.contains("denies access"), "{refused}");

    shell(outside, "mkdir -m 775 of-root")?;
    commit_store(&site.repo, &outside.join("of-root"), "store-key")?;
    dev.ok(&["wait", "db", "--revision", "HEAD"])?;
    // It lies beside the former repository.
    dev.ok(&["backup", "accept", "offsite"])?;
    let refused = dev.run(&["backup", "create", "db", "--wait"])?;
    assert!(refused.stderr.contains("denies access"), "{refused}");
    assert_eq!(shell(outside, "ls of-root")?, "");
    Ok(())
}

#[test]
fn the_task_user_stays_confined_in_a_volume_and_creates_no_device() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (volume, kelson) = (TempDir::new()?, programs::kelson()?);
    shell(volume.path(), "echo one >file; ln -s file link")?;
    let account = r#"{"uid": 4321, "gid": 4321, "groups": []}"#;
    for (mode, check) in [
        ("ro", "! touch new"),
        ("rw", "touch new && ! mknod null c 1 3"),
    ] {
        let script = format!(
            "{kelson:?} ns-confine '' {mode} {kelson:?} ns-run-as '{account}' $PWD \
             sh -c 'cat file && ! cat link && {check}'"
        );
        assert_eq!(shell(volume.path(), &script)?, "one\n");
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_rootless_backup_keeps_owners_links_and_holes() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let site = Site::start(containers::unprivileged_dev(true)?)?;
    let create = "mkdir -m 700 db; echo one >db/file; ln db/file db/twin; truncate -s 64M db/sparse
        ln -s /etc db/link; chown -hR 200998:200998 db; chmod 2750 db/file; touch -hd 2020-01-01 db/* db";
    let describe =
        "stat -c '%N %u:%g %a %h %Y' db db/*; cat db/twin; test $(stat -c %b db/sparse) -lt 9999";
    let original = site.data()?;
    let before = shell(&original, &format!("{create}; {describe}"))?;
    site.set_backup("store: offsite")?;
    site.dev.ok(&["backup", "create", "db", "--wait"])?;
    assert!(
        site.restic("ls --json latest /data/db/file")?
            .contains(r#""uid":999,"gid":999"#)
    );
    site.dev
        .ok(&["backup", "restore", "db", "--yes", "--wait"])?;
    site.dev.ok(&["wait", "db"])?;
    assert_ne!(site.data()?, original);
    assert_eq!(shell(&site.data()?, describe)?, before);
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_an_interrupted_dump_resumes_its_task_and_is_no_backup() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let busy = site.data()?.join("busy");
    // It is busy once restic has read more than the pipes hold.
    let fields = "store: offsite, after: {command: rm, args: [-f, data/busy]},
    dump: {command: sh, args: [-c, 'head -c 9M /dev/zero; touch data/busy; sleep 86400'], file: sql}";
    site.set_backup(fields)?;
    site.dev.ok(&["backup", "create", "db"])?;
    site.until("the dump", || Ok(busy.exists()))?;
    assert!(processes::signal(
        site.dev.agent().unwrap().pid,
        Signal::KILL
    ));
    site.until("the command `after`", || Ok(!busy.exists()))?;

    site.set_backup(&format!("{fields}, timeout: 5s"))?;
    site.until("a timeout", || {
        Ok(site
            .dev
            .run(&["backup", "create", "db", "--wait"])?
            .stderr
            .contains("within 5s"))
    })?;
    site.until("the command `after`", || Ok(!busy.exists()))?;
    assert_eq!(
        site.dev.json(&["backup", "list"])?["items"],
        serde_json::json!([])
    );

    site.set_backup(
        "store: offsite, schedule: '@every 2s', dump: {command: echo, args: [whole], file: sql, loadAtStart: true}",
    )?;
    site.until("a scheduled backup", || {
        Ok(site.dev.run(&["backup", "status"])?.code == Some(0))
    })?;
    site.dev
        .ok(&["backup", "restore", "db", "--yes", "--wait"])?;
    site.dev.ok(&["wait", "db"])?;
    assert_eq!(fs::read_to_string(site.data()?.join("sql"))?, "whole\n");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_only_its_own_key_restores_the_control_plane() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    site.dev.settle(&site.repo.commit_file(
        "kelson/cluster.yaml",
        CONTROL_PLANE,
        "control plane",
    )?)?;
    site.dev
        .ok(&["backup", "create", "Cluster/backup", "--wait"])?;
    let restore = |key: &str| {
        let line = format!(
            "snapshot restore --from {} --passphrase-file {key} --all-lost --data-dir new --listen 127.0.0.1:0 -o json",
            site.url()
        );
        Cli::new(programs::kelson()?, None, site.outside.path())
            .run(&Vec::from_iter(line.split(' ')))
    };
    let refused = restore("store-key")?;
    assert!(
        refused.code == Some(5) && refused.stderr.contains("password does not open"),
        "{refused}"
    );
    assert!(!site.outside.path().join("new").exists());
    let restored = restore("cluster-key")?;
    assert!(restored.json()?["joinToken"].is_string(), "{restored}");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_killed_dump_leaves_no_lock_and_a_deleted_volume_no_backup() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let directory = site.data()?.parent().unwrap().display().to_string();
    // The dump fails once restic reads. The agent's deletion also starts with a rename.
    let dump = "dump: {command: sh, args: [-c, 'head -c 9M /dev/zero; exit 3'], file: sql}";
    let delete = format!("after: {{command: mv, args: ['{directory}', '{directory}.gone']}}");
    site.set_backup(&format!("store: offsite, {dump}"))?;
    let failed = site.dev.run(&["backup", "create", "db", "--wait"])?;
    assert!(failed.stderr.contains("status 3"), "{failed}");
    assert_eq!(site.restic("list locks")?, "");
    // The change repeats the failed backup.
    site.repo.commit_file(
        "kelson/db.yaml",
        DB.replace(
            "BACKUP",
            &format!("store: offsite, schedule: manual, {delete}"),
        ),
        "delete",
    )?;
    site.until("the failure", || {
        Ok(site
            .dev
            .run(&["backup", "status"])?
            .stderr
            .contains("deleted during the backup"))
    })?;
    assert_eq!(site.restic("list snapshots")?, "");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_unverified_and_unreadable_snapshots_do_not_displace_a_good_one() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let dev = &site.dev;
    fs::write(site.data()?.join("file"), "good")?;
    site.set_backup("store: offsite")?;
    dev.ok(&["backup", "create", "db", "--wait"])?;
    let list = dev.json(&["backup", "list"])?;
    let [id, cluster] = ["id", "cluster"].map(|it| list["items"][0][it].as_str().unwrap());
    let tags = format!("kelson,cluster={cluster},object=Service/db,volume=data,slot=0,method=live");
    // Retention may hold the lock.
    site.until("an upload", || {
        Ok(site
            .restic(&format!("backup --tag {tags} store-key"))
            .is_ok())
    })?;
    assert!(dev.ok(&["backup", "list"])?.contains("live, unverified"));
    let preview = dev.run(&["backup", "restore", "db"])?;
    assert!(
        preview.stdout.contains(&format!("from backup {id:.8}")),
        "{preview}"
    );

    let snapshots = site.outside.path().join(REPOSITORY).join("snapshots");
    fs::write(snapshots.join("1".repeat(64)), [0; 200])?;
    let listed = dev.run(&["backup", "list"])?;
    assert!(
        listed.code == Some(1) && listed.stdout.contains(&format!("{id:.8}")),
        "{listed}"
    );
    // The last verified backup is readable, so the damaged file is not it.
    fs::write(site.data()?.join("file"), "bad")?;
    dev.ok(&["backup", "restore", "db", "--yes", "--wait"])?;
    dev.ok(&["wait", "db"])?;
    assert_eq!(fs::read(site.data()?.join("file"))?, b"good");
    let new = DB
        .replace("BACKUP", "store: offsite, schedule: manual")
        .replace("name: db", "name: new");
    site.repo.commit_file("kelson/new.yaml", new, "new")?;
    dev.ok(&["wait", "new", "--revision", "HEAD"])?;

    fs::remove_file(snapshots.join(id))?;
    let refused = dev.run(&["backup", "restore", "db", "--yes"])?;
    assert!(
        refused.code == Some(5) && refused.stderr.contains("--backup"),
        "{refused}"
    );
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_rootless_container_can_use_its_restored_files_and_dump() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (site, registry) = (
        Site::start(containers::unprivileged_dev(true)?)?,
        Registry::start()?,
    );
    let image = ImageBuilder::busybox()?.push(&registry, "db:1")?.reference;
    let run = format!("stop: {{signal: SIGKILL}}\n  run: {{image: '{image}', user: '999', ");
    let manifest = DB
        .replace("run: {", &run)
        .replace("path: data", "path: /data");
    for fields in [
        "before: {command: sh, args: [-c, 'echo saved >/data/file']}",
        "dump: {command: echo, args: [saved], file: file, loadAtStart: true}",
        "dump: {command: echo, args: [saved], file: file, load: {command: sh, args: [-c, 'cat >/data/file']}}",
    ] {
        site.repo.commit_file(
            "kelson/db.yaml",
            manifest.replace(
                "BACKUP",
                &format!("store: offsite, schedule: manual, {fields}"),
            ),
            "container",
        )?;
        site.dev.ok(&["wait", "db", "--revision", "HEAD"])?;
        site.dev.ok(&["backup", "create", "db", "--wait"])?;
        site.dev
            .ok(&["backup", "restore", "db", "--yes", "--wait"])?;
        site.dev.ok(&["wait", "db"])?;
        assert_eq!(
            site.dev.ok(&[
                "exec",
                "db",
                "--",
                "sh",
                "-c",
                "stat -c %a /data; cat /data/file && rm -f /data/file"
            ])?,
            "755\nsaved\n"
        );
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_renamed_workload_waits_for_the_backup_of_its_former_name() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let dev = &site.dev;
    fs::write(site.data()?.join("file"), "saved")?;
    site.set_backup("store: offsite")?;
    dev.ok(&["backup", "create", "db", "--wait"])?;
    let renamed = DB
        .replace("BACKUP", "store: offsite, schedule: manual")
        .replace(
            "{name: db}",
            "{name: main, lifecycle: {movedFrom: {name: db}}}",
        );
    site.repo.commit_file("kelson/db.yaml", renamed, "rename")?;
    dev.ok(&["wait", "main", "--revision", "HEAD"])?;
    dev.ok(&["volumes", "delete", "vol_1", "--yes"])?;
    site.until("the hold", || {
        Ok(dev.run(&["status"])?.stdout.contains("RestoreAwaited"))
    })?;
    dev.ok(&["backup", "restore", "--all", "--yes", "--wait"])?;
    dev.ok(&["wait", "main"])?;
    assert_eq!(fs::read(site.data()?.join("file"))?, b"saved");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_the_error_for_another_users_store_directory_has_the_fix() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let site = Site::start(containers::unprivileged_dev(true)?)?;
    site.set_backup("store: offsite")?;
    let on_request = CONTROL_PLANE.replace("'@yearly'", "manual");
    site.dev.settle(
        &site
            .repo
            .commit_file("kelson/cluster.yaml", on_request, "cluster")?,
    )?;
    for (object, user) in [("Cluster/backup", " kelson "), ("db", " kelson-agent ")] {
        shell(site.outside.path(), "install -d -o 0 -m 700 store")?;
        let create = ["backup", "create", object, "--wait"];
        let denied = site.dev.run(&create)?;
        assert!(denied.stderr.contains(user), "{denied}");
        let fix = denied.stderr.split('`').nth(1).unwrap();
        shell(site.outside.path(), &fix.replace(user, " 4321 "))?;
        site.dev.ok(&create)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_requested_backup_fails_if_it_skips_a_slot() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let (dev, create) = (&site.dev, ["backup", "create", "db", "--wait"]);
    let two = DB.replace("BACKUP", "store: offsite, schedule: manual") + "  instances: 2\n";
    dev.settle(&site.repo.commit_file("kelson/db.yaml", two, "two")?)?;
    dev.ok(&create)?;
    dev.ok(&["volumes", "delete", "vol_1", "--yes"])?;
    site.until("the hold", || Ok(dev.ok(&["volumes"])?.contains("held")))?;
    let partial = dev.run(&create)?;
    assert!(
        partial.code == Some(1) && partial.stderr.contains("slot 0 was skipped"),
        "{partial}"
    );
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_requested_dump_succeeds_after_a_scale_down() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let dump = "store: offsite, schedule: manual, dump: {command: echo, args: [whole], file: sql}";
    let two = DB.replace("BACKUP", dump) + "  instances: 2\n";
    site.dev
        .settle(&site.repo.commit_file("kelson/db.yaml", two, "two")?)?;
    site.set_backup(dump)?;
    site.until("the scale-down", || {
        Ok(site.dev.ok(&["backup", "status"])?.contains("no task"))
    })?;
    let table = site.dev.ok(&["backup", "create", "db", "--wait"])?;
    assert!(table.contains("no task to run the dump"), "{table}");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_replaced_or_mistyped_repository_holds_until_it_is_accepted() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let (dev, create) = (&site.dev, ["backup", "create", "db", "--wait"]);
    site.set_backup("store: offsite, schedule: manual")?;
    dev.ok(&create)?;
    shell(site.outside.path(), "mv store/default former")?;
    let init = "restic --no-cache -r store/default -p store-key init";
    shell(site.outside.path(), init)?;
    let failed = dev.run(&create)?;
    assert!(failed.stderr.contains("was replaced"), "{failed}");
    let accept = failed.stderr.split('`').nth(1).unwrap();
    let accept = Vec::from_iter(accept.split(' ').skip(1));
    dev.ok(&accept)?;
    site.until("a new backup", || {
        Ok(dev.run(&["backup", "status"])?.code == Some(0))
    })?;
    // An acceptance counts once.
    shell(site.outside.path(), "mv store/default second")?;
    assert!(dev.run(&create)?.stderr.contains("is gone"));
    shell(site.outside.path(), "mv second store/default")?;

    commit_store(
        &site.repo,
        &site.outside.path().join("far/away"),
        "store-key",
    )?;
    let new = DB
        .replace("BACKUP", "store: offsite, schedule: manual")
        .replace("name: db", "name: new");
    let commit = site.repo.commit_file("kelson/new.yaml", new, "new")?;
    dev.cli().confirm_if_destructive(&commit)?;
    site.until("the hold", || {
        Ok(dev
            .run(&["status", "new", "-o", "json"])?
            .stdout
            .contains("it had one at"))
    })?;
    assert!(!site.outside.path().join("far").exists());
    dev.ok(&accept)?;
    dev.ok(&["wait", "new"]).map(drop)
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_snapshot_has_its_keys_under_the_password_of_the_control_plane() -> Result<()> {
    let site = Site::start(programs::kelson()?)?;
    let commit = site
        .repo
        .commit_file("kelson/cluster.yaml", CONTROL_PLANE, "cluster")?;
    site.dev.settle(&commit)?;
    let [file, key] = ["saved", "cluster-key"].map(|it| site.outside.path().join(it));
    let [file, key] = [&file, &key].map(|it| it.to_str().unwrap());
    site.dev.ok(&["snapshot", "save", file])?;
    let inspected = site
        .dev
        .run(&["snapshot", "inspect", file, "--passphrase-file", key])?;
    assert!(inspected.stderr.contains("can be decrypted"), "{inspected}");
    Ok(())
}
