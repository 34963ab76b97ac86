import { SearchFilter, SelectFilter } from "@/components/filters";
import { useParam } from "@/shell/useParam";

export function useAgentFilters(): { q: string; selector: string; state: string } {
  return { q: useParam("q")[0], selector: useParam("selector")[0], state: useParam("state")[0] };
}

export function AgentFilters({ states }: { states: string[] }) {
  return (
    <>
      <SearchFilter label="Filter agents" placeholder="Name, ID or address" />
      <SearchFilter
        label="Attribute selector"
        name="selector"
        placeholder="Attributes, such as zone=a"
      />
      <SelectFilter label="State" name="state" options={states} />
    </>
  );
}
