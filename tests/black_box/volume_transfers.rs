//! Moves, restores and enforced sizes, with several agents.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{LocalNodes, containers, skip};
use serde_json::{Value, json};

use crate::cluster::text;
use crate::volume_setup::{commit_object, commit_store, create_secret, shell, volume_data};

/// Appends to its volume, and then acknowledges the new length outside it. The file `gate` delays
/// its exit, but not its writes.
const WRITER: &str = "trap end=1 TERM; while [ -z \"$end\" ] || [ -e \"$0/gate\" ]; do
    echo >>data/log; wc -l <data/log >>\"$0/acks\"; sleep 0.05; done";

struct Site(LocalNodes);

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

impl Site {
    fn start(agents: &[&str]) -> Result<Self> {
        LocalNodes::start(&std::env::temp_dir(), agents).map(Self)
    }

    fn ok(&self, line: &str) -> Result<String> {
        self.0.ok(&words(line))
    }

    fn fails(&self, line: &str, code: i32, message: &str) -> Result<()> {
        let outcome = self.0.run(&words(line))?;
        ensure!(
            outcome.code == Some(code) && outcome.to_string().contains(message),
            "{line}: {outcome}"
        );
        Ok(())
    }

    fn until_shown(&self, line: &str, part: &str) -> Result<()> {
        self.0
            .until(part, || Ok(self.0.run(&words(line))?.stdout.contains(part)))
            .with_context(|| format!("{:?}", self.ok(line)))
    }

    fn commit(&self, kind: &str, name: &str, spec: Value) -> Result<()> {
        commit_object(&self.0.repo, kind, name, spec)
    }

    fn declare_db(&self, script: &str, mut volume: Value) -> Result<()> {
        (volume["name"], volume["path"]) = ("data".into(), "data".into());
        let run =
            json!({"command": "sh", "args": ["-c", script.replace('$', "$$"), self.0.path("")]});
        self.commit("Service", "db", json!({"run": run, "volumes": [volume], "stop": {"grace": "5m"}, "update": {"minHealthyTime": "100ms"}}))
    }

    /// Waits until an object's volume is in use on an agent, and returns its directory.
    fn data(&self, name: &str, agent: &str) -> Result<PathBuf> {
        self.ok(&format!("wait {name} --revision HEAD"))?;
        let data = volume_data(&self.0, |it| {
            it["object"]["name"] == name && it["role"].is_null() && it["agentName"] == agent
        })?;
        Ok(self.0.path(agent).join(data))
    }

    fn until_no_volumes(&self, agent: &str) -> Result<()> {
        self.0.until("no data is left", || {
            Ok(fs::read_dir(self.0.path(agent).join("volumes"))?.count() == 0)
        })
    }

    /// Waits for more writes, and checks that none was ever acknowledged twice.
    fn check_writes(&self) -> Result<()> {
        let acks = || {
            Vec::from_iter(
                fs::read_to_string(self.0.path("acks"))
                    .unwrap_or_default()
                    .lines()
                    .map(|it| it.parse::<u64>().unwrap()),
            )
        };
        let before = acks().len();
        self.0
            .until("the task writes", || Ok(acks().len() > before + 1))?;
        ensure!(
            acks().is_sorted_by(|a, b| a < b),
            "a write was lost: {:?}",
            acks()
        );
        Ok(())
    }

    fn declare_store(&self, directory: &Path, password: &str) -> Result<()> {
        create_secret(&self.0, &self.0.path(""), password)?;
        commit_store(&self.0.repo, directory, password)
    }

    fn declare_protected_db(&self) -> Result<()> {
        self.declare_db(
            "exec sleep 86400",
            json!({"size": "64Mi", "backup": {"store": "offsite", "schedule": "manual"}}),
        )
    }

    /// A cluster with one backup, in which `file` has `content`.
    fn with_backup(content: &[u8]) -> Result<(Self, PathBuf)> {
        let site = Self::start(&["one"])?;
        site.declare_store(&site.0.path("store"), "right")?;
        site.declare_protected_db()?;
        let file = site.data("db", "one")?.join("file");
        fs::write(&file, content)?;
        site.ok("backup create db --wait")?;
        Ok((site, file))
    }

    fn with_writer() -> Result<Self> {
        let mut site = Self::start(&["one"])?;
        site.declare_db(WRITER, json!({"size": "64Mi"}))?;
        site.data("db", "one")?;
        site.0.add_agent("two", &[], &[])?;
        Ok(site)
    }
}

#[test]
fn a_move_and_a_drain_lose_no_acknowledged_write() -> Result<()> {
    let mut site = Site::with_writer()?;
    // The destination has the name of an agent that is gone.
    site.0.kill("two")?;
    site.until_shown("agents", "unreachable")?;
    site.ok("agents gone two --yes")?;
    fs::rename(site.0.path("two"), site.0.path("gone"))?;
    site.0.restart("two")?;
    site.until_shown("agents", "agt_3")?;
    site.fails("volumes move db --to one", 5, "already on")?;
    site.fails("volumes move db --to agt_2", 5, "agt_2")?;
    site.ok("volumes move vol_1 --to two --wait")?;
    site.check_writes()?;
    site.data("db", "two")?;
    site.until_no_volumes("one")?;
    site.ok("agents drain two --move-volumes --wait")?;
    site.check_writes()?;
    site.data("db", "one")?;
    site.fails(
        "agents drain one --move-volumes --wait",
        1,
        "no agent is eligible",
    )?;
    site.check_writes()
}

#[test]
fn a_restore_to_another_node_keeps_the_replaced_data() -> Result<()> {
    let (mut site, file) = Site::with_backup(b"saved")?;
    fs::write(&file, "newer")?;
    site.0.add_agent("two", &[], &[])?;
    site.fails("backup restore db --to two", 1, "kept as orphans: vol_1")?;
    site.ok("backup restore db --to two --yes --wait")?;
    assert_eq!(fs::read(site.data("db", "two")?.join("file"))?, b"saved");
    assert_eq!(fs::read(&file)?, b"newer");
    site.fails("volumes revert vol_1", 1, "--yes")?;
    site.ok("volumes revert vol_1 --yes --wait")?;
    assert_eq!(fs::read(site.data("db", "one")?.join("file"))?, b"newer");
    site.ok("volumes delete vol_2")?;
    site.until_no_volumes("two")
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_move_survives_the_death_of_each_process_in_each_phase() -> Result<()> {
    let (mut site, [mut from, mut to]) = (Site::with_writer()?, ["one", "two"]);
    let gate = site.0.path("gate");
    for (victim, phase) in (0..3).flat_map(|it| [(it, "copying"), (it, "switching")]) {
        shell(
            &site.data("db", from)?,
            "head -c 40M /dev/urandom >bulk; cksum bulk >sum",
        )?;
        fs::write(&gate, "")?;
        let volume = site.0.json(&words(&format!("volumes move db --to {to}")))?;
        if phase == "switching" {
            site.until_shown("volumes transfers", phase)?;
        }
        site.0.restart(["kernel", from, to][victim])?;
        fs::remove_file(&gate)?;
        site.until_shown(
            "volumes transfers",
            &format!("is now {}", text(&volume, "/items/0/volumes/0/volume")),
        )?;
        site.check_writes()?;
        shell(&site.data("db", to)?, "cksum bulk | cmp - sum")?;
        site.until_no_volumes(from)?;
        [from, to] = [to, from];
    }
    // The task returns to its old volume if the target stays down.
    fs::write(&gate, "")?;
    site.ok("volumes move db")?;
    site.until_shown("volumes transfers", "switching")?;
    site.0.kill(to)?;
    fs::remove_file(&gate)?;
    site.until_shown("volumes transfers", "failed")?;
    site.check_writes()?;
    site.data("db", from)?;
    site.0.restart(to)?;
    site.until_no_volumes(to)
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_new_cluster_waits_for_its_restore_and_can_restore_to_another_name() -> Result<()> {
    let (old, file) = Site::with_backup(b"first")?;
    let first = old.0.json(&["backup", "list"])?;
    fs::write(file, "second")?;
    old.ok("backup create db --wait")?;
    let new = Site::start(&["one"])?;
    new.declare_store(&old.0.path("store"), "wrong")?;
    new.declare_protected_db()?;
    new.until_shown("why db", "cannot be read")?;
    new.fails("backup restore db --yes", 5, "password")?;
    new.declare_store(&old.0.path("store"), "right")?;
    new.until_shown("why db", "has a backup from")?;
    assert_ne!(new.0.run(&words("backup create db --wait"))?.code, Some(0));
    assert!(!new.0.path("one/volumes/vol_1").exists());
    new.ok("backup restore --all --yes --wait")?;
    assert_eq!(fs::read(new.data("db", "one")?.join("file"))?, b"second");
    new.fails("backup restore --all --yes --wait", 0, "nothing to restore")?;
    new.until_shown("backup status", "complete")?;

    new.commit("Volume", "copy", json!({"size": "64Mi"}))?;
    new.ok("wait copy --revision HEAD")?;
    new.fails("backup restore copy --yes", 5, "copy has no backups")?;
    new.ok(&format!(
        "backup restore copy --from db --backup {:.8} --yes --wait",
        text(&first, "/items/0/id")
    ))?;
    assert_eq!(fs::read(new.data("copy", "one")?.join("file"))?, b"first");

    new.ok("volumes delete vol_2 --yes")?;
    new.until_shown("status", "RestoreAwaited")?;
    new.ok("backup restore db --empty --yes")?;
    assert_eq!(fs::read_dir(new.data("db", "one")?)?.count(), 0);
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_full_target_and_a_damaged_backup_change_nothing() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let content = shell(Path::new("/"), "head -c 24M /dev/urandom | base64")?;
    let (mut site, file) = Site::with_backup(content.as_bytes())?;
    let task = site.0.tasks()?[0]["pid"].clone();
    shell(
        &site.0.path(""),
        "mkdir -p two/volumes; mount -t tmpfs -o size=8M none two/volumes",
    )?;
    site.0.add_agent("two", &[], &[])?;
    for line in [
        "volumes move db --to two --wait",
        "backup restore db --to two --yes --wait",
    ] {
        site.fails(line, 1, "full")?;
        site.until_no_volumes("two")?;
    }
    shell(
        &site.0.path(""),
        "umount -l two/volumes; pack=$(ls -S store/default/volumes/*/data/*/* | head -1); dd if=/dev/zero of=$pack seek=100 count=1 conv=notrunc",
    )?;
    site.fails("backup restore db --yes --wait", 1, "damaged")?;
    assert_eq!(site.data("db", "one")?.join("file"), file);
    assert!(fs::read_to_string(file)? == content);
    assert_eq!(site.0.tasks()?[0]["pid"], task);
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_an_enforced_size_holds_grows_online_and_survives_moves() -> Result<()> {
    if shell(Path::new("/"), "PATH=$PATH:/usr/sbin mkfs.xfs -V").is_err() {
        skip("enforced sizes need xfsprogs");
        return Ok(());
    }
    if !containers::enter() {
        return Ok(());
    }
    let mut site = Site::start(&["one"])?;
    let declare = |site: &Site, size: &str, enforced: bool| {
        site.declare_db(WRITER, json!({"size": size, "enforceSize": enforced}))
    };
    let fits = |data: &Path| {
        shell(
            data,
            "fallocate -l 350M large || full=1; rm large; echo $full",
        )
        .map(|it| it == "\n")
    };
    declare(&site, "300Mi", true)?;
    let data = site.data("db", "one")?;
    let task = site.0.tasks()?[0]["pid"].clone();
    assert!(
        shell(&data, "df --output=size -m . | tail -1")?
            .trim()
            .parse::<u64>()?
            <= 300
    );
    assert!(!fits(&data)?);
    declare(&site, "500Mi", true)?;
    site.0.until("the volume grows", || fits(&data))?;
    assert_eq!(site.0.tasks()?[0]["pid"], task);

    // As after a reboot.
    shell(
        Path::new("/"),
        &format!("umount -l {:?}", data.parent().unwrap()),
    )?;
    site.0.restart("one")?;
    site.0
        .until("the volume is mounted", || Ok(data.join("log").exists()))?;

    site.0.add_agent("two", &[], &[])?;
    site.ok("volumes move db --to two --wait")?;
    site.check_writes()?;
    assert_eq!(shell(&site.data("db", "two")?, "stat -fc %T .")?, "xfs\n");
    site.until_no_volumes("one")?;
    declare(&site, "500Mi", false)?;
    site.until_shown("status", "VolumeUnconverted")?;
    site.ok("volumes move db --wait")?;
    site.check_writes()?;
    assert!(!site.data("db", "two")?.ends_with("mnt/data"));
    let root = site.0.path("").display().to_string();
    site.0.until("the loop devices are released", || {
        Ok(!shell(Path::new("/"), "PATH=$PATH:/usr/sbin losetup -a")?.contains(&root))
    })
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_owners_survive_moves_between_root_and_rootless_agents() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    containers::unprivileged_dev(true)?;
    let mut site = Site::start(&["root"])?;
    site.declare_db("exec sleep 86400", json!({"size": "64Mi"}))?;
    shell(
        &site.data("db", "root")?,
        "mkdir -m 700 db; echo one >db/file; chown -R 999:999 db",
    )?;
    // The helper has put files of this mount namespace in place of the node's.
    shell(
        Path::new("/dev/net"),
        "echo 4322:300000:65536 >>ids; echo kelson-4322:x:4322:4322::/:/bin/sh >>passwd",
    )?;
    for (name, user) in [("one", 4321), ("two", 4322)] {
        shell(
            &site.0.path(""),
            &format!("chmod 755 .; mkdir {name}; chown {user}:{user} {name}"),
        )?;
        site.0.add_agent(
            name,
            &words(&format!(
                "setpriv --reuid {user} --regid {user} --clear-groups"
            )),
            &[],
        )?;
    }
    for (name, owners) in [
        ("one", "4321\n200998"),
        ("two", "4322\n300998"),
        ("root", "0\n999"),
    ] {
        site.ok(&format!("volumes move db --to {name} --wait"))?;
        assert_eq!(
            shell(&site.data("db", name)?, "stat -c %u . db/file; cat db/file")?,
            format!("{owners}\none\n")
        );
    }
    ["one", "two"]
        .iter()
        .try_for_each(|it| site.until_no_volumes(it))
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_drain_moves_a_member_only_after_its_before_stop_task() -> Result<()> {
    let mut site = Site::start(&["one"])?;
    let (done, volume) = (
        site.0.path("done"),
        json!({"name": "data", "size": "1Mi", "path": "data"}),
    );
    let server = json!({"name": "server", "group": "g", "run": {"command": "sleep", "args": ["86400"]}, "volumes": [volume]});
    let leave = json!({"name": "leave", "group": "g", "goal": "finish", "run": {"command": "sh", "args": ["-c", "sleep 4; touch $$0", done]}});
    site.commit(
        "Stateful",
        "db",
        json!({"groups": [{"name": "g", "beforeStop": "leave"}], "tasks": [server, leave]}),
    )?;
    site.data("db", "one")?;
    site.0.add_agent("two", &[], &[])?;
    assert!(!done.exists());
    site.ok("agents drain one --move-volumes --wait")?;
    assert!(done.exists());
    site.data("db", "two").map(drop)
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_one_command_restores_all_waves() -> Result<()> {
    let (old, new) = (Site::start(&["one"])?, Site::start(&["one"])?);
    let declare = |site: &Site| {
        for (name, wave) in [("early", -1), ("late", 1)] {
            let volume = json!({"name": "data", "path": "data", "size": "1Mi", "backup": {"store": "offsite", "schedule": "manual"}});
            let spec = json!({"run": {"command": "sleep", "args": ["86400"]}, "volumes": [volume], "update": {"minHealthyTime": "100ms"}});
            let manifest = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": name, "lifecycle": {"wave": wave}}, "spec": spec});
            site.0
                .repo
                .write(&format!("kelson/{name}.yaml"), manifest.to_string())?;
        }
        site.declare_store(&old.0.path("store"), "right")
    };
    declare(&old)?;
    for name in ["early", "late"] {
        fs::write(old.data(name, "one")?.join("file"), name)?;
        old.ok(&format!("backup create {name} --wait"))?;
    }
    declare(&new)?;
    new.until_shown("status", "RestoreAwaited")?;
    new.ok("backup restore --all --yes --wait")?;
    for name in ["early", "late"] {
        assert_eq!(
            fs::read_to_string(new.data(name, "one")?.join("file"))?,
            name
        );
    }
    Ok(())
}
