//! `kelson compile-component`: compiles one component under resource limits, as a child of the
//! sandbox host.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use kelson_plugin_host::{ChildCompiler, Compiler, compile_file};

use crate::output::eprint_line;

/// The subcommand that the sandbox host invokes.
const SUBCOMMAND: &str = "compile-component";

/// The arguments of `compile-component`.
#[derive(Debug, Args)]
pub(crate) struct CompileComponent {
    /// The component
    #[arg(long, value_name = "FILE")]
    input: PathBuf,
    /// Output path for the compiled component
    #[arg(long, value_name = "FILE")]
    artifact: PathBuf,
    /// Compiled function cache, which may be created or replaced
    #[arg(long, value_name = "FILE")]
    functions: PathBuf,
    /// Bytes of address space
    #[arg(long, value_name = "BYTES")]
    memory: u64,
    /// Seconds of processor time
    #[arg(long, value_name = "SECONDS")]
    cpu: u64,
}

/// A compiler that runs this binary as a child process.
pub(crate) fn compiler() -> Compiler {
    Compiler::Child(ChildCompiler::current_exe([SUBCOMMAND.into()]))
}

pub(crate) fn run(arguments: &CompileComponent) -> ExitCode {
    let CompileComponent {
        input,
        artifact,
        functions,
        memory,
        cpu,
    } = arguments;
    match compile_file(input, artifact, functions, *memory, *cpu) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprint_line(&error.to_string());
            ExitCode::from(error.exit_code())
        }
    }
}
