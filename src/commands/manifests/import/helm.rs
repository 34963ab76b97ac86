//! Renders charts with the user's `helm`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::Input;
use crate::files;

/// Whether this is a chart's directory, archive, URL or `REPOSITORY/NAME`.
pub(super) fn is_chart(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_reference = text.split_once('/').is_some_and(|(repository, name)| {
        !repository.is_empty() && !Path::new(repository).exists() && !name.contains(['/', '.'])
    });
    is_reference
        || text.starts_with("oci://")
        || text.ends_with(".tgz")
        || path.join("Chart.yaml").is_file()
}

/// The name of the chart in a directory.
pub(super) fn name_of(directory: &Path) -> Option<PathBuf> {
    let bytes = files::read_bounded(&directory.join("Chart.yaml"), 1 << 20).ok()?;
    let chart: serde_yaml::Value = serde_yaml::from_slice(&bytes).ok()?;
    Some(chart.get("name")?.as_str()?.into())
}

/// The rendered documents, each with the name of its template.
pub(super) fn render(
    chart: &Path,
    release: &str,
    input: &Input,
) -> Result<Vec<(String, Vec<u8>)>, String> {
    let mut helm = Command::new("helm");
    helm.args([
        "template",
        "--skip-tests",
        "--namespace",
        input.namespace.as_deref().unwrap_or("default"),
    ]);
    helm.args(
        input
            .chart_version
            .iter()
            .map(|it| format!("--version={it}")),
    );
    helm.args(input.set.iter().map(|it| format!("--set={it}")));
    for file in &input.values {
        helm.arg("--values").arg(file);
    }
    helm.args(["--", input.release.as_deref().unwrap_or(release)])
        .arg(chart);
    let output = helm.stdin(Stdio::null()).output().map_err(|error| {
        format!("cannot run helm: {error}; if this is a chart, install Helm or import the output of `helm template`")
    })?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "helm template failed: {}",
            Vec::from_iter(text.split_whitespace()).join(" ")
        ));
    }
    // For a chart from a registry, Helm prints its digest before the first document.
    let text = format!("\n{}", String::from_utf8_lossy(&output.stdout));
    let documents = text
        .split("\n---\n# Source: ")
        .skip(1)
        .filter_map(|it| it.split_once('\n'));
    Ok(documents
        .map(|(name, text)| {
            (
                format!("{name} (rendered)"),
                format!("{text}\n").into_bytes(),
            )
        })
        .collect())
}
