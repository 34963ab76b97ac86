//! Reasons: the words by which programs tell one hold, or one wait, from another.
//!
//! A word that only a newer kernel knows is kept and shown as it came, and decides nothing.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$word_doc:meta])* $word:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$word_doc])* $word,)*
            /// A word of a newer kernel.
            Other(String),
        }

        impl $name {
            /// As people and scripts see it.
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
        /// Too much would go at once.
        PruneGuard,
        /// Objects go only with a person's word.
        PruneConfirm,
        /// History was rewritten.
        ForcePush,
        /// The branch was there and is not there now.
        BranchMissing,
        /// The repository was there and is not there now.
        RepositoryMissing,
        /// The branch has no commit yet.
        Unborn,
        /// The folder of the manifests is not in the revision.
        EmptyTree,
        /// The repository cannot be fetched.
        Unreachable,
        /// The credentials for the repository are missing, cannot be used, or are not accepted.
        BadCredentials,
        /// The repository shows a commit before the one that is applied.
        Behind,
        /// A commit is not signed by anybody who may.
        Unverified,
        /// A person has suspended the source.
        Suspended,
        /// The plan waits for a person (`approve: manual`).
        Approval,
        /// No window allows it now, or one denies it.
        Window,
        /// It has a fault, and the source takes all or nothing (`apply: atomic`).
        Atomic,
        /// No revision has been healthy in the environment before.
        Promotion,
        /// The release of the applied revision ends first.
        Finishing,
        /// The source that declared it, or one further up, is gone.
        Orphaned,
        /// The environment that it comes after is not there.
        EnvironmentMissing,
    }
}

words! {
    /// Why an object is left as it is.
    KeptReason {
        /// Its file has a fault.
        BadFile,
        /// Nothing is taken away while a file of the source has a fault.
        FaultsElsewhere,
        /// `lifecycle.prune: never`.
        PruneNever,
        /// Its kind, or its form, may come with a framework of the same commit.
        WaitsForFramework,
        /// The new version of its framework comes with the same commit, and is held.
        FrameworkHeld,
        /// Its revision is held as a whole.
        RevisionHeld,
        /// It was changed by hand, and `lifecycle.drift` is `report`.
        DriftReported,
        /// It is changed by hand again and again, and put back only after a pause.
        DriftPaused,
        /// Another source has accepted an object of this key.
        OtherSource,
        /// Its newest version was rolled back, and git still asks for it.
        RolledBack,
        /// A framework that git has no more, while objects of its kinds are there.
        InUse,
        /// Its change is released once others do well or have gone, and the windows are open.
        WaitsForOthers,
        /// It waits, and stands for those of its namespace with the same cause that are not listed.
        WaitsWithOthers,
        /// A person has suspended it.
        Suspended,
        /// Another source may be about to take it over.
        Transferring,
        /// No manifest wants it, and its source may not touch it any more.
        BeyondRights,
        /// Another source has it, and this one wanted it before it was pinned.
        WantedBeforePin,
    }
}

impl HoldReason {
    /// Whether somebody wants it so: nothing has gone wrong.
    pub fn is_planned(&self) -> bool {
        matches!(
            self,
            Self::Suspended | Self::Approval | Self::Window | Self::Promotion | Self::Finishing
        )
    }
}

impl KeptReason {
    /// Whether the object is another source's, which is not to remove it.
    pub fn wants(&self) -> bool {
        matches!(self, Self::OtherSource | Self::WantedBeforePin)
    }

    /// Whether the object waits for a framework of its commit, or for other objects.
    pub fn waits(&self) -> bool {
        matches!(
            self,
            Self::WaitsForFramework
                | Self::FrameworkHeld
                | Self::WaitsForOthers
                | Self::WaitsWithOthers
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_travels_as_its_word_and_one_of_a_newer_kernel_is_kept() {
        for (json, reason) in [
            ("\"PruneGuard\"", HoldReason::PruneGuard),
            ("\"Eclipse\"", HoldReason::Other("Eclipse".to_owned())),
        ] {
            assert_eq!(serde_json::from_str(json).ok(), Some(reason.clone()));
            assert_eq!(serde_json::to_string(&reason).ok().as_deref(), Some(json));
        }
        let known = KeptReason::from("WaitsForFramework".to_owned());
        assert!(known.waits());
        let newer = KeptReason::from("Waits".to_owned());
        assert!(!newer.waits());
    }
}
