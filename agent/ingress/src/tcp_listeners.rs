//! Listens on the port of each TCP route.
//!
//! *Guarantees*: a port that cannot be bound is reported and retried, and affects no other.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::route::TcpRule;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::listener::{self, Mode};
use crate::shared::Shared;
use crate::workers::Workers;

const BIND_RETRY: Duration = Duration::from_secs(1);
const BACKLOG: u32 = 4096;

/// Keeps a listener for each TCP route of the table, until it is dropped.
pub(crate) async fn listen(
    ip: IpAddr,
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    draining: watch::Receiver<bool>,
) {
    let (mut accepting, mut changes) = (BTreeMap::new(), shared.tcp.table_changed.subscribe());
    loop {
        update(&mut accepting, ip, &shared, &workers, &draining);
        let _is_due = timeout(BIND_RETRY, changes.changed()).await;
    }
}

fn update(
    accepting: &mut BTreeMap<u16, JoinSet<()>>,
    ip: IpAddr,
    shared: &Arc<Shared>,
    workers: &Arc<Workers>,
    draining: &watch::Receiver<bool>,
) {
    let (table, mut sockets) = (shared.table.load(), shared.tcp.lock());
    let mut inherited = std::mem::take(&mut sockets.inherited);
    accepting.retain(|port, _| table.tcp.contains_key(port));
    sockets.bound.retain(|it| it.strong_count() > 0);
    sockets.problems.clear();
    for &port in table.tcp.keys() {
        let task = accepting.entry(port).or_default();
        if !task.is_empty() {
            continue;
        }
        match inherited
            .remove(&port)
            .map_or_else(|| bind(SocketAddr::new(ip, port)), TcpListener::from_std)
            .map(Arc::new)
        {
            Ok(socket) => {
                sockets.bound.push(Arc::downgrade(&socket));
                task.spawn(listener::accept(
                    socket,
                    Mode::Tcp(port),
                    Arc::clone(shared),
                    Arc::clone(workers),
                    draining.clone(),
                ));
            }
            Err(error) => sockets
                .problems
                .push(format!("{} {error}", TcpRule::listen_problem(port))),
        }
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
