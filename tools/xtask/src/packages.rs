//! Unmodified servers of the distribution for the tests: Debian packages, fetched and unpacked
//! under `target/test-packages`, never installed. The toolchains of the SDKs lie beside them.
//!
//! *Flow*: for each server, fetch its packages, unpack them, and fetch the libraries that they name
//! until the program finds all of its own. *Guarantees*: a folder has the file `unpacked` only when
//! the program starts; otherwise `NAME.reason` has the reason. Nothing outside `target/` changes.

use std::collections::BTreeSet;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{chromium, shell, toolchains};

/// How far libraries of libraries are followed.
const DEPTH: usize = 4;
/// The official OTLP messages. Those for Python share no Protobuf code with the product.
const OTLP_TYPES: &str = "opentelemetry-proto==1.38.0";

struct Server {
    /// The folder, and the name that tests ask for.
    name: &'static str,
    packages: &'static [&'static str],
    /// Below the folder.
    program: &'static str,
    /// Prints something and exits with 0 when all libraries are there.
    check: &'static str,
}

const SERVERS: &[Server] = &[
    Server {
        name: "redis-server",
        packages: &["redis-server", "redis-tools"],
        program: "usr/bin/redis-server",
        check: "--version",
    },
    Server {
        name: "nginx",
        packages: &["nginx", "nginx-common"],
        program: "usr/sbin/nginx",
        check: "-v",
    },
    Server {
        name: "postgresql",
        // The last two are what its clients want beside the libraries of the server.
        packages: &[
            "postgresql-15",
            "postgresql-client-15",
            "libpq5",
            "libreadline8",
        ],
        program: "usr/lib/postgresql/15/bin/postgres",
        check: "--version",
    },
    Server {
        name: "openssh-server",
        packages: &["openssh-server"],
        program: "usr/sbin/sshd",
        check: "-V",
    },
    Server {
        name: "prometheus",
        packages: &["prometheus"],
        program: "usr/bin/prometheus",
        check: "--version",
    },
    Server {
        name: "busybox",
        packages: &["busybox-static"],
        program: "bin/busybox",
        check: "true",
    },
    Server {
        name: "docker-registry",
        packages: &["docker-registry"],
        program: "usr/bin/docker-registry",
        check: "--version",
    },
    Server {
        name: "nft",
        packages: &["nftables"],
        program: "usr/sbin/nft",
        check: "--version",
    },
    Server {
        name: "runc",
        packages: &["runc"],
        program: "usr/sbin/runc",
        check: "--version",
    },
    Server {
        name: "skopeo",
        packages: &["skopeo"],
        program: "usr/bin/skopeo",
        check: "--version",
    },
    Server {
        name: "slirp4netns",
        packages: &["slirp4netns"],
        program: "usr/bin/slirp4netns",
        check: "--version",
    },
    Server {
        name: "umoci",
        packages: &["umoci"],
        program: "usr/bin/umoci",
        check: "--version",
    },
    Server {
        name: "dig",
        packages: &["bind9-dnsutils", "bind9-libs"],
        program: "usr/bin/dig",
        check: "-v",
    },
    Server {
        name: "ip",
        packages: &["iproute2"],
        program: "bin/ip",
        check: "-V",
    },
    Server {
        name: "iptables",
        packages: &["iptables"],
        program: "usr/sbin/iptables-nft",
        check: "--version",
    },
    Server {
        name: "musl",
        packages: &["musl", "musl-dev", "musl-tools"],
        program: "usr/bin/musl-gcc",
        check: "-dumpspecs",
    },
    Server {
        name: "rsyslogd",
        // With the libraries of its modules, which the check does not load.
        packages: &[
            "rsyslog",
            "rsyslog-openssl",
            "libestr0",
            "libfastjson4",
            "libssl3",
            "zlib1g",
        ],
        program: "usr/sbin/rsyslogd",
        check: "-v",
    },
    Server {
        name: "pebble",
        packages: &["pebble"],
        program: "usr/bin/pebble",
        check: "-h",
    },
];

/// Unpacks the missing servers. An unavailable one is reported; in CI it is an error.
pub(crate) fn ensure_all(root: &Path) -> Result<()> {
    ensure_those(root, |_| true)?;
    crate::ui::install(root).map(drop)
}

/// The same, for the tools that build, serve and run images, and the demo's database.
pub(crate) fn ensure_container_tools(root: &Path) -> Result<()> {
    ensure_those(root, |name| {
        kelson_testkit::containers::PACKAGES.contains(&name) || name == "postgresql"
    })
}

fn ensure_those(root: &Path, is_wanted: fn(&str) -> bool) -> Result<()> {
    let folder = root.join("target/test-packages");
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("cannot create {}", folder.display()))?;
    let mut missing = Vec::new();
    // The marker records what a folder holds: with other versions it is re-created.
    let mut ensure = |name: &'static str, held: &[String], fill: &dyn Fn(&Path) -> Result<()>| {
        let (own, reason_file) = (folder.join(name), folder.join(format!("{name}.reason")));
        let (mark, held) = (own.join("unpacked"), held.join("\n"));
        if !is_wanted(name) || std::fs::read_to_string(&mark).is_ok_and(|there| there == held) {
            return Ok(());
        }
        if own.exists() {
            std::fs::remove_dir_all(&own)?;
        }
        std::fs::create_dir_all(&own)?;
        let Err(error) = fill(&own) else {
            drop(std::fs::remove_file(reason_file));
            return std::fs::write(mark, held);
        };
        eprintln!("cannot install {name}, so its tests will be skipped: {error:#}");
        missing.push(name);
        std::fs::write(reason_file, format!("{error:#}"))
    };
    for server in SERVERS {
        ensure(server.name, &[], &|own| {
            unpack(&folder, server)?;
            write_launcher(own, server)
        })?;
    }
    let (pypi, npm) = (toolchains::of_pypi(root)?, toolchains::of_npm(root)?);
    ensure("pypi", &pypi, &|own| toolchains::pip(own, &pypi))?;
    ensure("npm", &npm, &|own| toolchains::npm(own, &npm))?;
    let otlp = [OTLP_TYPES.to_owned()];
    ensure("otlp", &otlp, &|own| toolchains::pip(own, &otlp))?;
    ensure("chromium", &[], &|own| chromium::provide(&folder, own))?;
    if !missing.is_empty() && kelson_testkit::is_ci() {
        bail!("CI requires these packages: {}", missing.join(", "));
    }
    Ok(())
}

fn unpack(folder: &Path, server: &Server) -> Result<()> {
    for tool in ["apt-get", "apt-cache", "dpkg-deb"] {
        if !shell::has(tool) {
            bail!("{tool} is not on PATH: this step requires Debian");
        }
    }
    let root = folder.join(server.name);
    let archives = folder.join("archives").join(server.name);
    std::fs::create_dir_all(&archives)?;
    let apt = Apt::with_lists(folder, server.packages)?;

    let mut fetched = BTreeSet::new();
    let mut wanted: Vec<String> = server
        .packages
        .iter()
        .map(|package| (*package).to_owned())
        .collect();
    for _ in 0..DEPTH {
        apt.fetch(&archives, &wanted)?;
        fetched.extend(wanted);
        extract_all(&archives, &root)?;
        let Err(problem) = starts(&root, server) else {
            return Ok(());
        };
        wanted = apt
            .libraries_of(&fetched)?
            .into_iter()
            .filter(|library| !fetched.contains(library))
            .collect();
        if wanted.is_empty() {
            return Err(problem);
        }
    }
    starts(&root, server)
}

/// Unpacks and deletes each package file in `archives`.
pub(crate) fn extract_all(archives: &Path, into: &Path) -> Result<()> {
    for archive in std::fs::read_dir(archives)? {
        let archive = archive?.path();
        shell::output(
            archives,
            Command::new("dpkg-deb")
                .arg("--extract")
                .arg(&archive)
                .arg(into),
        )?;
        std::fs::remove_file(archive)?;
    }
    Ok(())
}

fn starts(root: &Path, server: &Server) -> Result<()> {
    let libraries = library_folders(root)
        .into_iter()
        .map(|p| p.display().to_string())
        .collect::<Vec<_>>()
        .join(":");
    shell::output(
        root,
        Command::new(root.join(server.program))
            .arg(server.check)
            .env("LD_LIBRARY_PATH", libraries),
    )
    .map(drop)
}

/// Creates `launcher/NAME`, which starts the program from `PATH` without any other variable.
fn write_launcher(root: &Path, server: &Server) -> Result<()> {
    std::fs::create_dir_all(root.join("launcher"))?;
    let (launcher, program) = (
        root.join("launcher").join(server.name),
        root.join(server.program),
    );
    let libraries = std::env::join_paths(library_folders(root))?;
    if libraries.is_empty() {
        return Ok(symlink(Path::new("..").join(server.program), launcher)?);
    }
    let [libraries, program] =
        [libraries, program.into()].map(|it| it.to_string_lossy().replace('\'', r"'\''"));
    let extensions = library_folders(root)
        .into_iter()
        .map(|it| it.join("xtables"))
        .find(|it| it.exists());
    let extensions = extensions.map_or_else(String::new, |it| {
        format!(
            "XTABLES_LIBDIR='{}' ",
            it.to_string_lossy().replace('\'', r"'\''")
        )
    });
    let script =
        format!("#!/bin/sh\n{extensions}LD_LIBRARY_PATH='{libraries}' exec '{program}' \"$@\"\n");
    std::fs::write(&launcher, script)?;
    Ok(std::fs::set_permissions(
        launcher,
        std::fs::Permissions::from_mode(0o755),
    )?)
}

/// Where the unpacked libraries are.
fn library_folders(root: &Path) -> Vec<PathBuf> {
    ["usr/lib", "lib"]
        .iter()
        .filter_map(|folder| std::fs::read_dir(root.join(folder)).ok())
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().ends_with("-linux-gnu"))
        })
        .collect()
}

/// apt with the lists of the system, or with lists of its own where that has none.
pub(crate) struct Apt {
    options: Vec<String>,
}

impl Apt {
    pub(crate) fn with_lists(folder: &Path, packages: &[&str]) -> Result<Apt> {
        let system = Apt {
            options: Vec::new(),
        };
        if packages.iter().all(|package| {
            system
                .libraries_of(&BTreeSet::from([(*package).to_owned()]))
                .is_ok()
        }) {
            return Ok(system);
        }
        let state = folder.join("apt");
        std::fs::create_dir_all(state.join("lists/partial"))?;
        std::fs::create_dir_all(state.join("cache/archives/partial"))?;
        let own = Apt {
            options: vec![
                format!("-oDir::State::lists={}", state.join("lists").display()),
                format!("-oDir::Cache={}", state.join("cache").display()),
            ],
        };
        shell::output(
            folder,
            Command::new("apt-get")
                .args(&own.options)
                .args(["--quiet", "update"]),
        )
        .context("the lists of packages cannot be fetched")?;
        Ok(own)
    }

    /// The packages that an installation of these would add or upgrade.
    pub(crate) fn needed_for(&self, packages: &[&str]) -> Result<Vec<String>> {
        let mut command = Command::new("apt-get");
        command
            .args(&self.options)
            .args(["--simulate", "--no-install-recommends", "install"]);
        let plan = shell::output(Path::new("/"), command.args(packages))?;
        let names = plan
            .lines()
            .filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    pub(crate) fn fetch(&self, into: &Path, packages: &[String]) -> Result<()> {
        shell::output(
            into,
            Command::new("apt-get")
                .args(&self.options)
                .args(["--quiet", "download"])
                .args(packages),
        )
        .map(drop)
    }

    /// The libraries that packages name as dependencies, but for the C library, which is part of
    /// every system.
    fn libraries_of(&self, packages: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        let mut command = Command::new("apt-cache");
        command.args(&self.options).args([
            "depends",
            "--no-recommends",
            "--no-suggests",
            "--no-conflicts",
            "--no-breaks",
        ]);
        let printed = shell::output(
            Path::new("/"),
            command
                .args(["--no-replaces", "--no-enhances"])
                .args(packages),
        )?;
        Ok(printed
            .lines()
            .filter_map(|line| line.trim().strip_prefix("Depends: "))
            .filter(|name| {
                name.starts_with("lib") && !matches!(*name, "libc6" | "libgcc-s1" | "libcrypt1")
            })
            .map(str::to_owned)
            .collect())
    }
}
