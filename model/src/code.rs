//! Codes: every kind of error that a person can do something about, of all rooms.
//!
//! A code is told in text and JSON by its id, and has a page of that name under docs/errors. This
//! is the one list of them: whoever decides by a code compares values of [`Code`], never text.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// What a code is about; its codes begin alike and share a part of docs/errors/README.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// K01: faults of a commit or of the working tree.
    Manifests,
    /// K03: what the kernel refuses or cannot answer.
    Requests,
}

macro_rules! codes {
    ($($area:ident { $($(#[$doc:meta])* $name:ident = $id:literal, $title:literal;)* })*) => {
        /// What kind of thing is wrong.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $($($(#[$doc])* $name,)*)* }

        impl Code {
            /// All codes, in the order of their numbers.
            pub const ALL: &'static [Code] = &[$($(Code::$name,)*)*];

            /// The code as people see it, `K0102`; the page is `docs/errors/K0102.md`.
            pub fn id(self) -> &'static str {
                match self { $($(Code::$name => $id,)*)* }
            }

            /// A few words, the title of the page.
            pub fn title(self) -> &'static str {
                match self { $($(Code::$name => $title,)*)* }
            }

            /// What it is about.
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
        /// A document that no reader of YAML takes.
        Syntax = "K0103", "Invalid YAML";
        /// A tab where YAML wants spaces.
        Tab = "K0104", "Tab in indentation";
        /// One key twice in one mapping.
        DuplicateKey = "K0105", "Duplicate key";
        /// The file, its depth or its number of values is beyond what is read.
        TooBig = "K0106", "Manifest too large";
        /// Aliases that would unfold to too much.
        Expansion = "K0107", "Alias expansion too large";
        /// Tags, merge keys, keys that are not text.
        Unsupported = "K0108", "Unsupported YAML feature";
        /// A plain value that YAML readers read differently.
        Surprise = "K0109", "Ambiguous unquoted value";
        /// The two readers of this program do not agree on a file.
        Disagreement = "K0110", "YAML parsers disagree";
        /// A document that is a list or a single value.
        NotAnObject = "K0111", "Document is not a mapping";
        /// A field that must be there is not.
        MissingField = "K0112", "Missing required field";
        /// A value of the wrong type.
        WrongType = "K0113", "Wrong type";
        /// Another `apiVersion`.
        ApiVersion = "K0114", "Unknown apiVersion";
        /// A kind that no framework brings.
        UnknownKind = "K0115", "Unknown kind";
        /// A name, namespace or port name that is not made of the allowed characters.
        BadName = "K0116", "Invalid name";
        /// A quantity without its unit, or with another.
        BadQuantity = "K0117", "Invalid quantity";
        /// A value outside what is allowed.
        BadValue = "K0118", "Invalid value";
        /// None, or more than one, of fields that exclude each other.
        ExactlyOne = "K0119", "Exactly one field required";
        /// Two documents name the same object.
        DuplicateObject = "K0120", "Duplicate object";
        /// A manifest refers to a file that the commit does not have.
        MissingFile = "K0121", "Referenced file missing or unusable";
        /// The file is there, and is not the one that the manifest pins.
        DigestMismatch = "K0122", "Digest mismatch";
        /// A path that leaves the repository, or names a folder.
        BadPath = "K0123", "Invalid repository path";
        /// The framework that handles the kind refuses the specification.
        Rejected = "K0124", "Specification rejected by framework";
        /// A file of the tree that cannot be a manifest.
        UnreadableFile = "K0125", "Unreadable manifest file";
        /// More faults than are listed.
        TooManyFaults = "K0126", "Too many errors";
        /// A `secretRef` that names nothing which the cluster can open there.
        BadSecret = "K0127", "Unusable secret";
        /// More drift than is listed.
        TooMuchDrift = "K0128", "Drift list truncated";
        /// What is allowed, and is hardly ever meant: a warning.
        Unlikely = "K0129", "Suspicious value";
        /// More is guaranteed in a namespace than it has itself.
        Overcommitted = "K0130", "Guarantees or reservations overcommitted";
        /// An object that its source may not touch.
        BeyondRights = "K0131", "Source permission denied";
        /// An Overlay that cannot be laid over its bases.
        BadOverlay = "K0132", "Overlay cannot be applied";
        /// An object that a Policy denies.
        PolicyDenies = "K0133", "Denied by policy";
        /// An object that a Policy warns of: a warning.
        PolicyWarns = "K0134", "Policy warning";
        /// Objects that wait for each other.
        Cycle = "K0135", "Dependency cycle";
        /// A commit without a signature that counts, which is applied all the same: a warning.
        Unsigned = "K0136", "Commit has no trusted signature";
        /// An object that is put back only after a pause, since somebody keeps changing it: a
        /// warning.
        KeepsDrifting = "K0137", "Repeated drift";
        /// A volume that tasks have, and would not have after a plan: a warning.
        VolumeLeft = "K0138", "Volume data would be left behind";
        /// A revision of the environment before that is older than the last one that was promoted:
        /// a warning.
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
    }
    Requests {
        /// A plan that was made against another state than the present one.
        StalePlan = "K0301", "Stale plan";
        /// An object, or a seat of a framework, that is not there.
        NoSuchObject = "K0302", "Object not found";
        /// A task that is not there, or that has ended.
        NoSuchTask = "K0303", "Task not found or already finished";
        /// A change by hand that the object's form does not take.
        UnsettableField = "K0304", "Invalid field change";
        /// A request behind which its client has asked for more.
        TooLate = "K0305", "Request sequence too old";
        /// Parts of a revision that are missing, or that come out of order.
        NotStaged = "K0306", "Staged revision mismatch";
        /// A revision, or a hold of it, that is not there to be confirmed.
        NotHeld = "K0307", "Held revision not found";
        /// A session of an agent that is over, or may not begin.
        AgentRefused = "K0308", "Agent rejected";
        /// A weight of a namespace beyond what is allowed.
        BadWeight = "K0309", "Invalid weight";
        /// A reply that only the kernel itself should see.
        NotForClients = "K0310", "Unexpected internal response";
        /// A request over HTTP that says nothing the kernel knows.
        UnreadableRequest = "K0311", "Malformed HTTP request";
        /// A kernel that cannot record or compute at the moment.
        Unavailable = "K0312", "Kernel unavailable";
        /// A request that a browser sends for somebody else's page.
        ForeignPage = "K0313", "Cross-origin request rejected";
        /// A request, or what it comes to, beyond a limit of the kernel.
        TooMuchAtOnce = "K0314", "Request limit exceeded";
        /// A version of the cluster that is not above the present one.
        ClusterVersion = "K0315", "Cluster version can only increase";
        /// A command that the cluster's version does not know.
        NotKnownYet = "K0316", "Cluster version too low";
        /// A request of a client of which nothing is remembered any more.
        ClientForgotten = "K0317", "Client session expired";
        /// A cluster without a leader, or a proposal whose outcome is not known.
        NoLeader = "K0318", "No leader";
        /// A member that may not come, or that is not there.
        MemberRefused = "K0319", "Membership change rejected";
        /// The output of a task that its agent has dropped.
        OutputGone = "K0320", "Task logs no longer retained";
        /// The output of a task whose agent does not answer.
        OutputAway = "K0321", "Task logs unavailable";
        /// A program that does not know all that the members of its cluster write.
        ProgramTooOld = "K0322", "Binary too old for the cluster";
        /// An exec or port-forward that the task's agent could not carry out.
        TaskAccessFailed = "K0323", "Cannot access the task";
        /// A request that the task's agent, or a member on the way, is too old for.
        AgentUnsupported = "K0324", "Agent does not support the request";
        /// A restart of an object that has no tasks or was rolled back.
        RestartRefused = "K0325", "Restart rejected";
        /// A verb that the scheduler does not answer.
        NoQueryAnswer = "K0330", "Framework query or call failed";
        /// An agent that is not there.
        NoSuchAgent = "K0331", "Agent not found";
        /// An agent that is said to be gone, and is there.
        AgentReachable = "K0332", "Agent is still connected";
        /// A share of more than all.
        BadShare = "K0333", "Invalid percentage";
        /// An agent that is said to be gone before what is fenced there has ended.
        FenceOpen = "K0334", "Fenced task may still be running";
        /// Nobody that the cluster knows: no certificate, no token, or one that does not hold.
        NotKnown = "K0340", "Authentication required";
        /// Somebody whose role does not allow it, or not there.
        Denied = "K0341", "Permission denied";
        /// A token that does not hold, or is none that may be made.
        TokenRefused = "K0342", "Token rejected";
        /// A role that cannot be granted, or that was not.
        GrantRefused = "K0343", "Invalid role change";
        /// Somebody, or a machine, that is let in no more.
        LockedOut = "K0344", "Identity locked out";
        /// A step from one CA to the next that cannot be taken now.
        AuthorityRefused = "K0345", "CA rotation step rejected";
        /// A file or component that is named, and that no quorum of the members holds.
        BlobMissing = "K0350", "Referenced content not stored";
        /// A volume that is not there.
        NoSuchVolume = "K0360", "Volume not found";
        /// A volume that is to go where no object has it, and one has.
        VolumeOwned = "K0361", "Volume in use";
        /// A source that is not there.
        NoSuchSource = "K0370", "Source not found";
        /// An override that cannot begin or end.
        OverrideRefused = "K0371", "Override rejected";
        /// An object that a source has, and a hand is to set or remove.
        OwnedBySource = "K0372", "Object managed by a source";
        /// A secret that is not opened, or a key that is not made or dropped.
        SecretRefused = "K0375", "Secret or key operation rejected";
        /// A program that is not signed as it has to be, or an upgrade that is not there.
        UpgradeRefused = "K0380", "Upgrade binary or step rejected";
    }
}

impl Code {
    /// Whether a fault of this code keeps something of a revision back. The others say something of
    /// a source that is applied all the same.
    pub fn keeps_back(self) -> bool {
        !matches!(
            self,
            Self::TooMuchDrift
                | Self::Unlikely
                | Self::PolicyWarns
                | Self::Unsigned
                | Self::KeepsDrifting
                | Self::VolumeLeft
                | Self::OlderNotPromoted
        )
    }

    /// The codes of an area, in the order of their numbers.
    pub fn of(area: Area) -> impl Iterator<Item = Code> {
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

/// A code as it was told: one of the list, or one that only a newer kernel knows, which is shown as
/// it came and decides nothing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ToldCode(Cow<'static, str>);

impl ToldCode {
    /// The code, if it is one of the list.
    pub fn known(&self) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.id() == self.0)
    }

    /// What is shown, `K0102`.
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
    fn the_list_is_in_order_and_each_id_is_one_code_of_its_area() {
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
    fn a_code_travels_as_its_id_and_one_of_a_newer_kernel_stays_readable() {
        let told = ToldCode::from(Code::StalePlan);
        let json = serde_json::to_string(&told).unwrap_or_default();
        assert_eq!(json, "\"K0301\"");
        assert_eq!(serde_json::from_str::<ToldCode>(&json).ok(), Some(told));
        let newer: Option<ToldCode> = serde_json::from_str("\"K9901\"").ok();
        let newer = newer.map(|told| (told.known(), told.to_string()));
        assert_eq!(newer, Some((None, "K9901".to_owned())));
    }
}
