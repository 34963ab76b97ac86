import { useApi } from "@/api/useApi";
import { Loaded } from "@/components/Loaded";
import { MapView } from "./MapView";
import type { Changes } from "./mapTypes";
import { NoAgents } from "./NoAgents";

/** The whole cluster, with the placements of a plan drawn on it. */
export function ClusterMap({ changes }: { changes?: Changes }) {
  return (
    <Loaded query={useApi("/v1/map")}>
      {(map) => (map.groups.length > 0 ? <MapView map={map} changes={changes} /> : <NoAgents />)}
    </Loaded>
  );
}
