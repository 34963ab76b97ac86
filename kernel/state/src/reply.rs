//! Replies: what an entry came to.

use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, MemberId, TokenId};
use kelson_model::request::Refusal;
use kelson_model::session::SessionEnd;
use kelson_model::text;
use kelson_scheduler_api::RefusalRow;
use serde::Deserialize;

/// What an entry came to.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Reply {
    /// It is done.
    Done {
        /// The entry that did it.
        index: Index,
        /// The generation that came of it, where an object changed.
        generation: Option<u64>,
    },
    /// An agent is attached under this id.
    Attached {
        /// The id.
        agent: AgentId,
        /// The entry that began this session of it.
        #[serde(default)]
        session: Index,
    },
    /// A member is admitted under this id.
    #[serde(skip)]
    Admitted {
        /// The id.
        member: MemberId,
    },
    /// The session of an agent has ended, or may not begin; nothing was done.
    SessionOver {
        /// Why.
        end: SessionEnd,
        /// The same for people, and what to do about it.
        refusal: Refusal,
    },
    /// A turn counts; these of its operations were refused.
    Counted {
        /// The refused ones.
        refusals: Vec<RefusalRow>,
        /// Whether anything of it was not refused, beside what people are told.
        #[serde(default)]
        has_changed: bool,
    },
    /// A turn was void and has changed nothing.
    Void {
        /// Why.
        reason: String,
    },
    /// Nothing was done.
    Refused(Refusal),
    /// A token was made.
    #[serde(skip)]
    TokenCreated {
        /// Its id.
        token: TokenId,
    },
    /// A machine has joined, or had joined before.
    #[serde(skip)]
    Joined {
        /// The number of its id.
        id: u64,
    },
    /// Commands that came together: one reply for each, in their order.
    #[serde(skip)]
    Together(Vec<Reply>),
    /// Nothing was done: it was allowed by rules that are not in force any more.
    #[serde(skip)]
    RulesChanged,
}

impl Reply {
    /// Why nothing was done, where it was refused.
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

/// Makes a refusal; what it says is cut to what is kept of a reason.
pub(crate) fn refusal(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Refusal {
    Refusal {
        code: code.into(),
        message: text::message(&message.into()),
        hint: text::message(&hint.into()),
    }
}
