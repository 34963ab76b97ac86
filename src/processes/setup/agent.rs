//! Sets up the node's agent.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt as _;

use anyhow::{Context as _, Result};
use clap::{Args as _, Command, FromArgMatches as _};
use kelson_agent::{AgentConfig, lease_expiry};
use kelson_model::access::Role;
use kelson_trust::Dialer;

use super::command::{Node, Setup};
use super::preflight;
use super::retry::{Deadline, pending};
use super::unit::{Unit, drop_in, write_drop_in};
use crate::exit::Failure;
use crate::output::eprint_line;
use crate::processes::agent_settings::Settings;
use crate::processes::directory_owner::as_owner;
use crate::processes::joining::{JoinOptions, has_joined, join_as_agent};
use crate::processes::saved_flags;
use crate::runtime::block_on;

const UNIT: Unit = Unit::Agent;
/// The packaged units stay unprivileged, so that an upgrade changes no existing agent's user.
const ROOT_DROP_IN: &str = "10-root.conf";
const ROOT_SETTINGS: [(&str, &str); 2] = [
    (
        "kelson-agent",
        "[Service]\nUser=root\nEnvironment=KELSON_TASK_USER=kelson-agent\n",
    ),
    (
        "kelson-agent-tasks",
        "[Service]\nUser=root\nExecStartPre=\n",
    ),
];

/// Parses and validates the agent's flags.
pub(super) fn given_settings(arguments: &Setup) -> Result<Settings> {
    let command = Settings::augment_args(Command::new("kelson setup --").no_binary_name(true));
    let mut given = Settings::from_arg_matches(&command.get_matches_from(&arguments.agent_flags))?;
    given.name = given.name.or(arguments.name.clone());
    given.address = given.address.or(arguments.address.map(|it| it.to_string()));
    given.ephemeral |= arguments.ephemeral;
    let unused = Dialer::plain(kelson_api_client::DEFAULT_ADDRESS.parse()?);
    given
        .clone()
        .apply(&mut AgentConfig::new(UNIT.data_dir(), unused))?;
    Ok(given)
}

/// Joins unless the agent has, saves its flags, and waits until the kernel renews its lease.
pub(super) fn set_up(
    arguments: &Setup,
    given: Settings,
    join: Option<&JoinOptions<'_>>,
    deadline: Deadline,
) -> Result<Node> {
    let data_dir = UNIT.data_dir();
    let join = match join {
        Some(join) if !has_joined(&data_dir, join, Role::Agent)? => Some(join),
        _ => None,
    };
    let saved = Settings::default().or_saved(&data_dir, &[])?;
    if let Some(Ok(address)) = given.address.as_deref().map(str::parse::<IpAddr>) {
        preflight::ensure_bindable((address, 0).into())?;
    }
    let mut settings = given.clone().or_saved(&data_dir, &[])?;
    let is_new = !UNIT.has_identity() && !data_dir.join("tasks").exists();
    if is_new {
        if given.address.is_none() {
            settings.address = Some(deadline.retry(|| arguments.own_address(join))?.to_string());
        }
        select_user(arguments.rootless)?;
    } else if arguments.rootless && data_dir.metadata()?.uid() == 0 {
        let failure = Failure::usage("this agent has joined as root, and keeps its user");
        return Err(failure
            .with_hint("omit --rootless, or join with an empty data directory")
            .into());
    }
    ensure_listeners(&given, &saved)?;
    if is_new {
        preflight::ensure_sandbox()?;
    }
    let address = settings
        .address
        .clone()
        .unwrap_or_else(|| "127.0.0.1".to_owned());
    if join.is_some() || settings != saved {
        // Its tasks keep running. An ephemeral agent would drain unless it is told of the restart.
        if saved.drain_timeout().is_some() && UNIT.is_active()? {
            UNIT.systemctl(&["kill", "--kill-who=main", "--signal=SIGUSR1"])?;
        }
        UNIT.systemctl(&["stop"])?;
    }
    if let Some(join) = join {
        eprint_line(&format!("joining as an agent at {address}"));
        let name = settings
            .name
            .clone()
            .unwrap_or_else(kelson_agent::host_name);
        deadline.retry(|| {
            as_owner(&data_dir, || {
                let directory = kelson_agent::directory_token(&data_dir)?;
                block_on(join_as_agent(
                    &data_dir,
                    join,
                    name.clone(),
                    directory,
                    Some(&settings),
                ))
            })
        })?;
    } else if settings != saved {
        as_owner(&data_dir, || Ok(saved_flags::save(&data_dir, &settings)?))?;
    }
    let previous = lease_expiry(&data_dir);
    UNIT.enable()?;
    UNIT.wait_until(deadline, || match lease_expiry(&data_dir) > previous {
        true => Ok(()),
        false => Err(pending(
            "the kernel has not confirmed the agent's heartbeat",
        )),
    })?;
    let (certificate, _) = UNIT
        .trust()
        .load()?
        .context("the agent's certificate is missing")?;
    Ok(Node {
        id: certificate.info().identity.name.clone(),
        address,
    })
}

/// The agent starts even if a saved listen address is unusable, so new ones are checked first, with
/// its privileges. Its proxy may hold the saved ports.
fn ensure_listeners(given: &Settings, saved: &Settings) -> Result<()> {
    let held = saved.listeners().unwrap_or_default();
    let mut new = given.listeners()?;
    new.retain(|address| held.iter().all(|it| it.port() != address.port()));
    let bind_all = || new.iter().copied().try_for_each(ensure_listener);
    let capabilities = UNIT.systemctl(&["show", "--property=AmbientCapabilities"])?;
    match capabilities.contains("cap_net_bind_service") {
        true => bind_all(),
        false => as_owner(&UNIT.data_dir(), bind_all),
    }
}

fn ensure_listener(address: SocketAddr) -> Result<()> {
    TcpListener::bind(address).map(drop).map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::PermissionDenied => {
                "use a higher port, or lower net.ipv4.ip_unprivileged_port_start"
            }
            _ => "free the port, or change the flag after --",
        };
        Failure::usage(format!("the agent cannot listen at {address}: {error}"))
            .with_hint(hint)
            .into()
    })
}

fn select_user(is_rootless: bool) -> Result<()> {
    for (unit, settings) in ROOT_SETTINGS {
        let file = drop_in(unit, ROOT_DROP_IN);
        if !is_rootless {
            write_drop_in(unit, ROOT_DROP_IN, settings)?;
        } else if file.exists() {
            std::fs::remove_file(file)?;
        }
    }
    preflight::give_directory(UNIT, if is_rootless { "kelson-agent" } else { "root" })
}
