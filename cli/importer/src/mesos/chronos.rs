//! Chronos jobs: a schedule, or parents to run after.

use kelson_model::interpolation::escape;

use crate::text::{self, duration, seconds};
use crate::tree::Node;
use crate::workload::{Application, Env, Task, Workload, literals};
use crate::yaml::{Fields, map};

fn kind(job: &Node) -> &'static str {
    let is_scheduled = job.get("schedule").peek().is_some_and(|it| !it.is_empty());
    if is_scheduled || !job.get("parents").items().is_empty() {
        "CronJob"
    } else {
        "Job"
    }
}

fn task(job: &Node, name: &str, app: &mut Application) -> Task {
    let (mut task, container) = (Task::new(job, name), job.get("container"));
    task.image = container.get("image").text();
    container.get("type").is(&["DOCKER", "MESOS"]);
    container.accept_defaults(&[("network", "HOST"), ("forcePullImage", "false")]);
    task.has_host_network = !container.get("network").is(&["BRIDGE", "USER"]);
    let command = job.get("command").text().filter(|it| !it.is_empty());
    match (&command, job.get("shell").boolean()) {
        (Some(script), None | Some(true)) => task.run_script(script),
        _ => {
            task.command.extend(command.as_deref().map(escape));
            task.args = literals(&job.get("arguments").texts());
        }
    }
    if task.image.is_none() && command.is_none() {
        app.error(job, &format!("{name} has no command or image"));
    }
    super::task::resources(job, &mut task);
    task.memory = task.memory.or(Some(128 * text::MI));
    task.run.set(
        "user",
        job.get("runAsUser").text().filter(|it| !it.is_empty()),
    );
    for entry in job.get("environmentVariables").items() {
        if let Some((name, value)) = entry.get("name").text().zip(entry.get("value").text()) {
            task.set_literal(&name, &value, entry);
        }
    }
    let own = [
        ("CHRONOS_JOB_NAME", escape(name)),
        ("mesos_task_id", "${KELSON_TASK_ID}".to_owned()),
    ];
    for (variable, value) in own {
        if command.as_ref().is_some_and(|it| it.contains(variable)) {
            task.set_variable(variable, Env::Template(value), job);
        }
    }
    super::task::volumes(&container, &mut task);
    task
}

/// Removes the start's offset, which Chronos ignores if the job has a time zone.
fn without_offset(schedule: &str) -> Option<String> {
    let (rest, period) = schedule.rsplit_once('/')?;
    let (date, time) = rest.split_once('T')?;
    let local = time.split(['Z', '+', '-']).next()?;
    Some(format!("{date}T{local}/{period}"))
}

/// The IANA name of a Java time zone.
fn time_zone(job: &Node) -> Option<String> {
    let zone = job.get("scheduleTimeZone").text()?;
    let name = match zone.as_str() {
        "" => return None,
        "PST" => "America/Los_Angeles",
        "CST" => "America/Chicago",
        "JST" => "Asia/Tokyo",
        other => other,
    };
    Some(name.to_owned())
}

pub(crate) fn convert(jobs: &[Node], app: &mut Application) {
    if !jobs
        .first()
        .is_some_and(|it| app.has_capacity(jobs.len(), it))
    {
        return;
    }
    for job in jobs {
        let Some(name) = job.get("name").text() else {
            app.error(job, "the job has no name");
            continue;
        };
        let task = task(job, &name, app);
        let mut workload = Workload::new(kind(job), &app.namespace, task);
        let mut after = Vec::new();
        for node in job.get("parents").items() {
            let parent = node.text().unwrap_or_default();
            let found = jobs
                .iter()
                .find(|it| it.get("name").peek().as_ref() == Some(&parent));
            if found.is_none() {
                app.action(
                    node,
                    &format!("the parent {parent} is not in the input; import it too"),
                );
            }
            after.push(map! {"workload" => format!("{}/{}", found.map_or("CronJob", kind), text::name(&parent))});
        }
        // An empty start means now; any past instant keeps the period.
        let schedule = job.get("schedule").text().filter(|it| !it.is_empty());
        if schedule
            .as_ref()
            .is_some_and(|it| it.contains("//") && !it.starts_with("R//"))
        {
            app.error(
                &job.get("schedule"),
                "a limited number of runs needs a start time; add one",
            );
        }
        let mut schedule = schedule.map(|it| it.replace("//", "/2020-01-01T00:00:00Z/"));
        let zone = time_zone(job);
        if zone.is_some() {
            schedule = schedule.map(|it| without_offset(&it).unwrap_or(it));
        }
        workload.fields = map! {
            "schedule" => schedule,
            "after" => after,
            "retries" => job.get("retries").integer().unwrap_or(2),
            "suspend" => job.get("disabled").is_true().then_some(true),
        };
        if workload.kind == "CronJob" {
            workload.fields.extend(&map! {
                "timeZone" => zone,
                "startingDeadline" => job.get("epsilon").read(seconds).map(duration),
                "concurrency" => job.get("concurrent").is_true().then_some("allow"),
            });
        } else {
            workload.fields.set("suspend", true);
            app.action(job, &format!("{name} runs on demand, so it became a suspended Job; remove spec.suspend to run it"));
        }
        job.accept_defaults(&[
            ("async", "false"),
            ("highPriority", "false"),
            ("softError", "false"),
            ("dataProcessingJobType", "false"),
        ]);
        super::task::constraints(&job.get("constraints"), &mut workload);
        super::task::fetch(
            &[job.get("fetch").items(), job.get("uris").items()].concat(),
            &mut workload,
            app,
        );
        app.push(workload);
    }
}
