//! `kelson agent`: an agent as a process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kelson_agent::{AgentConfig, AgentError, KeptOutputs, ShutdownMode, run_agent};
use kelson_client::parse_addresses;
use kelson_model::agent::{PortRange, check_devices};
use kelson_model::cluster::{PROGRAM, ReplacementOrder};
use kelson_model::id::Index;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Amount;
use kelson_node::renewal::{Certifier, Renewal};
use kelson_node::upgrade::{Cue, Replacing, Running};
use kelson_trust::{ClientTls, Dialer, Protocol, TrustFolder};
use tokio::sync::watch;

use super::ending::{Ending, Endings};
use super::joining::{Invitation, join_as_agent};
use super::log;
use super::loopback::ensure_loopback;
use super::ranges::{DEFAULT, parse_range};
use super::supplies::{parse_devices, parse_resource};
use crate::commands::security::login::parse_token;
use crate::exit::{Exit, Failure};

/// Where the kernel is when nobody says otherwise.
const KERNEL: &str = "127.0.0.1:7460";

/// What may be typed behind `agent`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Agent {
    #[command(subcommand)]
    verb: Option<AgentVerb>,
    #[command(flatten)]
    run: Option<Run>,
}

/// What makes an agent, before running it.
#[derive(Debug, Subcommand)]
enum AgentVerb {
    /// Join a cluster with a token and run the agent
    Join(Join),
}

/// What may be typed behind `agent join`.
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

/// What may be typed to run an agent.
#[derive(Debug, Args)]
struct Run {
    /// Directory for persistent state
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
    /// Comma-separated member addresses [default: the joined cluster, then `KELSON_ADDR`, then
    /// 127.0.0.1:7460]
    // `kernel_of` reads the variable: clap would take it for a word typed behind `agent`,
    // and ask for the others where `agent join` follows.
    #[arg(long, value_name = "ADDRESS")]
    kernel: Option<String>,
    /// Node name [default: the host name]
    #[arg(long)]
    name: Option<String>,
    /// Address that tasks bind to and advertise
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS")]
    address: String,
    /// CPUs to offer [default: all]
    #[arg(long)]
    cpus: Option<MilliCpus>,
    /// Memory to offer [default: the cgroup limit, less a 1/16 reserve of at most 1 GiB]
    #[arg(long)]
    memory: Option<Bytes>,
    /// Disk to offer [default: the data file system's size, less a 1/16 reserve of at most 8 GiB]
    #[arg(long)]
    disk: Option<Bytes>,
    /// Custom resources, such as tapes=2; gpus=0 disables GPU detection
    #[arg(long = "resource", value_parser = parse_resource, value_name = "NAME=AMOUNT")]
    resources: Vec<(String, Amount)>,
    /// Device IDs to offer, such as gpus=0,1 [default: detected NVIDIA GPUs]
    #[arg(long = "device", value_parser = parse_devices, value_name = "NAME=ID,ID")]
    devices: Vec<(String, Vec<String>)>,
    /// Port range for tasks
    #[arg(long, default_value = DEFAULT, value_parser = parse_range, value_name = "FIRST-LAST")]
    port_range: PortRange,
    /// Placement attribute: NAME=VALUE
    #[arg(long = "attribute", value_parser = parse_attribute, value_name = "NAME=VALUE")]
    attributes: Vec<(String, String)>,
    /// Number of finished tasks per slot whose logs are retained
    #[arg(long, default_value_t = KeptOutputs::default().tasks, value_name = "TASKS")]
    kept_outputs: u32,
    /// Maximum total size of finished tasks' logs
    #[arg(long, default_value_t = Bytes(KeptOutputs::default().bytes), value_name = "BYTES")]
    kept_output_bytes: Bytes,
    /// Stop tasks on a shutdown signal or when the cluster is gone, instead of leaving them for the
    /// next agent to adopt
    #[arg(long)]
    stop_tasks: bool,
    /// Exit when stdin closes, leaving tasks running
    #[arg(long, hide = true)]
    supervised: bool,
}

fn parse_attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write NAME=VALUE".to_owned()),
    }
}

/// The way to the kernel: over TLS where this data directory belongs to a cluster of several
/// machines, else in plain on this machine alone; and what keeps its certificate new, which hears
/// from `authorities` of other CAs.
fn kernel_of(
    data_dir: &Path,
    given: Option<&str>,
    authorities: &watch::Sender<Index>,
) -> Result<(Dialer, Option<Renewal>)> {
    let given = given.filter(|text| !text.is_empty());
    let given = given.map(parse_addresses).transpose()?;
    let folder = TrustFolder::of(data_dir);
    let Some((identity, bundle)) = folder.load()? else {
        let addresses = match given {
            Some(addresses) => addresses,
            None => {
                let told = std::env::var("KELSON_ADDR").ok();
                let told = told.filter(|address| !address.is_empty());
                parse_addresses(told.as_deref().unwrap_or(KERNEL))?
            }
        };
        for address in addresses.iter() {
            ensure_loopback(address.authority())?;
        }
        return Ok((Dialer::plain(addresses), None));
    };
    let addresses = match given {
        Some(addresses) => addresses,
        None => folder.addresses()?,
    };
    // The certificate says which agent this is, also where the machine was cut off as it joined.
    let known = &identity.certified().identity;
    kelson_agent::keep_id(data_dir, known.name.parse()?, &known.cluster).map_err(failure)?;
    let addresses = addresses.for_name(&known.name);
    let client = ClientTls::new(&bundle, Some(&identity), Protocol::Http2)?;
    let kernel = Dialer::secure(addresses, client.clone());
    let renewal = Renewal {
        folder,
        certifier: Certifier::Members,
        // The same one: its session learns where members are.
        kernel: kernel.clone(),
        server: None,
        client,
        authorities: authorities.subscribe(),
    };
    Ok((kernel, Some(renewal)))
}

/// Joins a cluster, unless this data directory belongs to one already.
async fn join(join: &Join) -> Result<()> {
    let token = parse_token(&join.token)?;
    let data_dir = &join.run.data_dir;
    let directory = kelson_agent::directory_name(data_dir).map_err(failure)?;
    let name = join
        .run
        .name
        .clone()
        .unwrap_or_else(kelson_agent::host_name);
    let invitation = Invitation {
        addresses: &join.member,
        token: &token,
        takes_over: join.take_over,
    };
    join_as_agent(data_dir, &invitation, name, directory).await
}

pub(crate) async fn run(arguments: Agent) -> Result<Exit> {
    // What somebody left open for all children is not for tasks.
    kelson_agent::keep_descriptors();
    log::start()?;
    match (arguments.verb, arguments.run) {
        (Some(AgentVerb::Join(invited)), _) => {
            join(&invited).await?;
            go(invited.run).await
        }
        (None, Some(run)) => go(run).await,
        (None, None) => Err(Failure::usage("which data directory? say --data-dir FOLDER").into()),
    }
}

async fn go(arguments: Run) -> Result<Exit> {
    let running = Running::enter(&arguments.data_dir)?;
    running.leave(go_as(&running, arguments).await)?;
    Ok(Exit::Done)
}

/// Runs the agent until it is to end, or to become the program of an order.
async fn go_as(running: &Running, arguments: Run) -> Result<Option<ReplacementOrder>> {
    let mut endings = Endings::watch(arguments.supervised)?;
    let authorities = watch::Sender::new(Index(0));
    let given = arguments.kernel.as_deref();
    let (kernel, renewal) = kernel_of(&arguments.data_dir, given, &authorities)?;
    std::fs::create_dir_all(&arguments.data_dir)
        .with_context(|| format!("cannot make {}", arguments.data_dir.display()))?;
    let replacing = Replacing::new(running, &arguments.data_dir, &kernel)?;
    let mut config = AgentConfig::new(arguments.data_dir, kernel);
    if let Some(name) = arguments.name {
        config.name = name;
    }
    config.address = arguments.address;
    config.cpus = arguments.cpus;
    config.memory = arguments.memory;
    config.disk = arguments.disk;
    config.others = arguments.resources.into_iter().collect();
    for (name, ids) in arguments.devices {
        config.devices.entry(name).or_default().extend(ids);
    }
    check_devices(&config.devices).map_err(Failure::usage)?;
    config.ports = arguments.port_range;
    config.attributes = arguments.attributes.into_iter().collect::<BTreeMap<_, _>>();
    let own = replacing.as_ref().map(|it| it.own.to_string());
    config
        .attributes
        .extend(own.map(|own| (PROGRAM.to_owned(), own)));
    config.kept_outputs = KeptOutputs {
        tasks: arguments.kept_outputs,
        bytes: arguments.kept_output_bytes.0,
    };
    config.version = kelson_kernel::version().to_owned();
    config.authorities = authorities;
    let at_signal = if arguments.stop_tasks {
        ShutdownMode::StopTasks
    } else {
        ShutdownMode::LeaveTasks
    };
    config.dismissed = at_signal;
    let cue = Cue::Agent(config.replace.subscribe());
    let mut next = None;
    let shutdown = async {
        tokio::select! {
            ending = endings.next() => match ending {
                Ending::Signal => at_signal,
                Ending::Orphaned => ShutdownMode::LeaveTasks,
            },
            order = Replacing::run(replacing, cue) => {
                next = Some(order);
                ShutdownMode::LeaveTasks
            }
        }
    };
    let renewing = renewal.map(|renewal| tokio::spawn(renewal.run()));
    let ended = run_agent(config, shutdown).await;
    if let Some(renewing) = renewing {
        renewing.abort();
    }
    let next = next.filter(|_| !endings.has_come());
    ended.map(|()| next).map_err(failure)
}

/// How an error of the agent ends this process.
fn failure(error: AgentError) -> anyhow::Error {
    if let AgentError::Dismissed { .. } | AgentError::OtherMachine { .. } = error {
        return Failure::new(Exit::Refused, error.to_string()).into();
    }
    error.into()
}
