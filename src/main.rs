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
mod dev_directory;
mod exit;
mod help;
mod output;
mod processes;
mod runtime;

use std::process::ExitCode;

use anyhow::Result;
use clap::{ArgMatches, FromArgMatches as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use arguments::{Arguments, Common, Verb};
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
    if let Some(exit) = processes::shim::run() {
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
fn context_for(verb: &Verb, mut common: Common, matches: &ArgMatches) -> Result<Context> {
    let is_independent = matches!(
        verb,
        Verb::Dev(_)
            | Verb::Kernel(_)
            | Verb::Agent(_)
            | Verb::Probe(_)
            | Verb::CompileComponent(_)
            | Verb::Doctor(_)
            | Verb::Init(_)
            | Verb::Validate(_)
            | Verb::Import(_)
            | Verb::Render(_)
            | Verb::Schema(_)
            | Verb::Completions(_)
            | Verb::Version(_)
            | Verb::Login(_)
    );
    let is_named_login = matches!(verb, Verb::Login(_)) && common.context_name().is_some();
    if is_named_login || matches!(verb, Verb::Context(_)) {
        connect::contexts::keep_only_flags(&mut common, matches);
    } else if !is_independent {
        connect::contexts::apply(&mut common, matches)?;
    }
    Ok(Context { common })
}

fn run(verb: Verb, context: &Context) -> Result<ExitCode> {
    let output = context.common.output;
    let supports_format = matches!(verb, Verb::Plan(_))
        || matches!(verb, Verb::Validate(_)) && output != Output::Markdown;
    if output.format().is_none() && !supports_format {
        let message = "only `kelson plan` prints markdown, and only it and `kelson validate` \
                       print sarif and github";
        return Err(exit::Failure::usage(message)
            .with_hint("-o table, json, yaml or wide")
            .into());
    }
    let exit = match verb {
        Verb::CompileComponent(compile) => return Ok(processes::compile::run(&compile)),
        Verb::Dev(dev) => runtime::run_daemon(processes::dev::run(dev, context)),
        Verb::Kernel(kernel) => runtime::run_daemon(processes::kernel::run(kernel)),
        Verb::Agent(agent) => runtime::run_daemon(processes::agent::run(agent)),
        Verb::Simulate(simulate) => {
            runtime::run_daemon(processes::simulate::run(simulate, context))
        }
        Verb::Init(init) => commands::manifests::init::run(&init, context),
        Verb::Validate(validate) => commands::manifests::validate::run(&validate, context),
        Verb::Import(import) => commands::manifests::import::run(&import, context),
        Verb::Render(render) => commands::manifests::render::run(&render, context),
        Verb::Doctor(doctor) => commands::cluster::doctor::run(&doctor, context),
        Verb::Schema(schema) => commands::manifests::schema::run(&schema, context),
        Verb::Completions(completions) => commands::completions::run(&completions),
        Verb::Version(version) => commands::version::run(&version, context),
        Verb::Plan(plan) => runtime::run_command(commands::manifests::plan::run(&plan, context)),
        Verb::Comment(comment) => {
            runtime::run_command(commands::manifests::comment::run(&comment, context))
        }
        Verb::Package(package) => runtime::run_command(commands::package::run(&package, context)),
        Verb::Status(status) => {
            runtime::run_command(commands::inspect::status::run(&status, context))
        }
        Verb::Get(get) => runtime::run_command(commands::inspect::get::run(&get, context)),
        Verb::Describe(describe) => {
            runtime::run_command(commands::inspect::describe::run(&describe, context))
        }
        Verb::Tasks(tasks) => runtime::run_command(commands::inspect::tasks::run(&tasks, context)),
        Verb::Agents(agents) => {
            runtime::run_command(commands::cluster::agents::run(&agents, context))
        }
        Verb::Members(members) => {
            runtime::run_command(commands::cluster::members::run(&members, context))
        }
        Verb::Frameworks(list) => commands::framework::command::run(&list, context),
        Verb::Rollout(rollout) => {
            runtime::run_command(commands::workloads::rollout::run(&rollout, context))
        }
        Verb::Run(run) => runtime::run_command(commands::workloads::run::run(&run, context)),
        Verb::Probe(probe) => runtime::run_command(commands::inspect::probe::run(&probe)),
        Verb::Jobs(jobs) => runtime::run_command(commands::workloads::jobs::run(&jobs, context)),
        Verb::Namespaces(list) => {
            runtime::run_command(commands::cluster::namespaces::run(&list, context))
        }
        Verb::Volumes(volumes) => {
            runtime::run_command(commands::workloads::volumes::run(&volumes, context))
        }
        Verb::Drift(drift) => runtime::run_command(commands::gitops::drift::run(&drift, context)),
        Verb::Why(why) => runtime::run_command(commands::inspect::why::run(&why, context)),
        Verb::Events(events) => {
            runtime::run_command(commands::inspect::events::run(&events, context))
        }
        Verb::Logs(logs) => runtime::run_command(commands::inspect::logs::run(&logs, context)),
        Verb::Top(top) => runtime::run_command(commands::inspect::top::run(&top, context)),
        Verb::Endpoints(endpoints) => {
            runtime::run_command(commands::inspect::endpoints::run(&endpoints, context))
        }
        Verb::VirtualIps(addresses) => {
            runtime::run_command(commands::cluster::virtual_ips::run(&addresses, context))
        }
        Verb::Exec(exec) => runtime::run_command(commands::debug::exec::run(&exec, context)),
        Verb::PortForward(forward) => {
            runtime::run_command(commands::debug::port_forward::run(&forward, context))
        }
        Verb::Restart(restart) => {
            runtime::run_command(commands::workloads::restart::run(&restart, context))
        }
        Verb::Wait(wait) => runtime::run_command(commands::inspect::wait::run(&wait, context)),
        Verb::Set(set) => runtime::run_command(commands::workloads::set::run(&set, context)),
        Verb::Stop(stop) => runtime::run_command(commands::workloads::stop::run(&stop, context)),
        Verb::Rebalance(moves) => {
            runtime::run_command(commands::workloads::rebalance::run(&moves, context))
        }
        Verb::Audit(audit) => runtime::run_command(commands::security::audit::run(&audit, context)),
        Verb::Access(access) => {
            runtime::run_command(commands::security::access::run(&access, context))
        }
        Verb::Token(token) => runtime::run_command(commands::security::token::run(&token, context)),
        Verb::Cluster(cluster) => {
            runtime::run_command(commands::cluster::upgrade::run(&cluster, context))
        }
        Verb::Snapshot(snapshot) => {
            runtime::run_command(commands::cluster::snapshot::run(&snapshot, context))
        }
        Verb::Login(login) => runtime::run_command(commands::security::login::run(&login, context)),
        Verb::Context(command) => commands::security::contexts::run(&command, context),
        Verb::Cordon(cordon) => runtime::run_command(cordon.run(context)),
        Verb::Uncordon(resume) => runtime::run_command(resume.run(context)),
        Verb::Scale(scale) => commands::manifests::scale::run(&scale, context),
        Verb::Explain(explain) => {
            runtime::run_command(commands::manifests::explain::run(&explain, context))
        }
        Verb::Ui(ui) => runtime::run_command(commands::ui::run(&ui, context)),
        Verb::Source(source) => {
            runtime::run_command(commands::gitops::source::run(&source, context))
        }
        Verb::Secret(secret) => {
            runtime::run_command(commands::security::secret::run(&secret, context))
        }
        Verb::Apply(apply) => {
            runtime::run_command(commands::manifests::apply::run(&apply, context))
        }
        Verb::Suspend(what) => {
            runtime::run_command(commands::gitops::overrides::suspend(&what, context))
        }
        Verb::Resume(what) => {
            runtime::run_command(commands::gitops::overrides::resume(&what, context))
        }
        Verb::Pin(pin) => runtime::run_command(commands::gitops::overrides::pin(&pin, context)),
        Verb::Unpin(which) => {
            runtime::run_command(commands::gitops::overrides::unpin(&which, context))
        }
        Verb::Rollback(back) => {
            runtime::run_command(commands::gitops::overrides::rollback(&back, context))
        }
        Verb::Promote(what) => {
            runtime::run_command(commands::gitops::overrides::promote(&what, context))
        }
        Verb::History(history) => {
            runtime::run_command(commands::gitops::history::run(&history, context))
        }
        Verb::Trace(trace) => {
            runtime::run_command(commands::gitops::history::trace(&trace, context))
        }
        Verb::Confirm(confirm) => {
            runtime::run_command(commands::gitops::confirm::run(&confirm, context))
        }
    };
    exit.map(Into::into)
}
