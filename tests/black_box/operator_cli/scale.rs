//! `kelson scale`.

use kelson_testkit::{TestRepo, programs};

use super::support::{check, offline};
use crate::images::manifest;

const FILE: &str = "kelson/web.yaml";
const HEAD: &str = "apiVersion: kelson/v1\nkind: Service\nmetadata: {name: web}\nspec:";

#[test]
fn only_the_count_changes_however_the_manifest_is_written() {
    let repo = TestRepo::init().unwrap();
    let other = manifest("Service", "api", "instances: 2, run: {command: a}");
    for (before, after) in [
        (
            "\n  instances: 2 # two\n  run: {command: a}\n",
            "\n  instances: 12 # two\n  run: {command: a}\n",
        ),
        (
            "\n    run: {command: a}",
            "\n    instances: 12\n    run: {command: a}",
        ),
        (
            " {run: {command: ü}, instances: 2}\n",
            " {run: {command: ü}, instances: 12}\n",
        ),
        (
            " {run: {command: a}}\n",
            " {instances: 12, run: {command: a}}\n",
        ),
        (
            " {update: {maxSurge: &n 2}, instances: *n, run: {command: a}}",
            " {update: {maxSurge: &n 2}, instances: 12, run: {command: a}}",
        ),
    ] {
        for (mark, newline) in [("", "\n"), ("\u{feff}", "\r\n")] {
            let file = |spec| format!("{mark}{other}---\n{HEAD}{spec}").replace('\n', newline);
            repo.write(FILE, file(before)).unwrap();
            check(
                &offline(&repo),
                "scale web 12",
                0,
                "git add kelson/web.yaml",
            );
            assert_eq!(repo.read(FILE).unwrap(), file(after));
        }
    }
    check(&offline(&repo), "scale web --replicas 12", 0, "already");
}

#[test]
fn a_count_that_cannot_be_edited_leaves_the_file_unchanged() {
    let repo = TestRepo::init().unwrap();
    let text = manifest(
        "Service",
        "web",
        "instances: &n 2, update: {maxSurge: *n}, run: {command: a}",
    ) + &manifest("Daemon", "logs", "run: {command: a}")
        + &manifest("Service", "api", "instances: 2, run: {command: a}");
    repo.write(FILE, &text).unwrap();
    for (line, code, expected) in [
        ("scale web 3", 1, "anchor"),
        ("scale api 4000000000", 1, "the result is invalid"),
        ("scale logs 3", 5, "no instance count"),
        ("scale absent 3", 5, "no valid manifest"),
        ("scale web", 2, "COUNT"),
    ] {
        check(&offline(&repo), line, code, expected);
        assert_eq!(repo.read(FILE).unwrap(), text);
    }
}

#[test]
fn an_environment_is_scaled_in_its_overlay() {
    let repo = TestRepo::init().unwrap();
    repo.copy_from(&programs::workspace().unwrap().join("examples/environments"))
        .unwrap();
    let (cli, overlay) = (offline(&repo), || {
        repo.read("kelson/prod/overlay.yaml").unwrap()
    });
    let original = overlay();
    check(&cli, "scale web 5", 5, "--env");
    check(&cli, "scale web 5 --env prod", 0, "from 3 to 5");
    assert_eq!(overlay(), original.replace("instances: 3", "instances: 5"));

    repo.edit("kelson/base/web.yaml", "$(vars.instances)", "2")
        .unwrap();
    repo.edit("kelson/prod/overlay.yaml", ", instances: 5", "")
        .unwrap();
    let base = repo.read("kelson/base/web.yaml").unwrap();
    check(&cli, "scale web 6 --overlay prod", 0, "from 2 to 6");
    let patched = overlay();
    check(&cli, "scale web 7 --env prod", 0, "from 6 to 7");
    assert_eq!(overlay(), patched.replace("instances: 6", "instances: 7"));
    assert_eq!(repo.read("kelson/base/web.yaml").unwrap(), base);
}

#[test]
fn a_count_behind_an_alias_or_a_merge_key_is_scaled() {
    let repo = TestRepo::init().unwrap();
    let file = |count: u32, spec: &str| {
        format!("x-d: &d {{instances: {count}, run: {{command: a}}}}\n{HEAD}{spec}\n")
    };
    for (before, after) in [
        (file(2, " *d"), file(5, " *d")),
        (file(2, "\n  <<: *d"), file(2, "\n  instances: 5\n  <<: *d")),
    ] {
        repo.write(FILE, before).unwrap();
        check(&offline(&repo), "scale web 5", 0, "from 2 to 5");
        assert_eq!(repo.read(FILE).unwrap(), after);
    }
}

#[test]
fn a_package_instance_gets_no_patch_that_overrides_its_option() {
    let repo = TestRepo::init().unwrap();
    let file = "kelson/packages/web.yaml";
    let overlay = manifest("Overlay", "web", "deploy: true, bases: [web/web.yaml]");
    let base = manifest("Service", "web", "instances: 1, run: {command: a}");
    repo.write(file, &overlay).unwrap();
    repo.write("kelson/packages/web/web.yaml", base).unwrap();
    repo.write("kelson/packages/web/installed.json", "{}")
        .unwrap();
    check(&offline(&repo), "scale web 2", 1, "kelson package upgrade");
    assert_eq!(repo.read(file).unwrap(), overlay);
}

#[test]
fn a_stateful_is_scaled_by_group() {
    let repo = TestRepo::init().unwrap();
    let spec = "groups: [{name: a, count: 1}, {name: b, count: 2}], tasks: [\
        {name: s, group: a, run: {command: a}}, {name: s, group: b, run: {command: a}}]";
    let text = manifest("Stateful", "db", spec);
    repo.write(FILE, &text).unwrap();
    check(&offline(&repo), "scale db 3", 2, "--group");
    check(&offline(&repo), "scale db 3 --group b", 0, "from 2 to 3");
    assert_eq!(
        repo.read(FILE).unwrap(),
        text.replace("count: 2", "count: 3")
    );
}

#[test]
fn a_utf16_manifest_is_scaled_and_keeps_its_encoding() {
    let repo = TestRepo::init().unwrap();
    let file = |count: &str| {
        let text = format!("\u{feff}{HEAD}\n{count}  # Süß.\n  run: {{command: a}}\n");
        let text = text.replace('\n', "\r\n");
        Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))
    };
    repo.write(FILE, file("")).unwrap();
    check(&offline(&repo), "scale web 3", 0, "to 3");
    let written = std::fs::read(repo.path().join(FILE)).unwrap();
    assert_eq!(written, file("  instances: 3\n"));
}
