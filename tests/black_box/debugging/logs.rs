//! The filters of `logs`.

use jiff::Timestamp;
use kelson_testkit::{Members, TestRepo};

use super::support::{Terminal, manifest, script, until};

#[test]
fn logs_are_selected_by_lines_time_and_predecessor_and_resume_without_duplicates() {
    let repo = TestRepo::init().unwrap();
    let talk = "mkfifo in; seq 30000; echo $KELSON_TASK_ID; exec cat <>in";
    repo.commit_file(
        "kelson/web.yaml",
        manifest("Service", "web", &script(talk)),
        "web",
    )
    .unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    members.join_agent(&[]).unwrap();
    let cli = members.cli();
    let run = |flags: &[&str]| cli.run(&[&["logs", "web"], flags].concat()).unwrap();
    let logs = |flags: &[&str]| run(flags).stdout;
    let write = |line: &str| {
        let script = format!("echo {line} >in");
        until(
            || {
                cli.run(&["exec", "web", "--", "sh", "-c", &script])
                    .unwrap()
            },
            |it| it.code == Some(0),
        );
        until(|| logs(&["--lines", "1"]), |last| last.trim() == line);
    };
    until(|| logs(&["--lines", "2"]), |end| end == "30000\ntsk_1\n");
    assert_eq!(logs(&["--lines", "0"]), "");
    assert_eq!(logs(&["--lines", "99999"]).lines().count(), 30_001);
    assert_eq!(logs(&["--since", "1h"]).lines().count(), 30_001);
    assert_eq!(logs(&["--lines", "5", "--tail", "8"]), "tsk_1\n");
    assert_eq!(run(&["--since", "yesterday"]).code, Some(2));
    assert!(run(&["--previous"]).stderr.contains("no previous task"));
    Terminal::run(&cli, &["logs", "web", "--tail", "20"]).shows("use --lines");

    let before = Timestamp::now();
    write("later");
    let stamped = logs(&["--timestamps", "--since", &before.to_string()]);
    let time = stamped.strip_suffix(" later\n").unwrap();
    assert!(
        (before..Timestamp::now()).contains(&time.parse().unwrap()),
        "{stamped}"
    );
    assert_eq!(logs(&["--since", time]), "later\n");
    let row = run(&["--timestamps", "--tail", "8", "-o", "json"])
        .json()
        .unwrap();
    assert!(row["time"] == time && row["line"] == "later", "{row}");

    let follower = Terminal::run(
        &cli,
        &["logs", "web.0", "-f", "--lines", "1", "--timestamps"],
    );
    follower.shows("later");
    members.kill(0).unwrap();
    members.run(0).unwrap();
    write("resumed");
    assert_eq!(follower.shows("resumed").lines().count(), 2);

    cli.ok(&["stop", "web.0"]).unwrap();
    until(|| logs(&["--lines", "1"]), |last| last == "tsk_2\n");
    until(
        || logs(&["--previous", "--since", time]),
        |it| it == "later\nresumed\n",
    );
    assert_eq!(
        cli.ok(&["logs", "tsk_2", "-p", "--lines", "1"]).unwrap(),
        "resumed\n"
    );
}

#[test]
fn an_unreachable_agent_does_not_hide_the_logs_of_other_tasks() {
    let repo = TestRepo::init().unwrap();
    let all = manifest("Daemon", "all", &script("echo hello; exec sleep 600"));
    repo.commit_file("kelson/all.yaml", all, "daemon").unwrap();
    let mut members = kelson_testkit::Members::following(repo.path(), 1).unwrap();
    let cli = members.cli();
    let logs = || cli.run(&["logs", "all"]).unwrap();
    for count in [1, 2] {
        members.join_agent(&[]).unwrap();
        until(|| logs().stdout, |it| it.matches("hello").count() == count);
    }
    members.kill_agent(0).unwrap();
    let code = kelson_model::code::Code::LogsUnavailable.to_string();
    until(|| logs().stderr, |it| it.contains(&code));
    let partial = logs();
    assert!(
        partial.code != Some(0) && partial.stdout.contains("hello"),
        "{partial}"
    );
}
