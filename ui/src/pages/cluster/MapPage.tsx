import { useApi } from "@/api/useApi";
import { SelectFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { Page } from "@/components/Page";
import { useParam } from "@/shell/useParam";
import { AgentFilters, useAgentFilters } from "./AgentFilters";
import { MapView } from "./MapView";
import { NoAgents } from "./NoAgents";

export function MapPage() {
  const filters = useAgentFilters();
  const [group] = useParam("group");
  const query = useApi("/v1/map", { ...filters, group }, { keepPrevious: true });
  const groups = (query.data?.attributes ?? []).map((value) => ({
    value,
    label: `Group by ${value}`,
  }));
  const hint = query.data?.detailed === false ? " Narrow the filters to see tasks." : "";
  return (
    <Page
      title="Cluster map"
      subtitle={`Where tasks run, and how much of each agent they request.${hint}`}
    >
      <Toolbar>
        <AgentFilters states={["ready", "cordoned", "draining", "unreachable"]} />
        <SelectFilter label="Group by" name="group" options={groups} unset="No grouping" />
      </Toolbar>
      <Loaded query={query}>
        {(map) =>
          map.groups.length > 0 ? (
            <MapView map={map} group={group} />
          ) : (
            <NoAgents filtered={Object.values(filters).some(Boolean)} />
          )
        }
      </Loaded>
    </Page>
  );
}
