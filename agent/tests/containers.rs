//! What only the OCI driver does.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixStream;

use kelson_proto::v1;
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use serde_json::json;

use crate::support::host::{Host, block_on, sh};
use crate::support::wait_for;

/// Gives the test's mount namespace the `/dev/net/tun` that udev creates on a normal host.
pub(crate) fn provide_tun() {
    sh("mount -t tmpfs tmpfs /dev/net; mknod -m 666 /dev/net/tun c 10 200");
}

async fn host(registry: &Registry, user: Option<u32>) -> Host {
    let groups = "app:x:1000:\nstaff:x:50:other,app\n";
    let image = ImageBuilder::busybox()
        .unwrap()
        .file("/etc/group", groups, 0o644)
        .unwrap();
    let with_capability = |root: &std::path::Path| {
        // Revision 2, effective; CAP_SETUID is permitted.
        let value = [0x0200_0001_u32, 1 << 7, 0, 0, 0]
            .map(u32::to_le_bytes)
            .concat();
        let (file, flags) = (root.join("grep"), rustix::fs::XattrFlags::empty());
        fs::copy(root.join("bin/busybox"), &file)?;
        Ok(rustix::fs::setxattr(
            file,
            "security.capability",
            &value,
            flags,
        )?)
    };
    let image = image.edit(with_capability).unwrap().volume("/data");
    let image = image.entrypoint(&["echo", "entry"]).cmd(&["default"]);
    let image = image
        .env("A=image")
        .env("B=image")
        .user("app")
        .workdir("/tmp");
    let pushed = image
        .stop_signal("SIGRTMIN+3")
        .push(registry, "app:1")
        .unwrap();
    Host::start(Some(&pushed.reference), user).await
}

#[test]
fn containers_follow_their_images_and_are_confined() {
    if !containers::enter() {
        return;
    }
    let registry = Registry::start().unwrap();
    block_on(async {
        let mut host = host(&registry, None).await;
        the_template_overrides_the_image_as_in_docker(&mut host).await;
        the_default_stop_signal_yields_to_the_image(&mut host).await;
        root_is_confined(&mut host).await;
        file_capabilities_do_not_lead_to_a_forbidden_root(&mut host).await;
        bad_input_is_explained(&mut host).await;
        only_assigned_devices_are_visible(&mut host).await;
        a_group_shares_its_network_and_volume_through_an_agent_crash(&mut host).await;
        host_networking_binds_the_host_port(&mut host).await;
        host.assert_nothing_leaks().await;
    });
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_have_several_users_without_root_given_subordinate_ids() {
    if containers::tool("newuidmap").is_err() {
        return kelson_testkit::skip("install uidmap");
    }
    if !containers::enter() {
        return;
    }
    provide_tun();
    containers::share_checkout().unwrap();
    sh("echo nobody:200000:65536 > /dev/net/ids
        mount --bind /dev/net/ids /etc/subuid; mount --bind /dev/net/ids /etc/subgid");
    let registry = Registry::start().unwrap();
    block_on(async {
        let mut host = host(&registry, Some(65_534)).await;
        the_template_overrides_the_image_as_in_docker(&mut host).await;
        a_group_shares_its_network_and_volume_through_an_agent_crash(&mut host).await;
        host_networking_binds_the_host_port(&mut host).await;
        host.assert_nothing_leaks().await;
    });
}

async fn the_template_overrides_the_image_as_in_docker(host: &mut Host) {
    let show = json!(["-c", "echo $$A $$B $$PWD $$(id -u) $$(id -G) > /dev/stdout"]);
    for (mut run, expected) in [
        (json!({}), "entry default"),
        (json!({"args": ["given"]}), "entry given"),
        (json!({"command": "echo"}), ""),
        (
            json!({"command": "sh", "args": show, "env": {"B": "own"}}),
            "image own /tmp 1000 1000 50",
        ),
        (
            json!({"command": "sh", "args": show, "user": "7:staff", "workdir": "/new"}),
            "image image /new 7 50",
        ),
        (
            json!({"command": "sh", "args": ["-c", "ulimit -Hn"], "rlimits": {"nofile": 99}}),
            "99",
        ),
    ] {
        let mut template = host.script("");
        run["image"] = host.image.clone().into();
        template["run"] = run;
        let task = host.run(&template);
        assert_eq!(host.output(task).await.trim(), expected, "{template}");
    }
}

async fn the_default_stop_signal_yields_to_the_image(host: &mut Host) {
    for (signal, code) in [("SIGTERM", 37), ("SIGHUP", 1)] {
        let mut template = host.script("trap 'exit 37' 37; trap 'exit 1' HUP; echo; await never");
        template["stop"]["signal"] = signal.into();
        let task = host.run(&template);
        wait_for("its traps", || {
            (host.log(task, "stdout") == "\n").then_some(())
        })
        .await;
        host.kernel.stop(task);
        assert_eq!(host.exit(task).await.code, Some(code));
    }
}

async fn root_is_confined(host: &mut Host) {
    let mut template = host.script(
        "echo $$; grep -E '^(CapEff|Seccomp):' /proc/self/status; stat -fc %T /etc/key
         unshare -U true || echo no namespace; touch $SHARED/new || echo read-only
         ls $SHARED/..; su app -c 'grep -c $(hostname) /etc/hosts > /dev/stdout'",
    );
    template["run"]["user"] = "root".into();
    template["run"]["mounts"][0]["readOnly"] = true.into();
    template["run"]["files"] = json!([{"path": "/etc/key", "secretRef": "key"}]);
    let task = host.run(&template);
    let expected =
        "1\nCapEff:\t00000000a80425fb\nSeccomp:\t2\ntmpfs\nno namespace\nread-only\nshared\n1\n";
    assert_eq!(host.output(task).await, expected);
    let task = host.run(&host.script("grep CapEff /proc/1/status"));
    assert_eq!(host.output(task).await, "CapEff:\t0000000000000000\n");
}

async fn file_capabilities_do_not_lead_to_a_forbidden_root(host: &mut Host) {
    let mut template = host.script("");
    template["run"]["command"] = "/grep".into();
    template["run"]["args"] = json!(["CapPrm", "/proc/self/status"]);
    for (forbids_root, mask) in [(false, 0x80), (true, 0)] {
        let task = host.run_with(&template, |spec| spec.forbids_root = forbids_root);
        assert_eq!(host.output(task).await, format!("CapPrm:\t{mask:016x}\n"));
    }
}

async fn bad_input_is_explained(host: &mut Host) {
    let unknown = host.image.as_ref().unwrap().replace("app:1", "absent:1");
    for (field, value, expected) in [
        ("image", json!(unknown), "absent"),
        (
            "user",
            json!("ghost"),
            "user \"ghost\" is not in the image's /etc/passwd",
        ),
        (
            "user",
            json!("4294967295"),
            "is not in the image's /etc/passwd",
        ),
        ("user", json!("00:5"), "which namespace \"default\" forbids"),
        (
            "mounts",
            json!([{"hostPath": host.path("absent"), "path": "/a"}]),
            "No such file",
        ),
        (
            "mounts",
            json!([{"hostPath": host.path("shared"), "path": "/"}]),
            "cannot replace \"/\"",
        ),
    ] {
        let mut template = host.script("");
        template["run"][field] = value;
        let task = host.run_with(&template, |spec| spec.forbids_root = true);
        let reason = host.exit(task).await.reason;
        assert!(reason.contains(expected), "{reason}");
    }
}

async fn only_assigned_devices_are_visible(host: &mut Host) {
    let specification = format!(
        "cdiVersion: 0.6.0
kind: example.org/gpu
containerEdits:
  env: [DRIVER=1]
  hooks: [{{hookName: createRuntime, path: /bin/touch, args: [touch, {:?}]}}]
devices:
  - {{name: 0, containerEdits: {{deviceNodes: [{{path: /dev/gpu0, hostPath: /dev/zero}}]}}}}
  - {{name: '1', containerEdits: {{deviceNodes: [{{path: /dev/gpu1, hostPath: /dev/zero}}]}}}}
",
        host.path("shared/hooked")
    );
    fs::create_dir(host.path("agent/cdi")).unwrap();
    fs::write(host.path("agent/cdi/gpu.yaml"), specification).unwrap();
    let template =
        host.script("echo $DRIVER /dev/gpu* $(head -c3 /dev/gpu1 | wc -c); test -e $SHARED/hooked");
    let assign = |id: &str| {
        let devices = v1::Devices {
            ids: vec![id.to_owned()],
        };
        |spec: &mut v1::TaskSpec| drop(spec.devices.insert("gpus".to_owned(), devices))
    };
    let task = host.run_with(&template, assign("1"));
    assert_eq!(host.output(task).await, "1 /dev/gpu1 3\n");
    let task = host.run_with(&template, assign("2"));
    assert!(
        host.exit(task)
            .await
            .reason
            .contains("no CDI specification has the device \"2\"")
    );
    fs::write(host.path("agent/cdi/gpu.yaml"), "kind: a/gpu\ndevices: 5").unwrap();
    let task = host.run_with(&template, assign("1"));
    let reason = host.exit(task).await.reason;
    assert!(
        reason.contains("gpu.yaml") && reason.contains("line 2"),
        "{reason}"
    );
}

async fn a_group_shares_its_network_and_volume_through_an_agent_crash(host: &mut Host) {
    let group =
        |spec: &mut v1::TaskSpec| drop(spec.environment.insert("KELSON_GROUP".into(), "a".into()));
    let mut main = host.script("mkdir -p private/tree; exec httpd -f -p $PORT_HTTP -h /data");
    main["ports"] = json!([{"name": "http", "containerPort": 80}]);
    main["volumes"] = json!([{"name": "data", "size": "1Gi", "path": "/data"}]);
    main["health"] = json!({"http": {"port": "http", "path": "/"}, "interval": "100ms"});
    let fill = host.script("await fill; echo $KELSON_SOCKET > /data/index.html");
    main["init"] = json!([{"name": "fill", "run": fill["run"]}]);
    let mut sidecar =
        host.script("cat /site/index.html; until wget -qO- 127.0.0.1; do sleep 0.05; done");
    sidecar["run"]["mounts"] = json!([{"volume": "data", "path": "/site"}]);
    let (main, sidecar) = (host.run_with(&main, group), host.run_with(&sidecar, group));
    host.waiting(main, "running init step \"fill\"").await;
    host.waiting(
        sidecar,
        &format!("waiting for the init steps of test.{main}"),
    )
    .await;
    host.kill_agent();
    host.start_agent().await;
    host.release("fill");
    let pid = host.ready(main).await;
    assert_eq!(host.kernel.seen().last(main).unwrap().message, "");
    assert_eq!(host.output(sidecar).await, "/run/kelson/sock\n".repeat(2));
    let outsider = host.run(&host.script("! wget -qO- 127.0.0.1"));
    host.output(outsider).await;

    host.kill_agent();
    host.start_agent().await;
    let mut socket = UnixStream::connect(format!("/proc/{pid}/root/run/kelson/sock")).unwrap();
    writeln!(socket, "{}", json!({"body": 1})).unwrap();
    let reported = host
        .kernel
        .wait("its message", |seen| seen.words.first().cloned());
    assert_eq!(reported.await.task, main);
}

async fn host_networking_binds_the_host_port(host: &mut Host) {
    let mut template = host.script("exec httpd -f -p $HOST:$PORT");
    template["run"]["network"] = "host".into();
    template["ports"] = json!([{"name": "http"}]);
    template["health"] = json!({"tcp": {"port": "http"}, "interval": "100ms"});
    let task = host.run(&template);
    let pid = host.ready(task).await;
    let message = host.kernel.seen().last(task).unwrap().message.clone();
    assert!(
        message.contains("VOLUME /data is not persistent"),
        "{message}"
    );
    let network = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_eq!(network(pid), network(std::process::id()));
}
