//! Options and secrets whose values follow others.

use kelson_model::secret::{KeyView, KeysReport, SecretName, key_id};
use kelson_model::time::WallTime;
use kelson_package_manager::{Catalog, Change, Repository, SecretValues, UpgradeRequest, upgrade};
use kelson_trust::{AgeKey, Plaintext, encrypt};

use crate::fixtures::*;

fn update(repository: &Repository, catalog: &Catalog, set: &str) -> Result<Change, String> {
    let request = UpgradeRequest {
        name: "web".to_owned(),
        set: settings(&[set]),
        ..UpgradeRequest::default()
    };
    upgrade(repository, catalog, &checker(), &request).map_err(|it| it.message)
}

#[test]
fn a_size_and_its_maximum_follow_another_option() {
    let option = "  options:\n    cache: {type: bytes, maximum: 90% of $(vars.memory), description: Its cache.}\n";
    let catalog = catalog([package(
        "web",
        &[
            ("package.yaml", "  options:\n", option),
            (
                "profiles/dev.yaml",
                "  vars:\n",
                "  vars:\n    cache: 50% of $(vars.memory)\n",
            ),
            (
                "base/server.yaml",
                "$(vars.greeting)",
                "$(vars.greeting) $(vars.cache)",
            ),
        ],
    )]);
    let page = |it: &Repository| spec(it, "web")["run"]["files"][0]["content"].clone();
    for (set, wanted) in [
        ("greeting=Hello", "Hello 32Mi"),
        ("memory=33Mi", "Hello 16Mi"),
        ("memory=2Gi", "Hello 1Gi"),
        ("cache=57Mi", "Hello 57Mi"),
    ] {
        assert_eq!(page(&installed(&catalog, &request("web", &[set]))), wanted);
    }
    let too_large = install(
        &Repository::empty(),
        &catalog,
        &request("web", &["cache=58Mi"]),
    );
    assert!(refusal(too_large).contains("58Mi is above the maximum, 57Mi, which follows memory"));

    let fixed = installed(&catalog, &request("web", &["cache=48Mi"]));
    let refused = update(&fixed, &catalog, "memory=32Mi").unwrap_err();
    assert!(refused.contains("above the maximum, 28Mi"), "{refused}");

    let derived = installed(&catalog, &request("web", &["memory=1Gi"]));
    let notes = update(&derived, &catalog, "memory=4Gi").unwrap().notes;
    assert!(notes.contains(&r#"cache changes from "512Mi" to "2Gi""#.to_owned()));
    let overlay = "kelson/packages/web.yaml";
    let edited = text(&derived, overlay).replace("1Gi", "48Mi");
    assert_eq!(page(&with_file(&derived, overlay, &edited)), "Hello 24Mi");
}

/// A repository in which the password was chosen before the install.
struct Chosen {
    catalog: Catalog,
    key: AgeKey,
    repository: Repository,
}

fn secret(key: &str) -> SecretName {
    SecretName {
        namespace: "default".parse().unwrap(),
        name: format!("web-{key}"),
    }
}

fn plaintext(text: &str) -> Plaintext {
    Plaintext::new(text.into()).unwrap()
}

impl Chosen {
    fn new() -> Self {
        let secrets = "  secrets: {password: {generate: password}, ca: {generate: certificateAuthority}, \
            url: {generate: template, template: 'db://$(vars.greeting):$(secrets.password)@db'}, \
            hash: {generate: bcrypt, template: $(secrets.password)}, \
            cert: {generate: template, template: $(secrets.ca)}}\n  options:\n";
        let key = AgeKey::generate();
        let file = encrypt(&secret("password"), &plaintext("a@b/c%\n"), &[key.public()]).unwrap();
        let repository = with_file(&Repository::empty(), "secrets/recipients", &key.public());
        Self {
            catalog: catalog([package("web", &[("package.yaml", "  options:\n", secrets)])]),
            repository: with_file(&repository, "secrets/default/web-password.age", &file),
            key,
        }
    }

    /// Generates a change's secrets, applies it, and returns the URL.
    fn apply(&mut self, change: &mut Change) -> String {
        let keys = KeysReport {
            items: vec![KeyView {
                key: key_id(&self.key.public()),
                dropped: false,
            }],
            recipient: self.key.public(),
            lacking: Vec::new(),
        };
        let files = change.secret_inputs(&self.repository).unwrap();
        let open = |(name, file): (&SecretName, &bytes::Bytes)| {
            (name.clone(), self.key.open(name, file).unwrap())
        };
        let (values, now) = (
            files.iter().map(open).collect(),
            WallTime(1_800_000_000_000),
        );
        change
            .generate_secrets(&self.repository, Some(&keys), values, now)
            .unwrap();
        self.repository = self.repository.edited(change.files.clone());
        let file = text(&self.repository, "secrets/default/web-url.age");
        let url = self.key.open(&secret("url"), file.as_bytes()).unwrap();
        url.as_text().unwrap().to_owned()
    }

    fn install(&mut self) -> String {
        let change = install(&self.repository, &self.catalog, &request("web", &[]));
        self.apply(&mut change.unwrap())
    }
}

#[test]
fn a_url_follows_a_chosen_password_and_a_changed_option() {
    let mut it = Chosen::new();
    assert_eq!(it.install(), "db://Hello:a%40b%2Fc%25@db");
    let mut change = update(&it.repository, &it.catalog, "greeting=shop").unwrap();
    assert_eq!(it.apply(&mut change), "db://shop:a%40b%2Fc%25@db");
    assert!(change.outdated.is_empty());
    let unrelated = update(&it.repository, &it.catalog, "instances=2").unwrap();
    assert_eq!(unrelated.missing_secrets(), []);
}

#[test]
fn a_hash_verifies_the_chosen_password() {
    let mut it = Chosen::new();
    it.install();
    let file = text(&it.repository, "secrets/default/web-hash.age");
    let hash = it.key.open(&secret("hash"), file.as_bytes()).unwrap();
    assert!(bcrypt::verify("a@b/c%", hash.as_text().unwrap()).unwrap());
}

#[test]
fn a_decrypted_password_is_not_encrypted_for_a_key_outside_the_cluster() {
    let mut it = Chosen::new();
    let before = it.install();
    let keys = format!("{}\n{}\n", it.key.public(), AgeKey::generate().public());
    it.repository = with_file(&it.repository, "secrets/recipients", &keys);
    let mut change = update(&it.repository, &it.catalog, "greeting=shop").unwrap();
    assert_eq!(it.apply(&mut change), before);
    assert!(change.outdated[0].contains("web-url would keep its old value"));
}

#[test]
fn a_chosen_ca_expands_to_its_certificate_wherever_its_key_is() {
    let mut it = Chosen::new();
    it.install();
    let derived = it
        .repository
        .instance("web")
        .unwrap()
        .derived_secrets()
        .unwrap();
    let cert = derived.iter().find(|it| it.name == secret("cert")).unwrap();
    let render = |pem: &str| cert.render(&SecretValues::from([(secret("ca"), plaintext(pem))]));
    let public = "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----";
    let rendered = render(&format!("a key\n{public}\n")).unwrap();
    assert_eq!(rendered.as_text(), Some(public));
    assert!(
        render("a key")
            .unwrap_err()
            .message
            .contains("no certificate")
    );
}
