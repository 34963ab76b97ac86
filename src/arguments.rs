//! Defines the command line. A flag overrides its environment variable, which overrides the
//! default.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::output::Output;
use crate::{commands, processes};

/// A cluster manager operated through git.
#[derive(Debug, Parser)]
#[command(
    name = "kelson",
    version = commands::version::description(),
    max_term_width = 110,
    disable_help_subcommand = true
)]
#[command(after_help = "`kelson COMMAND --help` shows options and examples.\n\n\
Exit codes: 0 success; 1 check failed; 2 usage or local setup error; 3 cannot connect; \
4 timed out; 5 refused; 130 interrupted.")]
pub(crate) struct Arguments {
    /// The global flags.
    #[command(flatten)]
    pub(crate) common: Common,
    /// What to do.
    #[command(subcommand)]
    pub(crate) verb: CliCommand,
}

/// The global flags.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Common {
    /// Named context to use [default: see `kelson context`]
    #[arg(
        long,
        global = true,
        env = "KELSON_CONTEXT",
        hide_env_values = true,
        value_name = "NAME"
    )]
    context: Option<String>,
    /// Comma-separated member addresses [default: this repository's `kelson dev`, then the
    /// current context, then the credentials file, then 127.0.0.1:7460]
    #[arg(
        long,
        global = true,
        env = "KELSON_ADDR",
        hide_env_values = true,
        value_name = "HOST:PORT"
    )]
    pub(crate) addr: Option<String>,
    /// Credentials file for authentication [default: ~/.config/kelson/credentials, if it exists]
    #[arg(
        long,
        global = true,
        env = "KELSON_CREDENTIALS",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) credentials: Option<PathBuf>,
    /// The namespace [default: default]
    #[arg(
        short,
        long,
        global = true,
        env = "KELSON_NAMESPACE",
        hide_env_values = true,
        value_name = "NAMESPACE"
    )]
    pub(crate) namespace: Option<String>,
    /// All namespaces
    #[arg(short = 'A', long, global = true)]
    pub(crate) all_namespaces: bool,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        env = "KELSON_OUTPUT",
        hide_env_values = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: Output,
}

impl Common {
    /// The context that `--context` or `KELSON_CONTEXT` names.
    pub(crate) fn context_name(&self) -> Option<&str> {
        self.context.as_deref().filter(|name| !name.is_empty())
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "there is one value per process")]
pub(crate) enum CliCommand {
    /// Create a repository with an example Service
    Init(commands::manifests::init::Init),
    /// Run a local development cluster that tracks a git repository
    Dev(processes::dev::Dev),
    /// Set up this host as a node: create or join a cluster, and start its systemd units
    Setup(processes::setup::Setup),
    /// Run a control plane member
    Kernel(processes::kernel::Kernel),
    /// Run an agent, which executes tasks on this node
    Agent(processes::agent::Agent),
    /// Load-test a cluster with simulated agents
    Simulate(processes::simulate::Simulate),
    /// Validate manifests offline
    Validate(commands::manifests::validate::Validate),
    /// Convert Compose, Kubernetes, Marathon or Chronos definitions to manifests
    Import(commands::manifests::import::Import),
    /// Print the rendered manifests of an environment or overlay
    Render(commands::manifests::render::Render),
    /// Preview manifest changes, including task placement
    Plan(commands::manifests::plan::Plan),
    /// Post or update a plan comment on a merge request
    Comment(commands::manifests::comment::Comment),
    /// Install, upgrade, write and test packages
    #[command(visible_alias = "packages")]
    Package(commands::package::Package),
    /// Show the sync status, health and tasks of sources and objects
    Status(commands::inspect::status::Status),
    /// Print an object, or list the objects of a kind
    Get(commands::inspect::get::Get),
    /// Show the details of an object, task or agent
    Describe(commands::inspect::describe::Describe),
    /// List tasks
    Tasks(commands::inspect::tasks::Tasks),
    /// List, drain and manage agents
    Agents(commands::cluster::agents::Agents),
    /// List and manage control plane members
    Members(commands::cluster::members::Members),
    /// Inspect, build, test and certify frameworks
    #[command(visible_alias = "framework")]
    Frameworks(commands::framework::command::Frameworks),
    /// Follow, promote, pause or resume a rollout
    Rollout(commands::workloads::rollout::Rollout),
    /// Run a Service action once
    Run(commands::workloads::run::Run),
    /// Run, cancel or suspend a Job or CronJob, or list its runs
    Jobs(commands::workloads::jobs::Jobs),
    /// List namespaces with their usage and quotas
    Namespaces(commands::cluster::namespaces::Namespaces),
    /// List or delete volumes
    Volumes(commands::workloads::volumes::Volumes),
    /// Take, list and restore backups
    Backup(commands::workloads::backup::Backup),
    /// Show and resolve drift from git
    Drift(commands::gitops::drift::Drift),
    /// Explain why an object is pending, unhealthy or out of sync
    Why(commands::inspect::why::Why),
    /// List events
    Events(commands::inspect::events::Events),
    /// Show commits, rollouts, failures, requests and usage over time
    Timeline(commands::inspect::timeline::Timeline),
    /// Show task logs, or the access log of a Route
    Logs(commands::inspect::logs::Logs),
    /// Show the CPU, memory and disk usage of tasks
    Top(commands::inspect::top::Top),
    /// List services and the addresses of their tasks
    Endpoints(commands::inspect::endpoints::Endpoints),
    /// List virtual IPs, or change their range
    VirtualIps(commands::cluster::virtual_ips::VirtualIps),
    /// Run a command inside a task
    Exec(commands::debug::exec::Exec),
    /// Forward local ports to a task
    PortForward(commands::debug::port_forward::PortForward),
    /// Wait for objects to reach a condition
    Wait(commands::inspect::wait::Wait),
    /// Change fields of a live object, causing drift from git
    Set(commands::workloads::set::Set),
    /// Stop a task
    Stop(commands::workloads::stop::Stop),
    /// Replace the tasks of a workload with a rolling update
    Restart(commands::workloads::restart::Restart),
    /// Move tasks to improve placement
    Rebalance(commands::workloads::rebalance::Rebalance),
    /// Release a held revision
    Confirm(commands::gitops::confirm::Confirm),
    /// List, add or remove tracked git repositories
    #[command(visible_alias = "sources")]
    Source(commands::gitops::source::Source),
    /// Encrypt, show, edit and rotate secrets
    #[command(visible_alias = "secrets")]
    Secret(commands::security::secret::Secret),
    /// Approve a saved plan for a source that requires approval
    Apply(commands::manifests::apply::Apply),
    /// Suspend syncing and drift correction for a source or object
    Suspend(commands::gitops::overrides::Suspend),
    /// Resume a suspended source or object
    Resume(commands::gitops::overrides::Resume),
    /// Pin a source to a revision
    Pin(commands::gitops::overrides::Pin),
    /// Remove a pin or rollback
    Unpin(commands::gitops::overrides::Unpin),
    /// Undo the last change of a source by pinning the revision before it
    Rollback(commands::gitops::rollback::Rollback),
    /// Promote the preceding environment's revision immediately
    Promote(commands::gitops::overrides::Promote),
    /// Show the deployment history of revisions
    History(commands::gitops::history::History),
    /// Trace a task or object to its file, commit and author
    Trace(commands::gitops::history::Trace),
    /// Sign and upload binaries for cluster upgrades
    Cluster(commands::cluster::upgrade::Cluster),
    /// Save, inspect or restore a cluster backup
    Snapshot(commands::cluster::snapshot::Snapshot),
    /// Check the data directory of a stopped member
    Doctor(commands::cluster::doctor::Doctor),
    /// Manage join and login tokens
    Token(commands::security::token::Token),
    /// Manage permissions, authentication and the cluster CA
    Access(commands::security::access::Access),
    /// Show or rotate the CA that issues the certificates of tasks
    WorkloadCa(commands::security::workload_ca::WorkloadCa),
    /// Configure receivers, credentials, registries and log sinks
    Config(commands::cluster::config::Config),
    /// Show the audit log of changes and denied requests
    Audit(commands::security::audit::Audit),
    /// Log in to a cluster and save the credentials
    Login(commands::security::login::Login),
    /// Open the web UI in a browser, logged in with your credentials
    Ui(commands::ui::Ui),
    /// List, save and switch between named clusters
    #[command(visible_alias = "contexts")]
    Context(commands::security::contexts::ContextCommand),
    /// Stop scheduling on an agent, and leave its tasks running
    Cordon(commands::cluster::agents::Cordon),
    /// Allow scheduling on a cordoned or drained agent again
    Uncordon(commands::cluster::agents::Resume),
    /// Change a workload's instance count in its manifest
    Scale(commands::manifests::scale::Scale),
    /// Show the documentation of a kind, a field or an error code
    Explain(commands::manifests::explain::Explain),
    /// Print the JSON Schema for manifests
    Schema(commands::manifests::schema::Schema),
    /// Generate shell completions
    #[command(visible_alias = "completion")]
    Completions(commands::completions::Completions),
    /// Print the version and commit
    Version(commands::version::Version),
    /// Probe addresses over HTTP or TCP (used as a rollout gate)
    #[command(hide = true)]
    Probe(commands::inspect::probe::Probe),
    /// Compile a component under resource limits (internal)
    #[command(hide = true)]
    CompileComponent(processes::compile::CompileComponent),
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]
    use super::*;
    use clap::CommandFactory as _;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_documented_command_exists() {
        let command = Arguments::command();
        let verbs: Vec<&str> = command
            .get_subcommands()
            .filter(|verb| !verb.is_hide_set())
            .map(clap::Command::get_name)
            .collect();
        assert_eq!(
            verbs,
            [
                "init",
                "dev",
                "setup",
                "kernel",
                "agent",
                "simulate",
                "validate",
                "import",
                "render",
                "plan",
                "comment",
                "package",
                "status",
                "get",
                "describe",
                "tasks",
                "agents",
                "members",
                "frameworks",
                "rollout",
                "run",
                "jobs",
                "namespaces",
                "volumes",
                "backup",
                "drift",
                "why",
                "events",
                "timeline",
                "logs",
                "top",
                "endpoints",
                "virtual-ips",
                "exec",
                "port-forward",
                "wait",
                "set",
                "stop",
                "restart",
                "rebalance",
                "confirm",
                "source",
                "secret",
                "apply",
                "suspend",
                "resume",
                "pin",
                "unpin",
                "rollback",
                "promote",
                "history",
                "trace",
                "cluster",
                "snapshot",
                "doctor",
                "token",
                "access",
                "workload-ca",
                "config",
                "audit",
                "login",
                "ui",
                "context",
                "cordon",
                "uncordon",
                "scale",
                "explain",
                "schema",
                "completions",
                "version"
            ]
        );
    }

    #[test]
    fn global_flags_work_before_and_after_the_command() {
        for line in [
            "kelson -n shop -o json status",
            "kelson status -n shop -o json",
        ] {
            let arguments = parse(line).unwrap();
            assert_eq!(arguments.common.namespace.as_deref(), Some("shop"));
            assert_eq!(arguments.common.output, Output::Json);
        }
    }

    #[test]
    fn dev_takes_text_and_a_port_range() {
        let arguments = parse("kelson dev repo -o text --port-range 21000-21099").unwrap();
        assert_eq!(arguments.common.output, Output::Table);
        let CliCommand::Dev(dev) = arguments.verb else {
            panic!("not dev")
        };
        assert_eq!(
            dev.port_range.map(|it| (it.first, it.last)),
            Some((21000, 21099))
        );
        assert_eq!(dev.listen, "127.0.0.1:7460");
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for line in [
            "kelson",
            "kelson frobnicate",
            "kelson dev --port-range 9-1",
            "kelson status -o xml",
            "kelson wait --for luck",
            "kelson set web",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
