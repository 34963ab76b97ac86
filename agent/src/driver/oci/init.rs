//! Gives a container the embedded init binary, as its PID 1 or for its checks.

use std::path::Path;

use kelson_model::template::{Run, TaskTemplate};
use kelson_shim::container_init::{INIT, mounted_path, written_path};

use super::config::{Config, bind};

static BINARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/kelson-init"));

fn mode(run: &Run) -> Option<&'static str> {
    let modes = [(run.tty, "tty"), (run.stdin, "stdin"), (run.init, "init")];
    modes
        .into_iter()
        .find_map(|(is_set, mode)| is_set.then_some(mode))
}

/// Adds the init to a bundle that needs it.
pub(super) fn add(
    config: &mut Config<'_>,
    template: &TaskTemplate,
    bundle: &Path,
) -> Result<(), String> {
    let has_checks = template.role_check.is_some()
        || template.checks().any(|it| it.image || it.command.is_some());
    match (mode(config.run), BINARY) {
        (Some(_), []) => {
            return Err(
                "run.init, run.stdin and run.tty need an x86-64 or AArch64 node".to_owned(),
            );
        }
        (Some(mode), _) => drop(
            config
                .arguments
                .splice(..0, [INIT, mode].map(str::to_owned)),
        ),
        (None, [_, ..]) if has_checks => {}
        (None, _) => return Ok(()),
    }
    config
        .mounts
        .push(bind(&mounted_path(bundle), Path::new(INIT), true));
    std::fs::write(written_path(bundle), BINARY)
        .map_err(|error| format!("the container's init: {error}"))
}
