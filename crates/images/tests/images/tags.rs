//! Listing tags: pages, links and rate limits.

use std::time::Duration;

use kelson_images::{Error, ErrorKind, Registries};
use kelson_testkit::containers::{MockServer, Request, Response};
use serde_json::json;

async fn list(respond: fn(&Request) -> Response) -> Result<Vec<String>, Error> {
    let registry = MockServer::start(respond).unwrap();
    let image = format!("{}/team/app", registry.address());
    Registries::default().tags(&image, None).await
}

fn page(tags: impl IntoIterator<Item = impl ToString>) -> Response {
    let tags = Vec::from_iter(tags.into_iter().map(|it| it.to_string()));
    Response::ok(json!({"name": "team/app", "tags": tags}).to_string())
}

#[tokio::test]
async fn links_are_followed_without_leaving_the_repository() {
    let tags = list(|request| match request.path.as_str() {
        "/v2/team/app/tags/list?n=1000" => page(["b", "a"]).header(
            "Link",
            r#"</first?n=2>; rel="prev", <http://127.0.0.1:1/v2/x?last=b%2C&n=2>; rel="next""#,
        ),
        "/v2/team/app/tags/list?last=b%2C&n=2" => page(["c"]),
        _ => Response::status(400),
    });
    assert_eq!(tags.await.unwrap(), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_full_page_without_a_link_is_continued() {
    let paging = list(|request| match request.path.ends_with("&last=999") {
        true => page([1000]),
        false => page(0..1000),
    });
    assert_eq!(paging.await.unwrap().len(), 1001);
    let ignoring = list(|_| page(0..1000));
    assert_eq!(ignoring.await.unwrap().len(), 1000);
    let emptied = list(|_| Response::ok(r#"{"name": "team/app", "tags": null}"#));
    assert_eq!(emptied.await.unwrap(), Vec::<String>::new());
}

#[tokio::test]
async fn a_listing_is_complete_or_fails() {
    let endless = list(|_| page(["a"]).header("Link", "<?last=a>; rel=next"));
    assert!(endless.await.unwrap_err().to_string().contains("repeats"));
    let huge = list(|_| page(0..=100_000));
    assert_eq!(huge.await.unwrap_err().kind(), ErrorKind::TooLarge);
    let login = list(|_| Response::ok("<html>"));
    assert_eq!(login.await.unwrap_err().kind(), ErrorKind::Invalid);
    let limited = list(|request| match request.path.contains("last") {
        true => Response::status(429).header("Retry-After", "120"),
        false => page(["a"]).header("Link", "<?last=a>; rel=next"),
    });
    let pause = limited.await.unwrap_err().retry_after();
    assert_eq!(pause, Some(Duration::from_secs(120)));
}
