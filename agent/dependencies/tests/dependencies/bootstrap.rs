//! Fetching the clients that a node lacks: from a mock mirror, and from conda-forge.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;

use kelson_dependencies::{Cache, CacheSettings, Client, Control, Error, Host, Lockfile};
use kelson_model::id::Digest;

use crate::support::{DEADLINE, cache_in, get, get_with, host_with, program};

const SIX: &str =
    "six==1.17.0 --hash=sha256:4721f391ed90541fddacab5acf947aa0d3dc7d27b2e1e8eda2be8970586c3274";
const HAMCREST: &str = "org.hamcrest:hamcrest-core:1.3 \
                        66fdef91e9739348df7a096aa384a5685f4e875584cce89386a7a47251c4d8e9";

fn fetching_host(path: &Path, mirror: Option<&str>) -> Host {
    Host::detect_with(|name| match name {
        "PATH" => Some(path.into()),
        "CONDA_CHANNEL_ALIAS" => mirror.map(Into::into),
        _ => None,
    })
}

/// Answers one request. The thread returns its first line.
fn mirror(status: &'static str) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://me:hunter2@{}/m/", listener.local_addr().unwrap());
    let serve = move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let mut head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 1\r\n\r\nx").unwrap();
        head.swap_remove(0)
    };
    (url, std::thread::spawn(serve))
}

fn conda(name: &str) -> Lockfile {
    let line = format!("noarch {name}=3=0 {}", Digest::of(b"a").hex());
    Lockfile::parse(Client::Conda, &line).unwrap()
}

fn pip() -> Lockfile {
    Lockfile::parse(Client::Pip, &format!("# python: conda\n{SIX}")).unwrap()
}

#[test]
fn a_node_without_clients_advertises_them_unless_fetching_is_off() {
    let empty = tempfile::tempdir().unwrap();
    let attributes = fetching_host(empty.path(), None).attributes();
    for client in ["conda", "pip"] {
        assert!(attributes.contains_key(&format!("capability.template-v3.{client}")));
    }
    assert!(!attributes.contains_key("capability.template-v3.debian"));
    assert!(!attributes.keys().any(|it| it.starts_with("runtime.")));

    let host = host_with(empty.path());
    assert!(host.attributes().is_empty());
    assert!(host.missing_runtime(&pip()).is_none());
    let error = get(&cache_in(empty.path(), host), &conda("a"), empty.path()).unwrap_err();
    assert!(matches!(error, Error::MissingClient(_)), "{error}");
}

#[test]
fn pip_is_fetched_only_for_a_python_that_it_supports() {
    for (version, is_advertised) in [("3.9", false), ("3.10", true)] {
        let path = tempfile::tempdir().unwrap();
        let script = format!("#!/bin/sh\necho {version} $0\n");
        program(&path.path().join("python3"), &script);
        let attributes = fetching_host(path.path(), None).attributes();
        assert_eq!(attributes.get("runtime.python").unwrap(), version);
        let has_pip = attributes.contains_key("capability.template-v3.pip");
        assert_eq!(has_pip, is_advertised);
    }
}

#[test]
fn a_wrong_or_missing_download_is_explained_and_leaves_nothing() {
    for (status, reason) in [
        ("200 OK", "checksum mismatch for micromamba-"),
        ("404 Not Found", "the server answered 404 Not Found"),
    ] {
        let (node, (url, request)) = (tempfile::tempdir().unwrap(), mirror(status));
        let cache = cache_in(node.path(), fetching_host(node.path(), Some(&url)));
        let error = get(&cache, &pip(), node.path()).unwrap_err().to_string();
        assert!(error.starts_with("cannot fetch micromamba: "), "{error}");
        assert!(error.contains(reason), "{error}");
        assert!(error.contains("CONDA_CHANNEL_ALIAS"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
        let request = request.join().unwrap();
        assert!(
            request.starts_with("GET /m/conda-forge/linux-"),
            "{request}"
        );
        assert_eq!(fs::read_dir(node.path().join("cache")).unwrap().count(), 0);
    }
}

#[test]
fn a_stalled_download_can_be_cancelled() {
    let (node, silent) = (
        tempfile::tempdir().unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let url = format!("http://{}", silent.local_addr().unwrap());
    let cache = cache_in(node.path(), fetching_host(node.path(), Some(&url)));
    let control = Control {
        timeout: DEADLINE,
        cancelled: &AtomicBool::new(true),
        progress: &drop,
    };
    let result = get_with(&cache, &conda("a"), node.path(), control);
    assert!(matches!(result, Err(Error::Cancelled)), "{result:?}");
}

#[test]
fn an_installed_client_is_preferred_and_gets_the_mirror() {
    let node = tempfile::tempdir().unwrap();
    program(
        &node.path().join("conda"),
        "#!/bin/sh\necho $MAMBA_CHANNEL_ALIAS; exit 1",
    );
    let cache = cache_in(node.path(), fetching_host(node.path(), Some("mirror")));
    let error = get(&cache, &conda("a"), node.path()).unwrap_err();
    assert_eq!(error.to_string(), "conda failed: mirror");
}

#[test]
fn a_task_needs_a_fetched_runtime_only_if_it_brings_none() {
    let empty = tempfile::tempdir().unwrap();
    let host = fetching_host(empty.path(), None);
    for (package, is_missing) in [("python", false), ("openjdk", true)] {
        let mut all = [pip(), conda(package)];
        Lockfile::link(&mut all);
        assert_eq!(host.missing_runtime(&all[0]).is_some(), is_missing);
        assert!(host.missing_runtime(&all[1]).is_none());
    }
}

#[test]
fn pip_ignores_the_python_of_a_conda_dependency_unless_its_lockfile_selects_it() {
    let empty = tempfile::tempdir().unwrap();
    let mut all = [Lockfile::parse(Client::Pip, SIX).unwrap(), conda("python")];
    Lockfile::link(&mut all);
    let host = fetching_host(empty.path(), None);
    assert!(host.missing_runtime(&all[0]).is_some());
}

fn imports_six(python: &Path, packages: &Path) -> bool {
    let mut command = Command::new(python.join("bin/python3"));
    command.env("PYTHONPATH", packages);
    let status = command.args(["-BSc", "import six"]).status();
    status.unwrap().success()
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_node_without_clients_fetches_them() {
    let (node, bin) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::set_permissions(&node, fs::Permissions::from_mode(0o700)).unwrap();
    fs::set_permissions(&bin, fs::Permissions::from_mode(0o755)).unwrap();
    let settings = CacheSettings {
        user: kelson_testkit::containers::is_root().then_some((4321, 4322)),
        ..CacheSettings::new(node.path().join("cache"))
    };
    let cache = |host| Cache::new(settings.clone(), host);
    let install = |lockfile: &Lockfile| -> PathBuf {
        get(
            &cache(fetching_host(bin.path(), None)),
            lockfile,
            node.path(),
        )
        .unwrap()
    };
    let host = fetching_host(bin.path(), None);
    let runtime = host.missing_runtime(&pip()).unwrap();
    let (packages, python) = (install(&pip()), install(&runtime));
    assert!(imports_six(&python, &packages));

    if std::env::consts::ARCH == "x86_64" {
        let jars = install(&Lockfile::parse(Client::Maven, HAMCREST).unwrap());
        assert!(jars.join("hamcrest-core-1.3.jar").exists());
    }

    // The task's own Python, in an environment without pip.
    let text = runtime.to_string();
    let lines = Vec::from_iter(text.lines().filter(|it| !it.contains(" pip=")));
    let own = Lockfile::parse(Client::Conda, &lines.join("\n")).unwrap();
    let mut all = [pip(), own];
    Lockfile::link(&mut all);
    let linked = install(&all[0]);
    assert_ne!(linked, packages);
    assert!(imports_six(&install(&all[1]), &linked));
    let offline = cache(host_with(bin.path()));
    assert_eq!(get(&offline, &all[0], node.path()).unwrap(), linked);

    // The node's Python, without pip.
    let interpreter = Path::new("/usr/bin/python3");
    if interpreter.exists() {
        std::os::unix::fs::symlink(interpreter, bin.path().join("python3")).unwrap();
        let compiled = install(&pip()).join("__pycache__");
        let attributes = fetching_host(bin.path(), None).attributes();
        let tag = attributes.get("runtime.python").unwrap().replace('.', "");
        assert!(compiled.join(format!("six.cpython-{tag}.pyc")).exists());
    }
}
