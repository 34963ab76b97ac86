//! Defines the command line. A flag overrides its environment variable, which overrides the
//! default.
//!
//! The doc comments of commands and flags are the help, the man pages and `docs/reference/cli.md`.
//! `-h` shows only the first paragraph of each.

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
    /// Comma-separated member addresses, tried in order [default: this repository's `kelson dev`,
    /// then the current context, then the credentials file, then 127.0.0.1:7460]
    #[arg(
        long,
        global = true,
        env = "KELSON_ADDR",
        hide_env_values = true,
        value_name = "HOST:PORT"
    )]
    pub(crate) addr: Option<String>,
    /// Credentials file for authentication, which enables TLS
    /// [default: ~/.config/kelson/credentials, if it exists]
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

    /// Whether that is a comma-separated list, which only `status` accepts.
    pub(crate) fn has_several_contexts(&self) -> bool {
        self.context_name().is_some_and(|it| it.contains(','))
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "there is one value per process")]
pub(crate) enum CliCommand {
    /// Create a repository with an example Service
    ///
    /// It also writes a web page, a README and an editor schema. In an existing repository, it only
    /// adds missing files and does not commit.
    ///
    /// With --from, it instead imports a project as `kelson import --vendor --build` does, and
    /// commits it.
    Init(commands::manifests::init::Init),
    /// Run a local development cluster that tracks a git repository
    ///
    /// The cluster has one member and one agent. Once it is ready, one line of JSON goes to stdout
    /// and to ready.json in the data directory. It has `event` (always `ready`), `address` (a URL),
    /// `pid`, `dataDir`, `repository`, `branch`, `agent`, `version`, `dns`, `ingress` and `ui`, and
    /// with their flags `path` and `ingressTls`. Further output goes to stderr, or to stdout with
    /// `-o json`.
    ///
    /// SIGINT or SIGTERM stops the tasks, keeps the state and exits with 0. A second signal exits
    /// with 130 and lists the remaining tasks, which the next start adopts. Stop any additional
    /// agents first, or tasks may move to them. Those agents stop their tasks only with
    /// --stop-tasks.
    Dev(processes::dev::Dev),
    /// Set up this host as a node: create or join a cluster, and start its systemd units
    ///
    /// Needs root. It waits until the member votes or the agent has a lease. It exits with 1 if a
    /// unit does not stay up, with 2 if the host is unsuitable, and with 5 if the token is
    /// rejected.
    ///
    /// It is safe to repeat, also without arguments, and then starts the units that are stopped.
    /// The first node prints the same tokens for an hour, and then none. New agent flags restart
    /// the agent and leave its tasks running. A member keeps its name and address. It exits with 5
    /// if the token is another cluster's, or if the node has lost its data directory.
    Setup(processes::setup::Setup),
    /// Run a control plane member
    ///
    /// The data directory must come from `init`, `join`, a restore or `kelson dev`.
    ///
    /// A member remembers its flags for the next start, except --data-dir, --require-tls, --unset
    /// and --reset-settings. Passing --repo also resets --branch, --path and --prune-window, and
    /// passing --ui-certificate resets --ui-key.
    Kernel(processes::kernel::Kernel),
    /// Run an agent, which executes tasks on this node
    ///
    /// Tasks keep running while the agent restarts or is upgraded.
    ///
    /// An agent remembers its flags for the next start, except --data-dir, --kernel,
    /// --default-sandbox, --task-user, --keep-tasks, --stop-tasks, --unset and --reset-settings.
    /// The value `none` turns off any DNS, ingress, metrics or firewall flag except --dns.
    Agent(processes::agent::Agent),
    /// Load-test a cluster with simulated agents
    ///
    /// The agents accept tasks but start no processes. Once all have connected, one line of JSON
    /// goes to stdout, with `event` (always `ready`), `address`, `pid`, `agents` and `version`.
    /// Progress goes to stderr, or to stdout with `-o json`.
    ///
    /// On a signal, it marks its agents as gone, so that their tasks are rescheduled, and exits
    /// with 0. A second signal exits with 130 and leaves them unreachable until another simulation
    /// reuses their names.
    Simulate(processes::simulate::Simulate),
    /// Validate manifests offline
    ///
    /// It checks the plain manifests, their components and every overlay, or only that of
    /// --overlay. Errors exit with 1. Warnings do not, and neither does a repository without
    /// manifests.
    Validate(commands::manifests::validate::Validate),
    /// Convert Compose, Kubernetes, Helm, Marathon or Chronos definitions to manifests
    ///
    /// It writes nothing if it cannot produce valid manifests (exit code 1) or if a file exists
    /// (exit code 2).
    Import(commands::manifests::import::Import),
    /// Print the rendered manifests of an environment or overlay
    Render(commands::manifests::render::Render),
    /// Preview manifest changes, including task placement
    ///
    /// The real schedulers compute the placement. The plan shows the explicit fields of new
    /// objects, the old and new values of changed ones, and the steps that the change causes. It
    /// also predicts holds, including those for a force push.
    Plan(commands::manifests::plan::Plan),
    /// Post or update a plan comment on a merge request
    ///
    /// It needs no cluster. It exits with 3 if the forge is unreachable, and with 5 if the forge
    /// rejects the request.
    Comment(commands::manifests::comment::Comment),
    /// Install, upgrade, write and test packages
    ///
    /// These commands work on the repository of the current directory. To select a package by its
    /// path instead of its name, include a slash, as in ./queue.
    ///
    /// With `-o json`, `install`, `upgrade` and `uninstall` print `action`, `instances`, `written`,
    /// `deleted`, `commit`, `skippedChecks`, `notes`, `connect` and, in a dry run, `plan`.
    #[command(visible_alias = "packages")]
    Package(commands::package::Package),
    /// Show the sync status, health and tasks of sources and objects
    ///
    /// For each source, it shows the revision, errors and holds. A completed workload shows `done`
    /// in place of its tasks, and a kind without a count shows its healthy tasks.
    ///
    /// With `--context eu,us`, it prints one table for those clusters, and exits with 3 if one does
    /// not answer. `-o json` then has `items`, each with `context`, `status` and `error`.
    Status(commands::inspect::status::Status),
    /// Print an object, or list the objects of a kind
    ///
    /// Objects are printed as they are stored, including defaults. A kind can be singular or
    /// plural, and an object with that name takes precedence. `get tasks` runs `kelson tasks`, and
    /// `get agents` or `get nodes` runs `kelson agents`.
    Get(commands::inspect::get::Get),
    /// Show the details of an object, task or agent
    ///
    /// An object takes precedence over an agent with the same name.
    ///
    /// With `-o json`, an object has `object`, `record`, `why`, `tasks`, `drift` and `events`. A
    /// task has `task`, `slotTasks` and `events`. An agent has `agent`, `tasks`, `volumes` and
    /// `events`.
    Describe(commands::inspect::describe::Describe),
    /// List tasks
    ///
    /// RESTARTS counts all restarts of a task's version in its slot, separately for each task of a
    /// Stateful member.
    Tasks(commands::inspect::tasks::Tasks),
    /// List, drain and manage agents
    ///
    /// The list shows each node's capacity, usage and reservations. When you name an agent, a gone
    /// one does not count if another has the same name.
    Agents(commands::cluster::agents::Agents),
    /// List and manage control plane members
    ///
    /// The list shows each member's voting status, role, reachability and replication lag.
    /// `-o wide` adds its index and version. With --stale, it is one member's view instead of the
    /// leader's.
    Members(commands::cluster::members::Members),
    /// Inspect, build, test and certify frameworks
    ///
    /// Without a command, it lists frameworks and their seats.
    ///
    /// `new`, `build`, `test`, `inspect`, `certify` and `signer` work offline. Only `build` and
    /// `certify --sign` replace an existing frameworks/NAME.wasm; the other commands write a build
    /// that differs from it to .kelson/build/.
    #[command(visible_alias = "framework")]
    Frameworks(commands::framework::command::Frameworks),
    /// Follow, promote, pause, resume or undo a rollout
    ///
    /// `promote`, `pause` and `resume` control a Service's active rollout from a healthy version.
    Rollout(commands::workloads::rollout::Rollout),
    /// Run a Service action once
    ///
    /// It prints the name of the task, as `task` with `-o json`, and does not wait for it.
    Run(commands::workloads::run::Run),
    /// Run, cancel or suspend a Job or CronJob, or list its runs
    Jobs(commands::workloads::jobs::Jobs),
    /// List namespaces with their usage and quotas
    ///
    /// It shows the tree with weights, guarantees and maximum priorities, or with -n a subtree.
    /// `-o wide` adds reservations for cluster-wide readers.
    Namespaces(commands::cluster::namespaces::Namespaces),
    /// List, move or delete volumes, or undo a restore
    ///
    /// The list shows each volume's size, agent and age, and for how long it has been an orphan.
    Volumes(commands::workloads::volumes::Volumes),
    /// Take, list and restore backups
    Backup(commands::workloads::backup::Backup),
    /// Show and resolve drift from git
    ///
    /// Without a command, it lists current and past drift. Write KIND/NAME for an object that has
    /// the name of a command. An unknown object without drift history exits with 5.
    Drift(commands::gitops::drift::Drift),
    /// Explain why an object is pending, unhealthy or out of sync
    ///
    /// For a task, it prints the task's state and explains its workload. For an object that was
    /// never accepted, it shows the errors, holds and unapplied revisions that block it. For a
    /// deleted one, it shows the time and revision while they are in the history. An unknown name
    /// exits with 5 if the latest revision is fully applied.
    Why(commands::inspect::why::Why),
    /// List events
    ///
    /// It lists up to 10,000 retained events, and with -n omits those of the cluster. More than ten
    /// simultaneous task starts of an object form one event.
    Events(commands::inspect::events::Events),
    /// Show commits, rollouts, failures, requests and usage over time
    ///
    /// Write KIND/NAME for a deleted object. `-o json` prints the response of `/v1/timeline`.
    Timeline(commands::inspect::timeline::Timeline),
    /// Show task logs, or the access log of a Route
    ///
    /// A slot name, such as web.0, selects its newest running task, or else its last. Of several
    /// limits, the strictest applies. A note on stderr says when --tail has cut a stream, or when
    /// requested output was lost to log rotation.
    ///
    /// For a Route, it shows the last 200 requests of all ingress nodes, or up to 5,000 with
    /// --lines or --since. Following them needs the nodes' clocks to agree within a few seconds.
    Logs(commands::inspect::logs::Logs),
    /// Show the CPU, memory and disk usage of tasks
    Top(commands::inspect::top::Top),
    /// List services and the addresses of their tasks
    Endpoints(commands::inspect::endpoints::Endpoints),
    /// List virtual IPs, or change their range
    VirtualIps(commands::cluster::virtual_ips::VirtualIps),
    /// Run a command inside a task
    ///
    /// The command can be up to 20 KiB long. The exit code is the command's status, 128 plus the
    /// signal that killed it, or 127 if it cannot be started. Kelson's own failures print an error
    /// and use the usual exit codes.
    Exec(commands::debug::exec::Exec),
    /// Forward local ports to a task
    ///
    /// It forwards TCP until it is interrupted. The local port has no authentication.
    PortForward(commands::debug::port_forward::PortForward),
    /// Wait for objects to reach a condition
    ///
    /// It exits with 1 immediately for a rejected or partly applied revision, a rollback, an
    /// unusable component or an unhandled kind, and for a suspended change when it waits for a
    /// whole source. Errors in other files affect a single object only if they keep it from being
    /// applied, as in its overlay or package. If more objects are skipped than the source's status
    /// can list, an unchanged object may count as skipped too.
    ///
    /// It exits with 5 if the revision or a framework upgrade that it needs is held, or if a
    /// deployment window has frozen the release. It also exits with 5 for an object that does not
    /// exist, 10 seconds after every source has had time to fetch and has applied its newest
    /// commit.
    ///
    /// A newer revision that is held or rejected does not affect a wait for the health of an
    /// applied one, but can make `--for synced` exit with 5 or 1. If a release is frozen while a
    /// newer revision is held, it keeps waiting.
    Wait(commands::inspect::wait::Wait),
    /// Change fields of a live object, causing drift from git
    ///
    /// The change is recorded as drift, with its author, until git matches it. Values are parsed
    /// according to the schema, and all are validated before any is sent.
    ///
    /// A new image tag is pinned to its digest. It exits with 5 if that lookup or a download fails,
    /// and for a destructive change without --anyway.
    Set(commands::workloads::set::Set),
    /// Stop a task
    ///
    /// The task stops gracefully, and its scheduler replaces it. That is recorded as drift.
    Stop(commands::workloads::stop::Stop),
    /// Replace the tasks of a workload with a rolling update
    ///
    /// A restart is not drift. `kelson wait` waits for it.
    Restart(commands::workloads::restart::Restart),
    /// Move tasks to improve placement
    ///
    /// It moves tasks that violate their constraints, and spread tasks on disproportionately full
    /// agents. Moves respect disruption budgets and expire after ten minutes.
    Rebalance(commands::workloads::rebalance::Rebalance),
    /// Release a held revision
    ///
    /// It shows the affected objects and releases one hold. If there are several and --hold is
    /// missing, it lists them and exits with 5. A confirmation covers one reason, revision and set
    /// of objects, and expires if they change.
    ///
    /// `ForcePush` holds a revision that does not descend from the applied one, and `Behind` an
    /// older commit or a lower version. `Approval` holds those of a source with `approve: manual`.
    /// `PruneGuard`, `ImmutableOption`, `Destructive` and `PruneConfirm` hold destructive changes.
    Confirm(commands::gitops::confirm::Confirm),
    /// List, add or remove tracked git repositories
    #[command(visible_alias = "sources")]
    Source(commands::gitops::source::Source),
    /// Encrypt, show, edit and rotate secrets
    ///
    /// These commands use the nearest `secrets` directory, or the one at the repository root, and
    /// commit nothing.
    #[command(visible_alias = "secrets")]
    Secret(commands::security::secret::Secret),
    /// Approve a saved plan for a source that requires approval
    ///
    /// A stale plan exits with 5. A source without `approve: manual` is pinned to the plan's commit
    /// instead.
    Apply(commands::manifests::apply::Apply),
    /// Suspend syncing and drift correction for a source or object
    Suspend(commands::gitops::overrides::Suspend),
    /// Resume a suspended source or object
    ///
    /// Without --anyway, it exits with 5 if resuming would revert a manual change that is not in
    /// git.
    Resume(commands::gitops::overrides::Resume),
    /// Pin a source to a revision
    Pin(commands::gitops::overrides::Pin),
    /// Remove a pin or rollback
    ///
    /// The source tracks git, or its last promotion, again. Without --anyway, it exits with 5 if
    /// that revision has a release that the pin rolled back.
    Unpin(commands::gitops::overrides::Unpin),
    /// Undo the last change of a source by pinning the revision before it
    ///
    /// It prints the plan, as `plan` with `-o json`. Without --yes, it exits with 5 if it would
    /// delete an object that the change did not create.
    Rollback(commands::gitops::rollback::Rollback),
    /// Promote the preceding environment's revision immediately
    ///
    /// The revision must be healthy, but its soak is skipped.
    Promote(commands::gitops::overrides::Promote),
    /// Show the deployment history of revisions
    ///
    /// The oldest row comes first, and `-o json` prints one row per line. With -n, it shows that
    /// namespace's changes and the other entries of its sources.
    History(commands::gitops::history::History),
    /// Trace a task or object to its file, commit and author
    Trace(commands::gitops::history::Trace),
    /// Sign and upload binaries for cluster upgrades
    Cluster(commands::cluster::upgrade::Cluster),
    /// Save, inspect or restore a cluster backup
    Snapshot(commands::cluster::snapshot::Snapshot),
    /// Check the data directory of a stopped member
    ///
    /// It verifies the log, snapshots, blobs and state, and changes nothing. Corrupt, missing or
    /// inconsistent data exits with 1. Crash leftovers, unsealed secret keys and blobs that another
    /// member can supply are only notes. With `-o json`, `state.hash` is comparable with
    /// `stateHash` of `GET /v1/info`.
    Doctor(commands::cluster::doctor::Doctor),
    /// Manage join and login tokens
    Token(commands::security::token::Token),
    /// Manage permissions, authentication and the cluster CA
    Access(commands::security::access::Access),
    /// Show or rotate the CA that issues the certificates of tasks
    WorkloadCa(commands::security::workload_ca::WorkloadCa),
    /// Configure receivers, credentials, registries and log sinks
    ///
    /// These commands need the admin role cluster-wide.
    Config(commands::cluster::config::Config),
    /// Show the audit log of changes and denied requests
    ///
    /// It shows the user, origin and result of each change, including online snapshots, and
    /// attributes changes from git to the commit author. It omits field values and the automatic
    /// actions of agents and schedulers. The cluster retains 10,000 changes, up to 2 MiB, and gaps
    /// are reported. It needs the admin role cluster-wide.
    Audit(commands::security::audit::Audit),
    /// Log in to a cluster and save the credentials
    ///
    /// It writes ~/.config/kelson/credentials, or the file of --credentials, and never overwrites a
    /// certificate. The token is sent only to members certified by the CA that it names.
    ///
    /// With --context NAME, the default file is ~/.config/kelson/NAME.credentials, and it creates
    /// that context.
    Login(commands::security::login::Login),
    /// Open the web UI in a browser, logged in with your credentials
    ///
    /// It prints the URL, as `url` with `-o json`, and opens it with the program in `BROWSER`, or
    /// with `xdg-open`. For a TLS cluster, it runs an authenticating proxy on loopback until it is
    /// interrupted.
    Ui(commands::ui::Ui),
    /// List, save and switch between named clusters
    ///
    /// A context is a name for values of --addr, --credentials and --namespace, stored in
    /// ~/.config/kelson/contexts.json. Its namespace acts like -n, so it also limits new tokens and
    /// grants; -A ignores it. The current context applies only if no address, credentials or
    /// running `kelson dev` selects a cluster. `dev`, `kernel` and `agent` ignore contexts.
    #[command(visible_alias = "contexts")]
    Context(commands::security::contexts::ContextCommand),
    /// Stop scheduling on an agent, and leave its tasks running
    Cordon(commands::cluster::agents::Cordon),
    /// Allow scheduling on a cordoned or drained agent again
    Uncordon(commands::cluster::agents::Resume),
    /// Change a workload's instance count in its manifest
    ///
    /// It edits the working tree offline, preserves comments and layout, and prints the command
    /// that commits the change. It searches all namespaces unless -n is given. It supports Service,
    /// Stateful, and any kind whose framework is in the repository and declares a `count`. The file
    /// must be UTF-8.
    ///
    /// If the result is invalid, or would change another value through a YAML anchor, it leaves the
    /// file unchanged and exits with 1. `-o json` prints `object`, `file`, `from`, `to` and
    /// `changed`.
    Scale(commands::manifests::scale::Scale),
    /// Change the image versions in overlays
    Image(commands::manifests::image::ImageCommand),
    /// Show the documentation of a kind, a field or an error code
    Explain(commands::manifests::explain::Explain),
    /// Print the JSON Schema for manifests
    Schema(commands::manifests::schema::Schema),
    /// Generate shell completions
    #[command(visible_alias = "completion")]
    Completions(commands::completions::Completions),
    /// Print the version and commit
    ///
    /// The output looks like `kelson VERSION (COMMIT)`, and does not show uncommitted changes of
    /// the build.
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
