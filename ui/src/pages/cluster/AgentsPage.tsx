import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { AgentLink } from "@/components/links";
import { Page } from "@/components/Page";
import { type Column, Table } from "@/components/Table";
import { Time } from "@/components/Time";
import { useList } from "@/components/useList";
import { count } from "@/format";
import { AgentFilters, useAgentFilters } from "./AgentFilters";
import { AgentState } from "./AgentState";
import { NoAgents } from "./NoAgents";
import { ResourceMeter } from "./ResourceMeter";

const COLUMNS: Column<Schemas["AgentView"]>[] = [
  { header: "Agent", sort: "name", cell: ({ id, name }) => <AgentLink id={id} name={name} /> },
  {
    header: "State",
    sort: "state",
    cell: ({ state, drain, cordon }) => (
      <AgentState state={state} draining={!!drain} cordoned={!!cordon} />
    ),
  },
  {
    header: "CPU requested",
    sort: "cpu",
    wide: true,
    cell: (agent) => <ResourceMeter resource="cpus" used={agent.used} limit={agent.resources} />,
  },
  {
    header: "Memory requested",
    sort: "memory",
    wide: true,
    cell: (agent) => <ResourceMeter resource="memory" used={agent.used} limit={agent.resources} />,
  },
  { header: "Tasks", sort: "tasks", align: "end", cell: (agent) => count(agent.tasks) },
  { header: "Address", wide: true, cell: (agent) => <span className="mono">{agent.address}</span> },
  { header: "Version", sort: "version", wide: true, cell: (agent) => agent.version },
  { header: "In state since", wide: true, cell: (agent) => <Time at={agent.since} /> },
];

export function AgentsPage() {
  const list = useList("state");
  const filters = useAgentFilters();
  const query = useApi("/v1/agents", { ...list.query, ...filters }, { keepPrevious: true });
  return (
    <Page title="Agents" subtitle="The nodes that run tasks.">
      <Toolbar>
        <AgentFilters states={["ready", "cordoned", "draining", "unreachable", "gone"]} />
      </Toolbar>
      <Card flush>
        <Loaded query={query}>
          {({ items, total }) => (
            <Table
              label="Agents"
              rows={items}
              columns={COLUMNS}
              rowKey={(agent) => agent.id}
              list={list}
              total={total}
              empty={<NoAgents filtered={Object.values(filters).some(Boolean)} />}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
