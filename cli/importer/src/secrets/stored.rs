//! Gives all users of a password one secret, by preference one that an earlier import stored.
//!
//! A stored secret is never replaced, so its value can differ from the input's. A new secret with
//! that input value would give a client a password that its server does not have.

use std::path::Path;

use crate::Secret;
use crate::workload::{Application, Content, Env};
use crate::yaml::Fields;

pub(crate) fn reuse(app: &mut Application, directory: Option<&Path>) {
    let is_stored = |it: &Secret| {
        directory.is_some_and(|top| {
            top.join(format!("{}/{}.age", it.namespace, it.name))
                .exists()
        })
    };
    let (mut kept, new): (Vec<_>, Vec<_>) = std::mem::take(&mut app.secrets)
        .into_iter()
        .partition(is_stored);
    for secret in new {
        let variable = |it: &Secret| {
            app.secret_variables
                .get(&(it.namespace.clone(), it.name.clone()))
        };
        let equal = kept.iter().filter(|it| {
            it.namespace == secret.namespace && it.value.is_some() && it.value == secret.value
        });
        let related = equal
            .clone()
            .find(|it| variable(it).is_some() && variable(it) == variable(&secret));
        let Some(same) = related.or_else(|| equal.clone().find(|it| is_stored(it))) else {
            kept.push(secret);
            continue;
        };
        let workloads = app
            .workloads
            .iter_mut()
            .filter(|it| it.namespace == secret.namespace);
        let mut routes = app
            .routes
            .iter()
            .flat_map(|it| it.rules.iter().chain(&it.tls));
        let mut is_needed = routes.any(|it| it.mentions("secretRef", &secret.name));
        for task in workloads.flat_map(|it| it.tasks()) {
            is_needed |= task.run.mentions("secretRef", &secret.name);
            for variable in &mut task.env {
                if matches!(&variable.value, Env::Secret(it) if *it == secret.name) {
                    variable.value = Env::Secret(same.name.clone());
                }
            }
            for file in &mut task.files {
                if matches!(&file.content, Content::Secret(it) if *it == secret.name) {
                    file.content = Content::Secret(same.name.clone());
                }
            }
        }
        kept.extend(is_needed.then_some(secret));
    }
    app.secrets = kept;
}
