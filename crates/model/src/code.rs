//! The registry of error codes for all crates: every kind of error that a user can act on.
//!
//! Text and JSON show a code by its ID, which is also its heading in docs/reference/errors.md.
//! Callers branch on [`Code`] values, never on message text.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A group of codes with a common prefix and a section in docs/reference/errors.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// K01: diagnostics for a commit or the working tree.
    Manifests,
    /// K03: requests that the kernel rejects or cannot serve.
    Requests,
}

macro_rules! codes {
    ($($area:ident { $($(#[$doc:meta])* $name:ident = $id:literal, $title:literal;)* })*) => {
        /// An error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $($($(#[$doc])* $name,)*)* }

        impl Code {
            /// All codes, in the order of their numbers.
            pub const ALL: &'static [Code] = &[$($(Code::$name,)*)*];

            /// The ID, such as `K0102`.
            pub fn id(self) -> &'static str {
                match self { $($(Code::$name => $id,)*)* }
            }

            /// The title of its page.
            pub fn title(self) -> &'static str {
                match self { $($(Code::$name => $title,)*)* }
            }

            /// The group that it belongs to.
            pub fn area(self) -> Area {
                match self { $($(Code::$name => Area::$area,)*)* }
            }
        }
    };
}

codes! {
    Manifests {
        /// The bytes are not UTF-8.
        NotUtf8 = "K0101", "Invalid UTF-8";
        /// A field that the kind does not have.
        UnknownField = "K0102", "Unknown field";
        /// A YAML syntax error.
        Syntax = "K0103", "Invalid YAML";
        /// A tab where YAML wants spaces.
        Tab = "K0104", "Tab in indentation";
        /// One key twice in one mapping.
        DuplicateKey = "K0105", "Duplicate key";
        /// The file's size, depth or number of values exceeds a limit.
        TooBig = "K0106", "Manifest too large";
        /// Aliases whose expansion exceeds the limit.
        Expansion = "K0107", "Alias expansion too large";
        /// Tags, merge keys, or non-string keys.
        Unsupported = "K0108", "Unsupported YAML feature";
        /// An unquoted scalar that YAML parsers interpret differently.
        AmbiguousScalar = "K0109", "Ambiguous unquoted value";
        /// Kelson's two YAML parsers disagree on a file.
        ParserMismatch = "K0110", "YAML parsers disagree";
        /// A document that is a list or a single value.
        NotAnObject = "K0111", "Document is not a mapping";
        /// A required field is missing.
        MissingField = "K0112", "Missing required field";
        /// A value of the wrong type.
        WrongType = "K0113", "Wrong type";
        /// An unknown `apiVersion`.
        ApiVersion = "K0114", "Unknown apiVersion";
        /// A kind that no framework provides.
        UnknownKind = "K0115", "Unknown kind";
        /// A name, namespace or port name that is not made of the allowed characters.
        BadName = "K0116", "Invalid name";
        /// A quantity with a missing or wrong unit.
        BadQuantity = "K0117", "Invalid quantity";
        /// A value outside what is allowed.
        BadValue = "K0118", "Invalid value";
        /// None, or more than one, of a set of mutually exclusive fields.
        ExactlyOne = "K0119", "Exactly one field required";
        /// Two documents name the same object.
        DuplicateObject = "K0120", "Duplicate object";
        /// A manifest refers to a file that the commit does not have.
        MissingFile = "K0121", "Referenced file missing or unusable";
        /// The file does not match the digest that the manifest pins.
        DigestMismatch = "K0122", "Digest mismatch";
        /// A path that escapes the repository, or names a directory.
        BadPath = "K0123", "Invalid repository path";
        /// The framework that handles the kind refuses the specification.
        Rejected = "K0124", "Specification rejected by framework";
        /// A file of the tree that cannot be a manifest.
        UnreadableFile = "K0125", "Unreadable manifest file";
        /// The list of diagnostics is truncated.
        TooManyErrors = "K0126", "Too many errors";
        /// A `secretRef` to a secret that is missing or cannot be decrypted in that namespace.
        BadSecret = "K0127", "Unusable secret";
        /// The list of drift items is truncated.
        TooMuchDrift = "K0128", "Drift list truncated";
        /// A warning: the value is valid, but probably a mistake.
        SuspiciousValue = "K0129", "Suspicious value";
        /// The guarantees within a namespace exceed its own.
        Overcommitted = "K0130", "Guarantees or reservations overcommitted";
        /// An object that its source may not touch.
        BeyondRights = "K0131", "Source permission denied";
        /// An Overlay that cannot be applied to its bases.
        BadOverlay = "K0132", "Overlay cannot be applied";
        /// An object that a Policy denies.
        PolicyDenies = "K0133", "Denied by policy";
        /// An object that a Policy warns of: a warning.
        PolicyWarns = "K0134", "Policy warning";
        /// Objects that wait for each other.
        Cycle = "K0135", "Dependency cycle";
        /// A warning: a commit without a trusted signature was applied.
        Unsigned = "K0136", "Commit has no trusted signature";
        /// A warning: an object keeps drifting, so its correction is delayed.
        RepeatedDrift = "K0137", "Repeated drift";
        /// A warning: a plan would detach a volume that tasks use.
        VolumeLeft = "K0138", "Volume data would be left behind";
        /// A warning: the preceding environment's revision is older than the last promoted one.
        OlderNotPromoted = "K0139", "Older commit not promoted automatically";
        /// An image, an artifact or a component that cannot be downloaded.
        DownloadFailed = "K0145", "Image or download unavailable";
        /// A task template that breaks a security rule of its namespace.
        SecurityViolation = "K0146", "Forbidden by namespace security";
        /// A Route is invalid, or uses a host of another namespace.
        BadRoute = "K0147", "Invalid or conflicting Route";
        /// A Route names a service or a port that does not exist.
        NoBackend = "K0148", "Route has no backend";
        /// The leader cannot read a branch or commit for a diff or plan.
        UnreadableRevision = "K0149", "Revision cannot be read";
        /// The cluster's network settings cannot be applied, or a DNS alias is taken.
        BadNetwork = "K0150", "Conflicting network setting or alias";
        /// A warning: objects will behave differently once the cluster is upgraded.
        UpgradeChange = "K0151", "Behaviour changes with the upgrade";
        /// A warning: an image with `track` cannot be updated, or its update waits.
        ImageNotUpdated = "K0155", "Tracked image not updated";
    }
    Requests {
        /// The state has changed since the plan was made.
        StalePlan = "K0301", "Stale plan";
        /// The object or seat does not exist.
        NoSuchObject = "K0302", "Object not found";
        /// The task does not exist or has terminated.
        NoSuchTask = "K0303", "Task not found or already finished";
        /// A manual change that does not fit the object's structure.
        UnsettableField = "K0304", "Invalid field change";
        /// The request's sequence number is older than its client's window.
        SequenceTooOld = "K0305", "Request sequence too old";
        /// Parts of a revision that are missing, or that come out of order.
        NotStaged = "K0306", "Staged revision mismatch";
        /// The revision or hold to confirm does not exist.
        NotHeld = "K0307", "Held revision not found";
        /// An agent's session has ended or may not begin.
        AgentRefused = "K0308", "Agent rejected";
        /// A namespace weight is out of range.
        BadWeight = "K0309", "Invalid weight";
        /// A reply that only the kernel itself should see.
        NotForClients = "K0310", "Unexpected internal response";
        /// An HTTP request that the kernel cannot parse.
        UnreadableRequest = "K0311", "Malformed HTTP request";
        /// The kernel temporarily cannot commit or compute.
        Unavailable = "K0312", "Kernel unavailable";
        /// A cross-origin request from a browser.
        CrossOrigin = "K0313", "Cross-origin request rejected";
        /// A request or its result exceeds a limit of the kernel.
        RequestLimitExceeded = "K0314", "Request limit exceeded";
        /// The requested cluster version is not above the current one.
        ClusterVersion = "K0315", "Cluster version can only increase";
        /// A command that requires a higher cluster version.
        ClusterVersionTooLow = "K0316", "Cluster version too low";
        /// The client's deduplication state has expired.
        ClientExpired = "K0317", "Client session expired";
        /// A cluster without a leader, or a proposal whose outcome is not known.
        NoLeader = "K0318", "No leader";
        /// A member that may not join, or does not exist.
        MemberRefused = "K0319", "Membership change rejected";
        /// The task's agent no longer retains its logs.
        LogsGone = "K0320", "Task logs no longer retained";
        /// The task's agent does not respond to a log request.
        LogsUnavailable = "K0321", "Task logs unavailable";
        /// A binary that does not support the cluster version.
        BinaryTooOld = "K0322", "Binary too old for the cluster";
        /// An exec or port-forward that the task's agent could not carry out.
        TaskAccessFailed = "K0323", "Cannot access the task";
        /// A request that the task's agent, or a member on the way, is too old for.
        AgentUnsupported = "K0324", "Agent does not support the request";
        /// A restart of an object that has no tasks or was rolled back.
        RestartRefused = "K0325", "Restart rejected";
        /// The scheduler did not answer a query or call.
        NoQueryAnswer = "K0330", "Framework query or call failed";
        /// The agent does not exist.
        NoSuchAgent = "K0331", "Agent not found";
        /// An agent that is still connected was declared gone.
        AgentReachable = "K0332", "Agent is still connected";
        /// A percentage above 100.
        BadShare = "K0333", "Invalid percentage";
        /// An agent was declared gone while its fenced tasks may still be running.
        FenceOpen = "K0334", "Fenced task may still be running";
        /// The certificate or token is missing or invalid.
        Unauthenticated = "K0340", "Authentication required";
        /// The caller's role does not allow the request in that scope.
        Denied = "K0341", "Permission denied";
        /// A token is invalid, or cannot be created.
        TokenRefused = "K0342", "Token rejected";
        /// A role cannot be granted, or was never granted.
        GrantRefused = "K0343", "Invalid role change";
        /// The user or node is locked out.
        LockedOut = "K0344", "Identity locked out";
        /// A CA rotation step is not possible now.
        CaRotationRefused = "K0345", "CA rotation step rejected";
        /// A referenced file or component is not stored on a quorum of members.
        BlobMissing = "K0350", "Referenced content not stored";
        /// The volume does not exist.
        NoSuchVolume = "K0360", "Volume not found";
        /// The volume is owned by an object, and the deletion was not forced.
        VolumeOwned = "K0361", "Volume in use";
        /// A volume cannot be moved or restored as requested.
        TransferRefused = "K0362", "Volume cannot be moved or restored";
        /// An object has nothing that can be backed up now.
        BackupRefused = "K0363", "Backup rejected";
        /// The source does not exist.
        NoSuchSource = "K0370", "Source not found";
        /// An override cannot be set or lifted.
        OverrideRefused = "K0371", "Override rejected";
        /// A manual request to set or remove an object that a source owns.
        OwnedBySource = "K0372", "Object managed by a source";
        /// A request would bring back a rolled-back release, or revert an emergency change.
        WouldUndo = "K0373", "Request would undo a repair";
        /// A secret cannot be decrypted, or a key cannot be created or dropped.
        SecretRefused = "K0375", "Secret or key operation rejected";
        /// A binary lacks a valid signature, or there is no such upgrade.
        UpgradeRefused = "K0380", "Upgrade binary or step rejected";
        /// There is no version to return to, or it may no longer run.
        RollbackRefused = "K0381", "Rollback rejected";
        /// An entry of the cluster configuration is invalid, too large or missing.
        ConfigRefused = "K0388", "Cluster configuration rejected";
    }
}

impl Code {
    /// Whether a diagnostic with this code blocks part of a revision. The others are warnings about
    /// a source that is still applied.
    pub fn is_blocking(self) -> bool {
        !matches!(
            self,
            Self::TooMuchDrift
                | Self::SuspiciousValue
                | Self::PolicyWarns
                | Self::Unsigned
                | Self::RepeatedDrift
                | Self::VolumeLeft
                | Self::OlderNotPromoted
                | Self::UpgradeChange
                | Self::ImageNotUpdated
        )
    }

    /// The codes of an area, in the order of their numbers.
    pub fn in_area(area: Area) -> impl Iterator<Item = Code> {
        let all = Self::ALL.iter().copied();
        all.filter(move |code| code.area() == area)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.id())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.id())
    }
}

/// A code as received. It may be one that only a newer kernel knows, which is displayed verbatim
/// and equals no [`Code`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ToldCode(Cow<'static, str>);

impl ToldCode {
    /// The code, if this binary knows it.
    pub fn known(&self) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.id() == self.0)
    }

    /// The ID, such as `K0102`.
    pub fn id(&self) -> &str {
        &self.0
    }
}

impl From<Code> for ToldCode {
    fn from(code: Code) -> Self {
        Self(Cow::Borrowed(code.id()))
    }
}

impl From<String> for ToldCode {
    fn from(id: String) -> Self {
        Self(Cow::Owned(id))
    }
}

impl PartialEq<Code> for ToldCode {
    fn eq(&self, code: &Code) -> bool {
        self.known() == Some(*code)
    }
}

impl fmt::Display for ToldCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for ToldCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for ToldCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_sorted_unique_and_in_their_area() {
        for pair in Code::ALL.windows(2) {
            if let [before, after] = pair {
                assert!(before.id() < after.id(), "{before} stands before {after}");
            }
        }
        for code in Code::ALL {
            assert_eq!(ToldCode::from(*code).known(), Some(*code));
            let area = match code.area() {
                Area::Manifests => "K01",
                Area::Requests => "K03",
            };
            assert!(
                code.id().starts_with(area) && code.id().len() == 5,
                "{code}"
            );
        }
    }

    #[test]
    fn a_code_serializes_as_its_id_and_an_unknown_one_is_preserved() {
        let told = ToldCode::from(Code::StalePlan);
        let json = serde_json::to_string(&told).unwrap_or_default();
        assert_eq!(json, "\"K0301\"");
        assert_eq!(serde_json::from_str::<ToldCode>(&json).ok(), Some(told));
        let newer: Option<ToldCode> = serde_json::from_str("\"K9901\"").ok();
        let newer = newer.map(|told| (told.known(), told.to_string()));
        assert_eq!(newer, Some((None, "K9901".to_owned())));
    }
}
