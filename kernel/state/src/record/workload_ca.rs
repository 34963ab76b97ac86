//! The CA that issues the certificates of tasks.

use imbl::OrdSet;
use kelson_model::id::Index;
use kelson_model::quantity::Millis;
use kelson_model::workload_ca::WorkloadCaRole;

/// The issuing CA, and the others that tasks trust during a rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadCa {
    /// Signs new certificates.
    pub issuer: SealedCa,
    /// Replaces the issuer in the next phase.
    pub next: Option<SealedCa>,
    /// The certificate of the replaced issuer, as PEM.
    pub previous: Option<String>,
    /// The entry that began this phase.
    pub phase: Index,
    /// How long a phase lasts after the last acknowledgement.
    pub overlap: Millis,
    /// The IDs of the agents whose tasks all have the files of this phase.
    pub acknowledged: OrdSet<u64>,
}

/// A CA with its encrypted key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedCa {
    /// Its certificate, as PEM.
    pub certificate: String,
    /// Its private key, encrypted like a secret.
    pub encrypted: String,
}

impl WorkloadCa {
    /// Whether a further phase follows.
    pub fn is_rotating(&self) -> bool {
        self.next.is_some() || self.previous.is_some()
    }

    /// The certificates that tasks trust, the issuer's first.
    pub fn trusted(&self) -> impl Iterator<Item = (WorkloadCaRole, &str)> {
        let next = self.next.iter().map(|it| &*it.certificate);
        let previous = self.previous.as_deref();
        std::iter::once((WorkloadCaRole::Issuing, &*self.issuer.certificate))
            .chain(next.map(|it| (WorkloadCaRole::Next, it)))
            .chain(previous.map(|it| (WorkloadCaRole::Previous, it)))
    }
}
