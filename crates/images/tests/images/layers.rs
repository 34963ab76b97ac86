//! What unpacked layers look like, and what a layer cannot do.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use kelson_images::ErrorKind;
use kelson_testkit::containers;
use tar::EntryType;

use crate::fixtures::{Content, Node, archive, header, tag, text};

/// Compares `read_file` and a real overlay mount with the content of the layers.
#[test]
fn whiteouts_hide_only_lower_layers() {
    let lower = archive(&[
        "gone=0",
        "opaque/old=0",
        "again/old=0",
        "dir/",
        "dir/kept=1",
        "same=0",
    ]);
    let upper = archive(&[
        ".wh.gone=",
        "opaque/new=2",
        "opaque/.wh..wh..opq=",
        ".wh.again=",
        "again/",
        "again/new=3",
        "same=4",
        ".wh.same=",
        "hard=>same",
        "./dir/link->/../dir/kept",
    ]);
    let node = Node::new();
    let image = node
        .pull(&tag(&Content::of(&[&upper, &lower, &upper]).serve()))
        .unwrap();
    for hidden in ["gone", "opaque/old", "again/old"] {
        assert_eq!(text(&image, hidden), None, "{hidden}");
    }
    assert_eq!(text(&image, "/dir/link").unwrap(), "1");
    let (flags, option) = if image.user_xattr {
        ("-rm", "userxattr,")
    } else {
        ("-m", "")
    };
    if !Command::new("unshare")
        .args([flags, "true"])
        .status()
        .unwrap()
        .success()
    {
        return kelson_testkit::skip("no mount namespace can be created");
    }
    let script = format!(
        "mount -t overlay -o {option}lowerdir={} none ../tmp && cd ../tmp && grep -r . | sort | xargs",
        image.lowerdir()
    );
    let output = Command::new("unshare")
        .args([flags, "sh", "-c", &script])
        .current_dir(&image.layer_dir)
        .output()
        .unwrap();
    assert_eq!(
        output.stdout, b"again/new:3 dir/kept:1 hard:4 opaque/new:2 same:4\n",
        "{output:?}"
    );
}

#[test]
fn layers_and_garbage_collection_work_without_root() {
    if !containers::enter() {
        return;
    }
    let tests = ["whiteouts_hide_only", "a_lease_keeps"];
    // This path works also where the build directory is private.
    let mut child = Command::new("/proc/self/exe");
    let output = child
        .args(tests)
        .uid(65534)
        .gid(65534)
        .env("TMPDIR", "/tmp")
        .current_dir("/")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("ok. 2 passed"),
        "{output:?}"
    );
}

#[test]
fn a_layer_changes_nothing_outside_its_directory() {
    let (outside, node) = (tempfile::tempdir().unwrap(), Node::new());
    let (directory, victim) = (outside.path().display(), outside.path().join("victim"));
    fs::write(&victim, "safe").unwrap();
    let link = format!("link->{directory}");
    for entries in [
        &["../../../victim=x"][..],
        &[&link, "link/victim=x"],
        &[&link, "link/.wh.victim="],
        &[&link, "hard=>link/victim"],
        &["hard=>../x"],
    ] {
        let error = node
            .pull(&tag(&Content::of(&[&archive(entries)]).serve()))
            .unwrap_err();
        assert!(
            error.kind() == ErrorKind::Escape && node.is_clean(),
            "{error}"
        );
    }
    let replacing = archive(&[&format!("a->{directory}/victim"), "a=x", &link]);
    let image = node
        .pull(&tag(&Content::of(&[&replacing]).serve()))
        .unwrap();
    assert_eq!(
        (text(&image, "a"), text(&image, "link/victim")),
        (Some("x".into()), None)
    );
    assert_eq!(fs::read(&victim).unwrap(), b"safe");
    assert_eq!(fs::metadata(&victim).unwrap().nlink(), 1);
}

#[test]
fn oversized_entries_and_headers_are_rejected() {
    let long_name = [
        header(EntryType::GNULongName, "n", "", 2 << 20),
        vec![b'a'; 2 << 20],
    ]
    .concat();
    let node = Node::new();
    for (layer, expected) in [
        (header(EntryType::Regular, "a", "", 65 << 30), "64 GiB"),
        (header(EntryType::Regular, "a", "", 9), "truncated"),
        (long_name, "exceeds 1 MiB"),
        (archive(&[".wh...="]), "names no file"),
    ] {
        let error = node
            .pull(&tag(&Content::of(&[&layer]).serve()))
            .unwrap_err();
        assert!(
            error.to_string().contains(expected) && node.is_clean(),
            "{error}"
        );
    }
}

#[test]
fn a_directory_without_an_entry_keeps_the_mode_of_the_layer_below() {
    let base = archive(&["home/", "home/app/", "gone/", "again/"]);
    let upper = archive(&["home/app/a=1", "new/a=1", "gone/a=1"]);
    let top = archive(&[".wh.gone="]);
    let node = Node::new();
    let pull = |layers: &[&[u8]]| node.pull(&tag(&Content::of(layers).serve())).unwrap();
    let mode = |image: &kelson_images::Image, path: &str| {
        let topmost = image
            .layers
            .iter()
            .find_map(|it| fs::metadata(it.join(path)).ok());
        topmost.unwrap().mode()
    };
    let (whole, alone) = (pull(&[&base, &upper, &top]), pull(&[&upper]));
    for path in ["home", "home/app"] {
        assert_eq!(mode(&whole, path), mode(&whole, "again"));
        assert_eq!(mode(&alone, path), 0o40755);
    }
    assert_ne!(mode(&whole, "again"), 0o40755);
    assert_eq!(mode(&whole, "new"), 0o40755);
    assert!(!whole.layers[0].join("gone").is_dir());
}
