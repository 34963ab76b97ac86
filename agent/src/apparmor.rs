//! AppArmor's restriction of unprivileged user namespaces, which Ubuntu 24.04 turns on.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

const RESTRICTION: &str = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns";
const PROFILE: &str = "/etc/apparmor.d/kelson-local";

/// What to run, if AppArmor keeps this program from using user namespaces without root.
pub fn apparmor_remedy() -> Option<String> {
    let has = |path: &str, value: &str| fs::read_to_string(path).is_ok_and(|it| it.trim() == value);
    // A profile's label has its name.
    let is_restricted =
        has(RESTRICTION, "1") && has("/proc/self/attr/apparmor/current", "unconfined");
    Some(remedy(
        &std::env::current_exe().ok().filter(|_| is_restricted)?,
    ))
}

fn remedy(program: &Path) -> String {
    // `?` matches any byte, so nothing needs quoting for the shell or for AppArmor.
    let plain = |it: &u8| match it.is_ascii_alphanumeric() || b"/._-".contains(it) {
        true => char::from(*it),
        false => '?',
    };
    let path = String::from_iter(program.as_os_str().as_bytes().iter().map(plain));
    format!(
        "AppArmor restricts user namespaces, which rootless containers, isolation and cluster DNS \
         need. Run this, then start again: echo 'abi <abi/4.0>, profile kelson-local {path} \
         flags=(unconfined) {{ userns, }}' | sudo tee {PROFILE} && sudo apparmor_parser -r {PROFILE}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_names_the_binary_and_takes_no_syntax_from_its_path() {
        let command = remedy(Path::new("/home/o'neil */.cargo/bin/kelson"));
        assert!(
            command.contains(" /home/o?neil??/.cargo/bin/kelson flags=(unconfined) { userns, }' |")
        );
    }
}
