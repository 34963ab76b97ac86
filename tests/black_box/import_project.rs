//! `init --from`, repeated imports, charts and builds.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use kelson_model::code::Code;
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::debian::Tree;
use kelson_testkit::{Cli, Dev, Look, TestRepo, programs, wait_for};

use crate::cluster::DEADLINE;

/// Runs the unpacked buildah without the host's storage or configuration.
const BUILDAH: &str = r#"verb=$1; shift
export BUILDAH_ISOLATION=chroot LD_LIBRARY_PATH="$root/usr/lib/x86_64-linux-gnu"
exec "$root/usr/bin/buildah" --storage-driver vfs --root "$own/store" --runroot "$own/run" \
    "$verb" --registries-conf "$own/registries.conf" \
    --signature-policy "$root/etc/containers/policy.json" "$@"
"#;

/// Runs a command in the project, checks its exit code, and returns its output.
fn run(repo: &TestRepo, line: &str, code: i32) -> Result<String> {
    let cli = Cli::new(programs::kelson()?, None, repo.path());
    let mut command = cli.command(&Vec::from_iter(line.split(' ')));
    let private = repo.path().join(".git");
    let path = format!("{}:{}", private.display(), std::env::var("PATH")?);
    let output = command
        .env("XDG_STATE_HOME", private.join("state"))
        .env("PATH", path)
        .output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{line}: {text}");
    Ok(text)
}

fn await_log(dev: &Dev, expected: &str) -> Result<()> {
    wait_for(expected, DEADLINE, || {
        Ok(if dev.run(&["logs", "web"])?.stdout.contains(expected) {
            Look::Found(())
        } else {
            Look::NotYet(dev.run(&["status"])?.stdout)
        })
    })
}

#[test]
fn a_newer_source_replaces_the_base_and_keeps_the_overlay_and_the_secrets() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write(".gitignore", "secrets\n")?;
    repo.write(
        "shop/compose.yaml",
        "services: {db: {image: 'db:1', environment: [PASSWORD=hunter2]}, old: {image: x}}",
    )?;
    repo.git(&["add", "shop"])?;
    run(&repo, "init --from shop/compose.yaml", 0)?;
    ensure!(!repo.git(&["show"])?.contains("hunter2"));
    let secret = "secrets/default/db-password.age";
    let stored = repo.git(&["show", &format!("HEAD:{secret}")])?;
    let overlay = "kelson/shop/overlay.yaml";
    repo.write(
        overlay,
        repo.read(overlay)? + "  patches: [{target: {name: db}, merge: {spec: {instances: 7}}}]\n",
    )?;

    repo.write(
        "shop/compose.yaml",
        "services: {db: {image: 'db:2', environment: [PASSWORD=hunter3]}}",
    )?;
    let again = "import --out kelson/shop";
    ensure!(run(&repo, again, 0)?.contains("differs"));
    let all = run(&repo, "render", 0)?;
    ensure!(
        all.contains("db:2") && all.contains("instances: 7") && !all.contains("name: old"),
        "{all}"
    );
    assert_eq!(repo.read(secret)?.trim(), stored.trim());

    repo.edit("kelson/shop/base/db.yaml", "db:2", "db:3")?;
    ensure!(run(&repo, again, 2)?.contains("was edited"));
    run(
        &repo,
        &format!("{again} --force --replace-secret db-password"),
        0,
    )?;
    assert_ne!(repo.read(secret)?.trim(), stored.trim());

    repo.write("shop/compose.yaml", "services: {renamed: {image: x}}")?;
    ensure!(run(&repo, again, 1)?.contains("correct the overlay"));
    Ok(())
}

#[test]
fn init_deploys_and_grants_only_what_the_user_accepts() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write("shop/a.yaml", "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {runtimeClassName: kata, containers: [{image: x, securityContext: {capabilities: {add: [NET_ADMIN]}}}]}}")?;
    repo.commit_file(
        "mine.yaml",
        "apiVersion: kelson/v1",
        "a manifest in the root",
    )?;
    ensure!(run(&repo, "init --from shop", 2)?.contains("would hide"));
    repo.remove("mine.yaml")?;
    for (flags, objects) in [("", 0), (" --accept a", 1), (" --grant", 2)] {
        run(&repo, &format!("init --from shop{flags}"), 0)?;
        assert_eq!(
            run(&repo, "render", 0)?.matches("kind: ").count(),
            objects,
            "{flags}"
        );
    }
    Ok(())
}

#[test]
fn a_repeated_import_replaces_a_volume_only_by_name() -> Result<()> {
    let repo = TestRepo::init()?;
    let source = |volumes: &str| {
        repo.write(
            "shop/compose.yaml",
            format!("services: {{web: {{image: x, volumes: [{volumes}]}}}}"),
        )
    };
    let import = "import shop --vendor --out kelson/shop";
    source("'./a/up:/u', './b:/b'")?;
    ensure!(run(&repo, import, 0)?.contains("is new"));
    ensure!(!run(&repo, import, 0)?.contains("is new"));
    let before = repo.read("kelson/shop/base/web.yaml")?;
    for changed in [
        "'./a/up:/b', './b:/u'",
        "'./b:/b'",
        "'./a/up:/u', './b:/b', './a:/a:ro'",
    ] {
        source(changed)?;
        ensure!(
            run(&repo, &format!("{import} --force"), 1)?.contains("--replace-volume files-a-up")
        );
        assert_eq!(repo.read("kelson/shop/base/web.yaml")?, before);
    }
    run(&repo, &format!("{import} --replace-volume files-a-up"), 0)?;

    // The output of an earlier release.
    repo.write("plain/web.yaml", "{apiVersion: kelson/v1, kind: Stateful, metadata: {name: web}, spec: {tasks: [{volumes: [{name: data, path: /u}]}]}}")?;
    ensure!(
        run(&repo, "import shop --out plain --force", 1)?.contains("--replace-volume web/data")
    );
    Ok(())
}

#[test]
fn a_second_project_keeps_the_objects_and_the_quota_of_the_first() -> Result<()> {
    let repo = TestRepo::init()?;
    for (name, capability) in [("a", "NET_ADMIN"), ("b", "SYS_NICE")] {
        repo.write(&format!("{name}/compose.yaml"), format!("services: {{{name}: {{image: x, cap_add: [{capability}], volumes: ['./data:/d']}}}}"))?;
    }
    ensure!(!run(&repo, "init --from a --grant", 0)?.contains("must list"));
    ensure!(run(&repo, "init --from b", 1)?.contains("Volume default/files-data"));
    ensure!(!repo.path().join("kelson/b").exists());

    let namespace = "kelson/a/default.namespace.yaml";
    repo.edit(namespace, "spec:\n", "spec:\n  limit: {memory: 1Gi}\n")?;
    repo.edit("b/compose.yaml", "./data", "./other")?;
    run(&repo, "init --from b --grant", 0)?;
    run(&repo, "init --from a --grant --force", 0)?;
    let text = repo.read(namespace)?;
    ensure!(
        ["1Gi", "NET_ADMIN", "SYS_NICE"]
            .iter()
            .all(|it| text.contains(it)),
        "{text}"
    );

    repo.edit("b/compose.yaml", "./other:/d'", "./other:/d', './data:/e'")?;
    ensure!(run(&repo, "init --from b", 1)?.contains(Code::DuplicateObject.id()));
    Ok(())
}

#[test]
fn dev_decrypts_what_init_encrypted_without_a_cluster() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write(
        "web.json",
        "{id: web, cpus: 0.1, cmd: 'printenv PASSWORD; exec sleep 999', env: {PASSWORD: hunter2}}",
    )?;
    run(&repo, "init first --from web.json", 0)?;
    fs::rename(repo.path().join("first"), repo.path().join("moved"))?;
    await_log(
        &Dev::builder().repo(repo.path().join("moved")).start()?,
        "hunter2",
    )
}

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_renders_a_chart_again_and_keeps_its_generated_password() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write(
        "shop/Chart.yaml",
        "{apiVersion: v2, name: shop, version: 1.0.0}",
    )?;
    repo.write(
        "shop/templates/db.yaml",
        "apiVersion: v1
kind: Pod
metadata: {name: '{{ .Release.Name }}-db'}
spec:
  containers:
    - image: db:{{ required \"set a tag\" .Values.tag }}
      env: [{name: PASSWORD, value: '{{ randAlphaNum 16 }}'}]
",
    )?;
    ensure!(run(&repo, "import shop --out out", 1)?.contains("set a tag"));
    repo.write("values.yaml", "tag: 1")?;
    run(&repo, "init --from shop --values values.yaml", 0)?;
    repo.write("values.yaml", "tag: 2")?;
    run(&repo, "import --out kelson/shop", 0)?;
    ensure!(repo.read("kelson/shop/base/shop-db.yaml")?.contains("db:2"));
    assert_eq!(
        repo.git(&["diff", "--name-only"])?.trim(),
        "kelson/shop/base/shop-db.yaml\nkelson/shop/import.lock"
    );
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_builds_for_dev_and_for_a_registry() -> Result<()> {
    let buildah = Tree::of(&["buildah"].into())?;
    if !containers::enter() {
        return Ok(());
    }
    let (registry, repo) = (Registry::start()?, TestRepo::init()?);
    let base = ImageBuilder::busybox()?.push(&registry, "busybox:1")?;
    let (root, private) = (buildah.root, repo.path().join(".git"));
    repo.write(
        ".git/buildah",
        format!("#!/bin/sh\nroot={root:?} own={private:?}\n{BUILDAH}"),
    )?;
    fs::set_permissions(private.join("buildah"), Permissions::from_mode(0o755))?;
    repo.write(
        ".git/registries.conf",
        format!(
            "[[registry]]\nlocation = '{}'\ninsecure = true\n",
            registry.address()
        ),
    )?;
    repo.write(
        "shop/compose.yaml",
        "services: {web: {build: ., stop_signal: SIGKILL}}",
    )?;
    repo.write(
        "shop/Dockerfile",
        format!(
            "FROM {}\nCOPY page /\nCMD cat /page; sleep 999\n",
            base.reference
        ),
    )?;
    repo.write("shop/page", "first\n")?;
    run(&repo, "init --from shop --builder buildah", 0)?;
    // Without its cache, the builder makes an image with new timestamps.
    repo.edit(
        "shop/compose.yaml",
        "build: .",
        "build: {context: ., no_cache: true}",
    )?;
    run(&repo, "import --out kelson/shop --builder buildah", 0)?;
    assert_eq!(repo.git(&["diff", "kelson"])?.trim(), "");
    let dev = Dev::builder().repo(repo.path()).start()?;
    await_log(&dev, "first")?;
    for (page, flags) in [
        ("rebuilt\n", String::new()),
        ("pushed\n", format!(" --registry {}", registry.address())),
    ] {
        repo.write("shop/page", page)?;
        run(
            &repo,
            &format!("import --out kelson/shop --builder buildah{flags}"),
            0,
        )?;
        repo.commit(page)?;
        await_log(&dev, page)?;
    }
    ensure!(
        repo.read("kelson/shop/base/web.yaml")?
            .contains(registry.address())
    );
    Ok(())
}
