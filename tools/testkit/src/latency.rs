//! A loopback TCP relay that adds latency without limiting throughput.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::chaos::Dice;

/// Relays connections to `target` until this process exits, with a round trip drawn from
/// `round_trip_ms`. Returns the relay's `HOST:PORT`.
///
/// # Errors
/// No port is free.
pub fn relay(target: String, round_trip_ms: Range<u64>) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::spawn(move || {
        for (seed, client) in (0..).zip(listener.incoming().flatten()) {
            // The client learns of a failure from its closed connection.
            let _is_relayed = TcpStream::connect(&target).and_then(|server| {
                forward(&client, &server, round_trip_ms.clone(), 2 * seed)?;
                forward(&server, &client, round_trip_ms.clone(), 2 * seed + 1)
            });
        }
    });
    Ok(address)
}

fn forward(from: &TcpStream, to: &TcpStream, trip: Range<u64>, seed: u64) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    let (queue, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let (mut dice, mut buffer) = (Dice::new(seed), vec![0; 64 << 10]);
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let delay = Duration::from_millis(trip.start + dice.below(trip.end - trip.start)) / 2;
            let bytes = buffer.get(..length).unwrap_or_default().to_vec();
            if queue.send((Instant::now() + delay, bytes)).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    });
    Ok(())
}
