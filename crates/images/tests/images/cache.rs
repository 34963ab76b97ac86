//! Sharing, leases, recovery and a full disk.

use std::fs;
use std::process::Command;
use std::sync::mpsc;

use kelson_images::{ErrorKind, Pull};
use kelson_model::id::Digest;
use kelson_testkit::containers::{self, MockServer};

use crate::fixtures::{Content, Node, archive, request, tag, text};

#[test]
fn concurrent_pulls_of_two_repositories_download_a_shared_layer_once() {
    let (layer, (sender, requests)) = (archive(&["a=1"]), mpsc::channel());
    let (content, node) = (Content::of(&[&layer]), Node::new());
    let server = MockServer::start(move |request| {
        sender.send(request.clone()).unwrap();
        content.respond(request)
    })
    .unwrap();
    let (sender, reports) = mpsc::channel();
    let report = |it: kelson_images::Progress| sender.send(it.total).unwrap();
    let names = ["a", "b", "a", "b"].map(|it| format!("{}/{it}:1", server.address()));
    let pulls = names.iter().map(|it| node.store.pull(request(it), &report));
    node.runtime
        .block_on(futures_util::future::try_join_all(pulls))
        .unwrap();
    let downloads = requests
        .try_iter()
        .filter(|it| it.method == "GET" && it.path.ends_with(Digest::of(&layer).hex()));
    assert_eq!((downloads.count(), reports.recv().unwrap()), (1, 513));
}

#[test]
fn naming_the_digest_of_a_cached_layer_gives_no_access_to_it() {
    let (layer, node) = (archive(&["a=private"]), Node::new());
    let mut content = Content::of(&[&layer]);
    let private = content.clone().serve();
    node.pull_as(&tag(&private), "bank", "localhost u:p")
        .unwrap();
    content
        .0
        .insert(Digest::of(&layer).to_string(), vec![0; layer.len()]);
    assert_eq!(
        node.pull(&tag(&content.serve())).unwrap_err().kind(),
        ErrorKind::Digest
    );
}

#[test]
fn a_lease_keeps_layers_across_restarts_until_its_holder_is_gone() {
    let (mut node, holder) = (Node::new(), tempfile::tempdir().unwrap());
    let [used, unused] = ["d/a=1", "d/a=2"].map(|it| Content::of(&[&archive(&["d/", it])]).serve());
    let image = node
        .run(Pull {
            holder: Some(holder.path()),
            ..request(&tag(&used))
        })
        .unwrap();
    node.pull(&tag(&unused)).unwrap();
    node.restart();
    let collect = || {
        node.runtime.block_on(node.store.collect_garbage()).unwrap();
        node.list("content").len()
    };
    assert_eq!(collect(), 2);
    node.age();
    assert_eq!((collect(), text(&image, "d/a")), (1, Some("1".into())));
    drop(holder);
    node.age();
    assert_eq!(collect(), 0);
    assert!(node.is_clean() && node.list("leases").is_empty());
}

#[test]
fn unfinished_downloads_and_unsynced_content_of_an_earlier_boot_are_discarded() {
    let node = Node::new();
    for path in
        ["tmp/a", "content/unsynced", "content/durable"].map(|it| node.directory.path().join(it))
    {
        fs::create_dir_all(&path).unwrap();
        fs::write(
            path.join("entry.json"),
            r#"{"bytes": 1, "boot": "earlier"}"#,
        )
        .unwrap();
    }
    let durable = node.directory.path().join("content/durable");
    fs::write(durable.join("synced"), "").unwrap();
    node.runtime.block_on(node.store.collect_garbage()).unwrap();
    assert_eq!([node.list("tmp"), node.list("content")].concat(), [durable]);
}

#[test]
fn a_full_disk_is_reported_unless_unused_images_can_go() {
    if !containers::enter() {
        return;
    }
    let node = Node::new();
    let run = |program, arguments: &[&str]| {
        assert!(
            Command::new(program)
                .args(arguments)
                .arg(node.directory.path())
                .status()
                .unwrap()
                .success()
        )
    };
    run("mount", &["-t", "tmpfs", "-o", "size=1m", "none"]);
    let [one, two] = ["1", "2"]
        .map(|it| Content::of(&[&archive(&[&format!("a={}", it.repeat(700_000))])]).serve());
    node.pull(&tag(&one)).unwrap();
    assert_eq!(
        node.pull(&tag(&two)).unwrap_err().kind(),
        ErrorKind::DiskFull
    );
    assert_eq!((node.list("tmp").len(), node.list("content").len()), (0, 1));
    node.age();
    assert!(
        text(&node.pull(&tag(&two)).unwrap(), "a")
            .unwrap()
            .starts_with('2')
    );
    run("umount", &["-l"]);
}

#[test]
fn a_record_without_its_healthcheck_is_refreshed_only_for_a_task_that_needs_it() {
    let (server, mut node) = (Content::of(&[&archive(&["a=1"])]).serve(), Node::new());
    let (image, holder) = (tag(&server), node.directory.path().to_owned());
    let pull = Pull {
        holder: Some(&holder),
        ..request(&image)
    };
    node.run(pull).unwrap();
    for path in node.list("images") {
        let record = fs::read_to_string(&path).unwrap();
        fs::write(path, record.replace("healthcheck", "unknown")).unwrap();
    }
    node.restart();
    assert_eq!(node.run(pull).unwrap().config.healthcheck, None);
    let refreshed = node
        .run(Pull {
            needs_healthcheck: true,
            ..pull
        })
        .unwrap();
    assert_eq!(
        refreshed.config.healthcheck.unwrap().command(),
        ["ash", "-c", "ping"]
    );
}

/// The layers of these tests belong to root.
#[derive(Debug)]
struct Ids;

impl kelson_images::SubordinateIds for Ids {
    fn ranges(&self) -> [[u32; 2]; 2] {
        [[100_000, 65_536]; 2]
    }

    fn set_owners(&self, _: &std::path::Path, _: &std::path::Path) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn remove_tree(&self, tree: &std::path::Path) -> std::io::Result<()> {
        fs::remove_dir_all(tree)
    }
}

#[test]
fn an_image_without_owners_serves_its_namespace_only_while_it_cannot_be_pulled_again() {
    for is_online in [false, true] {
        let (server, mut node) = (Content::of(&[&archive(&["a=1"])]).serve(), Node::new());
        let (image, secret) = (tag(&server), format!("{} u:p", server.address()));
        let kelson_images::Image { digest, layers, .. } =
            node.pull_as(&image, "shop", &secret).unwrap();
        let _server = is_online.then_some(server);
        node.store = kelson_images::Store::with_owners(
            node.directory.path().into(),
            kelson_images::StoreSettings::default(),
            Some(Box::new(Ids)),
        );
        for image in [format!("{image}@{digest}"), image] {
            let pulled = node.pull_as(&image, "shop", &secret).unwrap();
            assert_eq!(pulled.layers != layers, is_online);
            assert_eq!(pulled.read_file("a").unwrap().unwrap(), b"1");
            assert_eq!(node.pull_as(&image, "bank", &secret).is_ok(), is_online);
        }
    }
}
