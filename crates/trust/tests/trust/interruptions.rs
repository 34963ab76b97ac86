//! An interrupted handshake means "unavailable"; only a rejection means "untrusted".

use std::time::Duration;

use kelson_trust::{DialError, Dialer};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::stage::{Stage, authority, client};

/// Dials a server that reads the ClientHello, sends `reply`, and closes or resets.
async fn interrupted(reply: &[u8], resets: bool) -> DialError {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = listener.local_addr().unwrap().to_string().parse().unwrap();
    let dialer = Dialer::secure(addresses, client(&authority(), None));
    let serving = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 3]).await.unwrap();
        let mut hello = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut hello).await.unwrap();
        stream.write_all(reply).await.unwrap();
        let linger = resets.then_some(Duration::ZERO);
        SockRef::from(&stream).set_linger(linger).unwrap();
    };
    let (connected, ()) = tokio::join!(dialer.connect(), serving);
    let second = listener.into_std().unwrap().accept();
    assert!(second.is_err(), "no fallback to plain text");
    connected.unwrap_err()
}

#[tokio::test]
async fn a_handshake_that_is_closed_or_reset_means_unavailable() {
    let half_a_record = [22, 3, 3, 0, 90, 2];
    let close_notify = [21, 3, 3, 0, 2, 1, 0];
    for reply in [&[][..], &half_a_record, &close_notify] {
        for resets in [false, true] {
            let error = interrupted(reply, resets).await;
            assert!(!error.is_trust_failure(), "{reply:?}, {resets}: {error}");
        }
    }
}

#[tokio::test]
async fn a_rejected_certificate_means_untrusted() {
    let stage = Stage::of(&authority()).await;
    let dialer = Dialer::secure(stage.address.clone().into(), client(&authority(), None));
    assert!(dialer.connect().await.unwrap_err().is_trust_failure());
}
