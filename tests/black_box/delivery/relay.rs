//! Makes a server of the test reachable at a host's own loopback address.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use anyhow::Result;
use kelson_testkit::containers::{LanHost, in_network};

/// Forwards a loopback port of `host` to `server` until the test ends, and returns its address.
pub(super) fn relay(host: LanHost, server: SocketAddr) -> Result<SocketAddr> {
    let bind = || Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
    let listener = in_network(&host.namespace(), bind)?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming() {
            if let Err(error) = client.and_then(|it| connect(it, server)) {
                eprintln!("cannot relay to {server}: {error}");
            }
        }
    });
    Ok(address)
}

fn connect(client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        // The other end sees a failed copy as a closed connection.
        thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
    }
    Ok(())
}
