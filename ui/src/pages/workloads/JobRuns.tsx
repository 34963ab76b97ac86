import { Link } from "wouter";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { type ObjectKey, taskHref } from "@/components/links";
import { Message } from "@/components/Message";
import { Meter } from "@/components/Meter";
import { StateBadge, toneOf } from "@/components/StateBadge";
import { Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { count, duration } from "@/format";
import { useSchedulerQuery } from "./useSchedulerQuery";

interface Run {
  /** `null` for scheduled times that were skipped or missed. */
  run: number | null;
  state: string;
  by: string;
  planned: string | null;
  began: string | null;
  tookMs: number | null;
  succeeded: number;
  failed: number;
  message: string;
  /** The task whose log explains the run; `null` if it has started none. */
  task: string | null;
}

interface History {
  succeeded: number;
  failed: number;
  /** The total duration of the runs that succeeded. */
  tookMs: number;
  items: Run[];
}

function totals({ succeeded, failed, tookMs }: History): string {
  const mean = succeeded > 0 ? ` · ${duration(tookMs / succeeded)} on average` : "";
  return `${count(succeeded)} succeeded · ${count(failed)} failed${mean}`;
}

export function JobRuns({ object }: { object: ObjectKey }) {
  const query = useSchedulerQuery<History>("batch", "history", object);
  const longest = Math.max(0, ...(query.data?.items.map((run) => run.tookMs ?? 0) ?? []));
  return (
    <Card
      flush
      title="Run history"
      actions={query.data && <span className="muted">{totals(query.data)}</span>}
    >
      <Loaded query={query}>
        {({ items }) => (
          <Table
            label="Runs"
            rows={items.toReversed()}
            rowKey={(row, index) => row.run ?? `gap-${index}`}
            empty={
              <Empty title="No runs yet">The Summary tab shows what the first run waits for.</Empty>
            }
            columns={[
              { header: "Run", cell: (row) => row.run ?? "–" },
              { header: "Result", cell: (row) => <StateBadge state={row.state} /> },
              { header: "Started", cell: (row) => <Time at={row.began ?? row.planned} /> },
              {
                header: "Duration",
                cell: (row) =>
                  row.tookMs !== null && (
                    <Meter
                      label="Share of the longest run"
                      value={row.tookMs}
                      max={longest}
                      text={duration(row.tookMs)}
                      tone={toneOf(row.state)}
                    />
                  ),
              },
              { header: "Trigger", wide: true, cell: (row) => row.by },
              {
                header: "Tasks",
                wide: true,
                cell: (row) => row.run && `${row.succeeded} succeeded, ${row.failed} failed`,
              },
              { header: "Message", wide: true, cell: (row) => <Message text={row.message} /> },
              {
                header: "Output",
                cell: ({ run, task }) =>
                  task ? (
                    <Link href={taskHref(task, "logs")} aria-label={`Logs of run ${run}`}>
                      Logs
                    </Link>
                  ) : (
                    run !== null && <span className="muted">No task recorded</span>
                  ),
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
