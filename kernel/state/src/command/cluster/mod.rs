//! Commands for bootstrap, kernel membership, the clock and cluster upgrades.

pub(super) mod admit_member;
pub(super) mod advance_upgrade;
pub(super) mod bootstrap;
pub(super) mod change_upgrade;
pub(super) mod config;
pub(super) mod declare_all_lost;
pub(super) mod finish_restore;
pub(super) mod member;
#[cfg(feature = "next")]
pub(super) mod note;
pub(super) mod record_member;
pub(super) mod remove_member;
pub(super) mod set_clock;
pub(super) mod set_cluster_version;
pub(super) mod set_virtual_ip_range;

pub use self::admit_member::AdmitMember;
pub use self::bootstrap::BootstrapCluster;
pub use self::change_upgrade::ChangeUpgrade;
pub use self::config::{RecordShipping, SetConfig};
pub use self::declare_all_lost::DeclareAllLost;
#[cfg(feature = "next")]
pub use self::note::Note;
pub use self::record_member::RecordMember;
pub use self::remove_member::RemoveMember;
pub use self::set_clock::SetClock;
pub use self::set_cluster_version::SetClusterVersion;
