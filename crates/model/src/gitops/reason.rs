//! Machine-readable reasons for holds and for skipped or deferred changes.
//!
//! A reason that only a newer kernel knows is preserved and displayed verbatim, and matches no
//! known one.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$word_doc:meta])* $word:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$word_doc])* $word,)*
            /// A reason from a newer kernel.
            Other(String),
        }

        impl $name {
            /// Its name in text and JSON.
            pub fn word(&self) -> &str {
                match self {
                    $(Self::$word => stringify!($word),)*
                    Self::Other(word) => word,
                }
            }
        }

        impl From<String> for $name {
            fn from(word: String) -> Self {
                match word.as_str() {
                    $(stringify!($word) => Self::$word,)*
                    _ => Self::Other(word),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.word())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer).map(Self::from)
            }
        }
    };
}

words! {
    /// Why a revision, or a part of it, is held.
    HoldReason {
        /// Too many objects would be pruned at once.
        PruneGuard,
        /// Pruning these objects requires confirmation.
        PruneConfirm,
        /// History was rewritten.
        ForcePush,
        /// The branch no longer exists.
        BranchMissing,
        /// The repository no longer exists.
        RepositoryMissing,
        /// The branch has no commit yet.
        Unborn,
        /// The revision lacks the manifest directory.
        EmptyTree,
        /// The repository cannot be fetched.
        Unreachable,
        /// The credentials for the repository are missing, cannot be used, or are not accepted.
        BadCredentials,
        /// The fetched commit is an ancestor of the applied one.
        Behind,
        /// A commit has no trusted signature.
        Unverified,
        /// A user has suspended the source.
        Suspended,
        /// The plan awaits approval (`approve: manual`).
        Approval,
        /// No window allows it now, or one denies it.
        Window,
        /// It has a validation error, and the source applies all or nothing (`apply: atomic`).
        Atomic,
        /// No revision has been healthy in the preceding environment.
        Promotion,
        /// The release of the applied revision must finish first.
        Finishing,
        /// The source that declared it, or one further up, is gone.
        Orphaned,
        /// The preceding environment does not exist.
        EnvironmentMissing,
        /// It changes an immutable option of an installed package.
        ImmutableOption,
        /// It detaches data, expires backups, removes a protection or disrupts a workload.
        Destructive,
        /// A pin has expired, and the revision still has a release that it rolled back.
        RolledBack,
        /// The source whose repository the Environment reads is pinned.
        SourcePinned,
        /// The Environment names another cluster than the one that runs it, or may run there.
        OtherCluster,
        /// The Environment has moved, and its Routes are forwarded until a user ends that.
        Forwarding,
    }
}

words! {
    /// Why a change to an object is skipped or deferred.
    KeptReason {
        /// Its file has a validation error.
        BadFile,
        /// Nothing is pruned while any file of the source has an error.
        FaultsElsewhere,
        /// `lifecycle.prune: never`.
        PruneNever,
        /// Its kind or schema may come from a framework in the same commit.
        WaitsForFramework,
        /// The new version of its framework comes with the same commit, and is held.
        FrameworkHeld,
        /// Its revision is held as a whole.
        RevisionHeld,
        /// It was changed manually, and `lifecycle.drift` is `report`.
        DriftReported,
        /// It keeps being changed manually, so the revert is delayed.
        DriftPaused,
        /// Another source has accepted an object of this key.
        OtherSource,
        /// Its newest version was rolled back, and git still asks for it.
        RolledBack,
        /// A framework that was removed from git, but still has objects of its kinds.
        InUse,
        /// Its change is released once others are healthy or deleted, and the sync windows are
        /// open.
        WaitsForOthers,
        /// It waits, and represents the unlisted objects of its namespace with the same cause.
        WaitsWithOthers,
        /// A user has suspended it.
        Suspended,
        /// Another source may be about to take it over.
        Transferring,
        /// Its manifest was removed, but its source may no longer manage it.
        BeyondRights,
        /// Another source owns it, and this one declared it before it was pinned.
        WantedBeforePin,
        /// An instance whose fleet has stopped the release, until a commit or a user continues it.
        StepStopped,
    }
}

impl HoldReason {
    /// Whether the guard for destructive changes holds the whole revision.
    pub fn is_destructive(&self) -> bool {
        matches!(
            self,
            Self::PruneGuard | Self::ImmutableOption | Self::Destructive
        )
    }

    /// Whether the revision does not descend from the applied one.
    pub fn is_history(&self) -> bool {
        matches!(self, Self::ForcePush | Self::Behind)
    }

    /// Whether the hold is deliberate, not a failure.
    pub fn is_intentional(&self) -> bool {
        matches!(
            self,
            Self::Suspended
                | Self::Approval
                | Self::Window
                | Self::Promotion
                | Self::Finishing
                | Self::SourcePinned
                | Self::Forwarding
        )
    }
}

impl KeptReason {
    /// Whether this source claims an object of another source, which must then not prune it.
    pub fn is_claim(&self) -> bool {
        matches!(self, Self::OtherSource | Self::WantedBeforePin)
    }

    /// Whether the object waits for a framework of its commit, or for other objects.
    pub fn is_waiting(&self) -> bool {
        matches!(
            self,
            Self::WaitsForFramework
                | Self::FrameworkHeld
                | Self::WaitsForOthers
                | Self::WaitsWithOthers
                | Self::StepStopped
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_serializes_as_its_name_and_an_unknown_one_is_preserved() {
        for (json, reason) in [
            ("\"PruneGuard\"", HoldReason::PruneGuard),
            ("\"Eclipse\"", HoldReason::Other("Eclipse".to_owned())),
        ] {
            assert_eq!(serde_json::from_str(json).ok(), Some(reason.clone()));
            assert_eq!(serde_json::to_string(&reason).ok().as_deref(), Some(json));
        }
        let known = KeptReason::from("WaitsForFramework".to_owned());
        assert!(known.is_waiting());
        let newer = KeptReason::from("Waits".to_owned());
        assert!(!newer.is_waiting());
    }
}
