//! Moves secret values out of variables, commands and files.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kelson_model::interpolation::{InterpolationToken, escape, names, tokenize};

use super::names::{
    is_among, is_lock_file, is_secret_file, is_secret_variable, is_sensitive, is_value,
};
use super::patterns::embedded;
use crate::text::{self, base_name};
use crate::tree::Node;
use crate::workload::{Application, Content, Env, Task, Variable};
use crate::yaml::{Fields, Yaml};

const MAX_SECRET_BYTES: usize = 64 << 10;
/// Shorter values are too likely to be ordinary words to be searched for elsewhere.
const MIN_SEARCHED: usize = 8;
/// Keys of a Kubernetes Secret that accompany a password, and are none.
const SETTINGS: &str = "user username host hostname port database dbname name";

/// The text of a template, with `$` in place of each variable.
fn plain(template: &str) -> String {
    text::expand(template, |_| Some("$".to_owned())).unwrap_or_default()
}

/// Replaces each occurrence of `value` in the text of a template with a variable.
fn replace(template: &str, value: &str, mut variable: impl FnMut() -> String) -> String {
    let mut convert = |run: &str| {
        if value.is_empty() || !run.contains(value) {
            return escape(run);
        }
        let (mut out, mut rest) = (String::new(), run);
        while let Some((before, after)) = rest.split_once(value) {
            out.push_str(&escape(before));
            // The password `admin` is no part of the name `--admin-password`.
            let is_letter = |it: char| it.is_ascii_alphabetic() || it == '-';
            let is_option = out
                .rsplit(' ')
                .next()
                .is_some_and(|it| it.starts_with("--") && it.chars().all(is_letter));
            if is_option
                && text::span(after, is_letter).1.starts_with('=')
                && value.chars().all(is_letter)
            {
                out.push_str(value);
            } else {
                out.extend(["${", &variable(), "}"]);
            }
            rest = after;
        }
        out + &escape(rest)
    };
    let (mut out, mut run) = (String::new(), String::new());
    for piece in tokenize(template) {
        match piece {
            Ok(InterpolationToken::Text(text)) => run.push_str(text),
            Ok(InterpolationToken::Dollar) => run.push('$'),
            Ok(InterpolationToken::Name(name)) => {
                out.push_str(&convert(&std::mem::take(&mut run)));
                out.extend(["${", name, "}"]);
            }
            Err(_) => return template.to_owned(),
        }
    }
    out.push_str(&convert(&run));
    out
}

fn holds_secret(text: &str, known: &[String]) -> bool {
    text.contains("PRIVATE KEY-----")
        || text.contains("PRIVATE KEY BLOCK-----")
        || !embedded(text).is_empty()
        || known.iter().any(|it| text.contains(it))
}

/// A URL whose only secret is its password.
struct Url {
    before: String,
    password: String,
    after: String,
}

impl Url {
    fn of(template: &str, at: &Node, known: &[String]) -> Option<Self> {
        let text = text::constant(template).filter(|it| !it.contains(char::is_whitespace))?;
        let (offset, password) = *embedded(&text).first()?;
        let (before, after) = (text.get(..offset)?, text.get(offset + password.len()..)?);
        let is_login = before.contains("://") && before.ends_with(':') && after.starts_with('@');
        let has_more = after.matches('@').count() > 1
            || at.secrets().iter().any(|it| it != password)
            || holds_secret(&format!("{before}{after}"), known);
        (is_login && !has_more).then(|| Self {
            before: before.to_owned(),
            password: password.to_owned(),
            after: after.to_owned(),
        })
    }
}

struct Extractor<'a> {
    app: &'a mut Application,
    namespace: String,
    owner: String,
    /// Secret values from elsewhere in the input.
    known: &'a [String],
}

impl Extractor<'_> {
    fn value_of(&self, task: &Task, variable: &str) -> Option<String> {
        let Env::Secret(name) = task.variable(variable)? else {
            return None;
        };
        let secret = self
            .app
            .secrets
            .iter()
            .find(|it| it.name == *name && it.namespace == self.namespace)?;
        String::from_utf8(secret.value.clone()?).ok()
    }

    /// Takes only the password out of a URL, so that the rest stays reviewable and a server and its
    /// clients share one secret.
    fn compose_url(&mut self, variable: &Variable, url: &Url, task: &mut Task) {
        let value = Some(url.password.clone().into_bytes());
        let same = self
            .app
            .secrets
            .iter()
            .find(|it| it.namespace == self.namespace && it.value == value);
        let name = same.map_or_else(
            || format!("{}-{}-password", self.owner, variable.name),
            |it| it.name.clone(),
        );
        let holder = self.variable_for(&url.password, Some(name), task);
        // Any other password is already encoded as its program expects.
        let is_unreserved = url
            .password
            .chars()
            .all(|it| text::is_identifier(it) || "-.~".contains(it));
        let filter = if is_unreserved { ":url" } else { "" };
        let template = format!(
            "{}${{{holder}{filter}}}{}",
            escape(&url.before),
            escape(&url.after)
        );
        task.set_variable(&variable.name, Env::Template(template), &variable.at);
    }

    fn variables(&mut self, task: &mut Task, is_first: bool) {
        for variable in task.env.clone() {
            let Env::Template(template) = &variable.value else {
                continue;
            };
            let plain = plain(template);
            let is_named = is_secret_variable(&variable.name, &plain) && plain != "$";
            if let Some(url) = Url::of(template, &variable.at, self.known).filter(|_| !is_named) {
                if !is_first {
                    self.compose_url(&variable, &url, task);
                }
            } else if is_named || variable.at.has_secrets() || holds_secret(&plain, self.known) {
                let value =
                    text::expand(template, |it| self.value_of(task, it)).map(String::into_bytes);
                let name = format!("{}-{}", self.owner, variable.name);
                let name = self.app.secret(&self.namespace, &name, value, &variable.at);
                let source = variable.at.variable().unwrap_or(variable.name.clone());
                self.app
                    .secret_variables
                    .insert((self.namespace.clone(), name.clone()), source);
                let secret = Env::Secret(name);
                for it in task.env.iter_mut().filter(|it| it.name == variable.name) {
                    it.value = secret.clone();
                }
            }
        }
    }

    /// Replaces the passwords in a command with variables. Returns whether it uses any secret.
    /// `substituted` are values that came from secret variables, and count at any length.
    fn command(&mut self, words: &mut [String], substituted: &[String], task: &mut Task) -> bool {
        let plain = Vec::from_iter(words.iter().map(|it| plain(it)));
        let mut copies = self.known.to_vec();
        for value in substituted {
            if plain.iter().any(|it| it.contains(value.as_str())) {
                copies.push(value.clone());
            } else {
                // The value was split into several arguments, or lost its quotes.
                copies.extend(text::words(value).unwrap_or_default());
            }
        }
        let joined = plain.join(" ");
        let (found, mut start) = (embedded(&joined), 0);
        let mut previous = "";
        for (word, plain) in words.iter_mut().zip(&plain) {
            let range = start..start + plain.len();
            let inside = found.iter().filter(|it| range.contains(&it.0));
            let mut values = Vec::from_iter(inside.map(|&(offset, value)| {
                // No shell reads a program's own argument, so `&` and `;` do not end it.
                let (before, rest) = plain.split_at(offset - range.start);
                if ["", "-p"].contains(&before) {
                    rest
                } else {
                    value
                }
            }));
            // An argument that is the value, or ends with it, may contain spaces and quotes.
            let whole = match plain.split_once('=') {
                _ if previous.starts_with("--")
                    && !previous.contains('=')
                    && is_sensitive(previous)
                    && !plain.starts_with('-') =>
                {
                    Some(plain.as_str())
                }
                Some((key, value)) if key.starts_with('-') && is_sensitive(key) => Some(value),
                _ => None,
            };
            if let Some(whole) = whole.filter(|it| is_value(it) && word.contains(&escape(it))) {
                values = vec![whole];
            }
            values.extend(
                copies
                    .iter()
                    .map(String::as_str)
                    .filter(|it| plain.contains(it)),
            );
            // One value may contain another.
            values.sort_by_key(|it| Reverse(it.len()));
            for value in values {
                *word = replace(word, value, || self.variable_for(value, None, task));
            }
            (start, previous) = (range.end + 1, plain);
        }
        words.iter().any(|it| uses_secret(it, task))
    }

    fn variable_for(&mut self, value: &str, name: Option<String>, task: &mut Task) -> String {
        let same = task
            .env
            .iter()
            .find(|it| self.value_of(task, &it.name).as_deref() == Some(value));
        if let Some(variable) = same {
            return variable.name.clone();
        }
        let mut free = (1..).map(|it| format!("SECRET_{it}"));
        let variable = free
            .find(|it| task.variable(it).is_none())
            .unwrap_or_default();
        let (name, at) = (
            name.unwrap_or_else(|| format!("{}-{variable}", self.owner)),
            task.at.clone(),
        );
        let secret = self
            .app
            .secret(&self.namespace, &name, Some(value.into()), &at);
        task.set_variable(&variable, Env::Secret(secret), &at);
        variable
    }

    fn commands(&mut self, task: &mut Task) {
        let mut words = [task.command.clone(), task.args.clone()].concat();
        let substituted = std::mem::take(&mut task.secrets);
        if self.command_line(&mut words, &substituted, task) {
            task.args = words.split_off(task.command.len().min(words.len()));
            task.command = words;
        }
        let (mut checks, mut hooks) = (
            [task.health.take(), task.readiness.take()],
            std::mem::take(&mut task.hooks),
        );
        for check in checks
            .iter_mut()
            .flatten()
            .chain(hooks.iter_mut().map(|it| &mut it.1))
        {
            self.command_line(&mut check.command, &check.secrets, task);
        }
        ([task.health, task.readiness], task.hooks) = (checks, hooks);
    }

    /// Acts as [`Self::command`], and lets the secrets reach the program.
    fn command_line(
        &mut self,
        words: &mut Vec<String>,
        substituted: &[String],
        task: &mut Task,
    ) -> bool {
        let has_secrets = self.command(words, substituted, task);
        if has_secrets && task.image.is_some() {
            task.run.set("secretArgs", true);
        } else if has_secrets {
            *words = through_shell(words);
        }
        has_secrets
    }

    fn files(&mut self, task: &mut Task) {
        for file in &mut task.files {
            let Content::Bytes {
                bytes,
                is_executable,
            } = &mut file.content
            else {
                continue;
            };
            let name = base_name(&file.path);
            // A stock file such as redis.conf is mostly comments, with example passwords.
            if bytes.len() > MAX_SECRET_BYTES
                && name.ends_with(".conf")
                && let Ok(text) = str::from_utf8(bytes)
                && holds_secret(text, self.known)
            {
                let lines = text.split_inclusive('\n').filter(|it| !it.starts_with('#'));
                *bytes = String::from_iter(lines).into_bytes();
                let message = format!(
                    "left out the comments of {}, which is too large for a secret",
                    file.path
                );
                self.app.note(&file.at, &message);
            }
            let bytes = &*bytes;
            let is_named = is_secret_file(name) || file.at.has_secrets();
            let text = String::from_utf8_lossy(bytes);
            let is_found = if is_lock_file(name) {
                text.lines()
                    .any(|it| it.contains("://") && holds_secret(it, self.known))
            } else {
                !bytes.contains(&0) && holds_secret(&text, self.known)
            };
            let is_copy = self
                .app
                .secrets
                .iter()
                .any(|it| it.value.as_ref() == Some(bytes));
            if bytes.is_empty() || (!is_named && !is_found && !is_copy) {
                continue;
            }
            if bytes.len() > MAX_SECRET_BYTES {
                let message = format!(
                    "{} seems to contain a secret and is over 64 KiB, so it was not copied; build it into the image",
                    file.path
                );
                self.app
                    .hold(&self.namespace, &self.owner, &file.at, &message);
                file.path.clear();
                continue;
            }
            let message = format!(
                "{} seems to contain a secret, so it became a secret file",
                file.path
            );
            if *is_executable && file.fields.field("mode") == Yaml::Null {
                file.fields.set("mode", "0755");
            }
            if file.fields.field("seed") != Yaml::Null {
                self.app.action(&file.at, &format!("{message}. It is writable, so its volume holds it unencrypted; mount it with :ro to keep it in memory"));
            } else {
                self.app.note(&file.at, &message);
            }
            let name = match &file.mount {
                Some((target, copy)) => {
                    file.path
                        .replacen(target, copy, 1)
                        .replacen("/_project", "", 1)
                }
                None => format!("{}-{name}", self.owner),
            };
            file.content = Content::Secret(self.app.secret(
                &self.namespace,
                &name,
                Some(bytes.clone()),
                &file.at,
            ));
        }
        task.files.retain(|it| !it.path.is_empty());
    }
}

fn uses_secret(template: &str, task: &Task) -> bool {
    let is_secret = |name: &str| matches!(task.variable(name), Some(Env::Secret(_)));
    names(template).any(|name| match task.variable(name) {
        Some(Env::Template(inner)) => names(inner).any(is_secret),
        _ => is_secret(name),
    })
}

/// Kelson expands no secret in the arguments of a process, so a shell does it.
fn through_shell(words: &[String]) -> Vec<String> {
    let quoted = words.iter().map(|word| {
        let parts = tokenize(word).flatten().map(|piece| match piece {
            InterpolationToken::Text(text) => text::quote(text),
            InterpolationToken::Dollar => r"\$".to_owned(),
            InterpolationToken::Name(name) => format!("\"${{{name}}}\""),
        });
        if word.is_empty() {
            "''".to_owned()
        } else {
            parts.collect()
        }
    });
    crate::workload::shell(&format!("exec {}", Vec::from_iter(quoted).join(" ")))
}

/// The values to search for. A word such as `postgres` is more likely a user or host elsewhere.
fn searched(app: &Application) -> Vec<String> {
    let values = app
        .secrets
        .iter()
        .filter(|it| {
            !it.name
                .rsplit('-')
                .next()
                .is_some_and(|it| is_among(it, SETTINGS))
        })
        .filter_map(|it| str::from_utf8(it.value.as_ref()?).ok())
        .chain(app.passwords.iter().map(String::as_str));
    let is_word = |it: &str| {
        it.chars()
            .all(|it| it.is_ascii_lowercase() || it == '_' || it == '-')
    };
    values
        .map(str::trim)
        .filter(|it| it.len() >= MIN_SEARCHED && !is_word(it))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(str::to_owned)
        .collect()
}

/// Whether a string contains a secret value from elsewhere in the input.
pub(crate) fn is_known(text: &str, app: &Application) -> bool {
    searched(app).iter().any(|it| text.contains(it))
}

/// The passwords inside the variables, commands, text files and secrets of the whole input.
fn embedded_passwords(app: &mut Application) -> Vec<String> {
    let mut passwords = Vec::new();
    let mut scan = |bytes: &[u8]| {
        if !bytes.contains(&0) {
            let text = String::from_utf8_lossy(bytes);
            passwords.extend(embedded(&text).into_iter().map(|it| it.1.to_owned()));
        }
    };
    for secret in &app.secrets {
        scan(secret.value.as_deref().unwrap_or_default());
    }
    for workload in &mut app.workloads {
        for task in workload.tasks() {
            let words = [task.command.clone(), task.args.clone()].concat();
            scan(plain(&words.join(" ")).as_bytes());
            for check in task.health.iter().chain(&task.readiness) {
                scan(plain(&check.command.join(" ")).as_bytes());
            }
            for variable in &task.env {
                if let Env::Template(template) = &variable.value {
                    scan(plain(template).as_bytes());
                }
            }
            for file in &task.files {
                if let Content::Bytes { bytes, .. } = &file.content {
                    scan(bytes.as_slice());
                }
            }
        }
    }
    passwords
}

pub(crate) fn extract(app: &mut Application) {
    let passwords = embedded_passwords(app);
    app.passwords.extend(passwords);
    let mut workloads = std::mem::take(&mut app.workloads);
    // The first pass finds the values that the second also searches for.
    for is_first in [true, false] {
        let known = if is_first { Vec::new() } else { searched(app) };
        for workload in &mut workloads {
            let (namespace, owner) = (workload.namespace.clone(), workload.name.clone());
            let mut extractor = Extractor {
                app,
                namespace,
                owner,
                known: &known,
            };
            for task in workload.tasks() {
                extractor.variables(task, is_first);
                if !is_first {
                    extractor.commands(task);
                    extractor.files(task);
                }
            }
        }
    }
    app.workloads = workloads;
}

/// Whether a header or similar field, which cannot refer to a secret, holds one.
pub(crate) fn is_secret_field(name: &str, value: &str) -> bool {
    is_sensitive(name)
        || is_secret_variable(name, value)
        || ["authorization", "cookie"].contains(&name.to_ascii_lowercase().as_str())
        || holds_secret(value, &[])
}

/// The path of an HTTP check, unless it holds a secret.
pub(crate) fn check_path(node: &Node) -> Option<String> {
    let path = format!("/{}", node.text()?.trim_start_matches('/'));
    if holds_secret(&path, &[]) {
        node.reject(
            "a check's path is public, and this one may hold a secret; use a command check",
        );
        return None;
    }
    Some(path)
}
