//! Finding runtimes and clients.

use std::fs;
use std::os::unix::fs::symlink;

use kelson_dependencies::Host;

use crate::support::{host_with, program};

#[test]
fn runtimes_behind_shims_are_found_without_running_anything() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path: &str| directory.path().join(path);
    for name in ["python3", "java", "mvn"] {
        program(&at("pyenv/shims").join(name), "#!/bin/sh\nexit 1");
    }
    for path in [
        "pyenv/versions/3.12.1/bin/python3.12",
        "pyenv/versions/3.12.1/bin/pip3",
        "jdk/bin/java",
    ] {
        program(&at(path), "binary");
    }
    symlink("python3.12", at("pyenv/versions/3.12.1/bin/python3")).unwrap();
    fs::write(at("pyenv/version"), "3.12.1\n").unwrap();
    for (written, major) in [("1.8.0_402", "8"), ("21", "21"), ("17.0.15", "17")] {
        fs::write(
            at("jdk/release"),
            format!("A=\"b\"\nJAVA_VERSION=\"{written}\"\n"),
        )
        .unwrap();
        let host = Host::detect_with(|name| match name {
            "PATH" => Some(at("pyenv/shims").into()),
            "JAVA_HOME" => Some(at("jdk").into()),
            "KELSON_FETCH_CLIENTS" => Some("false".into()),
            _ => None,
        });
        let attributes = host
            .attributes()
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(
            Vec::from_iter(attributes),
            [
                "capability.template-v3.maven=supported",
                "capability.template-v3.pip=supported",
                &format!("runtime.java={major}"),
                "runtime.python=3.12",
            ]
        );
        let path = Vec::from_iter(std::env::split_paths(&host.task_path()));
        assert_eq!(
            path,
            ["jdk/bin", "pyenv/versions/3.12.1/bin", "pyenv/shims"].map(at)
        );
    }
}

#[test]
fn an_unknown_shim_is_asked_for_its_interpreter_and_a_broken_one_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let shim = directory.path().join("python3");
    program(&shim, "#!/bin/sh\necho 3.13 /opt/python/bin/python3");
    let host = host_with(directory.path());
    assert_eq!(host.attributes().get("runtime.python").unwrap(), "3.13");
    assert!(host.task_path().starts_with("/opt/python/bin:"));
    program(&shim, "#!/bin/sh\nexit 127");
    assert!(host_with(directory.path()).attributes().is_empty());
}
