import { type ComponentType, useState } from "react";
import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Empty } from "@/components/Empty";
import { Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { AgentLink, type ObjectKey, objectHref, TaskLink } from "@/components/links";
import { Notice } from "@/components/Notice";
import { TaskState } from "@/pages/tasks/TaskState";
import { useParam } from "@/shell/useParam";

type Task = Schemas["TaskRow"];

const ALL = "all";
/** Each takes two of the WebSockets that a browser allows. */
const MAX_MERGED = 32;

interface Props {
  object: ObjectKey;
  runningOnly?: boolean;
  preferFailed?: boolean;
  /** Whether the panel can show all replicas together. */
  canMerge?: boolean;
  panel: ComponentType<{ task: Task; merged?: Task[] }>;
}

/** Shows a panel for one task of a workload, and stays on that task when others replace it. */
export function TaskPicker({ object, runningOnly, preferFailed, canMerge, panel: Panel }: Props) {
  const [chosen, choose] = useParam("task");
  const [shown, setShown] = useState<Task>();
  const query = useApi("/v1/tasks", { ...object, all: true, sort: "-id", limit: 100 });
  const listed = query.data?.items ?? [];
  const tasks = listed.filter(
    (it) => !runningOnly || it.state === "running" || it.id === shown?.id,
  );
  if (shown && !tasks.some(({ id }) => id === shown.id)) tasks.push(shown);
  const task =
    tasks.find(({ id }) => id === chosen) ??
    tasks.find(({ id }) => id === shown?.id) ??
    tasks.find(
      ({ state, health }) => preferFailed && (state === "failed" || health === "unhealthy"),
    ) ??
    tasks.find(({ state }) => state === "running") ??
    tasks[0];
  const isMixed = tasks.some(({ generation }) => generation !== task?.generation);
  if (task !== shown) setShown(task);
  const live = listed.filter(({ isEnded }) => !isEnded);
  // Decided once, so that the view does not change while it is being read.
  const [startsMerged, setStartsMerged] = useState<boolean>();
  if (task && startsMerged === undefined) setStartsMerged(live.length > 1 && !preferFailed);
  const merged =
    canMerge && (chosen ? chosen === ALL : startsMerged)
      ? [...live, ...listed.filter(({ isEnded }) => isEnded)].slice(0, MAX_MERGED)
      : undefined;
  return (
    <Loaded query={query}>
      {({ total = 0 }) =>
        task ? (
          <>
            <Toolbar>
              <select
                aria-label="Task"
                value={merged ? ALL : task.id}
                onChange={(event) => choose(event.target.value)}
              >
                {canMerge && <option value={ALL}>All replicas</option>}
                {tasks.map(({ id, name, state, generation, run }) => (
                  <option key={id} value={id}>
                    {run && `Run ${run} · `}
                    {name} · {id} · {state}
                    {isMixed && ` · generation ${generation}`}
                  </option>
                ))}
              </select>
              {!merged && <TaskState task={task} />}
              {merged && live.length > MAX_MERGED && (
                <span className="muted">Showing the {MAX_MERGED} newest tasks</span>
              )}
              {!merged && (
                <span className="row muted">
                  on <AgentLink id={task.agent} name={task.agentName} />
                </span>
              )}
              {total > listed.length && (
                <Link href={objectHref(object, "tasks")}>Find an older task</Link>
              )}
            </Toolbar>
            {chosen &&
              chosen !== ALL &&
              !listed.some(({ id }) => id === chosen) &&
              chosen !== task.id && (
                <Notice tone="warn">
                  <TaskLink id={chosen} /> is not among the recent tasks. This is {task.id}.
                </Notice>
              )}
            <Panel key={merged ? ALL : task.id} task={task} merged={merged} />
          </>
        ) : (
          <Empty title={runningOnly ? "No running tasks" : "No tasks"}>
            The <Link href={objectHref(object)}>summary</Link> explains why.
          </Empty>
        )
      }
    </Loaded>
  );
}
