//! The cluster's CA, which issues certificates to members, agents and users.

use std::net::IpAddr;
use std::path::Path;

use kelson_model::access::Role;
use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;

use crate::bundle::CaBundle;
use crate::cert_store::KeyedCertificate;
use crate::chain;
use crate::error::TrustError;
use crate::files;
use crate::identity::{Identity, member_host};
use crate::key::PrivateKey;
use crate::redacted_string::{Secret, random_bytes};

const DAY: u64 = 24 * 60 * 60 * 1000;
/// The lifetime of a CA.
pub(crate) const CA_LIFETIME: Millis = Millis(3650 * DAY);
/// The lifetime of a node's certificate, which is renewed after two thirds of it.
pub const NODE_CERT_LIFETIME: Millis = Millis(90 * DAY);
/// The lifetime of a user's certificate.
pub const USER_CERT_LIFETIME: Millis = Millis(365 * DAY);
/// Certificates are backdated by this much, since a clock set to the wrong time zone can be hours
/// behind.
const BACKDATE: Millis = Millis(DAY);
/// Maximum size of a certificate signing request (CSR).
pub const MAX_CSR_BYTES: usize = 4 << 10;
/// Maximum host names and addresses per member.
pub const MAX_HOSTS: usize = 8;
const MAX_HOST: usize = 253;

/// A CA's certificate and private key. `Debug` does not reveal the key.
pub struct CertificateAuthority {
    cluster: String,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    key: Secret,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Authority({}, secret)", self.cluster)
    }
}

impl CertificateAuthority {
    /// Generates a cluster's CA.
    ///
    /// # Errors
    /// The random source failed, or the cluster ID is not valid in a certificate.
    pub fn generate(cluster: &str, now: WallTime) -> Result<Self, TrustError> {
        let failed = |error: rcgen::Error| TrustError::creation("the CA", error);
        // Validate the cluster ID like any subject name.
        let _validated = Identity {
            epoch: 0,
            cluster: cluster.to_owned(),
            role: Role::Member,
            name: "CA".to_owned(),
        }
        .subject()?;
        let key = PrivateKey::generate()?;
        let mut params = params(now, CA_LIFETIME)?;
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, cluster);
        // A cluster's CAs need distinct names, because verifiers look up issuers by name.
        let serial = random_bytes::<4>()?;
        name.push(
            DnType::CommonName,
            format!("Kelson CA {}", hex::encode(serial)),
        );
        params.distinguished_name = name;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key.pair).map_err(failed)?;
        Self::new(certificate.der().clone(), &key.to_pem())
    }

    fn new(certificate: CertificateDer<'static>, key: &Secret) -> Result<Self, TrustError> {
        let unusable = |error: rcgen::Error| TrustError::unusable("the CA", error);
        let bundle = CaBundle::new(vec![certificate.clone()])?;
        let pair = PrivateKey::from_pem(key)?.pair;
        let (_, parsed) = x509_parser::parse_x509_certificate(&certificate)
            .map_err(|error| TrustError::unusable("the CA", error))?;
        if parsed.public_key().raw != pair.subject_public_key_info().as_slice() {
            return Err(TrustError::unusable(
                "the CA",
                "the key does not match the certificate",
            ));
        }
        Ok(Self {
            cluster: bundle.cluster().to_owned(),
            issuer: Issuer::from_ca_cert_der(&certificate, pair).map_err(unusable)?,
            certificate,
            key: key.clone(),
        })
    }

    /// Reads a CA: its certificate and its key, in PEM.
    ///
    /// # Errors
    /// One of them cannot be read, or they do not belong together.
    pub fn from_pem(text: &Secret) -> Result<Self, TrustError> {
        let chain = chain::from_pem(text.expose())?;
        let certificate = chain.into_iter().next();
        let certificate =
            certificate.ok_or_else(|| TrustError::unusable("the CA", "it has no certificate"))?;
        Self::new(certificate, &crate::cert_store::extract_key(text)?)
    }

    /// The certificate and key as PEM, only for a voter's key file and the message that delivers
    /// it.
    pub fn to_pem(&self) -> Secret {
        let certificate = chain::to_pem(&self.certificate);
        Secret::new(format!("{certificate}{}", self.key.expose()))
    }

    /// Loads a CA, or returns `None` if the file does not exist.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Option<Self>, TrustError> {
        files::read_if_exists(path)?
            .map(|text| Self::from_pem(&Secret::new(text)))
            .transpose()
    }

    /// Writes the CA to a file with mode 0600.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), TrustError> {
        files::replace(path, self.to_pem().expose())
    }

    /// The cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The digest of its certificate.
    pub fn fingerprint(&self) -> Digest {
        Digest::of(&self.certificate)
    }

    /// A bundle with only this CA.
    ///
    /// # Errors
    /// Never for a valid CA.
    pub fn bundle(&self) -> Result<CaBundle, TrustError> {
        CaBundle::new(vec![self.certificate.clone()])
    }

    /// Issues a certificate for the key in a CSR ([`PrivateKey::csr`]). A member's certificate also
    /// covers `hosts` and the name that all members share. Returns the certificate followed by this
    /// CA's, as PEM.
    ///
    /// # Errors
    /// The CSR or identity is invalid, or the identity belongs to another cluster.
    pub fn sign_csr(
        &self,
        request: &str,
        identity: &Identity,
        hosts: &[String],
        now: WallTime,
        lifetime: Millis,
    ) -> Result<String, TrustError> {
        let request = parse_csr(request)?;
        self.sign(&request.public_key, identity, hosts, now, lifetime)
    }

    /// Generates a key and issues its certificate.
    ///
    /// # Errors
    /// See [`Self::sign_csr`].
    pub fn issue(
        &self,
        identity: &Identity,
        hosts: &[String],
        now: WallTime,
        lifetime: Millis,
    ) -> Result<KeyedCertificate, TrustError> {
        let key = PrivateKey::generate()?;
        let chain = self.sign(&key.pair, identity, hosts, now, lifetime)?;
        KeyedCertificate::new(&chain, key)
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        identity: &Identity,
        hosts: &[String],
        now: WallTime,
        lifetime: Millis,
    ) -> Result<String, TrustError> {
        let what = || format!("the certificate of {}", identity.name);
        let failed = |error: rcgen::Error| TrustError::creation(what(), error);
        if identity.cluster != self.cluster {
            return Err(TrustError::creation(
                what(),
                "it belongs to another cluster",
            ));
        }
        let mut params = params(now, lifetime)?;
        params.distinguished_name = identity.subject()?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if identity.role == Role::Member {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            if hosts.len() > MAX_HOSTS {
                return Err(TrustError::creation(
                    what(),
                    format!("a member has at most {MAX_HOSTS} hosts"),
                ));
            }
            for host in [member_host(&self.cluster)].iter().chain(hosts) {
                params.subject_alt_names.push(alternative_name(host)?);
            }
        }
        let certificate = params.signed_by(key, &self.issuer).map_err(failed)?;
        let own = chain::to_pem(certificate.der());
        Ok(format!("{own}{}", chain::to_pem(&self.certificate)))
    }
}

pub(crate) fn parse_csr(request: &str) -> Result<CertificateSigningRequestParams, TrustError> {
    let unusable = |why: String| TrustError::unusable("the certificate request", why);
    if request.len() > MAX_CSR_BYTES {
        return Err(unusable(format!("it has more than {MAX_CSR_BYTES} bytes")));
    }
    CertificateSigningRequestParams::from_pem(request).map_err(|error| unusable(error.to_string()))
}

/// The digest of a CSR's public key, which identifies retries by the same client.
///
/// # Errors
/// The CSR is malformed or its signature is invalid.
pub fn csr_key_digest(request: &str) -> Result<Digest, TrustError> {
    let key = parse_csr(request)?.public_key;
    Ok(Digest::of(&key.subject_public_key_info()))
}

/// Converts a host name or address to a subject alternative name.
fn alternative_name(host: &str) -> Result<SanType, TrustError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let is_part = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let unusable =
        || TrustError::unusable(format!("the host '{host}'"), "it is not a valid host name");
    if host.len() > MAX_HOST || !host.split('.').all(is_part) {
        return Err(unusable());
    }
    let name = host.try_into().map_err(|_| unusable())?;
    Ok(SanType::DnsName(name))
}

/// The validity period and serial number of a new certificate.
pub(crate) fn params(now: WallTime, lifetime: Millis) -> Result<CertificateParams, TrustError> {
    let at = |ms: u64| {
        let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
        OffsetDateTime::from_unix_timestamp(seconds)
            .map_err(|error| TrustError::creation("a certificate", error))
    };
    let mut params = CertificateParams::default();
    params.not_before = at(now.0.saturating_sub(BACKDATE.0))?;
    params.not_after = at(now.0.saturating_add(lifetime.0))?;
    let mut serial = random_bytes::<16>()?;
    // A positive number that is not zero.
    if let Some(first) = serial.first_mut() {
        *first = (*first & 0x7f) | 0x40;
    }
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}
