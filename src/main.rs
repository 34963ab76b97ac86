//! `kelson`, the only binary: the CLI and every process of a cluster.
//!
//! This crate parses arguments, wires the other crates together and prints. It decides nothing
//! about a cluster. `kelson dev` supervises `kelson kernel`, which hosts the reconciler, and
//! `kelson agent`. Each task's parent is a `kelson shim`, and a binary under verification is
//! watched by the previous binary's `kelson watch-trial`.
//!
//! Read `arguments.rs` first, then `commands/` and `processes/`. `connect/` selects the cluster,
//! and `exit.rs` has all exit codes.

mod arguments;
mod commands;
mod connect;
mod context;
mod dev_assets;
mod dev_directory;
mod error_codes;
mod exit;
mod files;
mod help;
mod installation;
mod node_lifecycle;
mod output;
mod processes;
mod release_skew;
mod runtime;
mod ui_server;

use std::process::ExitCode;

use anyhow::Result;
use clap::{ArgMatches, FromArgMatches as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use arguments::{Arguments, CliCommand, Common};
use context::Context;
use exit::{Exit, exit_for_error};
use output::{Output, Palette};

/// A kernel that places many tasks takes a sixth less time than with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // A core dump would contain keys and secrets.
    let none = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    let _ = setrlimit(Resource::Core, none);
    if let Some(exit) = processes::internal_modes::run() {
        return exit;
    }
    let matches = help::command().get_matches();
    let parsed = Arguments::from_arg_matches(&matches);
    let Arguments { common, verb } = parsed.unwrap_or_else(|error| error.exit());
    match context_for(&verb, common, &matches).and_then(|context| run(verb, &context)) {
        Ok(exit) => exit,
        Err(error) => {
            let exit = exit_for_error(&error);
            if exit != Exit::Success {
                output::eprint_line(output::render_error(&error, Palette::for_stderr()).trim_end());
            }
            exit.into()
        }
    }
}

/// Applies the named context. Nodes and offline commands do not depend on that file.
fn context_for(verb: &CliCommand, mut common: Common, matches: &ArgMatches) -> Result<Context> {
    let is_independent = matches!(
        verb,
        CliCommand::Dev(_)
            | CliCommand::Setup(_)
            | CliCommand::Kernel(_)
            | CliCommand::Agent(_)
            | CliCommand::Probe(_)
            | CliCommand::CompileComponent(_)
            | CliCommand::Doctor(_)
            | CliCommand::Init(_)
            | CliCommand::Validate(_)
            | CliCommand::Import(_)
            | CliCommand::Render(_)
            | CliCommand::Schema(_)
            | CliCommand::Completions(_)
            | CliCommand::Version(_)
            | CliCommand::Login(_)
    );
    let is_named_login = matches!(verb, CliCommand::Login(_)) && common.context_name().is_some();
    let is_combined = matches!(verb, CliCommand::Status(_)) && common.has_several_contexts();
    if is_named_login || is_combined || matches!(verb, CliCommand::Context(_)) {
        connect::contexts::keep_only_flags(&mut common, matches);
    } else if !is_independent {
        connect::contexts::apply(&mut common, matches)?;
    }
    Ok(Context { common })
}

fn run(verb: CliCommand, context: &Context) -> Result<ExitCode> {
    let output = context.common.output;
    let supports_format = matches!(verb, CliCommand::Plan(_))
        || matches!(verb, CliCommand::Validate(_)) && output != Output::Markdown;
    if output.format().is_none() && !supports_format {
        let message = "only `kelson plan` prints markdown, and only it and `kelson validate` \
                       print sarif and github";
        return Err(exit::Failure::usage(message)
            .with_hint("-o table, json, yaml or wide")
            .into());
    }
    let exit = match verb {
        CliCommand::CompileComponent(compile) => return Ok(processes::compile::run(&compile)),
        CliCommand::Dev(dev) => runtime::run_daemon(processes::dev::run(dev, context)),
        CliCommand::Setup(setup) => processes::setup::run(&setup, context.format()),
        CliCommand::Kernel(kernel) => {
            runtime::run_daemon(processes::kernel::run(kernel, context.format()))
        }
        CliCommand::Agent(agent) => runtime::run_daemon(processes::agent::run(agent)),
        CliCommand::Simulate(simulate) => {
            runtime::run_daemon(processes::simulate::run(simulate, context))
        }
        CliCommand::Init(init) => commands::manifests::init::run(&init, context),
        CliCommand::Validate(validate) => commands::manifests::validate::run(&validate, context),
        CliCommand::Import(import) => commands::manifests::import::run(&import, context),
        CliCommand::Render(render) => commands::manifests::render::run(&render, context),
        CliCommand::Doctor(doctor) => commands::cluster::doctor::run(&doctor, context),
        CliCommand::Schema(schema) => commands::manifests::schema::run(&schema, context),
        CliCommand::Completions(completions) => commands::completions::run(&completions),
        CliCommand::Version(version) => commands::version::run(&version, context),
        CliCommand::Plan(plan) => {
            runtime::run_command(commands::manifests::plan::run(&plan, context))
        }
        CliCommand::Comment(comment) => {
            runtime::run_command(commands::manifests::comment::run(&comment, context))
        }
        CliCommand::Package(package) => {
            runtime::run_command(commands::package::run(&package, context))
        }
        CliCommand::Status(status) => {
            runtime::run_command(commands::inspect::status::run(&status, context))
        }
        CliCommand::Get(get) => runtime::run_command(commands::inspect::get::run(&get, context)),
        CliCommand::Describe(describe) => {
            runtime::run_command(commands::inspect::describe::run(&describe, context))
        }
        CliCommand::Tasks(tasks) => {
            runtime::run_command(commands::inspect::tasks::run(&tasks, context))
        }
        CliCommand::Agents(agents) => {
            runtime::run_command(commands::cluster::agents::run(&agents, context))
        }
        CliCommand::Members(members) => {
            runtime::run_command(commands::cluster::members::run(&members, context))
        }
        CliCommand::Frameworks(list) => commands::framework::command::run(&list, context),
        CliCommand::Rollout(rollout) => {
            runtime::run_command(commands::workloads::rollout::run(&rollout, context))
        }
        CliCommand::Run(run) => runtime::run_command(commands::workloads::run::run(&run, context)),
        CliCommand::Probe(probe) => runtime::run_command(commands::inspect::probe::run(&probe)),
        CliCommand::Jobs(jobs) => {
            runtime::run_command(commands::workloads::jobs::run(&jobs, context))
        }
        CliCommand::Namespaces(list) => {
            runtime::run_command(commands::cluster::namespaces::run(&list, context))
        }
        CliCommand::Volumes(volumes) => {
            runtime::run_command(commands::workloads::volumes::run(&volumes, context))
        }
        CliCommand::Backup(backup) => {
            runtime::run_command(commands::workloads::backup::run(&backup, context))
        }
        CliCommand::Drift(drift) => {
            runtime::run_command(commands::gitops::drift::run(&drift, context))
        }
        CliCommand::Why(why) => runtime::run_command(commands::inspect::why::run(&why, context)),
        CliCommand::Events(events) => {
            runtime::run_command(commands::inspect::events::run(&events, context))
        }
        CliCommand::Logs(logs) => {
            runtime::run_command(commands::inspect::logs::run(&logs, context))
        }
        CliCommand::Timeline(timeline) => {
            runtime::run_command(commands::inspect::timeline::run(&timeline, context))
        }
        CliCommand::Top(top) => runtime::run_command(commands::inspect::top::run(&top, context)),
        CliCommand::Endpoints(endpoints) => {
            runtime::run_command(commands::inspect::endpoints::run(&endpoints, context))
        }
        CliCommand::VirtualIps(addresses) => {
            runtime::run_command(commands::cluster::virtual_ips::run(&addresses, context))
        }
        CliCommand::Exec(exec) => runtime::run_command(commands::debug::exec::run(&exec, context)),
        CliCommand::PortForward(forward) => {
            runtime::run_command(commands::debug::port_forward::run(&forward, context))
        }
        CliCommand::Restart(restart) => {
            runtime::run_command(commands::workloads::restart::run(&restart, context))
        }
        CliCommand::Wait(wait) => {
            runtime::run_command(commands::inspect::wait::run(&wait, context))
        }
        CliCommand::Set(set) => runtime::run_command(commands::workloads::set::run(&set, context)),
        CliCommand::Stop(stop) => {
            runtime::run_command(commands::workloads::stop::run(&stop, context))
        }
        CliCommand::Rebalance(moves) => {
            runtime::run_command(commands::workloads::rebalance::run(&moves, context))
        }
        CliCommand::Config(config) => {
            runtime::run_command(commands::cluster::config::run(&config, context))
        }
        CliCommand::Audit(audit) => {
            runtime::run_command(commands::security::audit::run(&audit, context))
        }
        CliCommand::WorkloadCa(ca) => {
            runtime::run_command(commands::security::workload_ca::run(&ca, context))
        }
        CliCommand::Access(access) => {
            runtime::run_command(commands::security::access::run(&access, context))
        }
        CliCommand::Token(token) => {
            runtime::run_command(commands::security::token::run(&token, context))
        }
        CliCommand::Cluster(cluster) => {
            runtime::run_command(commands::cluster::upgrade::run(&cluster, context))
        }
        CliCommand::Snapshot(snapshot) => {
            runtime::run_command(commands::cluster::snapshot::run(&snapshot, context))
        }
        CliCommand::Login(login) => {
            runtime::run_command(commands::security::login::run(&login, context))
        }
        CliCommand::Context(command) => commands::security::contexts::run(&command, context),
        CliCommand::Cordon(cordon) => runtime::run_command(cordon.run(context)),
        CliCommand::Uncordon(resume) => runtime::run_command(resume.run(context)),
        CliCommand::Scale(scale) => commands::manifests::scale::run(&scale, context),
        CliCommand::Image(image) => commands::manifests::image::run(&image, context),
        CliCommand::Explain(explain) => {
            runtime::run_command(commands::manifests::explain::run(&explain, context))
        }
        CliCommand::Ui(ui) => runtime::run_command(commands::ui::run(&ui, context)),
        CliCommand::Source(source) => {
            runtime::run_command(commands::gitops::source::run(&source, context))
        }
        CliCommand::Secret(secret) => {
            runtime::run_command(commands::security::secret::run(&secret, context))
        }
        CliCommand::Apply(apply) => {
            runtime::run_command(commands::manifests::apply::run(&apply, context))
        }
        CliCommand::Suspend(what) => {
            runtime::run_command(commands::gitops::overrides::suspend(&what, context))
        }
        CliCommand::Resume(what) => {
            runtime::run_command(commands::gitops::overrides::resume(&what, context))
        }
        CliCommand::Pin(pin) => {
            runtime::run_command(commands::gitops::overrides::pin(&pin, context))
        }
        CliCommand::Unpin(which) => {
            runtime::run_command(commands::gitops::overrides::unpin(&which, context))
        }
        CliCommand::Rollback(back) => {
            runtime::run_command(commands::gitops::rollback::run(&back, context))
        }
        CliCommand::Promote(what) => {
            runtime::run_command(commands::gitops::overrides::promote(&what, context))
        }
        CliCommand::History(history) => {
            runtime::run_command(commands::gitops::history::run(&history, context))
        }
        CliCommand::Trace(trace) => {
            runtime::run_command(commands::gitops::history::trace(&trace, context))
        }
        CliCommand::Confirm(confirm) => {
            runtime::run_command(commands::gitops::confirm::run(&confirm, context))
        }
    };
    exit.map(Into::into)
}
