//! nginx and PHP-FPM share a volume that starts as a directory of the WordPress image.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_testkit::containers::{self, LanCluster, Registry};
use kelson_testkit::processes::Signal;
use kelson_testkit::programs;

use crate::backups::lose_every_disk;
use crate::images::Recipe;
use crate::project::{await_healthy, curl, enter, prepare, up};

const SITE: &str = "http://127.0.0.1:8080";
const IMAGES: &[Recipe] = &[
    Recipe {
        name: "mariadb",
        packages: "mariadb-server",
        configure: |it| it.cmd(&["mariadbd"]).volume("/var/lib/mysql"),
    },
    Recipe {
        name: "wordpress",
        packages: "wordpress nginx php php-fpm php-xml",
        configure: |it| {
            it.cmd(&["php-fpm"])
                .volume("/var/www/html")
                .stop_signal("SIGQUIT")
        },
    },
    Recipe {
        name: "nginx",
        packages: "nginx",
        configure: |it| it.cmd(&["nginx"]),
    },
];
const INSTALL: &str = "weblog_title=Blog&user_name=ada&admin_password=pw&admin_password2=pw\
                       &pw_weak=on&admin_email=ada@example.org";
const UPLOAD: &str = "<methodCall><methodName>wp.uploadFile</methodName><params>
    <param><value>1</value></param><param><value>ada</value></param><param><value>pw</value></param>
    <param><value><struct>
        <member><name>name</name><value>note.txt</value></member>
        <member><name>type</name><value>text/plain</value></member>
        <member><name>bits</name><value><base64>a2VwdA==</base64></value></member>
    </struct></value></param></params></methodCall>";

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_keeps_an_upload_through_a_restart() -> Result<()> {
    upload_and_restart(true)
}

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_keeps_an_upload_without_root() -> Result<()> {
    upload_and_restart(false)
}

#[test]
#[ignore = "slow: cargo xtask test --suite applications"]
fn slow_application_keeps_an_upload_through_the_loss_of_every_disk() -> Result<()> {
    if !enter(IMAGES)? {
        return Ok(());
    }
    let registry = Registry::start()?;
    let project = prepare("wordpress", "compose.yaml", IMAGES, &registry)?;
    let dev = up(&project, &programs::kelson()?)?;
    let url = upload()?;
    let _recovered = lose_every_disk(dev, &project, "db-data", &["site"])?;
    check_upload(&url)
}

fn upload_and_restart(is_root: bool) -> Result<()> {
    if !enter(IMAGES)? {
        return Ok(());
    }
    let registry = Registry::start()?;
    let project = prepare("wordpress", "compose.yaml", IMAGES, &registry)?;
    let program = if is_root {
        programs::kelson()?
    } else {
        containers::unprivileged_dev(true)?
    };
    let mut dev = up(&project, &program)?;
    let url = upload()?;

    dev.stop(Signal::INT, Duration::from_secs(60))?;
    assert!(curl(&url, &[]).is_err());
    dev.start()?;
    await_healthy(&dev)?;
    check_upload(&url)
}

/// Installs the site, and returns the URL of an upload.
fn upload() -> Result<String> {
    let installer = format!("{SITE}/wp-admin/install.php");
    LanCluster::eventually("the site answers", || curl(&installer, &[]))?;
    curl(&format!("{installer}?step=2"), &["--data", INSTALL])?;
    let answer = curl(&format!("{SITE}/xmlrpc.php"), &["--data-binary", UPLOAD])?;
    let mut texts = answer.split(['<', '>']);
    let url = texts
        .find(|it| it.contains("/uploads/"))
        .with_context(|| answer.clone())?;
    assert_eq!(curl(url, &[])?, "kept");
    Ok(url.to_owned())
}

/// The library is in the database, and the file in the other volume.
fn check_upload(url: &str) -> Result<()> {
    let library = format!("{SITE}/?rest_route=/wp/v2/media");
    let media = LanCluster::eventually("the site answers again", || curl(&library, &[]))?;
    assert!(media.contains("note.txt"), "{media}");
    assert_eq!(curl(url, &[])?, "kept");
    Ok(())
}
