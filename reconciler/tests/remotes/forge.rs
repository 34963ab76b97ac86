//! Servers of an [`Origin`]: `git http-backend` behind a password, and sshd.

use std::convert::Infallible;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kelson_model::access::Role;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use kelson_testkit::programs::{Package, build_preload};
use kelson_trust::{CertificateAuthority, Identity, Listener, ListenerLimits, ServerTls};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use crate::origin::{Origin, run};

pub(crate) const TOKEN: &str = "s3cret-canary";
/// `git:` and the token.
const AUTHORIZATION: &str = "Basic Z2l0OnMzY3JldC1jYW5hcnk=";

/// Serves `/open/shop` to all, `/closed/shop` for the token, and the same repository as plain files
/// under `/plain/shop`. What is under `/moved/` has gone to `/closed/`.
pub(crate) struct Forge {
    pub(crate) origin: String,
    /// Its CA, where it speaks TLS.
    pub(crate) authority: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Forge {
    pub(crate) async fn start(origin: &Origin, scheme: &str) -> Self {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("{scheme}://localhost:{}", tcp.local_addr().unwrap().port());
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let now = WallTime(now * 1000);
        let authority = CertificateAuthority::generate("forge", now).unwrap();
        let bundle = authority.bundle().unwrap();
        let mut listener = if scheme == "https" {
            let identity = Identity {
                epoch: 0,
                cluster: "forge".to_owned(),
                role: Role::Member,
                name: "mbr_1".to_owned(),
            };
            let hosts = ["localhost".to_owned()];
            let keyed = authority.issue(&identity, &hosts, now, Millis(3_600_000));
            let tls = ServerTls::new(&keyed.unwrap(), &bundle).unwrap();
            Listener::secure(tcp, tls, ListenerLimits::default())
        } else {
            Listener::plain(tcp).unwrap()
        };
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (root, log) = (origin.path(""), Arc::clone(&requests));
        tokio::spawn(async move {
            loop {
                let (connection, _) = listener.accept().await;
                let (root, log) = (root.clone(), Arc::clone(&log));
                let service = service_fn(move |it| answer(root.clone(), Arc::clone(&log), it));
                let connection = TokioIo::new(connection);
                let http = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(http.serve_connection(connection, service).into_owned());
            }
        });
        Self {
            origin: address,
            authority: bundle.to_pem(),
            requests,
        }
    }

    /// The paths and bodies of the requests since the last call.
    pub(crate) fn requests(&self) -> String {
        std::mem::take(&mut *self.requests.lock()).join("\n")
    }
}

async fn answer(
    root: PathBuf,
    log: Arc<Mutex<Vec<String>>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let line = format!("{} {}", head.uri, String::from_utf8_lossy(&body));
    log.lock().push(line);
    let header = |name: &str| head.headers.get(name).map_or("", |it| it.to_str().unwrap());
    let path = head.uri.path().trim_start_matches('/');
    let (server, path) = path.split_once('/').unwrap();
    let query = head.uri.query().unwrap_or_default();
    let response = Response::builder();
    let (response, body) = match server {
        "moved" => {
            let to = format!("/closed/{path}?{query}");
            (response.status(302).header("location", to), Vec::new())
        }
        "closed" if header("authorization") != AUTHORIZATION => {
            let response = response.header("www-authenticate", "Basic realm=\"forge\"");
            (response.status(401), Vec::new())
        }
        "plain" => match std::fs::read(root.join(path.replace("shop/", "shop/.git/"))) {
            Ok(file) => (response, file),
            Err(_) => (response.status(404), Vec::new()),
        },
        _ => {
            let mut backend = tokio::process::Command::new("git");
            backend.arg("http-backend").env("GIT_PROJECT_ROOT", root);
            backend.envs([
                ("GIT_HTTP_EXPORT_ALL", "1"),
                ("PATH_INFO", &format!("/{path}")),
                ("QUERY_STRING", query),
                ("REQUEST_METHOD", head.method.as_str()),
                ("CONTENT_TYPE", header("content-type")),
                ("HTTP_CONTENT_ENCODING", header("content-encoding")),
                ("GIT_PROTOCOL", header("git-protocol")),
            ]);
            let piped = std::process::Stdio::piped;
            let backend = backend.stdin(piped()).stdout(piped()).stderr(piped());
            let mut child = backend.spawn().unwrap();
            child.stdin.take().unwrap().write_all(&body).await.unwrap();
            let mut output = child.wait_with_output().await.unwrap().stdout;
            let end = output.windows(4).position(|it| it == b"\r\n\r\n").unwrap();
            let body = output.split_off(end + 4);
            let headers = String::from_utf8(output).unwrap();
            let headers = headers.lines().filter_map(|line| line.split_once(": "));
            let response = headers.fold(response, |response, (name, value)| match name {
                "Status" => response.status(value.get(..3).unwrap()),
                _ => response.header(name, value),
            });
            (response, body)
        }
    };
    Ok(response.body(Full::new(body.into())).unwrap())
}

/// Makes sshd see an ordinary user called `git`. As root it would need its own user and folder on
/// the host, and otherwise it would depend on the shell of the user who runs the tests.
const AS_A_USER: &str = r#"
#include <pwd.h>
static struct passwd git = {"git", "x", 4242, 4242, "", "/", "/bin/sh"};
uid_t getuid(void) { return 4242; }
uid_t geteuid(void) { return 4242; }
struct passwd *getpwnam(const char *name) { return &git; }
struct passwd *getpwuid(uid_t uid) { return &git; }
"#;

/// Makes a key beside the repository, and returns its public line.
pub(crate) fn ssh_key(origin: &Origin, name: &str) -> String {
    let mut keygen = Command::new("ssh-keygen");
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"]);
    run(keygen.arg(origin.path(name)), b"");
    let public = std::fs::read_to_string(origin.path(&format!("{name}.pub")));
    public.unwrap().trim().to_owned()
}

/// Starts an sshd that accepts the key `deploy`, and speaks git's old protocol as a plain one does.
/// Returns its port and its line of known hosts.
pub(crate) async fn sshd(origin: &Origin) -> Option<(u16, String)> {
    let package = Package::find("openssh-server").unwrap()?;
    let (host, _) = (ssh_key(origin, "host"), ssh_key(origin, "deploy"));
    let preload = build_preload(&origin.path(""), "user", AS_A_USER).unwrap();
    let mut sshd = tokio::process::Command::new(package.file("usr/sbin/sshd"));
    sshd.args(["-i", "-f", "/dev/null", "-o", "StrictModes=no"]);
    sshd.args(["-o", "KexAlgorithms=curve25519-sha256", "-o"]);
    let allowed = origin.path("deploy.pub");
    sshd.arg(format!("AuthorizedKeysFile={}", allowed.display()));
    sshd.arg("-h").arg(origin.path("host"));
    sshd.arg("-E").arg(origin.path("sshd.log"));
    sshd.env("LD_PRELOAD", preload);
    sshd.env("LD_LIBRARY_PATH", package.library_path());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let stream = listener.accept().await.unwrap().0.into_std().unwrap();
            stream.set_nonblocking(false).unwrap();
            sshd.stdin(OwnedFd::from(stream.try_clone().unwrap()));
            sshd.stdout(OwnedFd::from(stream)).spawn().unwrap();
            // The command would hold the connection open.
            let none = std::process::Stdio::null;
            sshd.stdin(none()).stdout(none());
        }
    });
    Some((port, format!("[127.0.0.1]:{port} {host}")))
}
