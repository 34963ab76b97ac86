//! Repositories that were made for Flux and for Argo CD.

use kelson_model::code::Code;

use crate::support::*;

const APPS: [&str; 5] = ["dns", "music", "photos", "recipes", "wiki"];

const KUSTOMIZATION: &str =
    "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [./all.yaml]\n";
const TASKFILE: &str = "version: \"3\"\ntasks:\n  check:\n    cmds: [\"true\"]\n";
const WORKLOAD: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: APP}\nspec: {mode: 0755}\n---\napiVersion: v1\nkind: Service\nmetadata: {name: APP}\n";

/// The reported type of some files, their paths, and their text. `APP` stands for each of [`APPS`].
type Sort<'a> = (&'a str, &'a [&'a str], &'a str);

/// No object is declared, and each type is one error; of up to three files, each is.
fn assert_explained(sorts: &[Sort<'_>]) {
    let mut repo = Repo::with(&[("README.md", "# ours\n")]);
    let mut counts = Vec::new();
    for (_, paths, text) in sorts {
        let mut count = 0_usize;
        for path in *paths {
            let apps = if path.contains("APP") { APPS.len() } else { 1 };
            for app in APPS.into_iter().take(apps) {
                repo.write(&path.replace("APP", app), &text.replace("APP", app));
                count += 1;
            }
        }
        counts.push(count);
    }
    let loaded = repo.commit(None).loaded;
    let files: usize = counts.iter().sum();
    assert_eq!(
        (loaded.objects.len(), loaded.invalid_files.len()),
        (0, files)
    );
    let mut faults = loaded.faults;
    for ((what, ..), count) in sorts.iter().zip(counts) {
        let (lines, words) = match count {
            0..=3 => (count, "not a Kelson manifest".to_owned()),
            _ => (1, format!("{} more files", count - 1)),
        };
        let before = faults.len();
        faults.retain(|it| !(it.message.contains(*what) && it.message.contains(&words)));
        assert_eq!(before - faults.len(), lines, "{what}: {faults:#?}");
    }
    assert_eq!(faults, []);
}

#[test]
fn a_home_lab_of_flux_asks_for_nothing_and_is_explained_in_one_line_for_each_sort_of_file() {
    assert_explained(&[
        (
            "Flux resource",
            &[
                "clusters/home/apps.yaml",
                "apps/APP/ks.yaml",
                "apps/APP/app/release.yaml",
            ],
            "---\napiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {name: APP}\nspec: {values: {ingress: yes}}\n",
        ),
        (
            "Kustomize",
            &["apps/kustomization.yaml", "apps/APP/app/kustomization.yaml"],
            KUSTOMIZATION,
        ),
        ("Kubernetes", &["apps/APP/app/all.yaml"], WORKLOAD),
        (
            "SOPS",
            &["apps/APP/app/secret.sops.yaml", "nodes/secrets.yaml"],
            "key: x\nsops: {age: []}\n",
        ),
        ("Taskfile", &["Taskfile.yaml", "tasks/APP.yml"], TASKFILE),
        (
            "helmfile",
            &["bootstrap/helmfile.yaml"],
            "releases:\n  - {name: net, chart: lab/net}\n",
        ),
        (
            "configuration file",
            &[".yamllint.yaml", ".pre-commit-config.yaml"],
            "rules: {truthy: off}\n",
        ),
    ]);
}

#[test]
fn so_are_examples_for_argo_with_their_charts_and_overlays() {
    assert_explained(&[
        (
            "Argo resource",
            &["root.yaml", "applications/APP.yaml"],
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\nspec: {source: {path: APP}}\n",
        ),
        ("Kubernetes", &["plain/APP/all.yaml"], WORKLOAD),
        (
            "Kustomize",
            &["overlays/APP/kustomization.yaml"],
            "namePrefix: test-\nbases: [../../plain/APP]\n",
        ),
        (
            "Helm chart",
            &["charts/APP/Chart.yaml"],
            "apiVersion: v2\nname: APP\nversion: 0.1.0\n",
        ),
        (
            "Helm template",
            &["charts/APP/templates/ingress.yaml"],
            "{{- if .Values.ingress }}\nkind: Ingress\n{{- end }}\n",
        ),
        (
            "Helm values",
            &["charts/APP/values.yaml", "charts/wiki/values-prod.yaml"],
            "ingress: {enabled: yes}\n",
        ),
    ]);
}

#[test]
fn a_possible_manifest_without_a_header_keeps_its_own_errors() {
    let mut repo = Repo::with(&[]);
    for app in APPS {
        let headless = service(app).replace("apiVersion: kelson/v1\n", "");
        repo.write(&format!(".{app}.yaml"), &headless);
        repo.write(&format!("{app}.yaml"), "instances: 3\n");
    }
    let loaded = repo.commit(None).loaded;
    let faults = loaded.faults.iter();
    let missing = faults.filter(|it| it.code == Code::MissingField);
    let files: std::collections::BTreeSet<&str> = missing.map(|it| it.file.as_str()).collect();
    assert_eq!(files.len(), 2 * APPS.len(), "{:#?}", loaded.faults);
}
