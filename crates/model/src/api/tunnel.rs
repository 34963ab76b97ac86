//! The messages of `exec` and `port-forward`, which pass unchanged between a client's WebSocket
//! and an agent. The first byte of a message is its type.

use crate::request::Refusal;

/// The WebSocket subprotocol.
pub const PROTOCOL: &str = "kelson.v1";
/// Precedes a token that is offered as a subprotocol, since browsers cannot set headers.
pub const BEARER_PREFIX: &str = "kelson.bearer.";
/// The most data in one message, in bytes.
pub const MAX_DATA: usize = (32 << 10) - 1;

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Data for the command's stdin, or for the port. Empty: end of file.
    Input(Vec<u8>),
    /// Data from the command's stdout or terminal, or from the port. Empty: end of file.
    Output(Vec<u8>),
    /// Data from the command's stderr. Empty: end of file.
    ErrorOutput(Vec<u8>),
    /// The command's exit status, or 128 plus the signal that killed it.
    Exit(u8),
    /// The terminal's new size.
    Resize {
        /// Its width in characters.
        columns: u16,
        /// Its height in lines.
        rows: u16,
    },
    /// Why the tunnel failed; the last message.
    Failure(Refusal),
}

impl Message {
    /// Encodes it.
    pub fn encode(&self) -> Vec<u8> {
        let typed = |kind: u8, body: &[u8]| [&[kind], body].concat();
        match self {
            Self::Input(data) => typed(0, data),
            Self::Output(data) => typed(1, data),
            Self::ErrorOutput(data) => typed(2, data),
            Self::Exit(status) => typed(3, &[*status]),
            Self::Resize { columns, rows } => {
                typed(4, &[columns.to_be_bytes(), rows.to_be_bytes()].concat())
            }
            Self::Failure(refusal) => typed(5, &serde_json::to_vec(refusal).unwrap_or_default()),
        }
    }

    /// Decodes a message; `None` if it is malformed or of an unknown type.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(match bytes {
            [0, data @ ..] => Self::Input(data.to_vec()),
            [1, data @ ..] => Self::Output(data.to_vec()),
            [2, data @ ..] => Self::ErrorOutput(data.to_vec()),
            [3, status] => Self::Exit(*status),
            [4, a, b, c, d] => Self::Resize {
                columns: u16::from_be_bytes([*a, *b]),
                rows: u16::from_be_bytes([*c, *d]),
            },
            [5, json @ ..] => Self::Failure(serde_json::from_slice(json).ok()?),
            _ => return None,
        })
    }
}
