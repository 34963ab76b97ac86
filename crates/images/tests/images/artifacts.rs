//! Files and archives by URL.

use std::fs;
use std::io::{Cursor, Write as _};
use std::os::unix::fs::MetadataExt as _;

use kelson_images::{Error, ErrorKind, Install};
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Response};
use tempfile::TempDir;

use crate::fixtures::{Node, archive};

fn install(node: &Node, content: Vec<u8>, extract: bool) -> Result<TempDir, Error> {
    let (digest, root) = (Digest::of(&content), TempDir::new().unwrap());
    let server = MockServer::start(move |_| Response::ok(&content)).unwrap();
    let artifact = node.runtime.block_on(node.store.fetch_artifact(
        &server.url("/a"),
        digest.hex(),
        "shop",
    ))?;
    artifact.install(
        root.path(),
        Install {
            path: "/opt/app",
            extract,
            executable: !extract,
            owner: None,
        },
    )?;
    Ok(root)
}

fn zipped(name: &str) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    writer
        .start_file(
            name,
            zip::write::SimpleFileOptions::default().unix_permissions(0o755),
        )
        .unwrap();
    writer.write_all(b"hello").unwrap();
    writer.finish().unwrap().into_inner()
}

#[test]
fn files_and_archives_are_installed_executable_and_without_setuid() {
    let (node, plain) = (
        Node::new(),
        archive(&["./", "lib/x=hello", "bin/run->../lib/x"]),
    );
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    let archives = [
        gzip.finish().unwrap(),
        zstd::encode_all(&plain[..], 1).unwrap(),
        plain,
        zipped("bin/run"),
        zipped("bin\\run"),
    ];
    let archives = archives.map(|it| (it, true, "opt/app/bin/run"));
    for (content, extract, path) in
        archives
            .into_iter()
            .chain([(b"hello".to_vec(), false, "opt/app")])
    {
        let root = install(&node, content, extract).unwrap();
        let path = root.path().join(path);
        assert_eq!(fs::read(&path).unwrap(), b"hello");
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o7111, 0o111);
    }
}

#[test]
fn an_archive_that_escapes_or_understates_its_size_is_rejected() {
    let mut understated = zipped("a");
    let central = understated
        .windows(4)
        .position(|it| it == b"PK\x01\x02")
        .unwrap();
    (understated[22], understated[central + 24]) = (2, 2);
    let node = Node::new();
    for (content, expected) in [
        (archive(&["../a=1"]), "escapes"),
        (
            archive(&[&format!("{}/a=1", node.directory.path().display())]),
            "escapes",
        ),
        (archive(&["a->../b"]), "escapes"),
        (archive(&["a->.", "b->a/..", "b/c=1"]), "escapes"),
        (zipped("../a"), "escapes"),
        (understated, "size"),
        (b"<html>Sign in</html>".to_vec(), "not a valid tar"),
        (b"\xfd7zXZ\0".to_vec(), "xz"),
    ] {
        let error = install(&node, content, true).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn only_verified_content_is_cached_and_only_for_its_namespace() {
    let (node, server) = (
        Node::new(),
        MockServer::start(|_| Response::ok("jar")).unwrap(),
    );
    let url = server.url("/app.jar?token=hunter2");
    let fetch = |content: &[u8], namespace| {
        node.runtime.block_on(
            node.store
                .fetch_artifact(&url, Digest::of(content).hex(), namespace),
        )
    };
    let error = fetch(b"other", "shop").unwrap_err().to_string();
    assert!(
        error.contains(Digest::of(b"jar").hex()) && !error.contains("hunter2"),
        "{error}"
    );
    assert!(node.is_clean());
    fetch(b"jar", "shop").unwrap();
    drop(server);
    fetch(b"jar", "shop").unwrap();
    assert_eq!(
        fetch(b"jar", "bank").unwrap_err().kind(),
        ErrorKind::Unreachable
    );
}
