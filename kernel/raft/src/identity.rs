//! The identity file, which binds a data directory permanently to one member of one cluster.
//!
//! Reusing a member ID or reading another cluster's log can lose committed entries, so both IDs are
//! written once and checked at every start.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::config::BootstrapMode;
use super::error::RaftError;
use super::field_reader::FieldReader;
use super::lock::DirectoryLock;

const MAGIC: &[u8; 8] = b"KELSONID";
/// The format version for a joined member. A bootstrapping member writes version 1, which lacks the
/// final flag byte.
const VERSION: u32 = 2;
const BOOTSTRAP_VERSION: u32 = 1;
const JOINED: u8 = 1;

/// A cluster's ID: 128 random bits, generated at bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId([u8; 16]);

impl ClusterId {
    /// Creates an ID from its bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes.
    #[must_use]
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0
    }

    /// Generates a random ID.
    ///
    /// # Errors
    /// The system's random source failed.
    pub fn random() -> io::Result<Self> {
        let mut bytes = [0_u8; 16];
        let mut filled = 0;
        while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            filled += rustix::rand::getrandom(rest, rustix::rand::GetRandomFlags::empty())?;
        }
        Ok(Self(bytes))
    }
}

/// The string is not a cluster ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a cluster ID has 32 hex digits")]
pub struct ParseClusterError;

impl FromStr for ClusterId {
    type Err = ParseClusterError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits: String = text.chars().filter(|digit| *digit != '-').collect();
        hex::FromHex::from_hex(digits)
            .map(Self)
            .map_err(|_| ParseClusterError)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, byte) in self.0.iter().enumerate() {
            if matches!(position, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// The content of the identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// The member's number in it.
    pub(crate) member: u64,
    /// How the directory was initialized. A joining member that was never contacted must not
    /// bootstrap its own cluster.
    pub(crate) bootstrap_mode: BootstrapMode,
}

impl Identity {
    fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(41);
        out.extend(MAGIC);
        let version = match self.bootstrap_mode {
            BootstrapMode::Bootstrap => BOOTSTRAP_VERSION,
            BootstrapMode::Join => VERSION,
        };
        out.extend(version.to_le_bytes());
        out.extend(self.cluster.0);
        out.extend(self.member.to_le_bytes());
        if self.bootstrap_mode == BootstrapMode::Join {
            out.push(JOINED);
        }
        let checksum = crc32c::crc32c(&out);
        out.extend(checksum.to_le_bytes());
        out
    }

    fn decode(bytes: &[u8], path: &Path) -> Result<Self, RaftError> {
        let damaged = || RaftError::DamagedIdentity {
            path: path.to_owned(),
        };
        let mut fields = FieldReader::new(bytes);
        if fields.array::<8>().as_ref() != Some(MAGIC) {
            return Err(damaged());
        }
        let version = fields.u32().ok_or_else(damaged)?;
        if !(BOOTSTRAP_VERSION..=VERSION).contains(&version) {
            return Err(RaftError::UnknownVersion {
                path: path.to_owned(),
                found: version,
                supported: VERSION,
            });
        }
        let cluster = ClusterId(fields.array().ok_or_else(damaged)?);
        let member = fields.u64().ok_or_else(damaged)?;
        let bootstrap_mode = match version {
            BOOTSTRAP_VERSION => BootstrapMode::Bootstrap,
            _ if fields.u8() == Some(JOINED) => BootstrapMode::Join,
            _ => return Err(damaged()),
        };
        let covered = bytes.len().checked_sub(4).ok_or_else(damaged)?;
        let checksum = fields.u32().ok_or_else(damaged)?;
        let covered = bytes.get(..covered).ok_or_else(damaged)?;
        if checksum != crc32c::crc32c(covered) || !fields.is_empty() {
            return Err(damaged());
        }
        Ok(Self {
            cluster,
            member,
            bootstrap_mode,
        })
    }
}

/// Reads the identity of `directory`.
pub(crate) fn read_identity(directory: &Path) -> Result<Identity, RaftError> {
    let path = directory.join("identity");
    let bytes = fs::read(&path).map_err(|source| RaftError::io("reading", &path, source))?;
    Identity::decode(&bytes, &path)
}

/// Writes a joined member's identity before any data, so that a wiped directory can be told from a
/// new one. Idempotent.
///
/// # Errors
/// The directory is in use, belongs to another member or cannot be written.
pub fn claim_directory(directory: &Path, member: u64, cluster: ClusterId) -> Result<(), RaftError> {
    let _lock = DirectoryLock::acquire(directory)?;
    ensure_identity(directory, member, Some(cluster), BootstrapMode::Join)?;
    Ok(())
}

/// Returns a data directory's member and cluster, or `None` if it is uninitialized.
///
/// # Errors
/// The identity file cannot be read.
pub fn owner_of(directory: &Path) -> Result<Option<(u64, ClusterId)>, RaftError> {
    if !directory.join("identity").exists() {
        return Ok(None);
    }
    let Identity {
        member, cluster, ..
    } = read_identity(directory)?;
    Ok(Some((member, cluster)))
}

/// Reads the identity of `directory`, or writes one when the directory has none; compares with what
/// the caller expects.
pub(crate) fn ensure_identity(
    directory: &Path,
    member: u64,
    cluster: Option<ClusterId>,
    bootstrap_mode: BootstrapMode,
) -> Result<Identity, RaftError> {
    let path = directory.join("identity");
    let found = match fs::read(&path) {
        Ok(bytes) => Identity::decode(&bytes, &path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if let Some(orphan) = first_entry(&directory.join("log"))
                .or_else(|| first_entry(&directory.join("snapshots")))
            {
                return Err(RaftError::MissingIdentity {
                    path,
                    found: orphan,
                });
            }
            let cluster = match cluster {
                Some(cluster) => cluster,
                None if bootstrap_mode == BootstrapMode::Join => {
                    return Err(RaftError::NoCluster { member });
                }
                None => ClusterId::random().map_err(|source| {
                    RaftError::io("generating a cluster ID for", &path, source)
                })?,
            };
            let identity = Identity {
                cluster,
                member,
                bootstrap_mode,
            };
            kelson_atomic_file::replace(
                &path,
                &identity.encode(),
                kelson_atomic_file::Mode::Preserve,
            )
            .map_err(|source| RaftError::io("writing", &path, source))?;
            identity
        }
        Err(source) => return Err(RaftError::io("reading", &path, source)),
    };
    if found.member != member {
        return Err(RaftError::WrongMember {
            path,
            found: found.member,
            expected: member,
        });
    }
    match cluster {
        Some(expected) if expected != found.cluster => Err(RaftError::WrongCluster {
            path,
            found: found.cluster,
            expected,
        }),
        _ => Ok(found),
    }
}

fn first_entry(directory: &Path) -> Option<PathBuf> {
    Some(fs::read_dir(directory).ok()?.next()?.ok()?.path())
}

/// Makes creations, renames and removals in a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    #[cfg(feature = "testing")]
    kelson_kernel_runtime::simulation::disk::note_synced(directory);
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;

    const CLUSTER: ClusterId = ClusterId::from_bytes(*b"0123456789abcdef");

    #[test]
    fn the_identity_encoding_is_stable() {
        let bytes = Identity {
            cluster: CLUSTER,
            member: 7,
            bootstrap_mode: BootstrapMode::Bootstrap,
        }
        .encode();
        let mut expected = b"KELSONID\x01\0\0\x000123456789abcdef\x07\0\0\0\0\0\0\0".to_vec();
        expected.extend(0xa01f_6790_u32.to_le_bytes());
        assert_eq!(bytes, expected);
    }

    #[test]
    fn a_joined_identity_persists_and_its_encoding_is_stable() {
        let identity = Identity {
            cluster: CLUSTER,
            member: 7,
            bootstrap_mode: BootstrapMode::Join,
        };
        let mut expected = b"KELSONID\x02\0\0\x000123456789abcdef\x07\0\0\0\0\0\0\0\x01".to_vec();
        expected.extend(crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(identity.encode(), expected);
        let directory = tempfile::tempdir().unwrap();
        let join = || ensure_identity(directory.path(), 7, None, BootstrapMode::Join);
        assert!(matches!(join(), Err(RaftError::NoCluster { member: 7 })));
        let joined =
            ensure_identity(directory.path(), 7, Some(CLUSTER), BootstrapMode::Join).unwrap();
        assert_eq!(joined, identity);
        let again = ensure_identity(directory.path(), 7, None, BootstrapMode::Bootstrap).unwrap();
        assert_eq!(again, identity);
        for position in 0..expected.len() {
            let mut bad = expected.clone();
            bad[position] ^= 1;
            assert!(
                Identity::decode(&bad, directory.path()).is_err(),
                "byte {position}"
            );
        }
    }

    #[test]
    fn a_directory_keeps_its_identity_and_refuses_another() {
        let directory = tempfile::tempdir().unwrap();
        let first = ensure_identity(directory.path(), 1, None, BootstrapMode::Bootstrap).unwrap();
        assert_eq!(
            ensure_identity(
                directory.path(),
                1,
                Some(first.cluster),
                BootstrapMode::Bootstrap
            )
            .unwrap(),
            first
        );
        assert!(matches!(
            ensure_identity(directory.path(), 2, None, BootstrapMode::Bootstrap),
            Err(RaftError::WrongMember {
                found: 1,
                expected: 2,
                ..
            })
        ));
        assert!(matches!(
            ensure_identity(directory.path(), 1, Some(CLUSTER), BootstrapMode::Bootstrap),
            Err(RaftError::WrongCluster { .. })
        ));
    }

    #[test]
    fn any_flipped_bit_of_an_identity_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        ensure_identity(directory.path(), 1, Some(CLUSTER), BootstrapMode::Bootstrap).unwrap();
        let path = directory.path().join("identity");
        let good = fs::read(&path).unwrap();
        for position in 0..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 1;
            fs::write(&path, &bad).unwrap();
            assert!(
                ensure_identity(directory.path(), 1, None, BootstrapMode::Bootstrap).is_err(),
                "byte {position}"
            );
        }
    }

    #[test]
    fn a_log_without_an_identity_is_not_taken_for_a_new_cluster() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("log")).unwrap();
        fs::write(directory.path().join("log/0000000000000001.wal"), b"x").unwrap();
        assert!(matches!(
            ensure_identity(directory.path(), 1, None, BootstrapMode::Bootstrap),
            Err(RaftError::MissingIdentity { .. })
        ));
    }

    #[test]
    fn a_cluster_id_prints_as_a_uuid() {
        assert_eq!(CLUSTER.to_string(), "30313233-3435-3637-3839-616263646566");
        assert_eq!(CLUSTER.to_string().parse(), Ok(CLUSTER));
        for none in ["", "30313233", "+0313233-3435-3637-3839-616263646566"] {
            assert_eq!(none.parse::<ClusterId>(), Err(ParseClusterError), "{none}");
        }
    }
}
