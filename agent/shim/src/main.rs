//! The shim binary, which the agent embeds.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Otherwise `ps` shows the number of the descriptor that it was started from.
    let _ = rustix::thread::set_name(c"kelson-shim");
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    kelson_shim::run_mode(&arguments).unwrap_or_else(|| {
        eprintln!("kelson-shim is started by the Kelson agent");
        ExitCode::from(2)
    })
}
