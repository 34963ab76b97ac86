//! `kelson agent`: joins a cluster and runs the agent process.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kelson_agent::{AgentConfig, AgentError, ShutdownMode, run_agent};
use kelson_api_client::parse_addresses;
use kelson_model::cluster::{BINARY_DIGEST_ATTRIBUTE, NEWER_BINARY_ATTRIBUTE, ReplacementOrder};
use kelson_model::id::Index;
use kelson_trust::{ClientTls, Dialer, Protocol, TrustDirectory};
use tokio::sync::watch;

use super::agent_settings::Settings;
use super::joining::{JoinOptions, join_as_agent};
use super::loopback::ensure_loopback;
use super::shutdown::{ShutdownReason, ShutdownSignals};
use super::{host_address, log, saved_flags};
use crate::commands::security::login::parse_token;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::{CertificateIssuer, CertificateRenewal};
use crate::node_lifecycle::upgrade::{RunningBinary, UpgradeTrigger, Upgrader};

/// The default kernel address.
const DEFAULT_KERNEL_ADDRESS: &str = "127.0.0.1:7460";

/// The arguments of `agent`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Agent {
    #[command(subcommand)]
    verb: Option<AgentAction>,
    #[command(flatten)]
    run: Option<Run>,
}

/// What makes an agent, before running it.
#[derive(Debug, Subcommand)]
enum AgentAction {
    /// Join a cluster with a token and run the agent
    ///
    /// The token is needed only once. It exits with 5 for an invalid token, or for the data
    /// directory of another cluster or node.
    Join(Join),
}

/// The arguments of `agent join`.
#[derive(Debug, Args)]
struct Join {
    /// Comma-separated member addresses
    #[arg(value_name = "ADDRESS")]
    member: String,
    /// Token from `kelson token create --role agent`
    #[arg(
        long,
        env = "KELSON_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    token: String,
    /// Leave the current cluster permanently; tasks keep running, even if unknown to the new
    /// cluster
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    run: Run,
}

/// The flags of a running agent.
#[derive(Debug, Args)]
// clap leaves the group of a struct with a flattened field empty; `Option<Run>` needs a member.
#[group(args = ["data_dir"])]
struct Run {
    /// Directory for the agent's identity, task data, logs and volumes; never copy it to another
    /// node
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
    /// Comma-separated member addresses [default: the joined cluster, then `KELSON_ADDR`, then
    /// 127.0.0.1:7460]
    // `kernel_dialer` reads the variable. clap would treat it as an argument of `agent`, and then
    // demand the required ones even for `agent join`.
    #[arg(long, value_name = "ADDRESS")]
    kernel: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Sandbox of processes that do not set `run.sandbox` [default: isolated once the agent has
    /// joined a cluster, otherwise none]
    #[arg(
        long,
        env = "KELSON_DEFAULT_SANDBOX",
        hide_env_values = true,
        value_parser = ["none", "isolated"],
        value_name = "LEVEL"
    )]
    default_sandbox: Option<String>,
    /// Limit the tasks of a root agent to this user's access to the node [default:
    /// `KELSON_TASK_USER`, then no limit]
    #[arg(long, value_name = "USER")]
    task_user: Option<String>,
    /// Remembered flags to return to their defaults, such as attribute,cpus
    #[arg(long, value_delimiter = ',', value_name = "FLAG")]
    unset: Vec<String>,
    /// Use defaults for omitted flags, instead of their values from the last start
    #[arg(long)]
    reset_settings: bool,
    /// Leave tasks running on a shutdown signal (the default, unless the agent is ephemeral)
    #[arg(long, conflicts_with = "stop_tasks")]
    keep_tasks: bool,
    /// Stop tasks on a shutdown signal or when the cluster is gone, instead of leaving them for the
    /// next agent to adopt
    #[arg(long)]
    stop_tasks: bool,
    /// Exit when stdin closes, leaving tasks running
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Run {
    /// The given flags over the remembered ones. `kelson dev` always passes all of its own.
    fn settings(&self) -> Result<Settings> {
        match self.reset_settings || self.supervised {
            true => Ok(self.settings.clone()),
            false => self.settings.clone().or_saved(&self.data_dir, &self.unset),
        }
    }
}

/// Returns the dialer for the kernel: TLS if the data directory has joined a multi-node cluster,
/// otherwise plaintext on loopback. With TLS, also returns the certificate renewal, which learns of
/// CA changes from `authorities`.
fn kernel_dialer(
    data_dir: &Path,
    given: Option<&str>,
    authorities: &watch::Sender<Index>,
) -> Result<(Dialer, Option<CertificateRenewal>)> {
    let given = given.filter(|text| !text.is_empty());
    let given = given.map(parse_addresses).transpose()?;
    let trust_directory = TrustDirectory::new(data_dir);
    let Some((identity, bundle)) = trust_directory.load()? else {
        let addresses = match given {
            Some(addresses) => addresses,
            None => {
                let from_env = std::env::var("KELSON_ADDR").ok();
                let from_env = from_env.filter(|address| !address.is_empty());
                parse_addresses(from_env.as_deref().unwrap_or(DEFAULT_KERNEL_ADDRESS))?
            }
        };
        for address in addresses.iter() {
            ensure_loopback(address.authority())?;
        }
        return Ok((Dialer::plain(addresses), None));
    };

    // The certificate determines the agent's ID, even if the join was interrupted.
    let known = &identity.info().identity;
    kelson_agent::save_agent_id(data_dir, known.name.parse()?, &known.cluster).map_err(failure)?;
    let addresses = match (
        given.map(|it| it.for_name(&known.name)),
        trust_directory.addresses(),
    ) {
        // The members in a unit file's flag may all have been replaced.
        (Some(given), Ok(learned)) => given.and(&learned),
        (Some(given), Err(_)) => given,
        (None, learned) => learned?.for_name(&known.name),
    };
    let client = ClientTls::new(&bundle, Some(&identity), Protocol::Http2)?;
    let kernel = Dialer::secure(addresses, client.clone());
    kernel.raise_epoch(trust_directory.epoch()?);
    let renewal = CertificateRenewal {
        directory: trust_directory,
        issuer: CertificateIssuer::Members,
        // Share the dialer, because the session updates its member addresses.
        kernel: kernel.clone(),
        server: None,
        client,
        ca_changes: authorities.subscribe(),
    };
    Ok((kernel, Some(renewal)))
}

/// Joins a cluster, unless this data directory belongs to one already.
async fn join(join: &Join) -> Result<()> {
    let token = parse_token(&join.token)?;
    let data_dir = &join.run.data_dir;
    let directory = kelson_agent::directory_token(data_dir).map_err(failure)?;
    let settings = join.run.settings()?;
    let mut detected = None;
    if settings.address.is_none() && !TrustDirectory::new(data_dir).identity_file().exists() {
        let address = host_address::towards(&parse_addresses(&join.member)?)?;
        if !address.is_loopback() {
            tracing::info!(%address, "detected the address for tasks; --address overrides it");
            detected = Some(Settings::with_address(address.to_string()).or_saved(data_dir, &[])?);
        }
    }
    let name = settings.name.unwrap_or_else(kelson_agent::host_name);
    let options = JoinOptions {
        addresses: &join.member,
        token: &token,
        takes_over: join.take_over,
    };
    join_as_agent(data_dir, &options, name, directory, detected.as_ref()).await
}

pub(crate) async fn run(arguments: Agent) -> Result<Exit> {
    // Tasks must not inherit stray file descriptors.
    kelson_agent::set_descriptors_cloexec();
    log::start()?;
    match (arguments.verb, arguments.run) {
        (Some(AgentAction::Join(join_arguments)), _) => {
            join(&join_arguments).await?;
            start(join_arguments.run).await
        }
        (None, Some(run)) => start(run).await,
        (None, None) => Err(Failure::usage("no data directory; pass --data-dir FOLDER").into()),
    }
}

async fn start(arguments: Run) -> Result<Exit> {
    let running = RunningBinary::enter(&arguments.data_dir)?;
    running.leave(serve(&running, arguments).await)?;
    Ok(Exit::Success)
}

/// Runs the agent until it shuts down or is ordered to replace its binary.
async fn serve(running: &RunningBinary, arguments: Run) -> Result<Option<ReplacementOrder>> {
    let mut signals = ShutdownSignals::watch(arguments.supervised)?.with_restart()?;
    let authorities = watch::Sender::new(Index(0));
    let given = arguments.kernel.as_deref();
    let (kernel, renewal) = kernel_dialer(&arguments.data_dir, given, &authorities)?;
    std::fs::create_dir_all(&arguments.data_dir)
        .with_context(|| format!("cannot create {}", arguments.data_dir.display()))?;
    let replacing = Upgrader::new(running, &arguments.data_dir, &kernel)?;
    let settings = arguments.settings()?;
    let mut config = AgentConfig::new(arguments.data_dir.clone(), kernel);
    settings.clone().apply(&mut config)?;
    config.isolates_by_default = match arguments.default_sandbox.as_deref() {
        Some(level) => level == "isolated",
        // Only an agent that has joined a cluster has a certificate to renew.
        None => renewal.is_some(),
    };
    let task_user = arguments
        .task_user
        .clone()
        .or_else(|| std::env::var("KELSON_TASK_USER").ok());
    if let Some(name) = task_user.filter(|it| !it.is_empty()) {
        let invalid = |why| Failure::usage(format!("cannot use --task-user \"{name}\": {why}"));
        config.task_user = kelson_agent::resolve_task_user(&name).map_err(invalid)?;
    }
    config.requires_listeners |= arguments.supervised;
    let own = replacing.as_ref().map(|it| it.current_digest.to_string());
    config
        .attributes
        .extend(own.map(|own| (BINARY_DIGEST_ATTRIBUTE.to_owned(), own)));
    let newer = replacing.as_ref().and_then(|it| it.newer.clone());
    config
        .attributes
        .extend(newer.map(|it| (NEWER_BINARY_ATTRIBUTE.to_owned(), it.version)));
    config.version = kelson_kernel::version().to_owned();
    config.ca_updates = authorities;
    let on_signal = if arguments.stop_tasks && !arguments.keep_tasks {
        ShutdownMode::StopTasks
    } else {
        ShutdownMode::LeaveTasks
    };
    config.on_rejection = on_signal;
    let cue = UpgradeTrigger::Agent(config.upgrade_requested.subscribe());
    let departure = config.departure.clone();
    let drain_timeout = settings.drain_timeout().filter(|_| !arguments.keep_tasks);
    let (mut next, mut is_departing) = (None, false);
    let shutdown = async {
        // First polled once the agent has started, so a refused start changes nothing.
        if let Err(error) = saved_flags::save(&arguments.data_dir, &settings) {
            tracing::warn!(%error, "cannot save the settings; pass all flags at the next start");
        }
        let reason = tokio::select! {
            reason = signals.next() => reason,
            order = Upgrader::run(replacing, cue) => {
                next = Some(order);
                return ShutdownMode::LeaveTasks;
            }
        };
        match (reason, drain_timeout) {
            (ShutdownReason::Signal, Some(timeout)) => {
                is_departing = true;
                tokio::select! {
                    // The first poll announces the departure.
                    biased;
                    () = departure.drain(timeout) => {}
                    _ = signals.next() => {}
                }
                ShutdownMode::StopTasks
            }
            (ShutdownReason::Signal | ShutdownReason::Restart, _) => on_signal,
            (ShutdownReason::Orphaned, _) => ShutdownMode::LeaveTasks,
        }
    };
    let renewing = renewal.map(|renewal| tokio::spawn(renewal.run()));
    let ended = run_agent(config, shutdown).await;
    if let Some(renewing) = renewing {
        renewing.abort();
    }
    if let Err(reason @ AgentError::NewEpoch(_)) = &ended {
        tracing::info!("{reason}");
        return if is_departing || signals.is_pending() {
            Ok(None)
        } else {
            Err(running.restart())
        };
    }
    let next = next.filter(|_| !signals.is_pending());
    ended.map(|()| next).map_err(failure)
}

/// Maps an agent error to its exit code.
fn failure(error: AgentError) -> anyhow::Error {
    if let AgentError::Rejected { .. } | AgentError::OtherMachine { .. } = error {
        return Failure::new(Exit::Refused, error.to_string()).into();
    }
    error.into()
}
