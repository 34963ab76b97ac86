//! Adds an audit record for an action that a member performed outside the state. It changes nothing
//! else.

use kelson_model::access::Role;
use kelson_model::id::MemberId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::secret::SecretName;

use super::audit_target::in_namespace;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::state::State;

/// An action that a user requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordAudit {
    /// A learner was promoted to voter.
    Promote(MemberId),
    /// Leadership was transferred to a voter.
    Transfer(MemberId),
    /// The seats of a framework were reset so that they retry.
    Reset {
        /// The framework's name.
        framework: String,
        /// The seat's namespace; absent: all.
        namespace: Option<Namespace>,
    },
    /// A backup of the cluster was downloaded.
    SaveSnapshot,
    /// A secret's value was shown to a user.
    ShowSecret(SecretName),
    /// The secret encryption key with this name was created.
    CreateKey(String),
    /// A secret encryption key was destroyed.
    DropKey(String),
    /// The logs of an object's tasks were read.
    ReadLogs(ObjectKey),
    /// The resource usage of tasks was read, in one namespace or in all.
    ReadUsage(Option<Namespace>),
    /// The secret keys and the CA key were exported for a backup.
    ExportKeys,
    /// A dump of this object was read from its store.
    ReadDump(ObjectKey),
}

impl RecordAudit {
    /// Its name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Promote(_) => "promoteMember",
            Self::Transfer(_) => "transferLeadership",
            Self::Reset { .. } => "resetFramework",
            Self::SaveSnapshot => "saveSnapshot",
            Self::ExportKeys => "exportKeys",
            Self::ShowSecret(_) => "showSecret",
            Self::CreateKey(_) => "makeSecretKey",
            Self::DropKey(_) => "dropSecretKey",
            Self::ReadDump(_) => "readDump",
            Self::ReadLogs(_) => "logs",
            Self::ReadUsage(_) => "top",
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::ReadLogs(_) | Self::ReadUsage(_))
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

impl ClientCommand for RecordAudit {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        match self {
            Self::Reset { .. } => (Role::Operator, AccessScope::ClusterWide),
            Self::ReadLogs(object) => (Role::Reader, AccessScope::for_object(object)),
            Self::ReadUsage(namespace) => {
                (Role::Reader, AccessScope::for_namespace(namespace.as_ref()))
            }
            Self::ReadDump(object) => (Role::Operator, AccessScope::for_object(object)),
            Self::ShowSecret(secret) => (Role::Admin, AccessScope::In(secret.namespace.clone())),
            Self::Promote(_)
            | Self::Transfer(_)
            | Self::SaveSnapshot
            | Self::ExportKeys
            | Self::CreateKey(_)
            | Self::DropKey(_) => (Role::Admin, AccessScope::ClusterWide),
        }
    }

    fn audit_target(&self) -> Option<String> {
        Some(match self {
            Self::Promote(member) | Self::Transfer(member) => member.to_string(),
            Self::Reset {
                framework,
                namespace,
            } => format!("{framework}{}", in_namespace(namespace.as_ref())),
            Self::SaveSnapshot | Self::ExportKeys => "the whole cluster".to_owned(),
            Self::ShowSecret(secret) => secret.to_string(),
            Self::CreateKey(key) | Self::DropKey(key) => key.clone(),
            Self::ReadLogs(object) | Self::ReadDump(object) => object.to_string(),
            Self::ReadUsage(namespace) => format!("tasks{}", in_namespace(namespace.as_ref())),
        })
    }
}
