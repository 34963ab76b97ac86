//! The slow suites: tests that `cargo xtask test` runs only with `--full` or `--suite NAME`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use kelson_testkit::programs;

use crate::{dev_tools, shell};

/// The commit of the last release, and the variable that names its binary.
const LAST_RELEASE: &str = "0b69562f";
const RELEASED_BINARY: &str = "KELSON_RELEASED_BINARY";

/// A named group of slow tests.
pub(crate) struct Suite {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// A test belongs to the suite if its name contains one of these.
    pub(crate) tests: &'static [&'static str],
    /// Builds what the tests need, and sets their environment on the test runner.
    pub(crate) prepare: fn(&Path, &mut Command) -> Result<()>,
}

/// The suite of a built-in package.
macro_rules! catalog {
    ($package:literal) => {
        Suite {
            name: concat!("catalog-", $package),
            about: "checks that the package earns its stated level",
            tests: &[concat!("slow_catalog_", $package)],
            prepare: |_, _| Ok(()),
        }
    };
}

pub(crate) const SUITES: &[Suite] = &[
    Suite {
        name: "resolvers",
        about: "resolves cluster names with Go and the JVM",
        tests: &["resolvers::go_", "resolvers::the_jvm_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "ingress-backends",
        about: "runs nginx, gunicorn, Node.js and Go behind the ingress",
        tests: &["::slow_backend_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "languages",
        about: "certifies the example schedulers, and the templates that are slow to build",
        tests: &[
            "languages::the_example_in_",
            "languages::every_sdk_",
            "languages::javascript_goes_",
            "languages::java_goes_",
            "languages::python_goes_",
            "languages::typescript_goes_",
        ],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "sdk-packages",
        about: "builds and tests a scheduler against the installed package of each SDK",
        tests: &["::slow_sdk_packages_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "upgrade",
        about: "upgrades clusters to a build of the next cluster version",
        tests: &[
            "declared_upgrade::a_commit_upgrades_a_member_and_an_agent_in_place",
            "declared_upgrade::commits_upgrade_three_members",
            "upgrade::the_members_and_an_agent_are_upgraded_one_by_one",
            "operate::every_command_of_an_upgrade_works",
        ],
        prepare: |_, _| programs::build_faulty_kelson(),
    },
    Suite {
        name: "stability",
        about: "runs Raft on a slow network, on a busy host and through random faults",
        tests: &["stability::for_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "drill",
        about: "fails tasks, nodes, zones and the control plane under an outside client",
        tests: &["slow_drill_"],
        prepare: |root, runner| {
            add_tools(&["weed"], root, runner)?;
            provide_release(root, runner)
        },
    },
    Suite {
        name: "data",
        about: "backs up to S3, restores and moves volumes, and enforces their sizes",
        tests: &["slow_data_"],
        prepare: |root, runner| {
            runner.env("KELSON_RESTIC_VERSIONS", dev_tools::restic_versions(root)?);
            add_tools(&["weed"], root, runner)
        },
    },
    Suite {
        name: "autoscale",
        about: "scales containers under load through leader kills, and analyzes canaries",
        tests: &["slow_autoscale_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "network",
        about: "compares generated network policies with connections on three hosts",
        tests: &["::slow_network_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "applications",
        about: "imports and runs WordPress, Airflow and RabbitMQ",
        tests: &["::slow_application_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "import",
        about: "compares imports with docker-compose, and runs helm and buildah",
        tests: &["::slow_import_"],
        prepare: |root, runner| add_tools(&["docker-compose", "helm", "weed"], root, runner),
    },
    Suite {
        name: "delivery",
        about: "takes a signed image through a preview, staging and rings on two clusters, and moves PostgreSQL between them",
        tests: &["::slow_delivery_"],
        prepare: |root, runner| add_tools(&["cosign", "gitea"], root, runner),
    },
    Suite {
        name: "release",
        about: "upgrades clusters from a build of the last release",
        tests: &["slow_upgrade_from_release"],
        prepare: provide_release,
    },
    Suite {
        name: "containers",
        about: "runs 500 tasks per driver with random kills, and rootless containers with subordinate IDs",
        tests: &["::slow_containers_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "package-drill",
        about: "checks that a drill fails a package that pauses or loses writes",
        tests: &["::slow_package_drill_"],
        prepare: |_, _| Ok(()),
    },
    catalog!("arcadedb"),
    catalog!("cassandra"),
    catalog!("etcd"),
    catalog!("hdfs"),
    catalog!("kafka"),
    catalog!("kubernetes"),
    catalog!("mariadb"),
    catalog!("postgresql"),
    catalog!("prometheus"),
    catalog!("rabbitmq"),
    catalog!("seaweedfs"),
    catalog!("spark"),
    catalog!("valkey"),
    catalog!("yarn"),
    catalog!("zookeeper"),
    Suite {
        name: "catalog-pipeline",
        about: "runs examples/streaming on two clusters from one commit",
        tests: &["slow_catalog_pipeline"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "ui",
        about: "runs all browser tests of the web UI",
        tests: &["web_ui::slow_"],
        prepare: |_, _| Ok(()),
    },
    Suite {
        name: "vm",
        about: "runs agents under systemd with cgroup v2, in an emulated machine",
        tests: &["::in_a_vm_"],
        prepare: provide_release,
    },
];

/// Finds a suite by its name.
pub(crate) fn named(name: &str) -> Result<&'static Suite> {
    SUITES.iter().find(|it| it.name == name).with_context(|| {
        let names: Vec<&str> = SUITES.iter().map(|it| it.name).collect();
        format!(
            "unknown suite \"{name}\"; choose one of: {}",
            names.join(", ")
        )
    })
}

/// Puts tools on the runner's `PATH`, and keeps what it has there.
pub(crate) fn add_tools(tools: &[&str], root: &Path, runner: &mut Command) -> Result<()> {
    let mut folders = Vec::new();
    let own = runner
        .get_envs()
        .find(|it| it.0 == "PATH")
        .and_then(|it| it.1);
    folders.extend(own.into_iter().flat_map(std::env::split_paths));
    for tool in tools {
        let mut found = Vec::from_iter(std::env::split_paths(&dev_tools::find(root, tool)?));
        found.retain(|it| !folders.contains(it));
        folders.splice(..0, found);
    }
    runner.env("PATH", std::env::join_paths(folders)?);
    Ok(())
}

fn provide_release(root: &Path, runner: &mut Command) -> Result<()> {
    if std::env::var_os(RELEASED_BINARY).is_none() {
        runner.env(RELEASED_BINARY, build_release(root, LAST_RELEASE)?);
    }
    Ok(())
}

/// Builds a release from the git history, once.
fn build_release(root: &Path, commit: &str) -> Result<PathBuf> {
    let folder = root.join("target/releases").join(commit);
    let binary = folder.join("target/debug/kelson");
    if !binary.is_file() {
        std::fs::create_dir_all(&folder)?;
        let archive = folder.join("source.tar");
        shell::run(
            root,
            Command::new("git")
                .args(["archive", commit, "-o"])
                .arg(&archive),
        )
        .context("the release is built from the history; try `git fetch --unshallow`")?;
        shell::run(&folder, Command::new("tar").arg("-xf").arg(&archive))?;
        let mut build = shell::cargo();
        build.args(["build", "--locked", "--package", "kelson"]);
        shell::run(
            &folder,
            build.env("CARGO_TARGET_DIR", folder.join("target")),
        )?;
    }
    Ok(binary)
}
