//! Named contexts, and their precedence.

use kelson_testkit::TestRepo;

use super::support::offline;
use crate::cluster::Cluster;

#[test]
fn a_context_selects_the_cluster_and_the_namespace() {
    let (cluster, home) = (Cluster::empty(), TestRepo::init().unwrap());
    let check = |env: &[(&str, &str)], line: &str, code, expected: &str| {
        let mut command = offline(&home).command(&Vec::from_iter(line.split(' ')));
        command
            .env("XDG_CONFIG_HOME", home.path())
            .envs(env.iter().copied());
        let run = command.output().unwrap();
        let printed = String::from_utf8([run.stdout, run.stderr].concat()).unwrap();
        assert!(
            run.status.code() == Some(code) && printed.contains(expected),
            "{line}: {printed}"
        );
    };
    let address = cluster.dev.address();
    check(&[], "context current", 1, "no current context");
    check(&[], "context set ../up", 2, "invalid context name");
    check(
        &[("KELSON_ADDR", address)],
        "context set a",
        2,
        "needs a cluster",
    );
    check(
        &[],
        &format!("context set a --addr {address} -n shop"),
        0,
        "shop",
    );
    check(
        &[],
        &format!("context set b --addr {address} -n data"),
        0,
        "data",
    );
    check(&[], "context use c", 2, "unknown context");
    check(&[], "context use a", 0, "*");

    check(&[], "tasks", 0, "namespace shop");
    check(&[], "tasks -n other", 0, "namespace other");
    check(&[], "tasks --context c", 2, "unknown context");
    check(&[("KELSON_CONTEXT", "b")], "tasks", 0, "namespace data");
    check(&[("KELSON_ADDR", address)], "tasks", 0, "namespace default");
    check(
        &[("KELSON_ADDR", "invalid")],
        "--context b tasks",
        0,
        "namespace data",
    );
    let data_dir = cluster.dev.data_dir().to_str().unwrap();
    check(
        &[("KELSON_DATA_DIR", data_dir)],
        "tasks",
        0,
        "namespace default",
    );

    check(&[], "context delete a", 0, "data");
    check(&[], "context current", 1, "no current context");
    home.write("kelson/contexts.json", "{\n,").unwrap();
    check(&[], "tasks", 2, "line 2");
    check(&[], "version", 0, "kelson");
}
