//! Follows the guide from Compose to production on four hosts, and checks the result from outside.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, ImageBuilder, LanCluster, LanHost, Registry, in_network};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Cli, S3Store, compiled, programs};
use serde_json::Value;

use crate::cluster::text;
use crate::setup::{Node, nodes};

const PAGE: &str = "docs/guides/compose-to-production.md";
const PREREQUISITES: &str = r#". "$TESTS/black_box/fixtures/production.sh""#;
/// Stands in for nginx, and serves the imported secret from its volume.
const SERVER: &str = "cd /usr/share/nginx/html; echo $ADMIN_PASSWORD >index.html
trap exit TERM; httpd -f & wait";

/// The reader's hosts, and the values that replace the page's examples.
struct Reader {
    laptop: Node,
    servers: [Node; 3],
    values: Vec<(&'static str, String)>,
}

impl Reader {
    fn substitute(&self, block: &str) -> String {
        let values = self.values.iter();
        values.fold(block.to_owned(), |all, (from, to)| all.replace(from, to))
    }

    fn start(&self, node: &Node, script: &str) -> Result<Child> {
        let home = node.path("var/lib/kelson/home");
        fs::create_dir_all(node.path("shop"))?;
        compiled::share_as_cache(&home.join(".cache"))?;
        let script = format!(
            "busybox hostname host-{}; PATH=$PATH:$KELSON_ROOT/usr/bin; set -x\n{}",
            node.host.address().octets()[3],
            self.substitute(script)
        );
        let cli = Cli::new("unshare", None, node.path("shop"));
        let mut shell = cli.command(&["--uts", "sh", "-ec", &script]);
        shell
            .env("KELSON_ROOT", node.path(""))
            .env("TESTS", programs::workspace()?.join("tests"))
            .env("SSL_CERT_FILE", self.laptop.path("ca.pem"))
            .env("HOME", home)
            .env_remove("GIT_CONFIG_GLOBAL")
            .env_remove("XDG_CACHE_HOME")
            .env_remove("XDG_STATE_HOME")
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        in_network(&node.host.namespace(), || Ok(shell.spawn()?))
    }

    fn run(&self, node: &Node, script: &str) -> Result<String> {
        let output = self.start(node, script)?.wait_with_output()?;
        let printed = String::from_utf8(output.stdout)?;
        ensure!(output.status.success(), "{script}\n{printed}");
        Ok(printed)
    }

    /// Saves each manifest, and runs each script on the hosts that its first line names.
    fn follow(&mut self, page: &str, allow_registry: &str) -> Result<()> {
        let mut dev = None;
        for block in page.split("```").skip(1).step_by(2) {
            let (language, body) = block.split_once('\n').unwrap();
            let title = body.lines().next().unwrap().trim_start_matches("# ");
            if language == "yaml" {
                fs::write(self.laptop.path("shop").join(title), self.substitute(body))?;
            } else if let Some(before) = body.strip_suffix("kelson dev\n") {
                self.run(&self.laptop, before)?;
                let child = dev.insert(self.start(&self.laptop, "exec kelson dev")?);
                let ready = BufReader::new(child.stdout.as_mut().unwrap())
                    .lines()
                    .next();
                ready.context("`kelson dev` has exited")??;
                self.run(&self.laptop, allow_registry)?;
            } else if title == "On 10.0.0.1" {
                let mut child = dev.take().context("`kelson dev` is not running")?;
                ensure!(processes::signal(child.id(), Signal::INT));
                ensure!(child.wait()?.success());
                let printed = self.run(&self.servers[0], body)?;
                let mut tokens = printed
                    .split_whitespace()
                    .filter(|it| it.starts_with("kjt_"));
                self.values.extend([
                    ("$MEMBER_TOKEN", tokens.next().unwrap().to_owned()),
                    ("$ADMIN_TOKEN", tokens.next_back().unwrap().to_owned()),
                ]);
                self.run(&self.servers[0], allow_registry)?;
            } else if title == "On 10.0.0.2 and 10.0.0.3" {
                self.run(&self.servers[1], body)?;
                self.run(&self.servers[2], body)?;
            } else {
                self.run(&self.laptop, body)?;
            }
        }
        Ok(())
    }

    fn expect_alert_and_resolution(&self) -> Result<()> {
        LanCluster::eventually("the webhook has the alert and its resolution", || {
            let log = fs::read_to_string(self.laptop.path("webhook.log"))?;
            let mut rows = Vec::from_iter(log.lines().flat_map(serde_json::from_str::<Value>));
            rows.retain(|it| text(it, "/happening/alert/object/name") == "web");
            rows.retain(|it| text(it, "/happening/alert/severity") == "critical");
            let mut outcomes = Vec::from_iter(rows.iter().map(|it| text(it, "/happening/outcome")));
            outcomes.dedup();
            ensure!(outcomes == ["firing", "resolved"], "{log}");
            Ok(())
        })
    }

    fn expect_https_on_every_node(&self) -> Result<()> {
        for address in self.servers.iter().map(|it| it.host.address()) {
            let script = format!(
                "curl -f --connect-to ::{address}: https://shop.example/
                curl -m5 http://{address}:8080/ || echo closed"
            );
            assert_eq!(self.run(&self.laptop, &script)?, "hunter2\nclosed\n");
        }
        Ok(())
    }

    /// Reads both backups with plain restic and the files that the page lists for safekeeping.
    fn expect_backups(&self) -> Result<()> {
        let script = "cd ~/keys; store=s3:https://s3.example/acme-backups/prod
            export AWS_ACCESS_KEY_ID=$(cat s3-access-key) AWS_SECRET_ACCESS_KEY=$(cat s3-secret-key)
            restore='restic --no-lock restore latest --target .'
            $restore -r $store/default/volumes/Volume.site.site.0 -p backup-key >&2
            $restore -r $store/_control-plane -p cluster-key >&2
            kelson snapshot inspect cluster.kelson --passphrase-file cluster-key >&2
            cat data/index.html";
        assert_eq!(self.run(&self.laptop, script)?, "hunter2\n");
        Ok(())
    }
}

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_reaches_three_nodes_with_https_backups_and_alerts() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let [servers @ .., laptop] = nodes::<4>();
    let registry = Registry::on(LanHost::BRIDGE)?;
    let store = S3Store::on(LanHost::BRIDGE)?;
    let image = ImageBuilder::busybox()?.cmd(&["sh", "-c", SERVER]);
    let remote = format!("file://{}", laptop.path("shop.git").display());
    let values = vec![
        ("sudo ", String::new()),
        ("10.0.0.1", servers[0].host.address().to_string()),
        ("nginx:1.27", image.push(&registry, "web:1")?.reference),
        ("https://git.example/shop.git", remote),
        ("https://s3.example", store.endpoint.clone()),
        ("acme-backups", store.bucket.clone()),
    ];
    let arguments = format!(
        "set -- {} 10.0.0.1 {} {}",
        laptop.host.address(),
        store.access_key,
        store.secret_key
    );
    let mut reader = Reader {
        laptop,
        servers,
        values,
    };
    reader.run(&reader.laptop, &format!("{arguments}; {PREREQUISITES}"))?;

    let page = fs::read_to_string(programs::workspace()?.join(PAGE))?;
    let allow = format!(
        "kelson config set registry {} insecure=true",
        registry.address()
    );
    reader.follow(&page, &allow)?;

    assert_eq!(reader.servers[0].column("members", "/role"), ["voter"; 3]);
    reader.expect_alert_and_resolution()?;
    reader.expect_https_on_every_node()?;
    reader.expect_backups()
}
