import { DatabaseBackup, FlaskConical } from "lucide-react";
import { ActionButton } from "@/actions/ActionButton";
import type { Action } from "@/actions/action";
import { nameOf } from "@/actions/objects";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Badge, type Tone } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { type ObjectKey, ObjectLink, objectId } from "@/components/links";
import { Message } from "@/components/Message";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { bytes, parseQuantity } from "@/format";

type Status = Schemas["BackupStatus"];

function backUp(object: ObjectKey): Action {
  return {
    label: "Back up",
    icon: DatabaseBackup,
    title: `Back up ${nameOf(object)}`,
    done: `Requested a backup of ${nameOf(object)}`,
    namespace: object.namespace,
    propose: async () => ({
      effect: <p>All of its data that has a store is backed up now. Retention runs afterwards.</p>,
      request: () => ({ createBackup: { object } }),
    }),
  };
}

function testBackup(object: ObjectKey): Action {
  return {
    label: "Test",
    icon: FlaskConical,
    title: `Test the backups of ${nameOf(object)}`,
    done: `Requested a restore test of ${nameOf(object)}`,
    namespace: object.namespace,
    propose: async () => ({
      effect: (
        <p>
          Its newest backups are restored into scratch space, and a copy of its task starts on them
          without a network. The running tasks and their data are not changed.
        </p>
      ),
      request: () => ({ testBackup: { object } }),
    }),
  };
}

const RESULTS: Record<Schemas["RestoreResult"], [string, Tone]> = {
  restored: ["Restored", "ok"],
  passed: ["Passed", "ok"],
  filesOnly: ["Files only", "warn"],
};

function restoreOf({ test }: Status): [string, Tone] {
  if (test?.running) return ["Testing", "info"];
  if (test?.error) return ["Test failed", "bad"];
  if (test?.late) return ["Test late", "bad"];
  return test?.last ? RESULTS[test.last.result] : ["Never", "muted"];
}

function stateOf({ running, error, late, paused, last }: Status): [string, Tone] {
  if (running) return [`Running, ${bytes(running.done)}`, "info"];
  if (error) return ["Failed", "bad"];
  if (late) return ["Late", "bad"];
  if (paused) return ["Paused", "warn"];
  return last ? ["Complete", "ok"] : ["No backup yet", "muted"];
}

const COLUMNS: Column<Status>[] = [
  {
    header: "Data",
    cell: ({ object, volume, slot }) => (
      <>
        <ObjectLink object={object} />{" "}
        <span className="muted nowrap">
          {volume || "control plane"}
          {typeof slot === "number" && ` of slot ${slot}`}
        </span>
      </>
    ),
  },
  {
    header: "State",
    cell: (row) => {
      const [label, tone] = stateOf(row);
      return (
        <>
          <Badge tone={tone}>{label}</Badge> <Message text={row.error ?? row.paused} />
        </>
      );
    },
  },
  { header: "Last", cell: ({ last }) => <Time at={last?.time} /> },
  {
    header: "Last restore",
    cell: (row) => {
      const [label, tone] = restoreOf(row);
      const { last, error, waiting } = row.test ?? {};
      return (
        <>
          <Badge tone={tone}>{label}</Badge> {last && <Time at={last.time} />}{" "}
          <Message text={error ?? waiting ?? last?.note} />
        </>
      );
    },
  },
  { header: "Method", wide: true, cell: ({ last }) => last?.method ?? "–" },
  {
    header: "Size",
    align: "end",
    wide: true,
    cell: ({ last }) => (last ? bytes(parseQuantity(last.size)) : "–"),
  },
  { header: "Next", wide: true, cell: ({ due }) => <Time at={due} /> },
  { header: "Store", wide: true, cell: ({ store }) => store },
  {
    header: "Action",
    wide: true,
    cell: ({ object, paused, last }) => (
      <>
        {!paused && <ActionButton action={backUp(object)} />}{" "}
        {last && <ActionButton action={testBackup(object)} />}
      </>
    ),
  },
];

const urgency = ({ error, late, test }: Status) =>
  Number(Boolean(error || late || test?.error || test?.late));

export function BackupTable({ namespace }: { namespace?: string }) {
  const query = useApi("/v1/backups/status", { namespace });
  return (
    <Card title="Backups" flush>
      <Loaded query={query}>
        {({ items }) => (
          <Table
            label="Backups"
            rows={[...items].sort((a, b) => urgency(b) - urgency(a))}
            columns={COLUMNS}
            rowKey={({ object, volume, slot }) => `${objectId(object)}/${volume}/${slot}`}
            empty={
              <Empty title="Nothing is backed up">
                Declare a <code>BackupStore</code>, and add <code>backup</code> to a volume.
              </Empty>
            }
          />
        )}
      </Loaded>
    </Card>
  );
}
