//! The result of applying a log entry.

use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, MemberId, TokenId};
use kelson_model::request::Refusal;
use kelson_model::session::SessionEnd;
use kelson_model::text;
use kelson_scheduler_api::RefusalRow;
use serde::Deserialize;

/// The result of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Reply {
    /// The command was applied.
    Done {
        /// The entry's index.
        index: Index,
        /// The resulting generation, if an object changed.
        generation: Option<u64>,
    },
    /// An agent is attached under this id.
    Attached {
        /// The id.
        agent: AgentId,
        /// The entry that started this session.
        #[serde(default)]
        session: Index,
    },
    /// A member is admitted under this id.
    #[serde(skip)]
    Admitted {
        /// The id.
        member: MemberId,
    },
    /// The agent's session has ended or may not start. Nothing changed.
    SessionOver {
        /// The cause.
        end: SessionEnd,
        /// The cause as a message for users, with a hint.
        refusal: Refusal,
    },
    /// A turn was committed, except for the listed operations.
    Counted {
        /// The rejected operations.
        refusals: Vec<RefusalRow>,
        /// Whether any operation was accepted, other than reports to users.
        #[serde(default)]
        has_changed: bool,
    },
    /// A turn was aborted and changed nothing.
    Void {
        /// The cause.
        reason: String,
    },
    /// The command was rejected and changed nothing.
    Refused(Refusal),
    /// A token was created.
    #[serde(skip)]
    TokenCreated {
        /// Its id.
        token: TokenId,
    },
    /// A node has joined, now or earlier.
    #[serde(skip)]
    Joined {
        /// Its numeric ID.
        id: u64,
    },
    /// The replies to a batch of commands, in order.
    #[serde(skip)]
    Together(Vec<Reply>),
    /// Nothing changed, because the request was authorized under outdated rules.
    #[serde(skip)]
    RulesChanged,
}

impl Reply {
    /// The refusal, if the command was rejected.
    pub fn refused(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::Done { .. }
            | Self::Attached { .. }
            | Self::Admitted { .. }
            | Self::SessionOver { .. }
            | Self::Counted { .. }
            | Self::Void { .. }
            | Self::TokenCreated { .. }
            | Self::Joined { .. }
            | Self::Together(_)
            | Self::RulesChanged => None,
        }
    }
}

/// Creates a refusal, truncating its message and hint to the stored length.
pub(crate) fn refusal(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Refusal {
    Refusal {
        code: code.into(),
        message: text::message(&message.into()),
        hint: text::message(&hint.into()),
    }
}
