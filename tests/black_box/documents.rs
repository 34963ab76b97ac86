//! Runs every command of the manual's `console` blocks in a shell, in order, and checks that the
//! help of every command has examples.
//!
//! In a block, a line that begins with `$ ` is a command, and any lines below it are its complete
//! output, except for what differs between runs and for what a line `…` replaces. A command must
//! exit with 0, or with N if it ends in `# exits N`. `$ kelson dev` starts a cluster on the folder,
//! as a user would in a second terminal, and `^C` stops it; the output shown for it must appear
//! eventually.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use kelson_testkit::processes::Signal;
use kelson_testkit::{Cli, Dev, Look, programs, wait_for};

use crate::cluster::DEADLINE;

fn read(document: &str) -> String {
    std::fs::read_to_string(programs::workspace().unwrap().join(document)).unwrap()
}

/// Read-only commands.
const QUESTIONS: [&str; 6] = ["status", "tasks", "logs", "drift", "why", "events"];
/// How long a read-only command is retried until its output matches the document.
const SETTLED: Duration = Duration::from_secs(20);

/// A command, and its expected output.
#[derive(Debug, Default)]
struct Step {
    typed: String,
    shown: Vec<String>,
}

/// The steps of all `console` blocks; and a block that begins with `# kelson/NAME.yaml` is written
/// there.
fn steps(document: &str) -> Vec<Step> {
    let mut is_console = false;
    let mut steps: Vec<Step> = Vec::new();
    let text = read(document);
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        match line.strip_prefix("```") {
            None if line.starts_with("# kelson/") => {
                let content: Vec<&str> = lines.by_ref().take_while(|it| *it != "```").collect();
                let (file, content) = (line.trim_start_matches("# "), content.join("\n"));
                steps.push(Step {
                    typed: format!("cat > {file} <<'END'\n{content}\nEND"),
                    shown: Vec::new(),
                });
            }
            Some(kind) => is_console = !is_console && kind.trim() == "console",
            None if is_console && (line.starts_with("$ ") || line == "^C") => steps.push(Step {
                typed: line.trim_start_matches("$ ").to_owned(),
                shown: Vec::new(),
            }),
            None if is_console => {
                let step = steps.last_mut().unwrap();
                step.shown.push(line.to_owned());
            }
            None => {}
        }
    }
    for step in &mut steps {
        while step.shown.last().is_some_and(|line| line.trim().is_empty()) {
            step.shown.pop();
        }
    }
    steps
}

/// The positions of `PID` and `AGENT-NAME` in `kelson tasks`.
const PID_COLUMN: usize = 6;
const AGENT_NAME_COLUMN: usize = 10;

/// Normalizes what differs between runs: IDs of tasks and commits, times, ports, process IDs, paths
/// and column widths.
fn alike(line: &str) -> String {
    // The agent is named after its host.
    let unnamed = line.split_once("agt_1 (").and_then(|(before, rest)| {
        Some(format!("{before}agt_1 (host){}", rest.split_once(')')?.1))
    });
    let line = unnamed.as_deref().unwrap_or(line);
    let is_task_row = line.starts_with("tsk_") && line.contains(" agt_1 ");
    // A process ID has any length: it is short in a new PID namespace.
    let pid_column = match line.split_whitespace().position(|it| it == "process") {
        Some(column) => Some(column + 1),
        None => is_task_row.then_some(PID_COLUMN),
    };
    let words = line.split_whitespace().enumerate();
    let words = words.map(|(column, word)| match word {
        _ if pid_column == Some(column) && word.parse::<u32>().is_ok() => "<n>".to_owned(),
        _ if is_task_row && column == AGENT_NAME_COLUMN => "<host>".to_owned(),
        path if path.starts_with('/') && path.len() > 1 => "<path>".to_owned(),
        word => word
            .split_inclusive(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .map(|part| {
                let end = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric() && c != '_');
                format!("{}{}", part_alike(end), part.strip_prefix(end).unwrap())
            })
            .collect(),
    });
    let line = words.collect::<Vec<_>>().join(" ");
    // An hour is two numbers with colons behind them.
    line.replace("<two>:<two>:<two>", "<time>")
        .replace("<two>", "<n>")
}

fn part_alike(part: &str) -> &str {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_hex = part
        .bytes()
        .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    let is_age = part.starts_with(|c: char| c.is_ascii_digit())
        && part
            .split_inclusive(|c: char| c.is_ascii_alphabetic())
            .all(|step| is_digits(step.trim_end_matches(['d', 'h', 'm', 's'])))
        && part.ends_with(['d', 'h', 'm', 's']);
    let is_month = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov",
    ]
    .contains(&part)
        || part == "Dec";
    if is_hex && matches!(part.len(), 7 | 40) {
        "<revision>"
    } else if part.strip_prefix("tsk_").is_some_and(is_digits) {
        "tsk_<n>"
    } else if is_digits(part) && part.len() >= 4 {
        "<n>"
    } else if is_digits(part) && part.len() == 2 {
        "<two>"
    } else if is_age {
        "<age>"
    } else if is_month {
        "<month>"
    } else {
        part
    }
}

/// Whether the expected output matches the actual one; an expected line `…` matches any lines.
fn is_seen(shown: &[String], seen: &[String]) -> bool {
    match shown.split_first() {
        None => seen.is_empty(),
        Some((line, rest)) if line == "…" => {
            (0..=seen.len()).any(|skipped| is_seen(rest, &seen[skipped..]))
        }
        Some((line, rest)) => seen
            .split_first()
            .is_some_and(|(first, more)| first == line && is_seen(rest, more)),
    }
}

/// A user with two terminals.
struct Reader {
    folder: PathBuf,
    dev: Option<Dev>,
    /// Of the cluster that was started last, also after it has stopped.
    address: Option<String>,
    /// Whether the host has the programs of the manual's first service. Without them, `init`
    /// creates another one, and only the commands can be checked.
    is_as_shown: bool,
    /// What the document shows of its `kelson dev`.
    told: Vec<String>,
    /// The commands whose output is not what the document shows, with what it is.
    differences: Vec<String>,
    /// The folder of programs that the reader has installed.
    tools: Option<PathBuf>,
    home: tempfile::TempDir,
}

impl Reader {
    fn new() -> Reader {
        if !has_program("python3") {
            kelson_testkit::skip("without python3, the output is not compared with the page");
        }
        let home = tempfile::tempdir().unwrap();
        Reader {
            folder: home.path().canonicalize().unwrap(),
            dev: None,
            address: None,
            is_as_shown: has_program("python3"),
            told: Vec::new(),
            differences: Vec::new(),
            tools: None,
            home,
        }
    }

    fn follow(&mut self, step: &Step) {
        let line = step.typed.as_str();
        let (command, exits) = match line.rsplit_once("# exits ") {
            Some((command, code)) => (command.trim(), code.trim().parse().unwrap()),
            None => (line.trim(), 0),
        };
        if let Some(folder) = command.strip_prefix("cd ") {
            self.folder = self.folder.join(folder).canonicalize().unwrap();
        } else if command == "kelson dev" {
            let dev = Dev::builder().repo(&self.folder).start().unwrap();
            self.address = Some(dev.address().to_owned());
            self.dev = Some(dev);
            self.told.clone_from(&step.shown);
        } else if command == "^C" {
            let mut dev = self.dev.take().unwrap();
            self.check_dev_output(&dev);
            assert_eq!(dev.stop(Signal::INT, DEADLINE).unwrap().code(), Some(0));
        } else {
            let shown: Vec<String> = step.shown.iter().map(|line| alike(line)).collect();
            let look = || {
                let seen = self.run(command, exits);
                // How often a wait prints its progress depends on the host.
                let reported = seen.trim_end().lines();
                let reported = reported.filter(|line| !line.starts_with("waiting: "));
                let lines: Vec<String> = reported.map(alike).collect();
                let is_any = shown.is_empty() || !self.is_as_shown;
                Ok(if is_any || is_seen(&shown, &lines) {
                    Look::Found(())
                } else {
                    Look::NotYet(format!("\n$ {line}\n{seen}"))
                })
            };
            // A read may need a retry; a change runs only once.
            let asks = QUESTIONS
                .iter()
                .any(|subcommand| command.split(' ').nth(1) == Some(*subcommand));
            let deadline = if asks { SETTLED } else { Duration::ZERO };
            if let Err(error) = wait_for("it is as shown", deadline, look) {
                self.differences.push(format!("{error:#}"));
            }
        }
    }

    /// `kelson dev` prints what the documents show, in any order.
    fn check_dev_output(&mut self, dev: &Dev) {
        let output = dev.log_output();
        let lines: Vec<String> = output.lines().map(alike).collect();
        let missing = |line: &&String| *line != "…" && !lines.contains(&alike(line));
        let missing: Vec<String> = self.told.iter().filter(missing).cloned().collect();
        if self.is_as_shown && !missing.is_empty() {
            let missing = missing.join("\n");
            self.differences
                .push(format!("$ kelson dev\n{output}\nwithout:\n{missing}\n"));
        }
    }

    /// The stdout and stderr of a command, as a terminal shows them.
    fn run(&self, command: &str, exits: i32) -> String {
        let kelson = programs::kelson().unwrap();
        let mut path = vec![kelson.parent().unwrap().to_owned()];
        path.extend(self.tools.clone());
        path.extend(std::env::split_paths(
            &std::env::var_os("PATH").unwrap_or_default(),
        ));
        let both = format!("exec 2>&1\n{command}");
        // The harness knows what has to be taken out of the environment.
        let mut shell = Cli::new("bash", self.address.clone(), &self.folder)
            .command(&["-o", "pipefail", "-c", &both]);
        identify(&mut shell);
        kelson_testkit::compiled::share_as_cache(&self.home.path().join(".cache")).unwrap();
        let output = shell
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .env("USER", "ada")
            .env_remove("XDG_STATE_HOME")
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("XDG_CACHE_HOME")
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let seen = String::from_utf8_lossy(&output.stdout).into_owned();
        let printed = self.dev.as_ref().map(Dev::tail).unwrap_or_default();
        assert_eq!(
            output.status.code(),
            Some(exits),
            "$ {command}\n{seen}\n{printed}"
        );
        seen
    }
}

/// Whether a program is on the PATH.
pub(crate) fn has_program(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(name).is_file())
}

/// Git asks who commits.
fn identify(command: &mut Command) {
    for role in ["AUTHOR", "COMMITTER"] {
        command
            .env(format!("GIT_{role}_NAME"), "Ada")
            .env(format!("GIT_{role}_EMAIL"), "ada@example.org");
    }
}

fn follow(document: &str) {
    follow_with(document, None);
}

#[test]
fn the_page_of_schedulers_leads_from_an_empty_folder_to_a_framework_that_runs() {
    if let Some(tools) = programs::Package::find("pypi").unwrap() {
        follow_with("docs/schedulers/README.md", Some(tools.file("bin")));
    }
}

fn follow_with(document: &str, tools: Option<PathBuf>) {
    let steps = steps(document);
    assert!(
        steps.iter().any(|step| step.typed == "kelson dev"),
        "{document} raises no cluster"
    );
    let mut reader = Reader {
        tools,
        ..Reader::new()
    };
    for step in &steps {
        reader.follow(step);
    }
    if let Some(dev) = reader.dev.take() {
        reader.check_dev_output(&dev);
    }
    assert!(
        reader.differences.is_empty(),
        "{document} shows something else than:\n{}",
        reader.differences.join("\n")
    );
}

#[test]
fn what_differs_from_run_to_run_is_made_alike() {
    for (line, same) in [
        (
            "01:40:45 default/web: web.0 (tsk_1) runs as process 1676",
            "<time> default/web: web.0 (tsk_<n>) runs as process <n>",
        ),
        ("web.0 runs as process 521", "web.0 runs as process <n>"),
        (
            "tsk_1  web.0  default  running  healthy  agt_1  521",
            "tsk_<n> web.0 default running healthy agt_1 <n>",
        ),
        (
            "branch main at fee71f9  Synced",
            "branch main at <revision> Synced",
        ),
        (
            "tsk_12  running  http:20000  1m27s  2/2",
            "tsk_<n> running http:<n> <age> 2/2",
        ),
        (
            "healed  Service default/web  spec.instances 3 → 1  kelson/web.yaml:7:14",
            "healed Service default/web spec.instances 3 → 1 kelson/web.yaml:7:<n>",
        ),
        (
            "tracking branch main of /home/ada/hello, at fee71f9",
            "tracking branch main of <path> at <revision>",
        ),
    ] {
        assert_eq!(alike(line), same);
    }
    let lines = |text: &str| -> Vec<String> { text.lines().map(str::to_owned).collect() };
    assert!(is_seen(&lines("a\n…\nd"), &lines("a\nb\nc\nd")));
    assert!(is_seen(&lines("a\n…"), &lines("a")));
    assert!(!is_seen(&lines("a"), &lines("a\nb")));
}

#[test]
fn every_command_of_the_first_steps_works() {
    follow("docs/first-steps.md");
}

#[test]
fn every_command_of_the_readme_works() {
    follow("README.md");
}

#[test]
fn every_command_of_the_way_to_two_environments_works() {
    follow("docs/gitops/README.md");
}

#[test]
fn every_command_of_the_page_about_secrets_works() {
    follow("docs/gitops/secrets.md");
}

#[test]
fn every_command_of_the_page_about_fleets_works() {
    follow("docs/gitops/fleets.md");
}

#[test]
fn every_command_of_the_page_about_jobs_works() {
    follow("docs/guides/jobs.md");
}

#[test]
fn every_command_of_the_page_about_autoscaling_works() {
    follow("docs/guides/autoscaling.md");
}

#[test]
fn every_command_of_the_page_about_daemons_works() {
    follow("docs/guides/daemons.md");
}

#[test]
fn every_command_of_the_page_about_members_with_data_works() {
    follow("docs/guides/stateful.md");
}

/// What `kelson ARGS --help` prints.
fn help(args: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut args = args.to_vec();
    args.push("--help");
    Cli::new(programs::kelson().unwrap(), None, Path::new(folder.path()))
        .ok(&args)
        .unwrap()
}

#[test]
fn the_help_of_every_command_has_examples_and_the_global_options() {
    let all = help(&[]);
    let subcommands: Vec<&str> = all
        .lines()
        .take_while(|line| !line.starts_with("Global options:"))
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(
        subcommands.contains(&"dev") && subcommands.contains(&"wait"),
        "{all}"
    );
    for subcommand in subcommands {
        let text = help(&[subcommand]);
        assert!(
            text.contains(&format!("\nExamples:\n  kelson {subcommand}")),
            "{text}"
        );
        assert!(text.contains("\nGlobal options:\n"), "{text}");
    }
}
