//! The CA that issues the certificates of tasks. No node trusts it.

use std::net::IpAddr;

use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use rcgen::{
    BasicConstraints, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};

use crate::ca::{CA_LIFETIME, params, parse_csr};
use crate::chain;
use crate::error::TrustError;
use crate::key::PrivateKey;
use crate::redacted_string::{Secret, random_bytes};

const WHAT: &str = "the workload CA";

/// A workload CA with its private key.
pub struct WorkloadIssuer(Issuer<'static, KeyPair>);

impl WorkloadIssuer {
    /// Generates a CA, and returns its certificate and its key as PEM.
    ///
    /// # Errors
    /// The random source failed.
    pub fn generate(now: WallTime) -> Result<(String, Secret), TrustError> {
        let (key, mut params) = (PrivateKey::generate()?, params(now, CA_LIFETIME)?);
        // Verifiers look up issuers by name. The space keeps it apart from every workload's.
        let serial = hex::encode(random_bytes::<4>()?);
        params.distinguished_name = subject(&format!("Kelson workload CA {serial}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key.pair);
        let certificate = certificate.map_err(|error| TrustError::creation(WHAT, error))?;
        Ok((to_pem(certificate.der()), key.to_pem()))
    }

    /// Reads what [`Self::generate`] has returned.
    ///
    /// # Errors
    /// The certificate or the key is malformed.
    pub fn from_pem(certificate: &str, key: &Secret) -> Result<Self, TrustError> {
        Issuer::from_ca_cert_pem(certificate, PrivateKey::from_pem(key)?.pair)
            .map(Self)
            .map_err(|error| TrustError::unusable(WHAT, error))
    }

    /// The fingerprint and the expiry of a CA's certificate, unless it is malformed.
    pub fn describe(certificate: &str) -> Option<(Digest, WallTime)> {
        let der = chain::from_pem(certificate).ok()?.into_iter().next()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        let seconds = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        Some((Digest::of(&der), WallTime(seconds.saturating_mul(1000))))
    }

    /// Issues a server and client certificate, as PEM. Only the key is taken from the CSR.
    ///
    /// # Errors
    /// The CSR or a name is invalid.
    pub fn sign_csr(
        &self,
        request: &str,
        common_name: &str,
        hosts: impl IntoIterator<Item = String>,
        addresses: impl IntoIterator<Item = IpAddr>,
        (now, lifetime): (WallTime, Millis),
    ) -> Result<String, TrustError> {
        let failed = |error: rcgen::Error| {
            TrustError::creation(format!("the certificate of {common_name}"), error)
        };
        let (key, mut params) = (parse_csr(request)?.public_key, params(now, lifetime)?);
        params.distinguished_name = subject(common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let names = &mut params.subject_alt_names;
        for host in hosts {
            names.push(SanType::DnsName(host.try_into().map_err(failed)?));
        }
        names.extend(addresses.into_iter().map(SanType::IpAddress));
        let certificate = params.signed_by(&key, &self.0).map_err(failed)?;
        Ok(to_pem(certificate.der()))
    }
}

/// With the line endings of the key, and of what shell scripts expect.
fn to_pem(der: &[u8]) -> String {
    chain::to_pem(der).replace('\r', "")
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}
