//! The bundle of CA certificates that a cluster trusts.

use std::collections::BTreeSet;

use kelson_model::id::Digest;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::chain;
use crate::error::TrustError;
use crate::identity::{issuer_of, single_attribute};

/// Maximum CAs in a bundle.
const MAX_CAS: usize = 8;

/// A cluster's CA certificates: normally one, and more during a rotation. A certificate from any of
/// them is trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaBundle {
    cluster: String,
    authorities: Vec<CertificateDer<'static>>,
}

impl CaBundle {
    pub(crate) fn new(authorities: Vec<CertificateDer<'static>>) -> Result<Self, TrustError> {
        let unusable = |why: String| TrustError::unusable("the CA bundle", why);
        if authorities.len() > MAX_CAS {
            return Err(unusable(format!("it has more than {MAX_CAS} CAs")));
        }
        let clusters: Result<BTreeSet<String>, TrustError> =
            authorities.iter().map(|der| cluster_of(der)).collect();
        let mut clusters = clusters?.into_iter();
        match (clusters.next(), clusters.next()) {
            (Some(cluster), None) => Ok(Self {
                cluster,
                authorities,
            }),
            (None, _) => Err(unusable("it is empty".to_owned())),
            (Some(_), Some(_)) => Err(unusable("its CAs belong to different clusters".to_owned())),
        }
    }

    /// Parses a bundle.
    ///
    /// # Errors
    /// It is malformed, empty or too large, has a non-CA certificate, or mixes clusters.
    pub fn from_pem(text: &str) -> Result<Self, TrustError> {
        let authorities: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        Self::new(authorities.map_err(|error| TrustError::unusable("the CA bundle", error))?)
    }

    /// As PEM.
    pub fn to_pem(&self) -> String {
        self.authorities
            .iter()
            .map(|der| chain::to_pem(der))
            .collect()
    }

    /// The cluster whose CAs these are.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The fingerprints of the CAs: the digests of their certificates.
    pub fn fingerprints(&self) -> Vec<Digest> {
        self.authorities.iter().map(|der| Digest::of(der)).collect()
    }

    /// The union of two bundles.
    ///
    /// # Errors
    /// The result is too large or mixes clusters.
    pub fn with(&self, other: &CaBundle) -> Result<Self, TrustError> {
        let mut authorities = self.authorities.clone();
        for der in &other.authorities {
            if !authorities.contains(der) {
                authorities.push(der.clone());
            }
        }
        Self::new(authorities)
    }

    /// This bundle without a CA.
    ///
    /// # Errors
    /// It was the last one.
    pub fn without(&self, fingerprint: &Digest) -> Result<Self, TrustError> {
        let mut authorities = self.authorities.clone();
        authorities.retain(|der| Digest::of(der) != *fingerprint);
        Self::new(authorities)
    }

    /// The CAs' distinguished names, as they appear in the issuer field.
    pub(crate) fn names(&self) -> Vec<Vec<u8>> {
        let names = self.authorities.iter().filter_map(|der| issuer_of(der));
        names.collect()
    }

    pub(crate) fn roots(&self) -> Result<RootCertStore, TrustError> {
        let mut roots = RootCertStore::empty();
        for der in &self.authorities {
            roots
                .add(der.clone())
                .map_err(|error| TrustError::unusable("the certificate of a CA", error))?;
        }
        Ok(roots)
    }
}

/// The cluster whose CA this is.
fn cluster_of(der: &CertificateDer<'_>) -> Result<String, TrustError> {
    let unusable = |why: String| TrustError::unusable("the certificate of a CA", why);
    let (_, parsed) =
        x509_parser::parse_x509_certificate(der).map_err(|error| unusable(error.to_string()))?;
    if !parsed.is_ca() {
        return Err(unusable("it is not a CA certificate".to_owned()));
    }
    single_attribute(parsed.subject().iter_organization(), "organization")
}
