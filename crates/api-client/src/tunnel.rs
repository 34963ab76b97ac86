//! The WebSocket of `exec` and `port-forward`.

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use kelson_model::tunnel::{Message, PROTOCOL};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message as Frame;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::api::{Client, target, user};
use crate::error::{ClientError, ErrorKind};
use crate::transport::{self, RESPONSE_TIMEOUT};

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The sending half of a tunnel.
pub struct TunnelSender(SplitSink<Socket, Frame>);

/// The receiving half of a tunnel.
pub struct TunnelReceiver(SplitStream<Socket>);

fn lost(error: impl std::fmt::Display) -> ClientError {
    ClientError::new(
        ErrorKind::Unavailable,
        format!("the connection to the kernel was lost: {error}"),
    )
}

impl Client {
    /// Opens a tunnel into a task. It is never retried, since a command must not run twice.
    ///
    /// # Errors
    /// No member can be reached, or the kernel refuses.
    pub async fn tunnel(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<(TunnelSender, TunnelReceiver), ClientError> {
        let address = self.address();
        let target = target(path, &[query, &[("actor", user().as_str())]].concat());
        let request = Request::builder()
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, generate_key())
            .header(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
        let response =
            transport::send_request(address, request, &target, None, RESPONSE_TIMEOUT).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(transport::refusal(
                address,
                &transport::read(address, response).await?,
            ));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(lost)?;
        let socket = Socket::from_raw_socket(TokioIo::new(upgraded), Role::Client, None);
        let (sink, source) = socket.await.split();
        Ok((TunnelSender(sink), TunnelReceiver(source)))
    }
}

impl TunnelSender {
    /// Sends a message. Returns `false` if the tunnel is closed; the receiver reports why.
    pub async fn send(&mut self, message: &Message) -> bool {
        self.0.send(Frame::binary(message.encode())).await.is_ok()
    }
}

impl TunnelReceiver {
    /// The next message of a known type, or `None` after a normal close.
    ///
    /// # Errors
    /// The connection was lost, or the kernel reports a failure.
    pub async fn receive(&mut self) -> Result<Option<Message>, ClientError> {
        while let Some(frame) = self.0.next().await {
            let message = match frame.map_err(lost)? {
                Frame::Binary(data) => Message::decode(&data),
                Frame::Close(_) => break,
                _ => None,
            };
            if let Some(Message::Failure(refusal)) = message {
                let error = ClientError::new(ErrorKind::Refused, refusal.message);
                return Err(error.with_code(refusal.code).with_hint(refusal.hint));
            }
            if message.is_some() {
                return Ok(message);
            }
        }
        Ok(None)
    }
}
