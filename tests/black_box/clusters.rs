//! Two clusters on loopback that track one repository.

use kelson_testkit::processes::Signal;
use kelson_testkit::{Cli, Dev, Look, TestRepo};

use crate::cluster::{DEADLINE, http_get, text};
use crate::images::{fails, manifest};
use crate::volume_setup::{create_secret, shell};

/// A Service that appends a line to its volume at each start, and prints the file.
const BASE: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  run: {command: sh, args: [-c, 'echo $(vars.version) >> data/starts; cat data/starts; exec sleep 9999']}
  resources: {cpus: 0.01, memory: 16Mi}
  update: {minHealthyTime: 300ms}
  volumes: [{name: data, size: 1Mi, path: data}]
"#;

fn declare(repo: &TestRepo, kind: &str, name: &str, spec: &str) {
    let head = format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}");
    let manifest = format!("{head}\nspec: {{{spec}}}\n");
    repo.write(&format!("kelson/{name}.yaml"), manifest)
        .unwrap();
}

fn release(repo: &TestRepo, version: &str) -> String {
    let spec = format!("bases: [base], vars: {{version: {version}}}");
    declare(repo, "Overlay", "app", &spec);
    repo.commit(version).unwrap()
}

fn start(repo: &TestRepo, name: &str) -> Dev {
    let dev = Dev::builder().repo(repo.path()).start().unwrap();
    let arguments = ["config", "set", "cluster", name, "self=true"];
    dev.cli().ok(&arguments).unwrap();
    dev
}

fn connect(dev: &Dev, name: &str, other: &Dev) {
    let url = format!(
        "url=http://{}",
        other.address().trim_start_matches("http://")
    );
    dev.cli()
        .ok(&["config", "set", "cluster", name, &url])
        .unwrap();
}

fn two_clusters() -> (TestRepo, Dev, Dev) {
    let repo = TestRepo::init().unwrap();
    repo.write("kelson/base/web.yaml", BASE).unwrap();
    let (eu, us) = (start(&repo, "eu"), start(&repo, "us"));
    (repo, eu, us)
}

/// Waits until a command's output contains a text.
fn until(dev: &Dev, arguments: &[&str], expected: &str) {
    let look = |cli: &Cli| {
        let output = cli.run(arguments)?;
        Ok(match output.stdout.contains(expected) {
            true => Look::Found(()),
            false => Look::NotYet(output.to_string()),
        })
    };
    dev.wait_for(expected, DEADLINE, look).unwrap();
}

/// Waits until an Environment of a cluster has a revision, and is healthy.
fn wait(dev: &Dev, environment: &str, revision: &str) {
    let name = format!("Environment/{environment}");
    let look = |cli: &Cli| {
        let status = cli.status()?;
        let mut sources = status["sources"].as_array().into_iter().flatten();
        let source = sources.find(|it| text(it, "/name") == name);
        let is_done = source.is_some_and(|it| {
            ["/applied", "/health", "/cluster/role"].map(|field| text(it, field))
                == [revision, "Healthy", "owner"]
        });
        Ok(match is_done {
            true => Look::Found(()),
            false => Look::NotYet(format!("{source:?}")),
        })
    };
    dev.wait_for(&name, DEADLINE, look).unwrap();
}

/// The namespace and revision of each Service.
fn services(dev: &Dev) -> Vec<(String, String)> {
    let status = dev.cli().json(&["status", "-A"]).unwrap();
    let objects = status["objects"].as_array().into_iter().flatten();
    let services = objects.filter(|it| text(it, "/kind") == "Service");
    let row = |it| {
        (
            text(it, "/namespace").to_owned(),
            text(it, "/revision").to_owned(),
        )
    };
    services.map(row).collect()
}

#[test]
fn a_release_is_promoted_from_another_cluster_and_waits_while_that_is_unknown() {
    let (repo, mut eu, us) = two_clusters();
    declare(
        &repo,
        "Environment",
        "prod-eu",
        "overlay: app, namespace: eu, cluster: eu",
    );
    let spec = "overlay: app, namespace: us, cluster: us, after: prod-eu, soak: 1s";
    declare(&repo, "Environment", "prod-us", spec);
    let one = release(&repo, "one");
    wait(&eu, "prod-eu", &one);
    let why = ["why", "Environment/prod-us"];
    until(&us, &why, "\"eu\" is not configured here");
    assert_eq!(services(&us), []);

    connect(&us, "eu", &eu);
    wait(&us, "prod-us", &one);
    assert_eq!(services(&eu), [("eu".to_owned(), one.clone())]);
    assert_eq!(services(&us), [("us".to_owned(), one.clone())]);
    eu.cli().ok(&["wait", "--revision", &one]).unwrap();
    for line in [
        "suspend --env prod-eu --reason test",
        "suspend Environment/prod-eu --reason test",
        "suspend web --env prod-eu --reason test",
        "resume --env prod-eu",
        "rollback --env prod-eu --reason test",
        "pin HEAD --env prod-eu --reason test",
        "unpin --env prod-eu",
        "promote prod-eu",
        "plan --env prod-eu",
        "confirm HEAD --env prod-eu",
        "wait --env prod-eu --timeout 30s",
        "wait Environment/prod-eu --timeout 30s",
    ] {
        fails(&us, &Vec::from_iter(line.split(' ')), 5, "--context eu");
    }
    let typo = ["resume", "--env", "prod-uss"];
    fails(&us, &typo, 5, "did you mean prod-us?");
    us.cli().ok(&["plan", "--exit-code"]).unwrap();
    let spec = "overlay: app, namespace: qa, cluster: eu";
    declare(&repo, "Environment", "qa", spec);
    for (dev, is_deployed) in [(&eu, true), (&us, false)] {
        let plan = dev.cli().ok(&["plan"]).unwrap();
        assert_eq!(plan.contains("+ Service qa/web"), is_deployed, "{plan}");
    }
    repo.remove("kelson/qa.yaml").unwrap();

    let home = tempfile::tempdir().unwrap();
    let with_contexts = |arguments: &[&str]| {
        let mut command = us.cli().command(arguments);
        let output = command
            .env("XDG_CONFIG_HOME", home.path())
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    for (name, dev) in [("eu", &eu), ("us", &us)] {
        assert_eq!(
            with_contexts(&["context", "set", name, "--addr", dev.address()]).0,
            Some(0)
        );
    }
    let both = ["status", "--context", "eu,us"];
    let (code, table) = with_contexts(&both);
    let rows = table.lines().skip(1).map(|it| {
        let cells = Vec::from_iter(it.split_whitespace());
        format!("{} {} {}", cells[2], cells[3], cells[4])
    });
    let expected = ["eu", "us"].map(|it| format!("prod-{it} {it} {one:.7}"));
    assert_eq!((code, Vec::from_iter(rows)), (Some(0), expected.to_vec()));

    eu.stop(Signal::TERM, DEADLINE).unwrap();
    let two = release(&repo, "two");
    until(&us, &why, "\"eu\" cannot be read");
    assert_eq!(services(&us), [("us".to_owned(), one)]);
    let (code, table) = with_contexts(&both);
    assert!(code == Some(3) && table.contains("prod-us"), "{table}");
    eu.start().unwrap();
    connect(&us, "eu", &eu);
    wait(&us, "prod-us", &two);
}

#[test]
fn the_steps_of_a_fleet_wait_for_a_canary_in_another_cluster() {
    let (repo, eu, us) = two_clusters();
    let spec = "overlay: app, cluster: us, each: {files: \"shops/*.yaml\"}, \
        steps: [{labels: {ring: canary}, soak: 1s}]";
    declare(&repo, "Environment", "shops", spec);
    repo.write("shops/a.yaml", "cluster: eu\nlabels: {ring: canary}")
        .unwrap();
    repo.write("shops/b.yaml", "").unwrap();
    let one = release(&repo, "one");
    wait(&eu, "shops-a", &one);
    wait(&us, "shops-b", &one);

    let two = release(&repo, "two");
    wait(&eu, "shops-a", &two);
    until(
        &us,
        &["why", "Environment/shops"],
        "the state of shops-a is unknown",
    );
    assert_eq!(services(&us), [("shops/b".to_owned(), one)]);
    connect(&us, "eu", &eu);
    wait(&us, "shops-b", &two);
}

#[test]
fn a_typo_or_a_cluster_that_the_owner_does_not_know_starts_no_second_copy() {
    let (repo, eu, us) = two_clusters();
    let assign = |cluster: &str| {
        declare(
            &repo,
            "Environment",
            "prod",
            &format!("overlay: app, cluster: {cluster}"),
        );
    };
    assign("eu");
    let one = release(&repo, "one");
    wait(&eu, "prod", &one);
    let pid = || eu.cli().running("Service/web").unwrap()[0]["pid"].clone();
    let before = pid();

    assign("ue");
    repo.commit("a typo").unwrap();
    until(
        &eu,
        &["status"],
        "\"ue\" is not configured here (this is \"eu\")",
    );
    assign("ap");
    repo.commit("a cluster that does not exist yet").unwrap();
    let ap = start(&repo, "ap");
    until(&ap, &["status"], "it may still run in \"eu\"");
    assert_eq!((services(&us), services(&ap)), (vec![], vec![]));

    assign("eu");
    let back = repo.commit("back").unwrap();
    wait(&eu, "prod", &back);
    assert_eq!(pid(), before);
}

/// Waits until a cluster's ingress answers with a response that contains a text. Returns its body.
fn page(dev: &Dev, expected: &str) -> String {
    let look = |_: &Cli| {
        let response = http_get(dev.ingress()?, "web.test", "/starts")?;
        Ok(match response.contains(expected) {
            true => Look::Found(response.split_once("\r\n\r\n").unwrap().1.to_owned()),
            false => Look::NotYet(response),
        })
    };
    dev.wait_for(expected, DEADLINE, look).unwrap()
}

#[test]
fn an_environment_moves_with_its_volume_once_the_target_can_run_it() {
    const WEB: &str = "kelson/base/web.yaml";
    const SECRET: &str = "env: {TOKEN: {secretRef: token}}, ";
    let (repo, eu, us) = two_clusters();
    let server = "exec python3 -m http.server -b 127.0.0.1 -d data ${PORT}";
    let web = BASE
        .replace("exec sleep 9999", server)
        .replace("run: {", &format!("run: {{{SECRET}"));
    repo.write(WEB, web + "  ports: [{name: http}]\n").unwrap();
    let route = "hosts: [web.test], rules: [{path: /, service: web, port: http}]";
    repo.write("kelson/base/route.yaml", manifest("Route", "web", route))
        .unwrap();
    let outside = tempfile::tempdir().unwrap();
    create_secret(eu.cli(), outside.path(), "token").unwrap();
    let assign = |cluster: &str| {
        let spec = format!("overlay: app, cluster: {cluster}");
        declare(&repo, "Environment", "prod", &spec);
    };
    assign("eu");
    wait(&eu, "prod", &release(&repo, "one"));
    assert_eq!(page(&eu, "200 OK"), "one\n");
    connect(&eu, "us", &us);
    connect(&us, "eu", &eu);

    assign("us");
    let plan = eu.cli().ok(&["plan"]).unwrap();
    for part in ["moves to \"us\" with 1 volume", "in \"us\", the secret"] {
        assert!(plan.contains(part), "{plan}");
    }
    repo.commit("move").unwrap();
    until(&eu, &["status"], "the secret default/token");
    assert_eq!(
        (page(&eu, "200 OK").as_str(), services(&us)),
        ("one\n", vec![])
    );

    repo.edit(WEB, SECRET, "").unwrap();
    wait(&us, "prod", &release(&repo, "two"));
    let moved = page(&us, "two\n");
    assert!(moved.starts_with("one\n"), "{moved}");
    assert_eq!(
        (page(&eu, "200 OK"), services(&eu)),
        (moved.clone(), vec![])
    );

    until(&eu, &["status"], "--hold Forwarding");
    let status = eu.cli().status().unwrap();
    let mut sources = status["sources"].as_array().unwrap().iter();
    let confirm = sources.find_map(|it| it.pointer("/held/confirm")?.as_str());
    let arguments = Vec::from_iter(confirm.unwrap().split(' ').skip(1));
    eu.cli().ok(&arguments).unwrap();
    page(&eu, "404");

    assign("eu");
    wait(&eu, "prod", &repo.commit("back").unwrap());
    assert_eq!(page(&us, "two\ntwo\n"), page(&eu, "200 OK"));
    assert!(page(&eu, "200 OK").len() > moved.len() && services(&us).is_empty());
}

#[test]
fn a_move_waits_until_the_target_finds_the_repository_of_its_backups() {
    let (repo, eu, us) = two_clusters();
    let keys = [&eu, &us].map(|it| it.cli().ok(&["secret", "keys", "--public"]).unwrap());
    repo.write("secrets/recipients", keys.concat()).unwrap();
    let outside = tempfile::tempdir().unwrap();
    shell(outside.path(), "chmod 777 .").unwrap();
    create_secret(eu.cli(), outside.path(), "key").unwrap();
    let path = outside.path().display();
    let store = format!("url: \"file://{path}/store\", password: {{secretRef: key}}");
    repo.write(
        "kelson/base/store.yaml",
        manifest("BackupStore", "offsite", &store),
    )
    .unwrap();
    let backed_up = "path: data, backup: {store: offsite, schedule: manual}";
    repo.write(
        "kelson/base/web.yaml",
        BASE.replace("path: data", backed_up),
    )
    .unwrap();
    declare(&repo, "Environment", "prod", "overlay: app, cluster: eu");
    wait(&eu, "prod", &release(&repo, "one"));
    eu.cli().ok(&["backup", "create", "web", "--wait"]).unwrap();
    connect(&eu, "us", &us);
    connect(&us, "eu", &eu);

    shell(outside.path(), "mv store/default hidden").unwrap();
    declare(&repo, "Environment", "prod", "overlay: app, cluster: us");
    let moved = repo.commit("move").unwrap();
    until(&eu, &["why", "Environment/prod"], "it cannot back up to");
    assert_eq!((services(&eu).len(), services(&us).len()), (1, 0));
    shell(outside.path(), "mv -T hidden store/default").unwrap();
    wait(&us, "prod", &moved);
    us.cli().ok(&["backup", "create", "web", "--wait"]).unwrap();
}
