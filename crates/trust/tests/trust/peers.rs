//! Connections with one-time certificates.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;

use kelson_trust::PeerIdentity;

#[test]
fn only_the_holders_of_the_exchanged_certificates_connect() -> io::Result<()> {
    let (server, client, other) = (
        PeerIdentity::generate()?,
        PeerIdentity::generate()?,
        PeerIdentity::generate()?,
    );
    for (accepting, connecting, is_allowed) in [
        (&server, &client, true),
        (&other, &client, false),
        (&server, &other, false),
    ] {
        let ((near, far), mut received) = (UnixStream::pair()?, [0; 4]);
        let outcome = std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut stream = connecting.connect(near, &server.certificate())?;
                stream.write_all(b"data")?;
                stream.read(&mut [0])
            });
            accepting
                .accept(far, &client.certificate())?
                .read_exact(&mut received)
        });
        assert_eq!(
            (outcome.is_ok(), &received == b"data"),
            (is_allowed, is_allowed)
        );
    }
    Ok(())
}
