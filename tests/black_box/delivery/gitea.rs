//! A real Gitea, and what users and administrators do there.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Stdio};

use kelson_testkit::{Cli, Look, PortRange, TestRepo, command, http, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::external::output;
use crate::cluster::{DEADLINE, configure};
use crate::image_updates::SECRET;

/// Gitea with the user `ada` and the empty repository `ada/shop`.
pub(crate) struct Gitea {
    process: Child,
    pub(super) address: SocketAddr,
    origin: String,
    token: String,
    _folder: TempDir,
    _ports: PortRange,
}

impl Gitea {
    pub(crate) fn start() -> Self {
        Self::on(Ipv4Addr::LOCALHOST)
    }

    /// Starts it on an address of the test's network namespace.
    pub(crate) fn on(host: Ipv4Addr) -> Self {
        let (folder, ports) = (TempDir::new().unwrap(), PortRange::take().unwrap());
        let (home, port) = (folder.path(), ports.nth(0));
        let origin = format!("http://{host}:{port}");
        let config = home.join("app.ini");
        std::fs::write(&config, Self::config(home, host, port)).unwrap();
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
            address: (host, port).into(),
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
    fn config(home: &Path, host: Ipv4Addr, port: u16) -> String {
        format!(
            "RUN_USER = root\nI_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\nWORK_PATH = {}\n\
             [server]\nHTTP_ADDR = {host}\nHTTP_PORT = {port}\n\
             ROOT_URL = http://{host}:{port}/\nDISABLE_SSH = true\nOFFLINE_MODE = true\n\
             [database]\nDB_TYPE = sqlite3\n[security]\nINSTALL_LOCK = true\n\
             [webhook]\nALLOWED_HOST_LIST = loopback,{host}/24\n\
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

    /// Calls the API below `ada/shop`.
    pub(crate) fn shop(&self, method: &str, path: &str, body: Value) -> Value {
        self.api(method, &format!("repos/ada/shop/{path}"), &body)
    }

    /// The URL of `ada/shop`, without credentials.
    pub(crate) fn url(&self) -> String {
        format!("{}/ada/shop.git", self.origin)
    }

    fn url_with_token(&self, owner: &str) -> String {
        let login = format!("://ada:{}@", self.token);
        format!("{}/{owner}/shop.git", self.origin.replace("://", &login))
    }

    /// Makes `ada/shop` the remote `origin` of a repository.
    pub(crate) fn add_origin(&self, repo: &TestRepo) {
        let url = self.url_with_token("ada");
        repo.git(&["remote", "add", "origin", &url]).unwrap();
    }

    /// Force-pushes the checked-out commit to a branch of `OWNER/shop`.
    pub(crate) fn push_to(&self, repo: &TestRepo, owner: &str, branch: &str) {
        let (url, target) = (
            self.url_with_token(owner),
            format!("+HEAD:refs/heads/{branch}"),
        );
        repo.git(&["push", "-q", &url, &target]).unwrap();
    }

    /// Gives a cluster the git credentials `acme` and the receiver `forge`, for `Source/shop`.
    pub(crate) fn configure(&self, cli: &Cli) {
        self.configure_through(cli, self.address);
    }

    /// Likewise, with another address for the API, which takes `http://` only on loopback.
    pub(super) fn configure_through(&self, cli: &Cli, api: SocketAddr) {
        let origin = &self.origin;
        let git = format!("git acme url={origin}/ada/ insecure=true token");
        let receiver = format!(
            "receiver forge forge=gitea api=http://{api}/api/v1 repository=ada/shop \
             sources=Source/shop api-token"
        );
        for entry in [git, receiver] {
            configure(cli, &entry, &self.token).unwrap();
        }
    }

    /// Creates the label `preview`, with the ID 1.
    pub(crate) fn add_label(&self) {
        let label = json!({"name": "preview", "color": "#00aa00"});
        let created = self.shop("POST", "labels", label);
        assert_eq!(created["id"], 1, "{created}");
    }

    /// Sends the events of pushes and pull requests to a Source's webhook.
    pub(crate) fn add_webhook(&self, url: &str) {
        let config = json!({"url": url, "content_type": "json", "secret": SECRET});
        let events = ["push", "pull_request"];
        let hook = json!({"type": "gitea", "active": true, "events": events, "config": config});
        let created = self.shop("POST", "hooks", hook);
        assert!(created["id"].is_u64(), "{created}");
    }

    pub(crate) fn pull_request(&self, number: u64) -> Value {
        let path = format!("repos/ada/shop/pulls/{number}");
        self.api("GET", &path, &json!({}))
    }

    /// Merges a pull request, once Gitea has found that it can.
    pub(crate) fn merge(&self, number: u64) {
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
