//! `cargo xtask lint`: checks files in other languages than Rust, the dependencies and the manual.
//!
//! Files listed in `.ci/lint-exempt` predate these checks. A file in a language that has no linter
//! here is an error, so the first such file brings its linter.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};
use kelson_testkit::programs::Package;

use crate::{dev_tools, packages, shell};

/// Extensions of source files for which no linter is configured.
const UNCHECKED: &[&str] = &["cjs", "h", "js", "jsx", "mjs", "mts", "ts", "tsx"];

const JAVA_SDK: &str = "sdk/java";
/// The generated project that downloads the class paths of Java programs.
const POM: &str = "target/lint-jars.xml";

/// The linters of single-file programs: an extension, a tool and its arguments.
const PROGRAM_LINTERS: [(&str, &str, &[&str]); 3] = [
    (
        ".c",
        "cc",
        &["-fsyntax-only", "-Wall", "-Wextra", "-Werror"],
    ),
    (".go", "go", &["vet"]),
    (
        ".java",
        "javac",
        &["-Xlint:all", "-Werror", "-d", "target/lint-classes"],
    ),
];

/// The files to check, by language.
#[derive(Debug, Default)]
struct Files<'a> {
    python: Vec<&'a str>,
    shell: Vec<&'a str>,
    programs: Vec<&'a str>,
    /// JavaScript test programs outside the web UI.
    javascript: Vec<&'a str>,
    /// The Java files of the SDK and of Maven projects, by the folder that holds `src`.
    maven: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Files<'a> {
    fn select(all: impl Iterator<Item = &'a str>, exempt: &str) -> Result<Self> {
        let exempt: BTreeSet<&str> = exempt.lines().collect();
        let mut files = Self::default();
        for file in all.filter(|it| !exempt.contains(it) && !it.contains("/generated/")) {
            if let Some(project) = maven_project(file) {
                files.maven.entry(project).or_default().push(file);
                continue;
            }
            match file.rsplit('.').next().unwrap_or_default() {
                "py" | "pyi" => files.python.push(file),
                "c" | "go" | "java" => files.programs.push(file),
                "sh" => files.shell.push(file),
                _ if matches!(file, ".ci/run" | ".ci/rustc") => files.shell.push(file),
                // Biome finds these itself.
                "ts" | "tsx" | "mjs" if file.starts_with("ui/") => {}
                "mjs" if is_test(file) => files.javascript.push(file),
                other if UNCHECKED.contains(&other) => {
                    bail!(
                        "{file}: no linter checks .{other} files; add one to {}",
                        file!()
                    )
                }
                _ => {}
            }
        }
        Ok(files)
    }
}

fn maven_project(file: &str) -> Option<&str> {
    let (project, _) = file.strip_suffix(".java")?.split_once("/src/")?;
    Some(project)
}

/// Compiles each Maven project together with the Java SDK, which needs a scheduler to compile.
fn maven_projects(root: &Path, files: &Files<'_>) -> Result<()> {
    if !shell::has("javac") && !kelson_testkit::is_ci() {
        eprintln!("SKIPPED Maven projects: javac is not installed");
        return Ok(());
    }
    let sdk = files.maven.get(JAVA_SDK).map_or(&[][..], Vec::as_slice);
    for (project, own) in files.maven.iter().filter(|it| *it.0 != JAVA_SDK) {
        let mut javac = Command::new("javac");
        javac.args(["-Xlint:all", "-Werror", "-d", "target/lint-classes"]);
        // A package's program is no scheduler.
        if project.starts_with("catalog/") {
            program(root, &mut javac, own)?;
            continue;
        }
        // Generated files are found here.
        javac.arg("-sourcepath");
        javac.arg(format!("{JAVA_SDK}/src:{project}/src/main/java"));
        program(root, &mut javac, &[own, sdk].concat())?;
    }
    Ok(())
}

fn is_test(file: &str) -> bool {
    file.split('/')
        .any(|part| part == "tests" || part.starts_with("test_"))
}

/// Runs every check, and fails if any of them did.
pub(crate) fn run(root: &Path) -> Result<()> {
    let list = [
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ];
    let all = shell::output(root, Command::new("git").args(list))?;
    let all = all.split('\0').filter(|file| root.join(file).is_file());
    let files = Files::select(all, &std::fs::read_to_string(root.join(".ci/lint-exempt"))?)?;
    let mut outcomes = vec![
        check(root, "shellcheck", &files.shell),
        check(root, "actionlint", &[]),
        check(root, "mdbook", &["build"]),
        check(
            root,
            "cargo-deny",
            &["check", "bans", "licenses", "sources"],
        ),
    ];
    for (extension, tool, args) in PROGRAM_LINTERS {
        for file in files.programs.iter().filter(|it| it.ends_with(extension)) {
            if shell::has(tool) || kelson_testkit::is_ci() {
                outcomes.push(program(root, Command::new(tool).args(args), &[file]));
            } else {
                eprintln!("SKIPPED {file}: {tool} is not installed");
            }
        }
    }
    outcomes.push(maven_projects(root, &files));
    if !files.python.is_empty() {
        outcomes.push(check(
            root,
            "ruff",
            &[&["check", "--no-cache"][..], &files.python].concat(),
        ));
        outcomes.push(python_types(root, &files.python));
    }
    outcomes.push(crate::ui::lint(root));
    let biome = root.join("ui/node_modules/.bin/biome");
    for file in &files.javascript {
        if biome.exists() || kelson_testkit::is_ci() {
            let arguments = ["lint", "--error-on-warnings", file];
            outcomes.push(shell::run(root, Command::new(&biome).args(arguments)));
        } else {
            eprintln!("SKIPPED {file}: Biome is not installed");
        }
    }
    outcomes.push(advisories(root));
    let failures: Vec<String> = outcomes
        .iter()
        .filter_map(|it| Some(format!("{:#}", it.as_ref().err()?)))
        .collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// The Maven artifacts that a Java file names in comments, because it cannot compile without them.
fn artifacts(source: &str) -> Vec<&str> {
    let lines = source.lines();
    let lists = lines.filter_map(|it| it.strip_prefix("// Lint class path:"));
    lists.flat_map(str::split_whitespace).collect()
}

/// Lints the files of one program. Its [`artifacts`] are downloaded once.
fn program(root: &Path, linter: &mut Command, files: &[&str]) -> Result<()> {
    let mut source = String::new();
    for file in files {
        source += &std::fs::read_to_string(root.join(file))?;
    }
    let artifacts = artifacts(&source);
    let mut missing = artifacts.clone();
    missing.retain(|it| !root.join(jar_folder(it)).exists());
    if !missing.is_empty() {
        if !shell::has("mvn") && !kelson_testkit::is_ci() {
            eprintln!("SKIPPED {}: mvn is not installed", files.join(", "));
            return Ok(());
        }
        download(root, &missing)?;
    }
    let class_path = Vec::from_iter(artifacts.iter().map(|it| jar_folder(it) + "/*"));
    if !class_path.is_empty() {
        linter.args(["-cp", &class_path.join(":")]);
    }
    shell::run(root, linter.args(files))
}

fn jar_folder(artifact: &str) -> String {
    format!("target/lint-jars/{}", artifact.replace(':', "-"))
}

/// Downloads artifacts in one run of Maven, which takes seconds to start.
fn download(root: &Path, artifacts: &[&str]) -> Result<()> {
    let mut items = Vec::new();
    for artifact in artifacts {
        let [group, name, version] = Vec::from_iter(artifact.split(':'))[..] else {
            bail!("{artifact}: expected GROUP:ARTIFACT:VERSION");
        };
        items.push(format!(
            "<artifactItem><groupId>{group}</groupId><artifactId>{name}</artifactId>\
             <version>{version}</version><outputDirectory>../{}</outputDirectory>\
             </artifactItem>",
            jar_folder(artifact)
        ));
    }
    let pom = format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>kelson</groupId>\
         <artifactId>lint</artifactId><version>1</version><build><plugins><plugin>\
         <artifactId>maven-dependency-plugin</artifactId><configuration>\
         <artifactItems>{}</artifactItems></configuration></plugin></plugins></build></project>",
        items.concat()
    );
    std::fs::write(root.join(POM), pom)?;
    let arguments = ["--batch-mode", "--quiet", "--file", POM, "dependency:copy"];
    shell::run(root, Command::new("mvn").args(arguments))
}

/// The command of a tool; `None`, with a visible skip, if it is missing outside CI.
fn command(root: &Path, tool: &str) -> Result<Option<Command>> {
    match dev_tools::find(root, tool) {
        Ok(path) => {
            let mut command = Command::new(tool);
            command.env("PATH", path);
            Ok(Some(command))
        }
        Err(error) if kelson_testkit::is_ci() => Err(error),
        Err(error) => {
            eprintln!("SKIPPED {tool}: {error:#}");
            Ok(None)
        }
    }
}

fn check(root: &Path, tool: &str, args: &[&str]) -> Result<()> {
    command(root, tool)?.map_or(Ok(()), |mut it| shell::run(root, it.args(args)))
}

/// The advisory database is not in a package registry, so CI without internet access lacks it.
fn advisories(root: &Path) -> Result<()> {
    let Some(mut fetch) = command(root, "cargo-deny")? else {
        return Ok(());
    };
    if let Err(error) = shell::output(root, fetch.args(["fetch", "db"])) {
        eprintln!("SKIPPED security advisories, for lack of their database: {error:#}");
        return Ok(());
    }
    check(root, "cargo-deny", &["check", "advisories"])
}

fn python_types(root: &Path, files: &[&str]) -> Result<()> {
    // One at a time: separate projects may have modules of the same name.
    for file in files.iter().filter(|file| !is_test(file)) {
        packages::ensure_all(root)?;
        if let Some(tools) = Package::find("pypi")? {
            let mut mypy = Command::new(tools.file("bin/mypy"));
            mypy.args([
                "--strict",
                "--follow-imports=silent",
                "--cache-dir=target/mypy",
                file,
            ]);
            shell::run(root, mypy.env("MYPYPATH", "sdk/python"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn new_files_are_linted_and_a_language_without_a_linter_is_an_error() {
        let all = ["old.py", "old.js", "tests/new.py", "new.sh", "README.md"];
        let files = Files::select(all.into_iter(), "old.py\nold.js\n").unwrap();
        assert_eq!(
            (files.python, files.shell),
            (vec!["tests/new.py"], vec!["new.sh"])
        );
        assert!(is_test("tests/new.py") && !is_test("sdk/python/kelson/testing.py"));
        let error = Files::select(all.into_iter(), "").unwrap_err();
        assert!(error.to_string().starts_with("old.js: no linter"));
    }

    #[test]
    fn a_java_file_names_its_class_path_in_comments() {
        let source = "// Lint class path: a:b:1 c:d:2\n// Other.\n// Lint class path: e:f:3\n";
        assert_eq!(artifacts(source), ["a:b:1", "c:d:2", "e:f:3"]);
    }
}
