//! Encodings of roles, tokens, CAs and audit records.

use core::net::IpAddr;

use kelson_model::access::{Role, Subject};
use kelson_model::enrol::Joining;
use kelson_model::secret::SecretName;

use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::entry::RequestOrigin;
use crate::record::{
    AuditRecord, Grant, GrantKey, JoinedNode, KeySource, Lockout, Provider, TokenRecord, TrustedCas,
};

numbers!(Role, "role" { 0 = Reader, 1 = Operator, 2 = Admin, 3 = Agent, 4 = Member });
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
form!(GrantKey { who, namespace });
form!(Grant { role, by, created });
form!(SecretName { namespace, name });
form!(Lockout { by, created, until });
form!(AuditRecord {
    index, at, by, from, action as Name, target, refused, tenant as Name since 3,
    #[cfg(feature = "next")] member since 6,
});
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
form!(RequestOrigin {
    rules_revision,
    from,
    by_team since 5,
    signature_check since 5,
    #[cfg(feature = "next")] member since 6,
});

impl Form for Subject {
    fn put(&self, to: &mut Writer) {
        to.name(self.as_str());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let name = from.name()?.parse();
        name.map_err(|_| CodecError::Value("a name of somebody"))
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
