//! The other end of a client connection.

use std::net::SocketAddr;

use http::HeaderValue;

pub(crate) struct Peer {
    /// Like `local`, from the PROXY protocol header if there is one.
    pub(crate) remote: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The IP address of `remote`.
    pub(crate) address: HeaderValue,
    /// Whether it should have sent that header. It may then only check the health path.
    pub(crate) lacks_proxy_header: bool,
    pub(crate) is_tls: bool,
    pub(crate) is_trusted: bool,
    /// The only host that it may request, because another cluster has admitted it to that one.
    pub(crate) moved_host: Option<String>,
}
