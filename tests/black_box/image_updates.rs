//! `kelson image set`, tracked images and required signatures, with a scripted registry.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Response};
use kelson_testkit::{Cli, Dev, Look, PortRange, TestRepo, programs};
use parking_lot::Mutex;
use serde_json::json;

use crate::cluster::{Cluster, DEADLINE};
use crate::images::{fails, manifest};

pub(crate) const OVERLAY: &str = "kelson/staging.yaml";
pub(crate) const SECRET: &str = "a-secret-of-some-length";

/// A key, an image, and its signature as cosign 3.0.4 made it.
const KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEfRPWfVZ40Otix4lLBiFZTcmoOS7T
t4soU0JBjOCMx68bvR81+7ijj0i9sBNM3cAkj68YmjG5I8aFCgqMgYSMuw==
-----END PUBLIC KEY-----";
const SIGNED: &str = "sha256:b099a8789c0e960337efbed51a2b6d9ce9b31f22f58666036fd7b75474fbea23";
const PAYLOAD: &str = r#"{"critical":{"identity":{"docker-reference":"127.0.0.1:5055/shop"},"image":{"docker-manifest-digest":"DIGEST"},"type":"cosign container image signature"},"optional":null}"#;
const SIGNATURE: &str = "MEUCIQCF1+A1U8a2HeCWGWjxBqkPSI5FJVf1yuMr0FAaSnrevQIgFcsXZ9CzkPGzk48UcbA2H7zZyzR7I/4HRa1Jo6hercE=";

/// Writes the Environment `staging`, whose Service `web` has the tag 1.4.0 of an image.
pub(crate) fn write_staging(repo: &TestRepo, image: &str, service: &str, track: &str) {
    let web = manifest("Service", "web", &service.replace("IMAGE", image));
    repo.write("kelson/base/web.yaml", web).unwrap();
    let environment = manifest("Environment", "staging", "overlay: staging");
    repo.write("kelson/environments.yaml", environment).unwrap();
    let overlay = format!(
        "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {{name: staging}}\nspec:\n  \
         bases: [base]\n  namespace: shop\n  images:\n    - name: {image}\n      \
         tag: \"1.4.0\" # why\n      {track}\n"
    );
    repo.write(OVERLAY, overlay).unwrap();
}

/// Commits the namespace `shop` with these `imageKeys`, and waits until it is applied.
pub(crate) fn require_keys(cluster: &Cluster, keys: &[&str]) {
    let spec = format!("security: {{imageKeys: {}}}", json!(keys));
    let namespace = manifest("Namespace", "shop", &spec);
    let file = "kelson/namespace.yaml";
    cluster.repo.commit_file(file, namespace, "keys").unwrap();
    let newest = keys.last().unwrap().lines().nth(2).unwrap();
    shows(&cluster.dev, "get Namespace/shop -o json", newest);
}

/// Waits until a command prints a text.
pub(crate) fn shows(dev: &Dev, command: &str, expected: &str) {
    let arguments = Vec::from_iter(command.split(' '));
    dev.wait_for(expected, DEADLINE, |cli| {
        let printed = cli.run(&arguments)?.to_string();
        Ok(match printed.contains(expected) {
            true => Look::Found(()),
            false => Look::NotYet(format!("{printed}\n{}", cli.run(&["status", "-A"])?)),
        })
    })
    .unwrap();
}

pub(crate) fn has_image(dev: &Dev, expected: &str) {
    shows(dev, "get Service/web -n shop -o json", expected);
}

/// A cluster with a webhook listener and the secret `hook`.
pub(crate) struct Listening {
    pub(crate) cluster: Cluster,
    ports: PortRange,
}

impl Listening {
    pub(crate) fn start() -> Self {
        let (repo, ports) = (TestRepo::init().unwrap(), PortRange::take().unwrap());
        let address = format!("127.0.0.1:{}", ports.nth(0));
        let dev = Dev::builder().repo(repo.path());
        let dev = dev.args(["--webhooks", address.as_str()]).start().unwrap();
        let credentials = dev.data_dir().join("kernel/credentials");
        std::fs::create_dir_all(&credentials).unwrap();
        std::fs::write(credentials.join("hook"), SECRET).unwrap();
        let cluster = Cluster { repo, dev };
        Self { cluster, ports }
    }

    /// Declares `Source/shop`, which is never polled while a test runs.
    pub(crate) fn track(&self, url: &str, git: &str) {
        let spec = format!(
            "git: {{url: '{url}', interval: 1h, webhook: hook, {git}}}, \
             may: {{kinds: ['*', Environment]}}"
        );
        let (repo, source) = (&self.cluster.repo, manifest("Source", "shop", &spec));
        repo.commit_file("kelson/shop.yaml", source, "shop")
            .unwrap();
    }

    /// The webhook of that source.
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/hooks/Source/shop", self.ports.nth(0))
    }

    pub(crate) fn ring(&self) {
        announce_push(([127, 0, 0, 1], self.ports.nth(0)).into());
    }
}

/// Calls the webhook of `Source/shop` as a registry does after a push.
pub(crate) fn announce_push(listener: SocketAddr) {
    let mut stream = TcpStream::connect(listener).unwrap();
    let body = r#"{"events": [{"action": "push"}]}"#;
    let request = format!(
        "POST /hooks/Source/shop HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {SECRET}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 202"), "{answer}");
}

/// The repository `shop` of a registry, which starts with the tag 1.4.0.
struct Scripted {
    /// By their path below the repository.
    responses: Arc<Mutex<BTreeMap<String, Response>>>,
    server: MockServer,
}

impl Scripted {
    fn start() -> Self {
        let responses = Arc::new(Mutex::new(BTreeMap::<String, Response>::new()));
        let shared = Arc::clone(&responses);
        let server = MockServer::start(move |request| {
            let path = request.path.trim_start_matches("/v2/shop/");
            let all = shared.lock();
            if path.starts_with("tags/list") {
                let tags = all.keys().filter_map(|it| it.strip_prefix("manifests/"));
                return Response::ok(json!({"tags": Vec::from_iter(tags)}).to_string());
            }
            all.get(path).cloned().unwrap_or(Response::status(404))
        })
        .unwrap();
        let registry = Self { responses, server };
        registry.push("1.4.0", &Digest::of(b"1.4.0").to_string());
        registry
    }

    fn image(&self) -> String {
        format!("{}/shop", self.server.address())
    }

    fn push(&self, tag: &str, digest: &str) {
        let response = Response::ok("").header("Docker-Content-Digest", digest);
        let paths = [tag, digest].map(|it| (format!("manifests/{it}"), response.clone()));
        self.responses.lock().extend(paths);
    }

    fn sign(&self) {
        let payload = PAYLOAD.replace("DIGEST", SIGNED);
        let digest = Digest::of(payload.as_bytes());
        let annotations = json!({"dev.cosignproject.cosign/signature": SIGNATURE});
        let manifest = json!({"layers": [{"digest": digest, "annotations": annotations}]});
        let tag = format!("manifests/{}.sig", SIGNED.replace(':', "-"));
        self.responses.lock().extend([
            (format!("blobs/{digest}"), Response::ok(payload)),
            (tag, Response::ok(manifest.to_string())),
        ]);
    }
}

const IDLE: &str = "instances: 0, run: {image: 'IMAGE'}";
const TRACK: &str = "track: {semver: ^1}";

#[test]
fn a_webhook_commits_a_signed_image_and_a_revert_stays() {
    let (registry, listening) = (Scripted::start(), Listening::start());
    let (dev, remote) = (&listening.cluster.dev, TestRepo::init().unwrap());
    write_staging(&remote, &registry.image(), IDLE, TRACK);
    remote.commit("staging").unwrap();
    listening.track(&format!("file://{}", remote.path().display()), "");
    has_image(dev, "shop:1.4.0");
    require_keys(&listening.cluster, &[KEY]);

    registry.push("1.5.0", SIGNED);
    listening.ring();
    shows(dev, "status -A", "requires a signature");
    shows(dev, "status -A", Code::ImageNotUpdated.id());
    let change = format!("spec.run.image={}:1.5.0@{SIGNED}", registry.image());
    let set = ["set", "Service/web", "-n", "shop", change.as_str()];
    fails(dev, &set, 5, Code::SecurityViolation.id());

    registry.sign();
    listening.ring();
    has_image(dev, &format!("shop:1.5.0@{SIGNED}"));
    assert!(remote.read(OVERLAY).unwrap().contains("\"1.5.0\" # why"));

    // The earlier release is unsigned, so only git can bring it back, while it is retained.
    let undo = Vec::from_iter("rollout undo Service/web -n shop --to 1 --yes".split(' '));
    fails(dev, &undo, 5, "requires a signature");
    remote.git(&["revert", "--no-edit", "HEAD"]).unwrap();
    let reverted = remote.head().unwrap();
    listening.ring();
    has_image(dev, "shop:1.4.0");
    shows(dev, "status -A", "and then reverted");
    assert_eq!(remote.head().unwrap(), reverted);
}

#[test]
fn a_commit_with_a_key_and_an_unsigned_image_waits_for_the_signature() {
    let (registry, cluster) = (Scripted::start(), Cluster::empty());
    registry.push("1.5.0", SIGNED);
    let spec = IDLE.replace("IMAGE", &format!("{}:1.5.0", registry.image()));
    let web = manifest("Service", "web, namespace: shop", &spec);
    cluster.repo.write("kelson/web.yaml", web).unwrap();
    require_keys(&cluster, &[KEY]);
    let dev = &cluster.dev;
    shows(dev, "status -A", "the registry has none");
    fails(dev, &["get", "Service/web", "-n", "shop"], 5, "web");
    fails(dev, &["plan"], 1, "requires a signature");
    registry.sign();
    has_image(dev, SIGNED);

    let process = manifest("Service", "tool, namespace: shop", "run: {command: a}");
    cluster.repo.write("kelson/tool.yaml", process).unwrap();
    fails(dev, &["validate"], 1, "a process has no signature");
    let file = "kelson/namespace.yaml";
    cluster
        .repo
        .edit(file, "BEGIN PUBLIC", "BEGIN PRIVATE")
        .unwrap();
    fails(dev, &["validate"], 1, "replace this private key");
}

#[test]
fn a_tag_that_is_edited_beside_its_old_digest_is_an_error_unless_it_names_that_digest() {
    let (registry, Cluster { repo, dev }) = (Scripted::start(), Cluster::empty());
    let old = Digest::of(b"1.4.0").to_string();
    registry.push("1.4.1", &old);
    registry.push("1.5.0", SIGNED);
    write_staging(&repo, &registry.image(), IDLE, &format!("digest: {old}"));
    repo.commit("staging").unwrap();
    has_image(&dev, &format!("shop:1.4.0@{old}"));

    repo.edit(OVERLAY, "1.4.0", "1.5.0").unwrap();
    fails(&dev, &["plan"], 1, "still that of 1.4.0");
    repo.commit("a new tag").unwrap();
    shows(&dev, "status -A", "still that of 1.4.0");

    repo.edit(OVERLAY, "1.5.0", "1.4.1").unwrap();
    repo.commit("another tag of the same image").unwrap();
    has_image(&dev, &format!("shop:1.4.1@{old}"));
}

#[test]
fn the_development_repository_gets_the_commit_in_its_working_tree() {
    let (registry, cluster) = (Scripted::start(), Cluster::empty());
    registry.push("1.5.0", SIGNED);
    write_staging(&cluster.repo, &registry.image(), IDLE, TRACK);
    cluster.repo.commit("staging").unwrap();
    has_image(&cluster.dev, &format!("shop:1.5.0@{SIGNED}"));
    assert!(cluster.repo.read(OVERLAY).unwrap().contains(SIGNED));
    assert_eq!(cluster.repo.git(&["diff", "HEAD"]).unwrap(), "");
}

#[test]
fn image_set_pushes_only_its_edit_and_keeps_concurrent_commits() {
    let origin = TestRepo::init().unwrap();
    write_staging(&origin, "registry.example/shop", IDLE, "");
    origin.commit("staging").unwrap();
    origin.git(&["config", "core.bare", "true"]).unwrap();
    let [one, other] = [(); 2].map(|()| {
        let (clone, url) = (TestRepo::init().unwrap(), origin.path().display());
        for line in [
            "config user.name Ada",
            "config user.email ada@example.org",
            &format!("remote add origin {url}"),
            "pull -q origin main",
        ] {
            clone.git(&Vec::from_iter(line.split(' '))).unwrap();
        }
        clone
    });
    let set = |repo: &TestRepo, line: &str, code: i32, expected: &str| {
        let cli = Cli::new(programs::kelson().unwrap(), None, repo.path());
        let line = format!("image set registry.example/{line}");
        let outcome = cli.run(&Vec::from_iter(line.split(' '))).unwrap();
        let is_expected = outcome.code == Some(code) && outcome.to_string().contains(expected);
        assert!(is_expected, "{line}: {outcome}");
    };
    let before = one.read(OVERLAY).unwrap();
    set(&one, "shop --overlay staging", 2, "neither a tag");
    set(&one, "shop:2 --overlay stagign", 5, "did you mean staging");
    set(
        &one,
        "typo:2 --overlay staging",
        1,
        "no object of the bases",
    );
    one.edit(OVERLAY, "# why", "# draft").unwrap();
    set(
        &one,
        "shop:2 --env staging --commit",
        5,
        "other uncommitted",
    );
    one.write(OVERLAY, &before).unwrap();
    set(&one, "shop:2 --overlay staging", 0, "edited");
    assert_eq!(one.read(OVERLAY).unwrap(), before.replace("1.4.0", "2"));

    other.commit_file("NOTES", "theirs", "notes").unwrap();
    other.git(&["push", "-q", "origin", "main"]).unwrap();
    one.write("draft", "mine").unwrap();
    one.git(&["add", "draft"]).unwrap();
    set(&one, "shop:2 --overlay staging --push", 0, "came first");
    let log = origin.git(&["log", "-2", "--format=%s", "--name-only"]);
    assert_eq!(
        log.unwrap()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        format!("Update staging to registry.example/shop:2 {OVERLAY} notes NOTES")
    );
    assert_eq!(one.read("draft").unwrap(), "mine");

    let head = origin.head().unwrap();
    set(&other, "shop:3 --overlay staging --push", 5, "concurrent");
    assert_eq!(origin.head().unwrap(), head);

    // The overlay of a fleet renders only with the parameters of an instance.
    let each = "overlay: staging, each: {files: 'customers/*.yaml'}";
    let fleet = manifest("Environment", "customers", each);
    one.write("kelson/environments.yaml", fleet).unwrap();
    one.write("customers/acme.yaml", "vars: {}").unwrap();
    one.edit(OVERLAY, "  namespace: shop\n", "").unwrap();
    let web = "kelson/base/web.yaml";
    one.edit(web, "run: {", "run: {env: {WHO: $(each.name)}, ")
        .unwrap();
    set(&one, "shop:4 --overlay staging", 0, "edited");
    set(&one, "shop:5 --env customers", 0, "edited");
    set(
        &one,
        "shop:6 --env customers-acme",
        2,
        "share their overlay",
    );
}
