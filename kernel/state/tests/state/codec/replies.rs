//! Replies, with all their fields set.

use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, MemberId, TokenId};
use kelson_model::request::Refusal;
use kelson_model::session::SessionEnd;
use kelson_scheduler_api::RefusalRow;
use kelson_scheduler_api::refusal::RefusalDetails;
use kelson_state::Reply;

/// One of each, with its name.
pub(crate) fn all() -> Vec<(&'static str, Reply)> {
    let refusal = || Refusal {
        code: Code::StalePlan.into(),
        message: "it is another".to_owned(),
        hint: "plan again".to_owned(),
    };
    let done = Reply::Done {
        index: Index(300),
        generation: Some(4),
    };
    let attached = Reply::Attached {
        agent: AgentId(17),
        session: Index(300),
    };
    let over = Reply::SessionOver {
        end: SessionEnd::Superseded,
        refusal: refusal(),
    };
    let counted = Reply::Counted {
        refusals: vec![RefusalRow {
            group: 2,
            subject: 90_000,
            reason: "no room".to_owned(),
            details: RefusalDetails::default(),
        }],
        has_changed: true,
    };
    let aborted = Reply::Void {
        reason: "the seat is gone".to_owned(),
    };
    let named = |reply: Reply| {
        let name = match &reply {
            Reply::Done { .. } => "Done",
            Reply::Attached { .. } => "Attached",
            Reply::SessionOver { .. } => "SessionOver",
            Reply::Counted { .. } => "Counted",
            Reply::Void { .. } => "Void",
            Reply::Refused(_) => "Refused",
            Reply::Admitted { .. } => "Admitted",
            Reply::TokenCreated { .. } => "TokenCreated",
            Reply::Joined { .. } => "Joined",
            Reply::Together(_) => "Together",
            Reply::RulesChanged => "RulesChanged",
        };
        (name, reply)
    };
    [
        done,
        attached,
        over,
        counted,
        aborted,
        Reply::Refused(refusal()),
        Reply::Admitted {
            member: MemberId(3),
        },
        Reply::TokenCreated { token: TokenId(88) },
        Reply::Joined { id: 7 },
        Reply::Together(vec![Reply::Joined { id: 8 }, Reply::Refused(refusal())]),
        Reply::RulesChanged,
    ]
    .map(named)
    .into()
}
