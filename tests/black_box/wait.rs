//! `kelson wait` for a revision that is only partly applied.

use crate::cluster::Cluster;
use crate::images::{fails, manifest};

#[test]
fn wait_fails_while_a_symbolic_link_blocks_pruning() {
    let cluster = Cluster::empty();
    let (repo, dev) = (&cluster.repo, &cluster.dev);
    let service = |name| manifest("Service", name, "instances: 0, run: {command: a}");
    repo.write("kelson/app.yaml", service("app")).unwrap();
    dev.settle(
        &repo
            .commit_file("kelson/shop/web.yaml", service("web"), "deploy")
            .unwrap(),
    )
    .unwrap();
    let (inside, outside) = (repo.path().join("kelson/shop"), repo.path().join("shop"));
    std::fs::rename(&inside, &outside).unwrap();
    std::os::unix::fs::symlink("../shop", &inside).unwrap();
    repo.commit("link").unwrap();
    fails(
        dev,
        &["wait", "--revision", "HEAD"],
        1,
        "only partly applied",
    );
    dev.ok(&["wait", "app", "--revision", "HEAD"]).unwrap();
    std::fs::remove_file(&inside).unwrap();
    std::fs::rename(outside, inside).unwrap();
    dev.settle(&repo.commit("move back").unwrap()).unwrap();
}
