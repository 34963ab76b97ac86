//! Image updates and signatures with a real registry, cosign and Gitea. Each test has a network
//! namespace without a route out.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use kelson_testkit::containers::{self, ImageBuilder, Pushed, Registry};
use kelson_testkit::{Look, PortRange, TestRepo, command, http, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, DEADLINE};
use crate::image_updates::{Listening, OVERLAY, has_image, require_keys, shows, write_staging};
use crate::images::manifest;

fn output(command: &mut Command) -> String {
    let hint = "`cargo xtask test --suite delivery` installs the tools";
    let output = command.stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}; {hint}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn push(registry: &Registry, tag: &str) -> Pushed {
    let image = ImageBuilder::busybox().unwrap().cmd(&["sleep", "600"]);
    let image = image.stop_signal("SIGKILL").file("tag", tag, 0o644);
    image
        .unwrap()
        .push(registry, &format!("shop:{tag}"))
        .unwrap()
}

/// cosign with a key pair.
struct Cosign(TempDir);

impl Cosign {
    /// `algorithm` has arguments of `openssl genpkey`; without one, cosign makes the key.
    fn new(algorithm: Option<&str>) -> Self {
        let cosign = Self(TempDir::new().unwrap());
        let Some(algorithm) = algorithm else {
            cosign.run("generate-key-pair");
            return cosign;
        };
        let line = format!("genpkey -out key.pem -algorithm {algorithm}");
        let folder = cosign.0.path();
        output(command("openssl").args(line.split(' ')).current_dir(folder));
        cosign.run("import-key-pair --key key.pem --output-key-prefix cosign");
        cosign
    }

    fn run(&self, line: &str) {
        let mut cosign = command("cosign");
        cosign.args(line.split(' ')).current_dir(self.0.path());
        output(cosign.env("HOME", self.0.path()).env("COSIGN_PASSWORD", ""));
    }

    fn public_key(&self) -> String {
        std::fs::read_to_string(self.0.path().join("cosign.pub")).unwrap()
    }

    /// Runs `sign` or `attest` without a transparency log.
    fn make(&self, verb: &str, image: &Pushed) {
        let offline = "--use-signing-config=false --tlog-upload=false";
        let Pushed { reference, digest } = image;
        self.run(&format!(
            "{verb} --yes --key cosign.key {offline} {reference}@{digest}"
        ));
    }
}

#[test]
fn slow_delivery_only_images_that_cosign_signed_with_a_listed_key_are_accepted() {
    if !containers::enter() {
        return;
    }
    let (registry, cluster) = (Registry::start().unwrap(), Cluster::empty());
    let signers = [
        None,
        Some("EC -pkeyopt ec_paramgen_curve:P-384"),
        Some("RSA -pkeyopt rsa_keygen_bits:3072"),
    ];
    let (signers, unlisted) = (signers.map(Cosign::new), Cosign::new(None));
    let keys = signers.each_ref().map(Cosign::public_key);
    require_keys(&cluster, &keys.each_ref().map(String::as_str));
    let deploy = |image: &Pushed| {
        let spec = format!("instances: 0, run: {{image: '{}'}}", image.reference);
        let web = manifest("Service", "web, namespace: shop", &spec);
        cluster
            .repo
            .commit_file("kelson/web.yaml", web, "web")
            .unwrap();
    };
    for (number, signer) in signers.iter().enumerate() {
        for (format, verb) in [("new", "sign"), ("old", "sign --new-bundle-format=false")] {
            let image = push(&registry, &format!("{format}-{number}"));
            unlisted.make(verb, &image);
            signer.make(verb, &image);
            deploy(&image);
            has_image(&cluster.dev, &image.digest);
        }
    }
    let image = push(&registry, "attested");
    std::fs::write(signers[0].0.path().join("predicate.json"), "{}").unwrap();
    signers[0].make("attest --predicate predicate.json", &image);
    unlisted.make("sign", &image);
    deploy(&image);
    shows(&cluster.dev, "status -A", "no key in security.imageKeys");
    has_image(&cluster.dev, "shop:old-2");
}

/// Gitea with the user `ada` and the empty repository `ada/shop`.
pub(crate) struct Gitea {
    process: Child,
    pub(crate) origin: String,
    pub(crate) token: String,
    _folder: TempDir,
    _ports: PortRange,
}

impl Gitea {
    pub(crate) fn start() -> Self {
        let (folder, ports) = (TempDir::new().unwrap(), PortRange::take().unwrap());
        let (home, port) = (folder.path(), ports.nth(0));
        let origin = format!("http://127.0.0.1:{port}");
        let config: PathBuf = home.join("app.ini");
        std::fs::write(&config, Self::config(home, port)).unwrap();
        let gitea = |line: &str| {
            let mut gitea = command("gitea");
            gitea.arg("--config").arg(&config).args(line.split(' '));
            gitea.env("HOME", home).env("USER", "root");
            gitea
        };
        output(&mut gitea("migrate"));
        let created = output(&mut gitea(
            "admin user create --username ada --email ada@example.org --random-password \
             --must-change-password=false --access-token --access-token-scopes all",
        ));
        let mut words = created.split_whitespace();
        let token = words.rfind(|it| it.len() == 40).unwrap().to_owned();
        let process = gitea("web").stdout(Stdio::null()).spawn().unwrap();
        let gitea = Self {
            process,
            origin,
            token,
            _folder: folder,
            _ports: ports,
        };
        wait_for("Gitea answers", DEADLINE, || {
            let health = http::get(&format!("{}/api/healthz", gitea.origin), DEADLINE);
            Ok(health.map_or_else(|it| Look::NotYet(it.to_string()), |_| Look::Found(())))
        })
        .unwrap();
        let repository = json!({"name": "shop", "default_branch": "main", "private": true});
        gitea.api("POST", "user/repos", &repository);
        gitea
    }

    /// Everything that contacts another host is off. The test is root in its namespace.
    fn config(home: &Path, port: u16) -> String {
        format!(
            "RUN_USER = root\nI_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\nWORK_PATH = {}\n\
             [server]\nHTTP_ADDR = 127.0.0.1\nHTTP_PORT = {port}\n\
             ROOT_URL = http://127.0.0.1:{port}/\nDISABLE_SSH = true\nOFFLINE_MODE = true\n\
             [database]\nDB_TYPE = sqlite3\n[security]\nINSTALL_LOCK = true\n\
             [webhook]\nALLOWED_HOST_LIST = loopback\n\
             [cron]\nENABLED = false\n[cron.update_checker]\nENABLED = false\n\
             [actions]\nENABLED = false\n[picture]\nDISABLE_GRAVATAR = true\n[log]\nLEVEL = Error\n",
            home.display()
        )
    }

    pub(crate) fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = command("curl");
        curl.args(["--silent", "--noproxy", "*", "--request", method])
            .args(["--header", "content-type: application/json", "--header"])
            .arg(format!("authorization: token {}", self.token))
            .arg("--data")
            .arg(body.to_string())
            .arg(format!("{}/api/v1/{path}", self.origin));
        serde_json::from_str(&output(&mut curl)).unwrap_or_default()
    }

    fn pull_request(&self, number: u32) -> Value {
        let path = format!("repos/ada/shop/pulls/{number}");
        self.api("GET", &path, &json!({}))
    }

    /// Merges a pull request, once Gitea has found that it can.
    fn merge(&self, number: u32) {
        wait_for("the merge", DEADLINE, || {
            let path = format!("repos/ada/shop/pulls/{number}/merge");
            let answer = self.api("POST", &path, &json!({"Do": "squash"}));
            Ok(match self.pull_request(number)["merged"] == true {
                true => Look::Found(()),
                false => Look::NotYet(answer.to_string()),
            })
        })
        .unwrap();
    }
}

impl Drop for Gitea {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn slow_delivery_an_image_reaches_staging_by_a_push_or_through_a_protected_branch() {
    if !containers::enter() {
        return;
    }
    let (registry, gitea) = (Registry::start().unwrap(), Gitea::start());
    let (listening, clone) = (Listening::start(), TestRepo::init().unwrap());
    let dev = &listening.cluster.dev;
    let (origin, token) = (&gitea.origin, &gitea.token);
    let url = format!("{origin}/ada/shop.git");
    let own = url.replace("://", &format!("://ada:{token}@"));
    clone.git(&["remote", "add", "origin", &own]).unwrap();
    let (image, service) = (
        format!("{}/shop", registry.address()),
        "run: {image: 'IMAGE'}, update: {minHealthyTime: 100ms}",
    );
    write_staging(&clone, &image, service, "track: {semver: ^1}");
    clone.commit("staging").unwrap();
    clone.git(&["push", "origin", "main"]).unwrap();
    std::fs::write(dev.folder().join(".git/token"), token).unwrap();
    for line in [
        format!("git acme url={origin}/ada/ token=@.git/token"),
        format!(
            "receiver forge forge=gitea api={origin}/api/v1 repository=ada/shop \
             api-token=@.git/token sources=Source/shop"
        ),
    ] {
        let words = ["config", "set"].into_iter().chain(line.split(' '));
        dev.ok(&Vec::from_iter(words)).unwrap();
    }
    push(&registry, "1.4.0");
    listening.track(&url, "credentials: acme");
    let runs = |tag: &str| {
        has_image(dev, &format!("shop:{tag}"));
        let web = ["wait", "Service/web", "-n", "shop", "--for", "healthy"];
        dev.ok(&web).unwrap();
    };
    runs("1.4.0");

    let pushed = push(&registry, "1.5.0");
    let start = Instant::now();
    listening.ring();
    runs(&format!("1.5.0@{}", pushed.digest));
    eprintln!("from the webhook until healthy: {:?}", start.elapsed());

    let protect = |allows_push: bool| {
        let rule = json!({"rule_name": "main", "enable_push": allows_push});
        gitea.api("POST", "repos/ada/shop/branch_protections", &rule);
        gitea.api("PATCH", "repos/ada/shop/branch_protections/main", &rule);
    };
    protect(false);
    push(&registry, "1.6.0");
    listening.ring();
    shows(dev, "status -A", "the branch main rejects the push");

    protect(true);
    clone.git(&["pull", "origin", "main"]).unwrap();
    let proposing = "^1, pullRequest: forge";
    clone
        .commit_edit(OVERLAY, "^1", proposing, "review")
        .unwrap();
    clone.git(&["push", "origin", "main"]).unwrap();
    protect(false);
    listening.ring();
    shows(dev, "status -A", "1.6.0 waits in the pull request");
    let pushed = push(&registry, "1.7.0");
    listening.ring();
    shows(dev, "status -A", "/pulls/2");
    assert_eq!(gitea.pull_request(1)["state"], "closed");
    gitea.merge(2);
    listening.ring();
    runs(&format!("1.7.0@{}", pushed.digest));

    push(&registry, "1.8.0");
    listening.ring();
    shows(dev, "status -A", "/pulls/3");
    let closing = json!({"state": "closed"});
    gitea.api("PATCH", "repos/ada/shop/pulls/3", &closing);
    listening.ring();
    shows(dev, "status -A", "for 1.8.0 was closed");
    assert_eq!(gitea.pull_request(4)["number"], Value::Null);
}
