//! Encodings of roles, tokens, CAs and audit records.

use core::net::IpAddr;

use kelson_model::access::{Role, Subject};
use kelson_model::enrol::Joining;
use kelson_model::secret::SecretName;

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::command::{
    AcknowledgeCaRotation, CreateToken, GrantRole, LockOut, RecordAudit, RecordTaskAccess,
    RevokeRole, RevokeToken, RotateCa, SetProvider, TaskTool, Unlock, UseToken,
};
use crate::entry::RequestOrigin;
use crate::record::{
    AuditRecord, Grant, GrantKey, JoinedNode, KeySource, Lockout, Provider, TokenRecord, TrustedCas,
};

#[cfg(feature = "next")]
use crate::command::Note;

numbers!(Role, "role" { 0 = Reader, 1 = Operator, 2 = Admin, 3 = Agent, 4 = Member });
form!(CreateToken {
    role,
    namespace,
    name,
    hash,
    ttl,
    uses
});
form!(UseToken {
    token,
    hash,
    key,
    joining
});
form!(RevokeToken { token });
form!(TokenRecord {
    id,
    role,
    namespace,
    name,
    hash,
    by,
    created,
    created_wall,
    ttl,
    uses,
    joined
});
form!(JoinedNode { key, id });
form!(GrantRole {
    who,
    role,
    namespace
});
form!(RevokeRole { who, namespace });
form!(GrantKey { who, namespace });
form!(Grant { role, by, created });
form!(LockOut { who });
form!(RecordTaskAccess {
    task,
    object,
    tool,
    target
});
numbers!(TaskTool, "task tool" { 0 = Exec, 1 = PortForward });
form!(SecretName { namespace, name });
form!(Unlock { who });
form!(Lockout { by, created, until });
form!(AuditRecord {
    index, at, by, from, action as Name, target, refused, tenant as Name since 3,
    #[cfg(feature = "next")] member since 6,
});
form!(SetProvider { provider });
form!(Provider {
    issuer,
    audience,
    name_claim,
    groups_claim,
    keys
});
form!(TrustedCas {
    trusted,
    newest_issues,
    since
});
form!(AcknowledgeCaRotation { node, since });
form!(RequestOrigin {
    rules_revision,
    from,
    by_team since 5,
    #[cfg(feature = "next")] member since 6,
});
#[cfg(feature = "next")]
form!(Note { text });

impl Form for Subject {
    fn put(&self, to: &mut Writer) {
        to.name(self.as_str());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let name = from.name()?.parse();
        name.map_err(|_| CodecError::Value("a name of somebody"))
    }
}

impl Form for RotateCa {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Begin {
                current: present,
                next,
            } => {
                to.number(0);
                present.put(to);
                next.put(to);
            }
            Self::Switch {
                skip_agents: anyway,
            } => {
                to.number(1);
                anyway.put(to);
            }
            Self::Drop {
                skip_agents: anyway,
            } => {
                to.number(2);
                anyway.put(to);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Begin {
                current: Form::take(from)?,
                next: Form::take(from)?,
            },
            1 => Self::Switch {
                skip_agents: Form::take(from)?,
            },
            2 => Self::Drop {
                skip_agents: Form::take(from)?,
            },
            number => {
                return Err(CodecError::Unknown {
                    what: "step from one CA to the next",
                    number,
                });
            }
        })
    }
}

impl Form for RecordAudit {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Promote(member) => {
                to.number(0);
                member.put(to);
            }
            Self::Transfer(member) => {
                to.number(1);
                member.put(to);
            }
            Self::Reset {
                framework,
                namespace,
            } => {
                to.number(2);
                framework.put(to);
                namespace.put(to);
            }
            Self::SaveSnapshot => to.number(3),
            Self::ExportKeys => to.number(9),
            Self::ShowSecret(secret) => {
                to.number(4);
                secret.put(to);
            }
            Self::CreateKey(key) => {
                to.number(5);
                key.put(to);
            }
            Self::DropKey(key) => {
                to.number(6);
                key.put(to);
            }
            Self::ReadLogs(object) => {
                to.number(7);
                object.put(to);
            }
            Self::ReadDump(object) => {
                to.number(10);
                object.put(to);
            }
            Self::ReadUsage(namespace) => {
                to.number(8);
                namespace.put(to);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Promote(Form::take(from)?),
            1 => Self::Transfer(Form::take(from)?),
            2 => Self::Reset {
                framework: Form::take(from)?,
                namespace: Form::take(from)?,
            },
            3 => Self::SaveSnapshot,
            4 => Self::ShowSecret(Form::take(from)?),
            5 => Self::CreateKey(Form::take(from)?),
            6 => Self::DropKey(Form::take(from)?),
            7 => Self::ReadLogs(Form::take(from)?),
            8 => Self::ReadUsage(Form::take(from)?),
            9 => Self::ExportKeys,
            10 => Self::ReadDump(Form::take(from)?),
            number => {
                let what = "deed";
                return Err(CodecError::Unknown { what, number });
            }
        })
    }
}

/// The length, 4 or 16, followed by the octets.
impl Form for IpAddr {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::V4(address) => to.bytes(&address.octets()),
            Self::V6(address) => to.bytes(&address.octets()),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let bytes = from.bytes()?;
        let short = <[u8; 4]>::try_from(bytes).map(Self::from);
        let long = || <[u8; 16]>::try_from(bytes).map(Self::from);
        short
            .or_else(|_| long())
            .map_err(|_| CodecError::Value("an address"))
    }
}

impl Form for KeySource {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Discovered => to.number(0),
            Self::Url(url) => {
                to.number(1);
                url.put(to);
            }
            Self::Inline(keys) => {
                to.number(2);
                keys.put(to);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Discovered,
            1 => Self::Url(Form::take(from)?),
            2 => Self::Inline(Form::take(from)?),
            number => {
                return Err(CodecError::Unknown {
                    what: "place of keys",
                    number,
                });
            }
        })
    }
}

impl Form for Joining {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Agent { name, directory } => {
                to.number(0);
                name.put(to);
                directory.put(to);
            }
            Self::Member(description) => {
                to.number(1);
                description.put(to);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Ok(Self::Agent {
                name: Form::take(from)?,
                directory: Form::take(from)?,
            }),
            1 => Form::take(from).map(Self::Member),
            number => Err(CodecError::Unknown {
                what: "way to join",
                number,
            }),
        }
    }
}
