//! Volumes, mounts and file owners in real containers, as root and rootless.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_proto::v1;
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use serde_json::{Value, json};

use crate::support::host::{Host, block_on, sh};

#[test]
fn containers_share_and_nest_mounts() {
    if containers::enter() {
        check_all(None);
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_keep_file_owners_without_root() {
    if containers::tool("newuidmap").is_err() {
        return kelson_testkit::skip("install uidmap");
    }
    if containers::enter() {
        crate::containers::provide_tun();
        containers::share_checkout().unwrap();
        sh("echo nobody:200000:65536 > /dev/net/ids
            mount --bind /dev/net/ids /etc/subuid; mount --bind /dev/net/ids /etc/subgid");
        check_all(Some(65_534));
    }
}

pub(crate) fn check_all(user: Option<u32>) {
    let registry = Registry::start().unwrap();
    let image = ImageBuilder::busybox().unwrap().edit(|root| {
        sh(&format!(
            "cd {root:?}; mkdir -p site/lib proxy; echo app > site/index; echo proxy > proxy/index
             ln site/index site/lib/same; ln -s /etc site/link; chown -hR 1000:50 site; chmod 750 site"
        ));
        Ok(())
    });
    let pushed = image
        .unwrap()
        .volume("/declared")
        .push(&registry, "app:1")
        .unwrap();
    block_on(async {
        let mut host = Host::start(Some(&pushed.reference), user).await;
        let volumes = host.path("agent/volumes");
        sh(&format!(
            "install -d -o {} {volumes:?}; mount --bind {volumes:?} {volumes:?}
             mount -o remount,bind,nodev,nosuid {volumes:?}",
            user.unwrap_or(0)
        ));
        images_and_files_have_their_owners(&mut host).await;
        a_volume_starts_as_the_image_of_its_writer_although_a_reader_came_first(&mut host).await;
        a_sub_path_follows_no_link(&mut host).await;
        only_a_rootless_user_overrides_file_permissions(&mut host, user).await;
        seeds_and_image_volumes_persist(&mut host).await;
        a_group_shares_scratch_until_its_last_task_is_deleted(&mut host).await;
        a_new_volume_starts_as_the_images_directory_unless_it_declines(&mut host).await;
        sh(&format!("umount -l {volumes:?}"));
        host.assert_nothing_leaks().await;
    });
}

fn program(host: &Host, user: &str, script: &str, mut mounts: Value) -> Value {
    let mut template = host.script(&format!("set -e; {script}"));
    template["run"]["user"] = user.into();
    template["run"]["mounts"]
        .as_array_mut()
        .unwrap()
        .append(mounts.as_array_mut().unwrap());
    template
}

/// Assigns the Volume `site`.
fn site(spec: &mut v1::TaskSpec) {
    let volume = Some(v1::Volume {
        volume: 100,
        kind: "Volume".to_owned(),
        namespace: spec.namespace.clone(),
        workload: "site".to_owned(),
        slot: 0,
        name: "site".to_owned(),
        size_bytes: 1 << 30,
        enforced: false,
    });
    spec.volumes.push(v1::TaskVolume { volume, new: true });
}

async fn images_and_files_have_their_owners(host: &mut Host) {
    let script = "stat -c '%a %u:%g' /site /site/link /declared /proxy /proxy/key /plain /group
                  touch /etc/new || id -G";
    let mut template = program(
        host,
        "app",
        script,
        json!([{"tmpfs": {}, "path": "/proxy", "readOnly": true}]),
    );
    template["run"]["fsGroup"] = 7.into();
    template["run"]["capabilities"] = json!({"drop": ["DAC_OVERRIDE", "FOWNER"]});
    template["run"]["files"] = json!([
        {"path": "/proxy/key", "secretRef": "key", "mode": "0400"},
        {"path": "/plain", "content": "", "mode": "0750", "owner": "nobody:5"},
        {"path": "/group", "secretRef": "key", "mode": "0440", "owner": "0"},
    ]);
    let task = host.run(&template);
    let expected = "750 1000:50\n777 1000:50\n755 0:0\n1777 1000:7\n400 1000:7\n750 65534:5\n440 0:7\n1000 7\n";
    assert_eq!(host.output(task).await, expected);
}

async fn a_volume_starts_as_the_image_of_its_writer_although_a_reader_came_first(host: &mut Host) {
    let mount = |path, read_only| json!([{"sharedVolume": "site", "path": path, "copyImage": true, "readOnly": read_only}]);
    let script = "await written; cd /proxy; touch new || cat index lib/upload lib/conf";
    let mut reader = program(host, "root", script, mount("/proxy", true));
    reader["run"]["files"] = json!([{"path": "/proxy/lib/conf", "content": "git\n"}]);
    let reader = host.run_with(&reader, site);
    host.ready(reader).await;
    let script = "su app -c 'echo upload > /site/lib/upload'; stat -c '%a %u:%g' /site /site/link";
    let writer = host.run_with(&program(host, "root", script, mount("/site", false)), site);
    assert_eq!(host.output(writer).await, "750 1000:50\n777 1000:50\n");
    let mut process = crate::support::script("test -d site/");
    process["run"]["mounts"] = json!([{"sharedVolume": "site", "path": "site"}]);
    let process = host.run_with(&process, site);
    host.output(process).await;
    host.release("written");
    assert_eq!(host.output(reader).await, "app\nupload\ngit\n");
}

async fn a_new_volume_starts_as_the_images_directory_unless_it_declines(host: &mut Host) {
    for (user, copy, expected) in [
        ("root", None, "750 1000\n1000\n"),
        ("app", None, "750 1000\n1000\n"),
        ("nobody", None, "750 65534\n65534\n"),
        ("root", Some(false), "755 0\n"),
    ] {
        let script = "stat -c '%a %u' /site; touch /site/new; stat -c %u /site/index || true";
        let mut template = program(host, user, script, json!([]));
        template["volumes"] =
            json!([{"name": "data", "size": "1Gi", "path": "/site", "copyImage": copy}]);
        let task = host.run(&template);
        assert_eq!(host.output(task).await, expected, "{user}");
    }
}

async fn a_sub_path_follows_no_link(host: &mut Host) {
    let [file, link] = ["lib/upload", "link/hostname"].map(|path| {
        let mounts =
            json!([{"sharedVolume": "site", "subPath": path, "path": "/one", "readOnly": true}]);
        host.run_with(&program(host, "root", "cat /one", mounts), site)
    });
    assert_eq!(host.output(file).await, "upload\n");
    let reason = host.exit(link).await.reason;
    assert!(reason.contains("\"link\" is a symbolic link"), "{reason}");
}

async fn only_a_rootless_user_overrides_file_permissions(host: &mut Host, agent: Option<u32>) {
    let path = host.path("of-agent");
    sh(&format!(
        "install -d -o {0} -g {0} {path:?}",
        agent.unwrap_or(0)
    ));
    let mounts =
        json!([{"hostPath": path, "path": "/node"}, {"sharedVolume": "site", "path": "/volume"}]);
    let script = "for it in node volume etc site; do if touch /$it/new; then echo $it; fi; done";
    let task = host.run_with(&program(host, "nobody", script, mounts), site);
    assert_eq!(
        host.output(task).await,
        agent.map_or("", |_| "node\nvolume\netc\nsite\n")
    );
}

async fn seeds_and_image_volumes_persist(host: &mut Host) {
    let script = "for file in /up/a/b /db /declared/c; do echo -n + >> $file; cat $file; done";
    let mounts = json!([{"volume": "v", "subPath": "up", "path": "/up"}, {"volume": "v", "subPath": "db", "path": "/db"}]);
    for (user, expected) in [("root", "git+git++"), ("app", "git++git++++")] {
        let mut template = program(host, user, &format!("umask 0; {script}"), mounts.clone());
        template["volumes"] = json!([{"name": "v", "size": "1Gi", "imageVolumes": true}]);
        template["run"]["files"] =
            json!(["/up/a/b", "/db"].map(|it| json!({"path": it, "content": "git", "seed": true})));
        let task = host.run_with(&template, |it| {
            it.volumes[0].volume.as_mut().unwrap().volume = 101
        });
        assert_eq!(host.output(task).await, expected);
    }
}

async fn a_group_shares_scratch_until_its_last_task_is_deleted(host: &mut Host) {
    let group =
        |spec: &mut v1::TaskSpec| drop(spec.environment.insert("KELSON_GROUP".into(), "a".into()));
    let scratch = |path| json!({"scratch": "home", "path": path});
    let nested = json!({"volume": "v", "subPath": "${KELSON_NAMESPACE}/db", "path": "/home/db"});
    let mut main = program(
        host,
        "app",
        "await main; stat -c '%a %g' /home/db; cat /home/cookie",
        json!([nested, scratch("/home")]),
    );
    main["run"]["fsGroup"] = 7.into();
    main["volumes"] = json!([{"name": "v", "size": "1Gi"}]);
    let step = program(
        host,
        "nobody",
        "echo made > /target/cookie",
        json!([scratch("/target")]),
    );
    main["init"] = json!([{"name": "cookie", "run": step["run"]}]);
    let sidecar = program(
        host,
        "app",
        "await sidecar; cat /other/cookie",
        json!([scratch("/other")]),
    );
    let (main, sidecar) = (host.run_with(&main, group), host.run_with(&sidecar, group));
    host.ready(sidecar).await;
    host.kill_agent();
    host.start_agent().await;
    for (task, name, expected) in [
        (main, "main", "2775 7\nmade\n"),
        (sidecar, "sidecar", "made\n"),
    ] {
        host.release(name);
        assert_eq!(host.output(task).await, expected);
        host.forget(task).await;
    }
    assert_eq!(
        std::fs::read_dir(host.path("agent/scratch"))
            .unwrap()
            .count(),
        0
    );
}
