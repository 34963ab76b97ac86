//! What `kelson plan` says about fleets.

use kelson_testkit::TestRepo;

use crate::cluster::Cluster;

const BASE: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  run: {command: sh, args: [-c, "exec sleep 9999", "$(vars.version)"]}
  resources: {cpus: 0.01, memory: 16Mi}
  update: {minHealthyTime: 100ms}
  volumes: [{name: data, size: 1Mi, path: data}]
"#;
const FILES: &str = "each: {files: \"shops/*.yaml\"}";

fn manifest(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

fn write_overlay(repo: &TestRepo, version: &str) {
    let spec = format!("bases: [base], vars: {{version: {version}}}");
    repo.write("kelson/app.yaml", manifest("Overlay", "app", &spec))
        .unwrap();
}

fn write_fleet(repo: &TestRepo, name: &str, spec: &str) {
    let fleet = manifest("Environment", name, &format!("overlay: app, {spec}"));
    repo.write("kelson/fleet.yaml", fleet).unwrap();
}

/// A cluster with the healthy fleet `shops`, and files for the canary `a` and for `b`.
fn deployed(spec: &str) -> Cluster {
    let cluster = Cluster::empty();
    let Cluster { repo, dev } = &cluster;
    repo.write("kelson/base/web.yaml", BASE).unwrap();
    write_overlay(repo, "one");
    write_fleet(repo, "shops", spec);
    repo.write("shops/a.yaml", "labels: {ring: canary}")
        .unwrap();
    repo.write("shops/b.yaml", "").unwrap();
    dev.settle(&repo.commit("a fleet").unwrap()).unwrap();
    let wait = ["wait", "--env", "shops", "--timeout", "2m"];
    dev.cli().ok(&wait).unwrap();
    cluster
}

#[track_caller]
fn assert_plan_has(cluster: &Cluster, arguments: &[&str], expected: &[&str]) {
    let plan = cluster.dev.cli().ok(arguments).unwrap();
    for text in expected {
        assert!(plan.contains(text), "no `{text}` in:\n{plan}");
    }
}

#[test]
fn a_new_fleet_is_planned_with_its_instances() {
    let cluster = deployed(FILES);
    let fleet = manifest("Environment", "tenants", &format!("overlay: app, {FILES}"));
    cluster.repo.write("kelson/tenants.yaml", fleet).unwrap();
    assert_plan_has(&cluster, &["plan"], &["+ Environment default/tenants-a"]);
}

#[test]
fn the_plan_of_a_renamed_fleet_names_its_deletions_and_empty_volumes() {
    let cluster = deployed(FILES);
    write_fleet(&cluster.repo, "tenants", FILES);
    let expected = [
        "would be deleted with all its instances",
        "new volumes of Environment default/tenants start empty",
    ];
    assert_plan_has(&cluster, &["plan"], &expected);
}

#[test]
fn the_plan_of_a_renamed_file_says_that_its_instance_starts_empty() {
    let cluster = deployed(FILES);
    cluster.repo.remove("shops/b.yaml").unwrap();
    cluster.repo.write("shops/c.yaml", "").unwrap();
    assert_plan_has(
        &cluster,
        &["plan"],
        &["new volumes of Environment default/shops-c start empty"],
    );
}

#[test]
fn a_new_namespace_of_a_fleet_is_planned_with_its_deletions_and_holds() {
    let cluster = deployed(FILES);
    write_fleet(
        &cluster.repo,
        "shops",
        &format!("{FILES}, namespace: \"mall/$(each.name)\""),
    );
    let expected = [
        "+ Service mall/a/web",
        "- Service shops/a/web",
        "leaves volume 'data' behind",
        "held: ",
    ];
    assert_plan_has(&cluster, &["plan"], &expected);
    assert_plan_has(&cluster, &["plan", "--env", "shops"], &expected);
    assert_plan_has(&cluster, &["plan", "--env", "shops-a"], &expected);
}

#[test]
fn a_new_variable_of_a_fleet_is_planned_for_its_instances() {
    let cluster = deployed(FILES);
    write_fleet(
        &cluster.repo,
        "shops",
        &format!("{FILES}, vars: {{version: two}}"),
    );
    assert_plan_has(
        &cluster,
        &["plan"],
        &["~ Service shops/a/web", "~ Service shops/b/web"],
    );
}

#[test]
fn a_plan_on_the_branch_of_a_preview_includes_that_preview() {
    let cluster = deployed("each: {branches: \"preview/*\"}");
    let Cluster { repo, dev } = &cluster;
    repo.switch_to_new("preview/login").unwrap();
    write_overlay(repo, "two");
    let commit = repo.commit("a change").unwrap();
    let wait = ["wait", "--env", "shops-login", "--revision", &commit];
    dev.cli().ok(&wait).unwrap();
    write_overlay(repo, "three");
    assert_plan_has(&cluster, &["plan"], &["~ Service shops/login/web"]);
    assert_plan_has(
        &cluster,
        &["plan", "--ref", "main"],
        &["nothing would change"],
    );
}

#[test]
fn an_instance_of_a_later_step_is_not_said_to_change_immediately() {
    let cluster = deployed(&format!("{FILES}, steps: [{{labels: {{ring: canary}}}}]"));
    write_overlay(&cluster.repo, "two");
    assert_plan_has(
        &cluster,
        &["plan", "--env", "shops-a"],
        &["step 1, immediately"],
    );
    for format in [&[][..], &["-o", "markdown"]] {
        let plan = [&["plan", "--env", "shops-b"][..], format].concat();
        assert_plan_has(
            &cluster,
            &plan,
            &["step 1, when step 2 of the fleet reaches it"],
        );
    }
}
