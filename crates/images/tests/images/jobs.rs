//! Resumption, shared failures and cached manifests.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc;

use kelson_images::ErrorKind;
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Request, Response};

use crate::fixtures::{Content, Node, archive, request, tag, text};

const MIB: usize = 1 << 20;

/// A registry with one layer of 5 MiB, and a function that returns its new GET requests.
fn registry(
    layer: impl Fn(usize, &Request, &[u8]) -> Response + Send + Sync + 'static,
) -> (MockServer, impl Fn() -> Vec<Request>) {
    let bytes = archive(&[&format!("large={}", "x".repeat(5 * MIB)), "a=1"]);
    let (content, digest) = (Content::of(&[&bytes]), Digest::of(&bytes));
    let (count, (sender, seen)) = (AtomicUsize::new(0), mpsc::channel());
    let server = MockServer::start(move |request| {
        sender.send(request.clone()).unwrap();
        if request.path.ends_with(digest.hex()) {
            return layer(count.fetch_add(1, SeqCst), request, &bytes);
        }
        content.respond(request).header(
            "Docker-Content-Digest",
            &Digest::of(&content.0["1"]).to_string(),
        )
    });
    (server.unwrap(), move || {
        seen.try_iter().filter(|it| it.method == "GET").collect()
    })
}

#[test]
fn a_layer_arrives_through_responses_that_are_all_cut_off() {
    let (server, seen) = registry(|_, request, layer| Response::range(request, layer, MIB / 2));
    let node = Node::new();
    assert_eq!(text(&node.pull(&tag(&server)).unwrap(), "a").unwrap(), "1");
    assert_eq!(
        seen().iter().filter_map(|it| it.header("range")).count(),
        10
    );
    assert!(node.list("partial").is_empty());
}

#[test]
fn a_pull_resumes_after_an_outage_and_a_restart_unless_its_start_is_damaged() {
    for is_damaged in [false, true] {
        let (server, seen) = registry(|count, request, layer| match count {
            1 => Response::status(503).header("Retry-After", "60"),
            _ => Response::range(request, layer, 3 * MIB),
        });
        let mut node = Node::new();
        assert!(node.pull(&tag(&server)).unwrap_err().is_transient());
        seen();
        node.restart();
        if is_damaged {
            std::fs::write(&node.list("partial")[0], vec![7; 3 * MIB]).unwrap();
        }
        assert_eq!(text(&node.pull(&tag(&server)).unwrap(), "a").unwrap(), "1");
        let requests = seen();
        assert!(
            requests.iter().all(|it| it.path.contains("/blobs/")),
            "{requests:?}"
        );
        assert_eq!(requests[1].header("range"), Some("bytes=3145728-"));
        assert_eq!(requests.len(), if is_damaged { 4 } else { 2 });
    }
}

#[test]
fn all_tasks_share_one_failure_until_retry_after_has_passed() {
    for pause in ["600", "Fri, 01 Jan 2100 00:00:00 GMT"] {
        let (server, seen) =
            registry(move |_, _, _| Response::status(429).header("Retry-After", pause));
        let (node, image) = (Node::new(), tag(&server));
        let pulls = (0..20).map(|_| node.store.pull(request(&image), &|_| {}));
        let results = node.runtime.block_on(futures_util::future::join_all(pulls));
        for result in results.into_iter().chain([node.pull(&image)]) {
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
        }
        assert_eq!(
            seen().len(),
            3,
            "the manifest, the configuration and the layer"
        );
    }
}
