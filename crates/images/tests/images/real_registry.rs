//! Images of umoci and skopeo, from `docker-registry`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::process::Command;

use kelson_images::{ErrorKind, RegistrySettings};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::fixtures::{Node, text};

fn small() -> ImageBuilder {
    ImageBuilder::scratch()
        .unwrap()
        .file("/a", "1", 0o644)
        .unwrap()
}

#[test]
fn every_format_keeps_configuration_owners_and_attributes() {
    if !containers::enter() {
        return;
    }
    // cap_net_bind_service=ep
    let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0]
        .map(u32::to_le_bytes)
        .concat();
    let attributes = [
        ("security.capability", capability),
        ("user.note", b"x".to_vec()),
    ];
    let builder = small().layer().unwrap().edit(|root| {
        let file = root.join("b");
        fs::rename(root.join("a"), &file)?;
        chown(&file, Some(70), Some(3_000_000))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o4750))?;
        for (name, value) in &attributes {
            setxattr(&file, *name, value, XattrFlags::empty())?;
        }
        Ok(())
    });
    let builder = builder
        .unwrap()
        .entrypoint(&["sh"])
        .cmd(&["-c", "a,b"])
        .env("A=1")
        .user("app")
        .workdir("/srv")
        .stop_signal("SIGQUIT");
    for option in [
        "--format=oci",
        "--format=v2s2",
        "--dest-compress-format=zstd",
    ] {
        let (registry, node) = (Registry::start().unwrap(), Node::new());
        let pushed = builder
            .push_with(&registry, "shop/web:1", &[option])
            .unwrap();
        let image = node.pull(&pushed.reference).unwrap();
        assert_eq!(
            (image.digest.to_string(), text(&image, "a")),
            (pushed.digest, None)
        );
        let (file, config) = (image.layers[0].join("b"), image.config);
        let found = fs::metadata(&file).unwrap();
        assert_eq!(
            (found.uid(), found.gid(), found.mode() & 0o7777),
            (70, 3_000_000, 0o4750)
        );
        for (name, value) in &attributes {
            let mut stored = vec![0_u8; value.len()];
            getxattr(&file, *name, &mut stored[..]).unwrap();
            assert_eq!(stored, *value);
        }
        assert_eq!(
            [config.entrypoint, config.cmd, config.env].concat(),
            ["sh", "-c", "a,b", "A=1"]
        );
        assert_eq!(
            [config.user, config.workdir, config.stop_signal].map(Option::unwrap),
            ["app", "/srv", "SIGQUIT"]
        );
    }
}

#[test]
fn a_cached_private_image_needs_its_credentials_and_no_registry() {
    if !containers::enter() {
        return;
    }
    let (mut registry, mut node) = (Registry::private().unwrap(), Node::new());
    let pushed = small().push(&registry, "app:1").unwrap();
    let image = format!("{}@{}", pushed.reference, pushed.digest);
    node.pull_as(&image, "shop", &registry.pull_secret())
        .unwrap();
    for expected in [ErrorKind::Denied, ErrorKind::Unreachable] {
        assert_eq!(node.pull(&image).unwrap_err().kind(), expected);
        assert_eq!(
            node.pull_as(&image, "bank", &(registry.pull_secret() + "x"))
                .unwrap_err()
                .kind(),
            expected
        );
        registry.stop();
        node.restart();
    }
    assert_eq!(
        text(
            &node
                .pull_as(&image, "shop", &registry.pull_secret())
                .unwrap(),
            "a"
        )
        .unwrap(),
        "1"
    );
}

#[test]
fn a_short_name_goes_to_the_mirror_and_wrong_images_are_explained() {
    if !containers::enter() {
        return;
    }
    let registry = Registry::start().unwrap();
    let mirrors = vec![
        format!("docker.io=http://{}/hub", registry.address())
            .parse()
            .unwrap(),
    ];
    let node = Node::with(RegistrySettings {
        mirrors,
        ..Default::default()
    });
    let foreign = small()
        .architecture("s390x")
        .push(&registry, "app:1")
        .unwrap()
        .reference;
    assert_eq!(node.pull(&foreign).unwrap_err().kind(), ErrorKind::Platform);
    assert_eq!(
        node.pull(&(foreign + "0")).unwrap_err().kind(),
        ErrorKind::NotFound
    );
    assert_eq!(
        node.pull("nginx:typo").unwrap_err().kind(),
        ErrorKind::NotFound
    );
    assert!(node.is_clean());
    ImageBuilder::busybox()
        .unwrap()
        .push(&registry, "hub/library/nginx:1.27")
        .unwrap();
    assert!(
        text(&node.pull("nginx:1.27").unwrap(), "/etc/passwd")
            .unwrap()
            .contains("app")
    );
}

#[test]
fn a_private_ca_and_plain_http_need_the_operators_setting() {
    if !containers::enter() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let arguments = "req -x509 -newkey ed25519 -nodes -keyout key -out ca -subj /CN=test \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    let Ok(made) = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(&directory)
        .output()
    else {
        return kelson_testkit::skip("openssl is not installed");
    };
    assert!(made.status.success(), "{made:?}");
    let [ca, key] = ["ca", "key"].map(|it| directory.path().join(it));
    let (secure, plain) = (
        Registry::with_tls(&ca, &key).unwrap(),
        Registry::start().unwrap(),
    );
    // The same server in this namespace, by an address that does not count as loopback.
    let remote = |it: &str| it.replace("127.0.0.1", "0.0.0.0");
    let node = Node::with(RegistrySettings {
        ca_files: vec![ca],
        insecure: vec![remote(plain.address())],
        ..Default::default()
    });
    let [over_tls, over_http] =
        [&secure, &plain].map(|it| small().push(it, "app:1").unwrap().reference);
    for (image, flag) in [
        (over_tls, "--registry-ca"),
        (remote(&over_http), "--insecure-registry"),
    ] {
        let error = Node::new().pull(&image).unwrap_err();
        assert!(error.to_string().contains(flag), "{error}");
        assert_eq!(text(&node.pull(&image).unwrap(), "a").unwrap(), "1");
    }
    assert!(
        RegistrySettings {
            ca_files: vec![key],
            ..Default::default()
        }
        .check()
        .is_err()
    );
}
