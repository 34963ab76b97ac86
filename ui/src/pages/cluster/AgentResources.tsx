import type { ReactNode } from "react";
import type { Schemas } from "@/api/client";
import { Facts } from "@/components/Facts";
import { TaskLink } from "@/components/links";
import { quantities, resourceLabel } from "./quantities";
import { ResourceMeter } from "./ResourceMeter";

type Fact = [string, ReactNode];

export function AgentResources({ agent }: { agent: Schemas["AgentView"] }) {
  const resources = Object.keys(agent.resources).map(
    (name): Fact => [
      resourceLabel(name),
      <ResourceMeter key={name} resource={name} used={agent.used} limit={agent.resources} />,
    ],
  );
  const devices = Object.entries(agent.devices ?? {}).flatMap(([name, all]) =>
    all.map(
      ({ id, tasks }): Fact => [
        `${name} ${id}`,
        <span key={id} className="row">
          {tasks.length > 0 ? tasks.map((task) => <TaskLink key={task} id={task} />) : "Free"}
        </span>,
      ],
    ),
  );
  const reservations = (agent.reservations ?? []).map(
    ({ namespace, name, resources }): Fact => [
      `Reserved for ${namespace} (${name})`,
      quantities(resources),
    ],
  );
  return <Facts items={[...resources, ...devices, ...reservations]} />;
}
