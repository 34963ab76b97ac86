//! The distribution's Prometheus, set up as in docs/operate/monitoring.md.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use kelson_testkit::programs::Package;
use kelson_testkit::{Cli, Look, PortRange, http, wait_for};
use serde_json::Value;
use tempfile::TempDir;

use crate::bootstrap::Running;
use crate::cluster::DEADLINE;

const PAGE: &str = include_str!("../../docs/operate/monitoring.md");

/// The configuration of the page, for one member.
fn configuration(member: &str) -> String {
    let mut blocks = PAGE.split("```yaml\n");
    let block = blocks.find(|block| block.starts_with("scrape_configs:"));
    let (block, _) = block.unwrap().split_once("```").unwrap();
    let (before, targets) = block.split_once("targets: [").unwrap();
    let (_, after) = targets.split_once(']').unwrap();
    format!("global: {{scrape_interval: 1s}}\n{before}targets: [\"{member}\"]{after}")
}

/// A server that scrapes one member. It lets five seconds pass before the first time, so a test
/// starts it early and asks it late.
pub(crate) struct Scraper {
    _server: Running,
    package: Package,
    ports: PortRange,
    folder: TempDir,
    member: String,
    admin: http::Client,
}

impl Scraper {
    /// Starts it for the first member of a cluster; `None` if the package is unavailable.
    pub(crate) fn start(cli: &Cli, data_dir: &Path, member: &str) -> Option<Scraper> {
        let package = Package::find("prometheus").unwrap()?;
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        let credentials = data_dir.join("admin.credentials");
        let create = ["token", "create", "--role", "reader", "--addr", member];
        let admin = cli.clone().with_credentials(&credentials);
        fs::write(file("kelson.token"), admin.ok(&create).unwrap()).unwrap();
        fs::copy(data_dir.join("trust/ca.pem"), file("ca.pem")).unwrap();
        fs::write(file("prometheus.yml"), configuration(member)).unwrap();
        let ports = PortRange::take().unwrap();
        let server = Command::new(package.file("usr/bin/prometheus"))
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address=127.0.0.1:{}", ports.nth(0)))
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(file("said")).unwrap())
            .spawn();
        Some(Scraper {
            _server: Running(server.unwrap()),
            package,
            ports,
            folder,
            member: member.to_owned(),
            admin: http::Client::with_credentials(&credentials).unwrap(),
        })
    }

    /// What its API answers; null while it does not.
    fn ask(&self, path: &str) -> Value {
        let url = format!("http://127.0.0.1:{}/api/v1/{path}", self.ports.nth(0));
        let body = http::get(&url, DEADLINE).map(|answer| answer.body);
        serde_json::from_str(&body.unwrap_or_default()).unwrap_or_default()
    }

    /// Waits until it has found the member up, and has read that schedulers take turns.
    pub(crate) fn wait_for_turns(&self) {
        let sample = |name: &str| {
            let answer = self.ask(&format!("query?query={name}"));
            answer["data"]["result"][0]["value"][1].clone()
        };
        let read = wait_for("Prometheus has read of turns", DEADLINE, || {
            if sample("up") == "1" && sample("kelson_turns_total").is_string() {
                return Ok(Look::Found(()));
            }
            let output = fs::read_to_string(self.folder.path().join("said"))?;
            Ok(Look::NotYet(format!("{}\n{output}", self.ask("targets"))))
        });
        read.unwrap();
    }

    /// Checks the page with promtool, which is stricter than a scraper.
    pub(crate) fn check_the_page(&self) {
        let url = format!("https://{}/metrics", self.member);
        let page = self.admin.get(&url, DEADLINE).unwrap().body;
        assert!(page.contains("\nkelson_turns_total{"), "{page}");
        let file = self.folder.path().join("page");
        fs::write(&file, page).unwrap();
        let output = Command::new(self.package.file("usr/bin/promtool"))
            .args(["check", "metrics"])
            .stdin(File::open(file).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
