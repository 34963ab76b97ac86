//! The shim binary, which the agent embeds.

use std::process::ExitCode;

// Loading the unwinder from libgcc_s would take a quarter of each start.
#[cfg(target_env = "gnu")]
#[link(name = "gcc_eh", kind = "static", modifiers = "-bundle,+whole-archive")]
#[expect(unsafe_code, reason = "the block declares nothing")]
unsafe extern "C" {}

fn main() -> ExitCode {
    // Otherwise `ps` shows the number of the descriptor that it was started from.
    let _ = rustix::thread::set_name(c"kelson-shim");
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    kelson_shim::run_mode(&arguments).unwrap_or_else(|| {
        eprintln!("kelson-shim is started by the Kelson agent");
        ExitCode::from(2)
    })
}
