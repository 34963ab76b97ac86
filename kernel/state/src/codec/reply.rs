//! Encodes replies: the format byte 2, a version, and the entry's result.

use super::version::{FORMAT_BYTE, Since, level_of, newest, take_format_byte};
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::reply::Reply;

/// The cluster version that introduced each reply version, starting with version 1.
const REPLY_SINCE: Since = &[0];
/// The tag of a batch of replies.
const BATCH_TAG: u64 = 40;

/// Encodes a reply in the newest encoding that the cluster version supports.
///
/// # Errors
/// Part of it needs a newer cluster version.
pub fn encode_reply(reply: &Reply, cluster_version: u32) -> Result<Vec<u8>, CodecError> {
    let (version, level) = newest(REPLY_SINCE, "replies", cluster_version)?;
    let mut to = Writer::new(level);
    to.byte(FORMAT_BYTE);
    to.number(version);
    reply.put(&mut to);
    to.finish()
}

/// Decodes a reply.
///
/// # Errors
/// This binary cannot decode the bytes.
pub fn decode_reply(bytes: &[u8]) -> Result<Reply, CodecError> {
    let mut from = Reader::new(bytes, 0);
    take_format_byte(&mut from)?;
    let version = from.number()?;
    from.set_level(level_of(REPLY_SINCE, "replies", version)?);
    let reply = Reply::take(&mut from)?;
    from.end().map(|()| reply)
}

impl Form for Reply {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Done { index, generation } => {
                to.number(0);
                index.put(to);
                generation.put(to);
            }
            Self::Attached { agent, session } => {
                to.number(1);
                agent.put(to);
                session.put(to);
            }
            Self::SessionOver { end, refusal } => {
                to.number(2);
                end.put(to);
                refusal.put(to);
            }
            Self::Counted {
                refusals,
                has_changed,
            } => {
                to.number(3);
                refusals.put(to);
                has_changed.put(to);
            }
            Self::Void { reason } => {
                to.number(4);
                to.unhashed(reason, Writer::text);
            }
            Self::Refused(refusal) => {
                to.number(5);
                refusal.put(to);
            }
            Self::Admitted { member } => {
                to.number(6);
                member.put(to);
            }
            Self::TokenCreated { token } => {
                to.number(30);
                token.put(to);
            }
            Self::Joined { id } => {
                to.number(31);
                id.put(to);
            }
            Self::Together(replies) => {
                to.number(BATCH_TAG);
                replies.put(to);
            }
            Self::RulesChanged => to.number(60),
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let number = from.number()?;
        if number != BATCH_TAG {
            return Self::take_one(number, from);
        }
        // Batches cannot nest, so no input causes unbounded recursion.
        let mut replies = Vec::new();
        for _ in 0..from.count(1)? {
            let number = from.number()?;
            replies.push(Self::take_one(number, from)?);
        }
        Ok(Self::Together(replies))
    }
}

impl Reply {
    fn take_one(number: u64, from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match number {
            0 => Self::Done {
                index: Form::take(from)?,
                generation: Form::take(from)?,
            },
            1 => Self::Attached {
                agent: Form::take(from)?,
                session: Form::take(from)?,
            },
            2 => Self::SessionOver {
                end: Form::take(from)?,
                refusal: Form::take(from)?,
            },
            3 => Self::Counted {
                refusals: Form::take(from)?,
                has_changed: Form::take(from)?,
            },
            4 => Self::Void {
                reason: Form::take(from)?,
            },
            5 => Self::Refused(Form::take(from)?),
            6 => Self::Admitted {
                member: Form::take(from)?,
            },
            30 => Self::TokenCreated {
                token: Form::take(from)?,
            },
            31 => Self::Joined {
                id: Form::take(from)?,
            },
            60 => Self::RulesChanged,
            number => {
                return Err(CodecError::Unknown {
                    what: "reply",
                    number,
                });
            }
        })
    }
}
