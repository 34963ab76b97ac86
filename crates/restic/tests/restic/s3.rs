//! S3 stores: a real server in the slow suite, and canned responses for what it never sends.

use std::fs;
use std::net::Ipv6Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kelson_model::backup_status::BackupList;
use kelson_restic::{ErrorKind, Operation};
use kelson_testkit::{S3Store, command, containers};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::{Site, assert_fails, noise};

type Requests = Arc<Mutex<Vec<String>>>;

/// A site whose server answers by the head of a request, and the heads in lower case.
async fn canned(answer: fn(&str) -> (u16, String)) -> (Site, Requests) {
    let (mut site, requests) = (Site::new(), Requests::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    site.access.location = format!("http://{}/bucket/prod", listener.local_addr().unwrap());
    (site.access.access_key, site.access.secret_key) = ("id".to_owned(), "key".to_owned());
    site.access.region = Some("eu-west-1".to_owned());
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        loop {
            let (stream, seen) = (listener.accept().await.unwrap().0, Arc::clone(&seen));
            tokio::spawn(async move {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await? > 2 {}
                let head = head.to_lowercase();
                let (status, body) = answer(&head);
                let content = if head.starts_with("head ") { "" } else { &body };
                let response = format!(
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{content}",
                    body.len()
                );
                seen.lock()
                    .unwrap()
                    .extend((!head.is_empty()).then_some(head));
                stream.write_all(response.as_bytes()).await
            });
        }
    });
    (site, requests)
}

fn error(status: u16, code: &str) -> (u16, String) {
    (
        status,
        format!("<Error><Code>{code}</Code><Message>its reason</Message></Error>"),
    )
}

#[tokio::test]
async fn a_missing_bucket_a_wrong_clock_and_an_expired_token_are_named_and_write_nothing() {
    type Answer = fn(&str) -> (u16, String);
    let cases: [(Answer, &str); 3] = [
        (|_| error(404, "NoSuchBucket"), "no such bucket"),
        (|_| error(403, "RequestTimeTooSkewed"), "the node's clock"),
        (
            |_| error(400, "ExpiredToken"),
            "renew the temporary credentials",
        ),
    ];
    for (answer, expected) in cases {
        let (mut site, requests) = canned(answer).await;
        let error = site.back_up("content").await.unwrap_err().to_string();
        assert!(
            error.contains(expected) && error.contains("its reason"),
            "{error}"
        );
        assert!(
            requests
                .lock()
                .unwrap()
                .iter()
                .all(|it| it.starts_with("get "))
        );
    }
}

#[tokio::test]
async fn every_request_has_the_session_token_and_an_old_server_gets_the_old_listing() {
    let (mut site, requests) = canned(|head| match head.contains("prefix=") {
        true if head.contains("list-type=2") => error(501, "NotImplemented"),
        true => (200, "<ListBucketResult></ListBucketResult>".to_owned()),
        false => error(404, "NoSuchKey"),
    })
    .await;
    site.access.session_token = Some("token\n".to_owned());
    assert_eq!(
        site.execute(Operation::List).await,
        Ok(BackupList::default())
    );
    let requests = requests.lock().unwrap();
    assert!(requests.iter().any(|it| it.contains("minio-go")));
    assert!(
        requests
            .iter()
            .all(|it| it.contains("x-amz-security-token: token\r"))
    );
    assert_eq!(
        requests
            .iter()
            .filter(|it| it.contains("list-type"))
            .count(),
        1
    );
}

pub(crate) fn site_in(store: &S3Store, prefix: &str) -> Site {
    let mut site = Site::new();
    site.access.location = format!("{}/{}/{prefix}", store.endpoint, store.bucket);
    site.access.access_key.clone_from(&store.access_key);
    site.access.secret_key.clone_from(&store.secret_key);
    site
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_s3_prefixes_near_a_repository_are_not_new() {
    let store = S3Store::start().unwrap();
    site_in(&store, "a=1/prod")
        .back_up("content")
        .await
        .unwrap();
    for prefix in ["a=1/prdo", "a=1", "a=1/prod/shop_data"] {
        let error = site_in(&store, prefix)
            .execute(Operation::List)
            .await
            .unwrap_err();
        assert!(
            error.message.contains("a=1/prod has one"),
            "{prefix}: {error}"
        );
    }
    let mut other = site_in(&store, "a=1/staging");
    other.access.expected.is_accepted = true;
    other.back_up("content").await.unwrap();
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_s3_an_altered_pack_is_replaced() {
    let store = S3Store::start().unwrap();
    let (mut site, content) = (site_in(&store, "prod"), noise(64));
    site.back_up(&content).await.unwrap();
    let request = |path: &str, arguments: &[&str]| {
        let mut curl = command("curl");
        curl.args([
            "-fsS",
            "--noproxy",
            "*",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ])
        .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
        .arg(format!("-u{}:{}", store.access_key, store.secret_key))
        .arg(format!("{}/{}/{path}", store.endpoint, store.bucket));
        let output = curl.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let listing = String::from_utf8(request("", &[])).unwrap();
    let keys = listing.split('<').filter_map(|it| it.strip_prefix("Key>"));
    let packs = keys.filter(|it| it.starts_with("prod/shop_data/data/"));
    let packs = packs.map(|it| (it, request(it, &[])));
    let (key, mut bytes) = packs.max_by_key(|it| it.1.len()).unwrap();
    *bytes.get_mut(100).unwrap() ^= 1;
    fs::write(site.path("altered"), bytes).unwrap();
    request(key, &["-T", site.path("altered").to_str().unwrap()]);

    site.access.has_known_damage = true;
    let error = site.back_up(&content).await.unwrap_err();
    assert!(error.message.contains("stores again"), "{error}");
    site.back_up(&content).await.unwrap();
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_s3_host_names_may_have_the_bucket_and_a_dead_address() {
    if !containers::enter() {
        return;
    }
    let store = S3Store::start().unwrap();
    let mut site = site_in(&store, "prod");
    let port: u16 = store.endpoint.rsplit(':').next().unwrap().parse().unwrap();
    // A listener with a full queue drops further connections.
    let dead = TcpSocket::new_v6().unwrap();
    dead.bind((Ipv6Addr::LOCALHOST, port).into()).unwrap();
    let (dead, mut queued) = (dead.listen(1).unwrap(), Vec::new());
    let connect = || TcpStream::connect(dead.local_addr().unwrap());
    while let Ok(stream) = timeout(Duration::from_millis(300), connect()).await {
        queued.push(stream.unwrap());
    }
    let names = "backups.s3.test backups.path.test";
    fs::write(
        site.path("hosts"),
        format!("::1 {names}\n127.0.0.1 {names}\n"),
    )
    .unwrap();
    let mut mount = command("mount");
    mount
        .arg("--bind")
        .arg(site.path("hosts"))
        .arg("/etc/hosts");
    assert!(mount.status().unwrap().success());
    site.back_up("content").await.unwrap();
    // The server takes only the first name for a bucket. Each must reach the same repository.
    for (name, count) in names.split(' ').zip(2..) {
        site.access.location = format!("http://{name}:{port}/backups/prod");
        site.back_up("content").await.unwrap();
        assert_eq!(
            site.execute(Operation::List).await.unwrap().items.len(),
            count
        );
    }
}

#[tokio::test]
async fn an_s3_store_needs_both_keys_and_a_listening_server() {
    let mut site = Site::new();
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    site.access.location = format!("http://{}/bucket", closed.local_addr().unwrap());
    (site.access.access_key, site.access.secret_key) = ("id".to_owned(), " \n".to_owned());
    assert!(
        site.open()
            .await
            .unwrap_err()
            .message
            .contains("secret key is empty")
    );
    site.access.secret_key = "canary".to_owned();
    assert_fails(site.open().await, ErrorKind::Unreachable);
    assert!(!format!("{:?}", site.access).contains("canary"));
}

#[tokio::test]
#[ignore = "slow: cargo xtask test --suite data"]
async fn slow_data_s3_backups_are_incremental_and_outlast_wrong_keys_and_an_outage() {
    let (mut site, mut store, content) = (Site::new(), S3Store::start().unwrap(), noise(1024));
    site.access.location = format!("{}/{}/a/prefix", store.endpoint, store.bucket);
    (site.access.access_key, site.access.secret_key) =
        (store.access_key.clone(), "wrong".to_owned());
    assert_fails(site.execute(Operation::List).await, ErrorKind::Denied);
    assert_fails(site.back_up(&content).await, ErrorKind::Denied);
    site.access.secret_key.clone_from(&store.secret_key);
    assert_eq!(
        site.execute(Operation::List).await,
        Ok(BackupList::default())
    );
    site.access.is_used = true;
    assert_fails(site.execute(Operation::List).await, ErrorKind::Unexpected);
    site.access.is_used = false;
    site.back_up(&content).await.unwrap();
    let backup = site.only_backup().await;
    assert!(site.back_up(&content).await.unwrap().added < 10_000);
    let repository = site.open().await.unwrap();
    store.stop();
    assert_fails(repository.list().await, ErrorKind::Unreachable);
    store.restart().unwrap();
    assert_eq!(site.restore(&backup).await.unwrap(), content);
    site.access.location = format!("{}/mistyped/a/prefix", store.endpoint);
    assert_fails(site.execute(Operation::List).await, ErrorKind::NoBucket);
}
