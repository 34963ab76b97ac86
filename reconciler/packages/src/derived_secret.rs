//! Secrets that are composed of options and other secrets, such as a connection URL.

use std::collections::BTreeMap;

use kelson_model::secret::SecretName;
use kelson_trust::{Plaintext, Secret};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::{Cause, Error};
use crate::format::{Generator, SecretSpec};
use crate::instance::Instance;
use crate::options::fill;

const CERTIFICATE_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
/// All but the unreserved characters of a URL.
const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const BCRYPT_COST: u32 = 10;

/// Decrypted secrets.
pub type SecretValues = BTreeMap<SecretName, Plaintext>;

/// A secret with a `template`, of one instance.
#[derive(Debug, Clone)]
pub struct DerivedSecret {
    /// Its name.
    pub name: SecretName,
    /// Its template, in which only `$(secrets.KEY)` is left.
    template: String,
    is_hashed: bool,
    /// By key.
    inputs: BTreeMap<String, (SecretName, Generator)>,
}

impl DerivedSecret {
    /// `None` unless the secret has a template.
    pub(crate) fn new(
        instance: &Instance,
        key: &str,
        spec: &SecretSpec,
    ) -> Result<Option<Self>, Error> {
        let Some(template) = &spec.template else {
            return Ok(None);
        };
        let zone = Vec::from_iter(instance.namespace.as_str().rsplit('/')).join(".");
        let input = |key: &str| {
            let generator = instance.package.spec.secrets.get(key)?.generate;
            Some((key.to_owned(), (instance.secret(key), generator)))
        };
        Ok(Some(Self {
            name: instance.secret(key),
            template: fill(&template.replace("$(zone)", &zone), &instance.values()?),
            is_hashed: spec.generate == Generator::Bcrypt,
            inputs: spec.inputs().filter_map(input).collect(),
        }))
    }

    /// The secrets that it contains.
    pub fn inputs(&self) -> impl Iterator<Item = &SecretName> {
        self.inputs.values().map(|it| &it.0)
    }

    /// Computes its value. A password is percent-encoded inside a URL, and a CA expands to its
    /// certificate.
    ///
    /// # Errors
    /// An input is missing from `values`, is not text, or is a CA without a certificate.
    pub fn render(&self, values: &SecretValues) -> Result<Plaintext, Error> {
        let failed = |why: String| {
            let message = format!("cannot derive the secret {}: {why}", self.name);
            Error::new(Cause::Request, message, "")
        };
        let mut parts = self.template.split("$(secrets.");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (key, rest) = part.split_once(')').unwrap_or((part, ""));
            let input = self.inputs.get(key);
            let (name, generator) = input.ok_or_else(|| failed(format!("no secret \"{key}\"")))?;
            let value = values.get(name).and_then(Plaintext::as_text);
            let value = value.ok_or_else(|| failed(format!("{name} is not text")))?;
            let word = text.rsplit(char::is_whitespace).next();
            if *generator == Generator::CertificateAuthority {
                let missing = || failed(format!("{name} has no certificate in PEM"));
                text.push_str(certificate_in(value).ok_or_else(missing)?);
            } else if word.is_some_and(|it| it.contains("://")) {
                text.extend(utf8_percent_encode(value, URL_ESCAPED));
            } else {
                text.push_str(value);
            }
            text.push_str(rest);
        }
        if self.is_hashed {
            text = bcrypt_hash(&text).map_err(|error| failed(error.to_string()))?;
        }
        Plaintext::new(text.into_bytes()).map_err(|error| failed(error.to_string()))
    }
}

fn bcrypt_hash(text: &str) -> anyhow::Result<String> {
    let salt = u128::from_str_radix(Secret::random::<16>()?.expose(), 16)?;
    let hash = bcrypt::hash_with_salt(text, BCRYPT_COST, salt.to_be_bytes());
    Ok(hash.map_err(anyhow::Error::msg)?.to_string())
}

/// The first certificate, without a key that precedes or follows it.
fn certificate_in(pem: &str) -> Option<&str> {
    let from = pem.get(pem.find(CERTIFICATE_BEGIN)?..)?;
    from.get(..from.find(CERTIFICATE_END)? + CERTIFICATE_END.len())
}

impl Instance {
    /// Its secrets with a template.
    ///
    /// # Errors
    /// Its profile is missing or invalid.
    pub fn derived_secrets(&self) -> Result<Vec<DerivedSecret>, Error> {
        let all = self.package.spec.secrets.iter();
        all.filter_map(|(key, spec)| DerivedSecret::new(self, key, spec).transpose())
            .collect()
    }
}
