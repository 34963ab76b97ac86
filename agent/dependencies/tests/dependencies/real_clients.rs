//! Each real client locks and installs a small package from the machine's configured repository.

use std::path::Path;
use std::process::Command;

use kelson_dependencies::{Client, Error, Host, Lockfile, lock};

use crate::support::{cache_in, get};

/// Locks, installs and checks packages. Then it replaces the last checksum.
fn round_trip(client: Client, specs: &[&str], mismatch: &str, check: impl Fn(&str, &Path)) {
    let specs = Vec::from_iter(specs.iter().map(ToString::to_string));
    let text = match lock(client, &specs, &drop) {
        Ok(text) => text,
        Err(error @ Error::MissingClient(_)) => return kelson_testkit::skip(error),
        Err(error) => panic!("{error}"),
    };
    let directory = tempfile::tempdir().unwrap();
    let cache = cache_in(directory.path(), Host::detect());
    let install = |text: &str| {
        get(
            &cache,
            &Lockfile::parse(client, text).unwrap(),
            directory.path(),
        )
    };
    check(&text, &install(&text).unwrap());

    let (rest, _) = text.split_at(text.len() - 65);
    let error = install(&format!("{rest}{}", "0".repeat(64)))
        .unwrap_err()
        .to_string();
    assert!(error.contains(mismatch), "{error}");
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn maven_copies_the_runtime_class_path() {
    let specs = [
        "junit:junit:4.13.2",
        "org.slf4j:slf4j-simple:1.7.36:jar:sources",
        "!org.slf4j:*",
    ];
    round_trip(
        Client::Maven,
        &specs,
        "checksum mismatch for org.slf4j",
        |_, path| {
            assert_eq!(
                output(Command::new("ls").arg(path)),
                "hamcrest-core-1.3.jar\njunit-4.13.2.jar\nslf4j-simple-1.7.36-sources.jar\n"
            );
        },
    );
}

#[test]
fn pip_installs_a_directory_for_the_module_search_path() {
    round_trip(
        Client::Pip,
        &["python-dateutil==2.9.0.post0"],
        "DO NOT MATCH",
        |text, path| {
            assert!(text.contains("\nsix=="), "{text}");
            let mut python = Command::new("python3");
            python
                .env("PYTHONPATH", path)
                .args(["-Sc", "import dateutil.tz; print(dateutil.__version__)"]);
            assert_eq!(output(&mut python), "2.9.0.post0\n");
        },
    );
}

#[test]
fn conda_creates_an_environment() {
    round_trip(
        Client::Conda,
        &["bzip2=1.0.8"],
        "checksum mismatch for bzip2",
        |text, path| {
            assert!(text.contains(" libgcc"), "{text}");
            output(Command::new(path.join("bin/bzip2")).arg("--help"));
        },
    );
}

#[test]
fn apt_unpacks_what_a_minimal_system_lacks() {
    round_trip(
        Client::Debian,
        &["hello"],
        "checksum mismatch for hello",
        |text, path| {
            assert_eq!(text.lines().count(), 2, "{text}");
            let mut hello = Command::new(path.join("usr/bin/hello"));
            assert_eq!(output(hello.env("LC_ALL", "C")), "Hello, world!\n");
        },
    );
}

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_a_go_program_is_compiled_from_verified_modules() {
    let specs = ["go:tomlv=github.com/BurntSushi/toml/cmd/tomlv@v1.5.0".to_owned()];
    let text = lock(Client::Conda, &specs, &drop).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let cache = cache_in(directory.path(), Host::detect());
    let install = |text: &str| {
        let lockfile = Lockfile::parse(Client::Conda, text).unwrap();
        get(&cache, &lockfile, directory.path())
    };
    let mut program = Command::new(install(&text).unwrap().join("bin/tomlv"));
    assert!(output(program.args(["-types", "Cargo.toml"])).contains("package.name"));

    let sum = text.split(' ').find(|it| it.starts_with("h1:")).unwrap();
    let forged = text.replace(sum, &format!("h1:{}=", "A".repeat(43)));
    let error = install(&forged).unwrap_err().to_string();
    assert!(error.contains("checksum mismatch"), "{error}");
}
