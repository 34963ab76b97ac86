//! Adds an audit record for an action that a member performed outside the state. It changes nothing
//! else.

use kelson_model::id::MemberId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::secret::SecretName;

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
