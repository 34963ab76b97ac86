//! Repositories that were made for Flux and for Argo CD.

use crate::support::*;

#[test]
fn a_foreign_repository_asks_for_nothing_and_is_explained_in_one_line_for_each_sort_of_file() {
    let sorts = [
        (
            "app.yaml",
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\n",
            "of Argo",
        ),
        (
            "deploy.yaml",
            "apiVersion: apps/v1\nkind: Deployment\nmode: 0755\n",
            "Kubernetes",
        ),
        (
            "hr.yaml",
            "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\n",
            "of Flux",
        ),
        ("kustomization.yaml", "bases: [../base]\n", "Kustomize"),
        ("secret.yaml", "key: x\nsops: {age: []}\n", "SOPS"),
        (
            "templates/a.yaml",
            "{{- if .Values.a }}\nkind: A\n{{- end }}\n",
            "template of Helm",
        ),
        (
            "values.yaml",
            "ingress: {enabled: yes}\n",
            "values for Helm",
        ),
    ];
    let mut repo = Repo::with(&[]);
    for app in 0..20 {
        for (name, text, _) in sorts {
            repo.write(&format!("apps/{app}/{name}"), text);
        }
    }
    let loaded = repo.commit(None).loaded;
    assert_eq!((loaded.objects.len(), loaded.bad_files.len()), (0, 140));
    assert_eq!(loaded.faults.len(), sorts.len(), "{:#?}", loaded.faults);
    for (fault, (_, _, what)) in loaded.faults.iter().zip(sorts) {
        assert!(fault.message.contains(what) && fault.message.contains("19 more files"));
    }
}
