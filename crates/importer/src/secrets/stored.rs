//! Keeps a new user of a password in step with the secret that an earlier import stored.
//!
//! A stored secret is never replaced, so its value can differ from the input's. A new secret with
//! that input value would give a client a password that its server does not have.

use std::path::Path;

use crate::workload::{Application, Content, Env};

pub(crate) fn reuse(app: &mut Application, directory: &Path) {
    let (stored, mut new): (Vec<_>, Vec<_>) = std::mem::take(&mut app.secrets)
        .into_iter()
        .partition(|it| {
            directory
                .join(format!("{}/{}.age", it.namespace, it.name))
                .exists()
        });
    new.retain(|secret| {
        let same = stored.iter().find(|it| {
            it.namespace == secret.namespace && it.value.is_some() && it.value == secret.value
        });
        let Some(same) = same else {
            return true;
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
        is_needed
    });
    app.secrets.extend(stored.into_iter().chain(new));
}
