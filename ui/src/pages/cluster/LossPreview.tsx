import { useQuery } from "@tanstack/react-query";
import { api, type Schemas, unwrap } from "@/api/client";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { AgentLink, ObjectLink } from "@/components/links";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { count } from "@/format";
import { MapView } from "./MapView";
import type { Changes } from "./mapTypes";

type Loss = Schemas["LossPreview"];

function changesOf(loss: Loss): Changes {
  const changes: Changes = new Map(
    loss.agents.map(({ id }) => [id, { starts: [], stops: [], lost: true }]),
  );
  for (const { agent, workload, task } of loss.launches) {
    const change = changes.get(agent) ?? { starts: [], stops: [] };
    change.starts.push(`${workload.namespace}/${task}`);
    changes.set(agent, change);
  }
  return changes;
}

function Verdict({ loss }: { loss: Loss }) {
  const { quorum, workloads, tolerated } = loss;
  const down = workloads.filter((workload) => workload.down).length;
  const unplaced = workloads.reduce((sum, workload) => sum + workload.unplaced, 0);
  const proviso = tolerated && quorum.uncertain ? " only if the quorum holds" : "";
  const verdict = tolerated ? "tolerates" : "does not tolerate";
  return (
    <Notice
      tone={proviso ? "warn" : tolerated ? "ok" : "bad"}
      title={`Preview: the cluster ${verdict} the loss of ${count(loss.agents.length, "node")}${proviso}`}
    >
      <p>
        {count(down, "workload")} down, {count(unplaced, "task")} not replaced,{" "}
        {count(loss.volumes.length, "volume")} lost.
      </p>
      {quorum.down.length > 0 && (
        <p>
          Quorum {quorum.lost ? "is lost" : "holds"}: {quorum.down.length} of{" "}
          {count(quorum.voters, "voting member")} down ({quorum.down.join(", ")}).
        </p>
      )}
      {quorum.unknown.length > 0 && (
        <p>Members on unknown nodes, assumed to survive: {quorum.unknown.join(", ")}.</p>
      )}
      {loss.ingressLost && <p>Every ingress is lost: no Route is served.</p>}
      {loss.routesLost && <p>Routes that lose their last ingress: {loss.routesLost.join(", ")}.</p>}
      {loss.truncated && <p>The simulation stopped early, so more tasks may be replaced.</p>}
    </Notice>
  );
}

function outage({ down, staysDown }: Schemas["WorkloadLoss"]) {
  if (staysDown) return <Badge tone="bad">Stays down</Badge>;
  return down ? <Badge tone="warn">Until replaced</Badge> : <Badge tone="ok">None</Badge>;
}

function Workloads({ loss }: { loss: Loss }) {
  return (
    <Card title="Affected workloads" flush>
      <Table
        label="Lost tasks by workload"
        rows={loss.workloads}
        rowKey={(_, index) => index}
        columns={[
          { header: "Workload", cell: (row) => <ObjectLink object={row} /> },
          { header: "Outage", cell: outage },
          { header: "Lost", cell: (row) => `${row.lost} of ${row.tasks}` },
          { header: "Replaced", cell: (row) => row.replaced },
          { header: "Details", wide: true, cell: (row) => <Message text={row.message} /> },
        ]}
      />
    </Card>
  );
}

function Volumes({ loss }: { loss: Loss }) {
  const names = new Map(loss.agents.map(({ id, name }) => [id, name]));
  return (
    <Card title="Volumes that would be lost" flush>
      <Table
        label="Lost volumes"
        rows={loss.volumes}
        rowKey={(row) => row.id}
        columns={[
          {
            header: "Workload",
            cell: (row) => <ObjectLink object={{ ...row, name: row.workload }} />,
          },
          { header: "Volume", cell: (row) => `${row.name} of slot ${row.slot}` },
          {
            header: "Agent",
            cell: (row) => <AgentLink id={row.agent} name={names.get(row.agent)} />,
          },
          { header: "Surviving peers", cell: (row) => row.survivingPeers },
          {
            header: "Last backup",
            cell: (row) => (row.lastBackup ? <Time at={row.lastBackup} /> : "None"),
          },
        ]}
      />
    </Card>
  );
}

interface Props {
  /** `ATTRIBUTE=VALUE`. */
  selector: string;
  map: Schemas["ClusterMap"];
  group: string;
}

/** Draws `kelson plan --lose` on the map. It runs the schedulers, so it is not kept current. */
export function LossPreview({ selector, map, group }: Props) {
  const query = useQuery({
    queryKey: ["/v1/plan/loss", selector],
    queryFn: ({ signal }) =>
      unwrap(api.POST("/v1/plan/loss", { body: { lose: [selector] }, signal })),
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  return (
    <Loaded query={query}>
      {(loss) => (
        <>
          <Verdict loss={loss} />
          <MapView map={map} group={group} changes={changesOf(loss)} />
          {loss.workloads.length > 0 && <Workloads loss={loss} />}
          {loss.volumes.length > 0 && <Volumes loss={loss} />}
        </>
      )}
    </Loaded>
  );
}
