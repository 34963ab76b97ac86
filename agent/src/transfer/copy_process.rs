//! The mode `volume-copy`: one end of a moving volume's connection.
//!
//! It is a process of its own, because only a single thread can enter the user namespace in which a
//! rootless agent can read and set all owners. Orders come on standard input and reports go to
//! standard output, as lines of JSON. It exits as soon as its input ends.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use kelson_model::quantity::Bytes;
use kelson_model::volume_transfer::{TransferOrder, TransferReport};
use kelson_trust::PeerIdentity;
use kelson_volume_copy::{CopyError, Sender, receive};
use rustix::net::sockopt;

pub(super) const MODE: &str = "volume-copy";
/// The exit status after which another attempt can succeed.
pub(super) const INTERRUPTED: u8 = 75;
/// The data, and what the shim records and stages beside it.
const CONTENT: [&str; 4] = ["data", "contents.json", "copy", "seed"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a peer may leave data or keepalives unacknowledged.
const SILENCE_MILLIS: u32 = 30_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `volume-copy DIRECTORY [USER_NAMESPACE]`, if the arguments name that mode.
pub fn run_copy_mode(arguments: &[OsString]) -> Option<ExitCode> {
    let [mode, directory, namespace @ ..] = arguments else {
        return None;
    };
    let outcome = (mode == MODE).then(|| run(Path::new(directory), namespace.first()))?;
    Some(outcome.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::from(if matches!(error, CopyError::Connection(_)) {
                INTERRUPTED
            } else {
                1
            })
        },
        |()| ExitCode::SUCCESS,
    ))
}

fn report(report: &TransferReport) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(report)?)
}

fn read_orders() -> io::Result<Receiver<TransferOrder>> {
    let (sender, orders) = channel();
    std::thread::Builder::new().spawn(move || {
        let lines = io::stdin()
            .lines()
            .map_while(|it| serde_json::from_str(&it.ok()?).ok());
        lines.for_each(|it| drop(sender.send(it)));
        std::process::exit(INTERRUPTED.into())
    })?;
    Ok(orders)
}

fn run(directory: &Path, namespace: Option<&OsString>) -> Result<(), CopyError> {
    if let Some(path) = namespace {
        rustix::thread::move_into_link_name_space(File::open(path)?.as_fd(), None)?;
    }
    let (orders, identity) = (read_orders()?, PeerIdentity::generate()?);
    let listener = match orders.recv() {
        Ok(TransferOrder::Receive { host, ports, .. }) => {
            Some(listen(&host, &ports).map_err(CopyError::Connection)?)
        }
        _ => None,
    };
    let port = listener
        .as_ref()
        .map(TcpListener::local_addr)
        .transpose()?
        .map_or(0, |it| it.port());
    report(&TransferReport::Ready {
        certificate: identity.certificate(),
        port,
    })?;
    let Ok(TransferOrder::Pair {
        address,
        certificate,
    }) = orders.recv()
    else {
        return Err(CopyError::Protocol("no certificate"));
    };
    if let Some(listener) = listener {
        let stream = loop {
            // Anything may connect to a port that a task had before.
            if let Ok(stream) = secure(listener.accept()?.0, |it| identity.accept(it, &certificate))
            {
                break stream;
            }
        };
        drop(listener);
        return receive(stream, directory);
    }
    let stream = dial(&address).and_then(|it| secure(it, |it| identity.connect(it, &certificate)));
    let stream = stream.map_err(|error| {
        let (host, port) = address;
        CopyError::Connection(io::Error::other(format!(
            "{host}:{port}: {error}; nodes must reach each other's task ports"
        )))
    })?;
    let (mut sender, mut reported) = (
        Sender::connect(stream, directory, &CONTENT)?,
        Instant::now(),
    );
    while let Ok(TransferOrder::Pass { is_final }) = orders.recv() {
        let passed = sender.pass(is_final, &mut |it| {
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                // If the agent is gone, the end of the input stops this process.
                drop(report(&TransferReport::Progress(
                    Bytes(it.read.min(it.total)),
                    Bytes(it.total),
                )));
            }
        })?;
        report(&TransferReport::Progress(
            Bytes(passed.total),
            Bytes(passed.total),
        ))?;
        report(&TransferReport::Passed)?;
    }
    Err(CopyError::Protocol("an unexpected order"))
}

fn listen(host: &str, ports: &[u16]) -> io::Result<TcpListener> {
    let bind = |port: &u16| match TcpListener::bind((host, *port)) {
        // Behind NAT, the advertised address is not the node's own.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            TcpListener::bind((if host.contains(':') { "::" } else { "0.0.0.0" }, *port))
        }
        bound => bound,
    };
    ports
        .iter()
        .find_map(|it| bind(it).ok())
        .ok_or_else(|| io::Error::other(format!("no task port of {host} is free")))
}

fn dial(address: &(String, u16)) -> io::Result<TcpStream> {
    let mut outcome = Err(io::ErrorKind::HostUnreachable.into());
    for address in address.to_socket_addrs()? {
        outcome =
            outcome.or_else(|_: io::Error| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    outcome
}

/// Runs a handshake with a deadline. Afterwards a peer may be idle, but not unreachable.
fn secure<T>(
    socket: TcpStream,
    handshake: impl FnOnce(TcpStream) -> io::Result<T>,
) -> io::Result<T> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, CONNECT_TIMEOUT)?;
    sockopt::set_tcp_keepintvl(&socket, CONNECT_TIMEOUT)?;
    sockopt::set_tcp_user_timeout(&socket, SILENCE_MILLIS)?;
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let stream = handshake(socket.try_clone()?)?;
    socket.set_read_timeout(None)?;
    Ok(stream)
}
