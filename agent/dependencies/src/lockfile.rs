//! Lockfiles: the exact packages to install, with their checksums.

use std::collections::BTreeMap;
use std::fmt;

use crate::bootstrap::micromamba;
use crate::clients::{debian, environment, maven, pip};
use crate::{Client, Error};

/// The size limit of a lockfile.
pub const MAX_LOCKFILE_BYTES: usize = 4 << 20;
const MAX_PACKAGES: usize = 2000;
const MAX_FIELD_BYTES: usize = 200;

/// The comment with which a pip lockfile selects the Python of a conda dependency. It is not the
/// default, because an environment can contain a Python that the program does not use.
const CONDA_PYTHON: &str = "# python: conda";

/// A valid lockfile. It prints without comments, in a canonical spelling.
#[derive(Debug, Clone)]
pub struct Lockfile {
    pub(crate) packages: Packages,
    /// The conda environment with the Python or Java that runs these packages.
    pub(crate) runtime: Option<Box<Self>>,
    /// Whether it is meant for such an environment, if the program has one.
    follows_conda: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum Packages {
    Maven(Vec<maven::Package>),
    Pip(Vec<pip::Package>),
    Conda(Vec<environment::Entry>),
    Debian(Vec<debian::Package>),
    Micromamba(micromamba::Archive),
}

/// One entry of a lockfile.
pub(crate) trait Line: fmt::Display + Sized {
    /// Its syntax, for error messages.
    const SYNTAX: &str;

    /// The syntax that an invalid line was meant to have.
    fn syntax_of(_line: &str) -> &'static str {
        Self::SYNTAX
    }

    fn parse(line: &str) -> Option<Self>;

    /// What no two different entries may share.
    fn identity(&self) -> String;
}

impl Lockfile {
    /// Parses the lockfile of a client.
    ///
    /// # Errors
    /// A line is invalid, a package has two entries, or there are none or too many.
    pub fn parse(client: Client, text: &str) -> Result<Self, Error> {
        if text.len() > MAX_LOCKFILE_BYTES {
            let message = format!("a lockfile has at most {MAX_LOCKFILE_BYTES} bytes");
            return Err(Error::Invalid(message));
        }
        let packages = match client {
            Client::Maven => Packages::Maven(entries(text)?),
            Client::Pip => Packages::Pip(entries(text)?),
            Client::Conda => Packages::Conda(entries(text)?),
            Client::Debian => Packages::Debian(entries(text)?),
        };
        Ok(Self {
            follows_conda: client != Client::Pip
                || text.lines().any(|it| it.trim() == CONDA_PYTHON),
            ..Self::of(packages)
        })
    }

    pub(crate) fn of(packages: Packages) -> Self {
        Self {
            packages,
            runtime: None,
            follows_conda: false,
        }
    }

    /// Pairs the pip and Maven lockfiles of one program with its first conda lockfile that contains
    /// Python or Java. pip then installs for that Python, if its lockfile asks for that.
    pub fn link(all: &mut [Self]) {
        for (client, package) in [(Client::Pip, "python"), (Client::Maven, "openjdk")] {
            let runtime = all.iter().find(|it| it.has_conda_package(package)).cloned();
            for lockfile in all
                .iter_mut()
                .filter(|it| it.client() == client && it.follows_conda)
            {
                lockfile.runtime = runtime.clone().map(Box::new);
            }
        }
    }

    /// Whether it installs this package from conda-forge on this platform.
    pub(crate) fn has_conda_package(&self, name: &str) -> bool {
        let is_wanted = |entry: &environment::Entry| matches!(entry, environment::Entry::Conda(it) if it.provides(name));
        matches!(&self.packages, Packages::Conda(all) if all.iter().any(is_wanted))
    }

    /// The client that installs it.
    pub fn client(&self) -> Client {
        match self.packages {
            Packages::Maven(_) => Client::Maven,
            Packages::Pip(_) => Client::Pip,
            Packages::Conda(_) | Packages::Micromamba(_) => Client::Conda,
            Packages::Debian(_) => Client::Debian,
        }
    }
}

impl fmt::Display for Lockfile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&match &self.packages {
            Packages::Maven(all) => lines(all),
            Packages::Pip(all) => lines(all),
            Packages::Conda(all) => lines(all),
            Packages::Debian(all) => lines(all),
            Packages::Micromamba(it) => format!("micromamba {}\n", it.sha256),
        })
    }
}

pub(crate) fn lines(all: &[impl fmt::Display]) -> String {
    all.iter().map(|it| format!("{it}\n")).collect()
}

/// Repeated entries count once, so that the lockfiles of several platforms can be concatenated.
fn entries<T: Line>(text: &str) -> Result<Vec<T>, Error> {
    let (mut all, mut seen) = (Vec::new(), BTreeMap::new());
    for (line, content) in logical_lines(text) {
        let invalid = |problem| Error::Line { line, problem };
        // The line is not quoted: it may be a URL with a password.
        let entry = T::parse(&content)
            .ok_or_else(|| invalid(format!("expected {}", T::syntax_of(&content))))?;
        let (identity, canonical) = (entry.identity(), entry.to_string());
        match seen.get(&identity) {
            Some((_, other)) if *other == canonical => {}
            Some((first, _)) => {
                return Err(invalid(format!(
                    "{identity} has another entry in line {first}"
                )));
            }
            None => {
                seen.insert(identity, (line, canonical));
                all.push(entry);
            }
        }
    }
    match all.len() {
        1..=MAX_PACKAGES => Ok(all),
        count => Err(Error::Invalid(format!(
            "the lockfile has {count} packages, and must have 1 to {MAX_PACKAGES}"
        ))),
    }
}

/// The lines with their numbers, without comments, and joined where one ends with a backslash.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let (mut all, mut continues) = (Vec::<(usize, String)>::new(), false);
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        let content = line.strip_suffix('\\').unwrap_or(line);
        match all.last_mut().filter(|_| continues) {
            Some((_, previous)) => previous.extend([" ", content]),
            None => all.push((number, content.to_owned())),
        }
        continues = content.len() < line.len();
    }
    all.retain(|(_, content)| !content.trim().is_empty());
    all
}

/// Accepts ASCII letters, digits and these punctuation marks. It cannot be taken for an option or
/// a path, and needs no escaping in XML.
pub(crate) fn field(text: &str, punctuation: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && text.len() <= MAX_FIELD_BYTES
        && text.chars().all(is_allowed)
        && !text.contains("..");
    is_valid.then(|| text.to_owned())
}

/// Accepts a SHA-256 in lowercase hexadecimal.
pub(crate) fn checksum(text: &str) -> Option<String> {
    let is_digit = |c: char| matches!(c, '0'..='9' | 'a'..='f');
    (text.len() == 64 && text.chars().all(is_digit)).then(|| text.to_owned())
}

/// Exactly `N` parts.
pub(crate) fn exactly<'a, const N: usize>(
    parts: impl Iterator<Item = &'a str>,
) -> Option<[&'a str; N]> {
    Vec::from_iter(parts).try_into().ok()
}
