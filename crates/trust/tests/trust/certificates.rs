//! Issuing certificates, and storing them in files.

use std::os::unix::fs::PermissionsExt as _;

use kelson_model::access::Role;
use kelson_model::time::WallTime;
use kelson_trust::{
    CaBundle, CertificateAuthority, CertificateInfo, ClientAuth, Credentials, KeyedCertificate,
    NODE_CERT_LIFETIME, PrivateKey, Secret, TrustDirectory, csr_key_digest, needs_renewal,
};

use crate::stage::{CLUSTER, authority, identity, issue, issue_at, now};

#[test]
fn a_requester_chooses_only_the_key_of_its_certificate() {
    let authority = authority();
    let key = PrivateKey::generate().unwrap();
    let request = key.csr().unwrap();
    let agent = identity(Role::Agent, "agt_7");
    let chain = authority.sign_csr(&request, &agent, &[], now(), NODE_CERT_LIFETIME);
    let keyed = KeyedCertificate::new(&chain.unwrap(), key).unwrap();
    assert_eq!(keyed.info().identity, agent);
    // The signature is in the last line but one.
    let mut lines: Vec<String> = request.lines().map(str::to_owned).collect();
    let last = lines.len() - 2;
    lines[last] = lines[last].chars().rev().collect();
    for request in [&lines.join("\n"), "", &"x".repeat(5000)] {
        let refused = authority.sign_csr(request, &agent, &[], now(), NODE_CERT_LIFETIME);
        refused.unwrap_err();
        csr_key_digest(request).unwrap_err();
    }
    // Another request for the same key is known by it.
    let again = keyed_request_twice();
    assert_eq!(
        csr_key_digest(&again.0).unwrap(),
        csr_key_digest(&again.1).unwrap()
    );
}

fn keyed_request_twice() -> (String, String) {
    let key = PrivateKey::generate().unwrap();
    (key.csr().unwrap(), key.csr().unwrap())
}

#[test]
fn names_that_fit_no_certificate_and_other_clusters_are_refused() {
    let authority = authority();
    for name in ["", "a\nb", "é", &"x".repeat(65)] {
        let wrong = identity(Role::Agent, name);
        authority
            .issue(&wrong, &[], now(), NODE_CERT_LIFETIME)
            .unwrap_err();
    }
    let mut other = identity(Role::Agent, "agt_7");
    other.cluster = "another".to_owned();
    authority
        .issue(&other, &[], now(), NODE_CERT_LIFETIME)
        .unwrap_err();
    let member = identity(Role::Member, "mbr_1");
    for host in ["", "a b", "-,", "a..b"] {
        let hosts = [host.to_owned()];
        authority
            .issue(&member, &hosts, now(), NODE_CERT_LIFETIME)
            .unwrap_err();
    }
    let hosts = [
        "one.example".to_owned(),
        "10.0.0.1".to_owned(),
        "::1".to_owned(),
    ];
    authority
        .issue(&member, &hosts, now(), NODE_CERT_LIFETIME)
        .unwrap();
}

#[test]
fn a_certificate_is_due_after_two_thirds_of_its_life() {
    let authority = authority();
    let begin = now();
    let own = issue_at(&authority, Role::Agent, "agt_7", begin);
    let certified: &CertificateInfo = own.info();
    let at = |share: u64| WallTime(begin.0 + NODE_CERT_LIFETIME.0 * share / 100);
    assert!(!needs_renewal(certified, at(60)) && certified.is_valid_at(at(60)));
    assert!(needs_renewal(certified, at(67)) && certified.is_valid_at(at(67)));
    assert!(!certified.is_valid_at(at(101)));
}

#[test]
fn a_certificate_is_valid_on_nodes_whose_clocks_are_hours_behind() {
    let authority = authority();
    let own = issue(&authority, Role::Agent, "agt_7");
    let behind = |hours: u64| WallTime(now().0 - hours * 3600 * 1000);
    assert!(own.info().is_valid_at(behind(23)));
    assert!(!own.info().is_valid_at(behind(25)));
}

#[test]
fn a_node_loads_the_credentials_that_it_stored() {
    let data = tempfile::tempdir().unwrap();
    let folder = TrustDirectory::new(data.path());
    assert!(folder.load().unwrap().is_none());
    let authority = authority();
    let own = issue(&authority, Role::Member, "mbr_1");
    let bundle = authority.bundle().unwrap();
    folder.save(&own, &bundle).unwrap();
    folder.save_ca(&authority).unwrap();
    let (read, ca) = folder.load().unwrap().unwrap();
    assert_eq!((read.info(), &ca), (own.info(), &bundle));
    let again = CertificateAuthority::load(&folder.ca_key_file())
        .unwrap()
        .unwrap();
    assert_eq!(again.bundle().unwrap(), bundle);
    issue(&again, Role::Agent, "agt_1");
    for file in [
        folder.identity_file(),
        folder.ca_key_file(),
        folder.bundle_file(),
    ] {
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", file.display());
    }
    let other = CertificateAuthority::generate("another", now()).unwrap();
    std::fs::write(folder.bundle_file(), other.bundle().unwrap().to_pem()).unwrap();
    let error = folder.load().unwrap_err().to_string();
    assert!(error.contains("different clusters"), "{error}");
}

#[test]
fn a_node_remembers_replaced_cas() {
    let data = tempfile::tempdir().unwrap();
    let folder = TrustDirectory::new(data.path());
    let (old, new) = (authority(), authority());
    let own = issue(&new, Role::Agent, "agt_7");
    let both = old.bundle().unwrap().with(&new.bundle().unwrap()).unwrap();
    for bundle in [old.bundle().unwrap(), both, new.bundle().unwrap()] {
        folder.save(&own, &bundle).unwrap();
    }
    let other_ca = authority();
    for (ca, is_known) in [(&old, true), (&new, true), (&other_ca, false)] {
        let known = folder.has_trusted(&ca.fingerprint()).unwrap();
        assert_eq!(known, is_known);
    }
    // In another cluster none of them counts.
    let other = CertificateAuthority::generate("another", now()).unwrap();
    folder.save(&own, &other.bundle().unwrap()).unwrap();
    assert!(!folder.has_trusted(&old.fingerprint()).unwrap());
}

#[test]
fn keys_and_certificates_that_do_not_belong_together_are_refused() {
    let authority = authority();
    let own = issue(&authority, Role::Agent, "agt_7");
    let chain = own.chain_pem();
    KeyedCertificate::new(&chain, PrivateKey::generate().unwrap()).unwrap_err();
    let other = PrivateKey::generate().unwrap().to_pem();
    let mixed = format!("{}{}", authority.bundle().unwrap().to_pem(), other.expose());
    CertificateAuthority::from_pem(&Secret::new(mixed)).unwrap_err();
    // A certificate that is not that of a CA.
    CertificateAuthority::from_pem(&own.to_pem()).unwrap_err();
    CaBundle::from_pem(&chain).unwrap_err();
    CaBundle::from_pem("").unwrap_err();
}

#[test]
fn credentials_read_back_and_show_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("kelson").join("credentials");
    let authority = authority();
    let credentials = Credentials {
        addresses: "a:1,b:2".parse().unwrap(),
        bundle: authority.bundle().unwrap(),
        auth: ClientAuth::Certificate(Box::new(issue(&authority, Role::Admin, "admin"))),
    };
    credentials.save(&path).unwrap();
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let read = Credentials::load(&path).unwrap();
    assert_eq!(read.addresses, credentials.addresses);
    assert_eq!(read.bundle.cluster(), CLUSTER);
    assert!(!read.has_expired(now()));
    let shown = format!("{read:?} {authority:?}");
    assert!(!shown.contains("PRIVATE"), "{shown}");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains("PRIVATE KEY"));
    // A file that is damaged is not repeated in the error.
    std::fs::write(&path, text.replace("\"version\"", "\"secretVersion\"")).unwrap();
    let error = Credentials::load(&path).unwrap_err().to_string();
    assert!(error.contains("not a credentials file"), "{error}");
    assert!(!error.contains("secretVersion"), "{error}");
}
