//! CoreDNS, Traefik and nginx on loopback, without logs, forwarders or update checks.

use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::programs::Package;
use serde_json::json;

/// A server, which stops when it is dropped.
pub(crate) struct Peer(Child);

impl Peer {
    /// Serves one name from memory.
    pub(crate) fn coredns(folder: &Path, port: u16, name: &str) -> Result<Self> {
        let settings =
            format!(".:{port} {{\nbind 127.0.0.1\nhosts /dev/null {{\n127.0.0.2 {name}\n}}\n}}\n");
        fs::write(folder.join("Corefile"), settings)?;
        Self::start("coredns", folder, &["-quiet"])
    }

    pub(crate) fn traefik(folder: &Path, at: SocketAddr, backend: SocketAddr) -> Result<Self> {
        let routes = json!({"http": {
            "routers": {"web": {"rule": "Host(`localhost`)", "service": "web"}},
            "services": {"web": {"loadBalancer": {"servers": [{"url": format!("http://{backend}")}]}}},
        }});
        fs::write(folder.join("routes.yaml"), routes.to_string())?;
        let arguments = [
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            "--providers.file.filename=routes.yaml",
            &format!("--entryPoints.web.address={at}"),
        ];
        Self::start("traefik", folder, &arguments)
    }

    /// Keeps its backend connections alive, and sets forwarding headers as the others do.
    pub(crate) fn nginx(folder: &Path, at: SocketAddr, backend: SocketAddr) -> Result<Self> {
        let http = format!(
            "upstream web {{ server {backend}; keepalive 128; keepalive_requests 1000000; }}
            server {{ listen {at} reuseport; location / {{
                proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection '';
                proxy_set_header Host $host; proxy_set_header X-Forwarded-Host $host;
                proxy_set_header X-Forwarded-For $remote_addr;
                proxy_set_header X-Forwarded-Proto $scheme;
            }} }}"
        );
        fs::write(folder.join("nginx.conf"), nginx_settings("auto", &http))?;
        Self::start(nginx()?, folder, &NGINX_ARGUMENTS)
    }

    fn start(program: impl AsRef<OsStr>, folder: &Path, arguments: &[&str]) -> Result<Self> {
        let mut command = kelson_testkit::command(program.as_ref());
        let child = command
            .args(arguments)
            .current_dir(folder)
            .stdout(Stdio::null())
            .spawn();
        let missing = || format!("cannot run {}; install it", program.as_ref().display());
        Ok(Self(child.with_context(missing)?))
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = processes::signal(self.0.id(), Signal::TERM);
        drop(self.0.wait());
    }
}

/// Runs nginx with `nginx.conf` in the working directory.
pub(crate) const NGINX_ARGUMENTS: [&str; 6] = ["-p", ".", "-c", "nginx.conf", "-e", "stderr"];

pub(crate) fn nginx() -> Result<PathBuf> {
    Ok(Package::find("nginx")?
        .context("nginx is unavailable")?
        .file("launcher/nginx"))
}

/// A whole `nginx.conf` around the content of its `http` block.
pub(crate) fn nginx_settings(workers: &str, http: &str) -> String {
    let modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = modules.map(|it| format!("{it}_temp_path tmp;")).concat();
    format!(
        "daemon off; user root; pid pid; worker_processes {workers}; events {{ worker_connections 4096; }}
        http {{ access_log off; keepalive_requests 1000000; {paths} {http} }}"
    )
}
