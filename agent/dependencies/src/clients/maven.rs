//! Maven: artifacts in a flat directory. One run of the dependency plugin copies all of them.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, fs};

use rustix::fs::{Access, access};

use super::verification::{sha256, verify};
use crate::bootstrap::trust_store;
use crate::lockfile::{Line, checksum, exactly, field};
use crate::workspace::Workspace;
use crate::{Client, Error, Host};

/// Pinned, because the parameters and the output of its goals vary. It needs Maven 3.6.3.
const PLUGIN: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1";
const COORDINATES: &str = "GROUP:ARTIFACT:VERSION[:TYPE[:CLASSIFIER]]";

#[derive(Debug, Clone)]
struct Coordinates {
    group: String,
    artifact: String,
    version: String,
    extension: String,
    classifier: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Package {
    coordinates: Coordinates,
    sha256: String,
}

impl Coordinates {
    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<String> = text
            .split(':')
            .map(|it| field(it, "_.+-"))
            .collect::<Option<_>>()?;
        let mut parts = parts.into_iter();
        let parsed = Self {
            group: parts.next()?,
            artifact: parts.next()?,
            version: parts.next()?,
            extension: parts.next().unwrap_or_else(|| "jar".to_owned()),
            classifier: parts.next(),
        };
        let version = parsed.version.as_str();
        let is_moving = matches!(version, "LATEST" | "RELEASE") || version.ends_with("SNAPSHOT");
        (parts.next().is_none() && !is_moving).then_some(parsed)
    }

    fn file_name(&self) -> String {
        let classifier = self.classifier.as_ref().map(|it| format!("-{it}"));
        let Self {
            artifact,
            version,
            extension,
            ..
        } = self;
        format!(
            "{artifact}-{version}{}.{extension}",
            classifier.unwrap_or_default()
        )
    }

    fn xml(&self) -> String {
        let Self {
            group,
            artifact,
            version,
            extension,
            classifier,
        } = self;
        let classifier = classifier
            .as_ref()
            .map(|it| format!("<classifier>{it}</classifier>"));
        format!(
            "<groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version><type>{extension}</type>{}",
            classifier.unwrap_or_default()
        )
    }
}

impl fmt::Display for Coordinates {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}", self.group, self.artifact, self.version)?;
        match (&self.classifier, self.extension.as_str()) {
            (Some(classifier), extension) => write!(out, ":{extension}:{classifier}"),
            (None, "jar") => Ok(()),
            (None, extension) => write!(out, ":{extension}"),
        }
    }
}

impl fmt::Display for Package {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.coordinates, self.sha256)
    }
}

impl Line for Package {
    const SYNTAX: &str = "GROUP:ARTIFACT:VERSION[:TYPE[:CLASSIFIER]] SHA256, with a fixed version";

    fn parse(line: &str) -> Option<Self> {
        let [coordinates, sha256] = exactly(line.split_whitespace())?;
        Some(Self {
            coordinates: Coordinates::parse(coordinates)?,
            sha256: checksum(sha256)?,
        })
    }

    fn identity(&self) -> String {
        self.coordinates.to_string()
    }
}

pub(super) fn install(
    packages: &[Package],
    host: &Host,
    workspace: &Workspace<'_>,
    target: &Path,
) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let names = packages.iter().map(|it| it.coordinates.file_name());
    let clashes = BTreeSet::from_iter(names.filter(|it| !seen.insert(it.clone())));
    let name_of = |it: &Coordinates| match it.file_name() {
        name if clashes.contains(&name) => format!("{}-{name}", it.group),
        name => name,
    };
    let items = packages.iter().map(|Package { coordinates, .. }| {
        let (xml, name) = (coordinates.xml(), name_of(coordinates));
        format!("<artifactItem>{xml}<destFileName>{name}</destFileName></artifactItem>\n")
    });
    let project = format!(
        "<build><plugins><plugin><artifactId>maven-dependency-plugin</artifactId>\
         <configuration><artifactItems>\n{}</artifactItems></configuration>\
         </plugin></plugins></build>",
        String::from_iter(items)
    );
    run(
        host,
        workspace,
        &project,
        "copy",
        &["-DoutputDirectory=copied"],
    )?;
    let copied = workspace.path("copied");
    for Package {
        coordinates,
        sha256,
    } in packages
    {
        verify(
            &coordinates.to_string(),
            sha256,
            &copied.join(name_of(coordinates)),
        )?;
    }
    Ok(fs::rename(copied, target)?)
}

/// Resolves the runtime class path. `!GROUP:ARTIFACT` excludes a transitive dependency.
pub(super) fn resolve(
    specs: &[String],
    host: &Host,
    workspace: &Workspace<'_>,
) -> Result<Vec<String>, Error> {
    let (mut wanted, mut exclusions) = (Vec::new(), String::new());
    for spec in specs {
        let invalid = || {
            Error::Invalid(format!(
                "{spec:?} is neither {COORDINATES} with a fixed version nor !GROUP:ARTIFACT"
            ))
        };
        match spec.strip_prefix('!') {
            Some(excluded) => exclusions.push_str(&exclusion(excluded).ok_or_else(invalid)?),
            None => wanted.push(Coordinates::parse(spec).ok_or_else(invalid)?.xml()),
        }
    }
    let wanted = wanted
        .iter()
        .map(|it| format!("<dependency>{it}<exclusions>{exclusions}</exclusions></dependency>\n"));
    let project = format!(
        "<dependencies>\n{}</dependencies>",
        String::from_iter(wanted)
    );
    let options = [
        "-DincludeScope=runtime",
        "-DexcludeTypes=pom",
        "-DoutputAbsoluteArtifactFilename=true",
        "-DoutputFile=resolved",
    ];
    run(host, workspace, &project, "list", &options)?;
    let mut lines = Vec::new();
    for line in fs::read_to_string(workspace.path("resolved"))?.lines() {
        if let Some((coordinates, file)) = line.trim().split_once(":/") {
            let unreadable = || Error::Invalid(format!("cannot lock {coordinates}"));
            let file = file
                .split(" -- ")
                .next()
                .unwrap_or(file)
                .trim_end_matches(" (optional)");
            let file = Path::new("/").join(file);
            let coordinates = listed(coordinates, &file).ok_or_else(unreadable)?;
            lines.push(format!("{coordinates} {}", sha256(&file)?));
        }
    }
    lines.sort();
    Ok(lines)
}

fn exclusion(text: &str) -> Option<String> {
    let part = |it: &str| field(it, "_.+-").or_else(|| (it == "*").then(|| it.to_owned()));
    let (group, artifact) = text.split_once(':')?;
    let (group, artifact) = (part(group)?, part(artifact)?);
    Some(format!(
        "<exclusion><groupId>{group}</groupId><artifactId>{artifact}</artifactId></exclusion>"
    ))
}

/// Reads `GROUP:ARTIFACT:TYPE[:CLASSIFIER]:VERSION:SCOPE`. Types such as `test-jar` are JARs.
fn listed(text: &str, file: &Path) -> Option<Coordinates> {
    let is_jar = file.extension().is_some_and(|it| it == "jar");
    let extension = |kind: &str| {
        if is_jar {
            "jar".to_owned()
        } else {
            kind.to_owned()
        }
    };
    Coordinates::parse(&match Vec::from_iter(text.split(':')).as_slice() {
        [group, artifact, kind, version, _] => {
            format!("{group}:{artifact}:{version}:{}", extension(kind))
        }
        [group, artifact, kind, classifier, version, _] => {
            format!(
                "{group}:{artifact}:{version}:{}:{classifier}",
                extension(kind)
            )
        }
        _ => return None,
    })
}

fn run(
    host: &Host,
    workspace: &Workspace<'_>,
    project: &str,
    goal: &str,
    options: &[&str],
) -> Result<(), Error> {
    let pom = format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>kelson</groupId>\
         <artifactId>dependencies</artifactId><version>1</version><packaging>pom</packaging>\n\
         {project}</project>\n"
    );
    fs::write(workspace.path("pom.xml"), pom)?;
    // Maven would load options from the nearest such directory above, also from /var/tmp.
    fs::create_dir(workspace.path(".mvn"))?;
    let mut command = host.command(Client::Maven)?;
    // Without the second flag, Maven remembers a failed download for a day.
    command.args(["--batch-mode", "--update-snapshots", "-Dstyle.color=never"]);
    let configured = std::env::var_os("MAVEN_OPTS");
    let mut flags = configured.unwrap_or_else(|| "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC".into());
    if let Some(java) = host.cached_java() {
        // Older builds have their home at the environment's root.
        let home = Some(java.join("lib/jvm")).filter(|it| it.join("bin/java").exists());
        command.env("JAVA_HOME", home.as_deref().unwrap_or(java));
        let has_own = flags.to_string_lossy().contains("javax.net.ssl.trustStore");
        if !has_own && trust_store::write(&workspace.path("trusted.jks"))? {
            flags
                .push(" -Djavax.net.ssl.trustStore=trusted.jks -Djavax.net.ssl.trustStoreType=JKS");
        }
    }
    command.env("MAVEN_OPTS", flags);
    // A service account may have no home for the local repository, and Java ignores `HOME`.
    let home = std::env::home_dir().unwrap_or_default();
    if workspace.has_own_home()
        || [home.join(".m2"), home]
            .iter()
            .all(|it| access(it, Access::WRITE_OK).is_err())
    {
        command.arg("-Dmaven.repo.local=repository");
    }
    workspace
        .run(command.args(options).arg(format!("{PLUGIN}:{goal}")))
        .map(drop)
}
