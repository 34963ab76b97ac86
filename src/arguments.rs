//! The command line: what can be typed, and what it means. A flag wins over its variable, a
//! variable over the default.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::output::Output;
use crate::{commands, processes};

/// Turns machines into one computer that is operated through git.
#[derive(Debug, Parser)]
#[command(
    name = "kelson",
    version,
    max_term_width = 110,
    disable_help_subcommand = true
)]
#[command(
    after_help = "Exit codes: 0 yes or done; 1 the answer is no; 2 usage or local set-up; 3 nothing is listening; \
4 timed out; 5 refused; 130 interrupted."
)]
pub(crate) struct Arguments {
    /// What every verb takes.
    #[command(flatten)]
    pub(crate) common: Common,
    /// What to do.
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// What every verb takes.
#[derive(Debug, Clone, Args)]
pub(crate) struct Common {
    /// The kernel's address, or those of several members with commas between [default: that of the
    /// `kelson dev` of this repository, else those in the credentials, else 127.0.0.1:7460]
    #[arg(
        long,
        global = true,
        env = "KELSON_ADDR",
        hide_env_values = true,
        value_name = "HOST:PORT"
    )]
    pub(crate) addr: Option<String>,
    /// The file that lets you into a cluster of several machines [default:
    /// ~/.config/kelson/credentials, where it is there]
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
    /// How to show the answer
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

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Makes a repository with a first service
    Init(commands::manifests::init::Init),
    /// Runs everything on this machine, following a git repository
    Dev(processes::dev::Dev),
    /// Runs a member of the kernel
    Kernel(processes::kernel::Kernel),
    /// Runs an agent, which runs tasks on this machine
    Agent(processes::agent::Agent),
    /// Lets thousands of agents pretend, to see what a cluster makes of them
    Simulate(processes::simulate::Simulate),
    /// Checks manifests, without a kernel
    Validate(commands::manifests::validate::Validate),
    /// Prints the manifests that an environment or an overlay comes to
    Render(commands::manifests::render::Render),
    /// Shows what manifests would change, with real placements
    Plan(commands::manifests::plan::Plan),
    /// Puts a plan into a merge request, in place of the one before
    Comment(commands::manifests::comment::Comment),
    /// Shows the source and all objects: sync, health, tasks
    Status(commands::inspect::status::Status),
    /// Shows an object as the kernel has it
    Get(commands::inspect::get::Get),
    /// Shows everything about an object, for people
    Describe(commands::inspect::describe::Describe),
    /// Lists tasks
    Tasks(commands::inspect::tasks::Tasks),
    /// Lists agents
    Agents(commands::cluster::agents::Agents),
    /// Lists the members of the kernel, or changes who they are
    Members(commands::cluster::members::Members),
    /// Lists and asks frameworks; makes, tests and certifies yours
    #[command(visible_alias = "framework")]
    Frameworks(commands::framework::command::Frameworks),
    /// Promotes, pauses or resumes the rollout of a Service
    Rollout(commands::workloads::rollout::Rollout),
    /// Runs one of the actions of a Service, once
    Run(commands::workloads::run::Run),
    /// Runs, cancels or suspends a Job or CronJob, or lists its runs
    Jobs(commands::workloads::jobs::Jobs),
    /// Lists namespaces, with what each holds and may hold
    Namespaces(commands::cluster::namespaces::Namespaces),
    /// Lists volumes, or deletes one
    Volumes(commands::workloads::volumes::Volumes),
    /// Shows what differs from git without a commit
    Drift(commands::gitops::drift::Drift),
    /// Says why an object is not as it should be
    Why(commands::inspect::why::Why),
    /// Lists what has happened
    Events(commands::inspect::events::Events),
    /// Shows what tasks write
    Logs(commands::inspect::logs::Logs),
    /// Waits for an object, or for all of them
    Wait(commands::inspect::wait::Wait),
    /// Changes fields of an object by hand (git says otherwise: that is drift)
    Set(commands::workloads::set::Set),
    /// Ends a task by hand
    Stop(commands::workloads::stop::Stop),
    /// Moves tasks to where they would stand better
    Rebalance(commands::workloads::rebalance::Rebalance),
    /// Releases a held revision
    Confirm(commands::gitops::confirm::Confirm),
    /// Lists, adds or removes the repositories that are followed
    #[command(visible_alias = "sources")]
    Source(commands::gitops::source::Source),
    /// Encrypts, edits and rotates the secrets of a repository
    #[command(visible_alias = "secrets")]
    Secret(commands::security::secret::Secret),
    /// Approves a saved plan, for a source that waits for approval
    Apply(commands::manifests::apply::Apply),
    /// Applies nothing, and puts nothing back, of a source or one object
    Suspend(commands::gitops::overrides::Suspend),
    /// Ends a suspension
    Resume(commands::gitops::overrides::Resume),
    /// Keeps a source at one revision
    Pin(commands::gitops::overrides::Pin),
    /// Ends a pin or a rollback
    Unpin(commands::gitops::source::Which),
    /// Pins a source to the revision that was healthy before its last change
    Rollback(commands::gitops::overrides::Rollback),
    /// Gives an environment the revision of the one before it, now
    Promote(commands::gitops::overrides::Promote),
    /// Shows what has become of each revision, by whom and when
    History(commands::gitops::history::History),
    /// Goes from a task or an object to its file, commit and author
    Trace(commands::gitops::history::Trace),
    /// Signs and uploads the programs that a Cluster names
    Cluster(commands::cluster::upgrade::Cluster),
    /// Saves all that a cluster holds, or says what is in such a file
    Snapshot(commands::cluster::snapshot::Snapshot),
    /// Examines the data directory of a kernel that does not run
    Doctor(commands::cluster::doctor::Doctor),
    /// Lets machines join a cluster of several machines, and people in
    Token(commands::security::token::Token),
    /// Says and changes who may do what
    Access(commands::security::access::Access),
    /// Shows who has changed what, and who was refused what
    Audit(commands::security::audit::Audit),
    /// Keeps a token, so that you are let into a cluster of several machines
    Login(commands::security::login::Login),
    /// Prints the JSON Schema of manifests, for editors
    Schema(commands::manifests::schema::Schema),
    /// Prints completions for a shell
    Completions(commands::completions::Completions),
    /// Prints the version
    Version(commands::version::Version),
    /// Probes addresses by HTTP or TCP (started as a gate of a Service)
    #[command(hide = true)]
    Probe(commands::inspect::probe::Probe),
    /// Compiles one component within limits (started by the sandbox only)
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
    fn the_definition_holds_together() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_verb_of_the_contract_is_there() {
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
                "kernel",
                "agent",
                "simulate",
                "validate",
                "render",
                "plan",
                "comment",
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
                "drift",
                "why",
                "events",
                "logs",
                "wait",
                "set",
                "stop",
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
                "audit",
                "login",
                "schema",
                "completions",
                "version"
            ]
        );
    }

    #[test]
    fn common_flags_stand_before_and_behind_the_verb() {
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
        let Verb::Dev(dev) = arguments.verb else {
            panic!("not dev")
        };
        assert_eq!((dev.port_range.first, dev.port_range.last), (21000, 21099));
        assert_eq!(dev.listen, "127.0.0.1:7460");
    }

    #[test]
    fn nonsense_is_a_matter_of_usage() {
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
