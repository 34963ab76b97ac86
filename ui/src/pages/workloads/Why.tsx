import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { CopyButton } from "@/components/CopyButton";
import { Loaded } from "@/components/Loaded";
import type { ObjectKey } from "@/components/links";
import { humanize } from "@/format";
import { LinkedMessage } from "@/pages/cluster/LinkedMessage";

/** The reasons that report normal scheduler activity, and not a problem. */
const ROUTINE = ["TurnDue", "TurnUnderWay", "WaitsForChange", "WaitsForTime"];

const LABELS = new Map([
  ["AsItShouldBe", "No problems"],
  ["NoRoom", "Insufficient capacity"],
  ["GivesWay", "Preempted"],
  ["MakesRoom", "Preempting"],
]);

function label(reason: string): string {
  return LABELS.get(reason) ?? (ROUTINE.includes(reason) ? "Scheduler" : humanize(reason));
}

/** The answer of `kelson why`, which also covers objects that were rejected or removed. */
export function Why({ object, title = "Diagnosis" }: { object: ObjectKey; title?: string }) {
  // Back-offs and deadlines advance without a change of the replicated state.
  const query = useApi("/v1/why", object, { pollMs: 15_000 });
  const command = `kelson why ${object.kind}/${object.name} -n ${object.namespace}`;
  return (
    <Card
      flush
      title={title}
      actions={
        query.data && (
          <span className="muted mono wide">
            {command} <CopyButton text={command} />
          </span>
        )
      }
    >
      <Loaded query={query}>
        {({ lines }) => (
          <ul className="item-list why">
            {[...lines.entries()].map(([position, { reason, message }]) => (
              <li key={position} className={ROUTINE.includes(reason) ? "muted" : undefined}>
                <strong>{label(reason)}</strong>
                <p>
                  <LinkedMessage text={message} />
                </p>
              </li>
            ))}
          </ul>
        )}
      </Loaded>
    </Card>
  );
}
