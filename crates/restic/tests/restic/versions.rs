//! Repeats these tests with each supported version of restic.

use std::env;

use kelson_testkit::command;

#[test]
#[ignore = "slow: cargo xtask test --suite data"]
fn slow_data_every_version_of_restic_passes() {
    let Some(folders) = env::var_os("KELSON_RESTIC_VERSIONS") else {
        return kelson_testkit::skip("KELSON_RESTIC_VERSIONS names no folders with restic");
    };
    let inherited = env::var_os("PATH").unwrap();
    for folder in env::split_paths(&folders) {
        assert!(folder.join("restic").is_file(), "{folder:?}");
        let path = [folder.clone()]
            .into_iter()
            .chain(env::split_paths(&inherited));
        let mut tests = command(env::current_exe().unwrap());
        tests
            .args(["--include-ignored", "--skip", "versions::"])
            .env("PATH", env::join_paths(path).unwrap());
        assert!(tests.status().unwrap().success(), "{folder:?}");
    }
}
