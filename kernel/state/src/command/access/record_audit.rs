//! RecordDeed: leaves a row in the audit, and changes nothing else. It stands for what somebody has
//! had a member do beside the state.

use kelson_model::id::MemberId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::secret::SecretName;

/// Says what somebody has had done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordDeed {
    /// A learner was made a voter.
    Promote(MemberId),
    /// A voter was made the leader.
    Transfer(MemberId),
    /// Seats of a framework were told to try again.
    Reset {
        /// The framework's name.
        framework: String,
        /// The seat's namespace; absent: all.
        namespace: Option<Namespace>,
    },
    /// All that the cluster holds was given out as one file.
    Save,
    /// The value of a secret was given to a person.
    ShowSecret(SecretName),
    /// A key for secrets was made, which is called so.
    MakeKey(String),
    /// One was destroyed.
    DropKey(String),
    /// The logs of an object's tasks were read.
    ReadLogs(ObjectKey),
    /// The resource usage of tasks was read, in one namespace or in all.
    ReadUsage(Option<Namespace>),
}

impl RecordDeed {
    /// The cluster version from which reads of logs and usage are recorded.
    pub const READS_SINCE: u32 = 3;

    /// What it is called in the audit.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Promote(_) => "promoteMember",
            Self::Transfer(_) => "transferLeadership",
            Self::Reset { .. } => "resetFramework",
            Self::Save => "saveSnapshot",
            Self::ShowSecret(_) => "showSecret",
            Self::MakeKey(_) => "makeSecretKey",
            Self::DropKey(_) => "dropSecretKey",
            Self::ReadLogs(_) => "logs",
            Self::ReadUsage(_) => "top",
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::ReadLogs(_) | Self::ReadUsage(_))
    }
}
