//! The modes of the shim binary. `kelson` has them too, so none may be named like a command.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::exec::run_check;
use crate::gate::run_gate;
use crate::namespaces;
use crate::run::run_shim;

/// Runs the mode that the arguments name, if any. The process must have one thread.
pub fn run_mode(arguments: &[OsString]) -> Option<ExitCode> {
    let (mode, rest) = arguments.split_first()?;
    Some(match (mode.to_str()?, rest) {
        ("shim", [directory]) => run_shim(Path::new(directory)),
        ("gate", []) => run_gate(None).into(),
        ("gate", [step]) => run_gate(Some(step.to_str()?.parse().ok()?)).into(),
        ("check", []) => run_check(),
        ("disk-usage", []) => report(crate::disk_usage::run()),
        ("low-priority", [program, arguments @ ..]) => {
            report(crate::priority::exec(program, arguments))
        }
        ("ns-create", []) => report(namespaces::create()),
        ("ns-socket", [task]) => report(namespaces::send_socket(Path::new(task))),
        ("ns-resolver", [task]) => report(crate::resolver::restore(Path::new(task))),
        ("ns-chown", [tree, list]) => report(crate::storage::set_layer_owners(
            Path::new(tree),
            Path::new(list),
        )),
        ("ns-confine", [namespace, access, program, arguments @ ..]) => report(
            crate::storage::confine(namespace, access == "ro", program, arguments),
        ),
        ("ns-run-as", [account, cache, program, arguments @ ..]) => report(crate::storage::run_as(
            account,
            Path::new(cache),
            program,
            arguments,
        )),
        ("ns-unstage", [namespace, holes]) => {
            report(crate::storage::unstage(namespace, holes == "punch"))
        }
        ("ns-remove", [tree]) => report(namespaces::remove(Path::new(tree))),
        ("sandbox-probe", []) => report(crate::sandbox::probe()),
        _ => return None,
    })
}

fn report(result: std::io::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
